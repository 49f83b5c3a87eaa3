// Does one job with the installed Node client, and prints events as lines of JSON. driver.py is its twin.

import { once } from 'node:events'
import { read, readFileSync } from 'node:fs'
import { Client, Hold, type Message, PlimsollError, Reject } from 'plimsoll-client'
import { Retry } from './node_modules/plimsoll-client/dist/retry.js'

const rename = (fields: object, pattern: RegExp, to: (found: string) => string) =>
  Object.fromEntries(Object.entries(fields).map(([name, value]) => [name.replace(pattern, to), value]))
const camelCase = (fields: object) => rename(fields, /_./g, (found) => found[1].toUpperCase())
const emit = (event: object) => console.log(JSON.stringify(rename(event, /[A-Z]/g, (found) => `_${found.toLowerCase()}`)))
const released = () => new Promise((resolve) => read(0, Buffer.alloc(1), 0, 1, null, resolve))

async function handle(message: Message): Promise<unknown> {
  emit({ ...message, payload: Buffer.from(message.payload).toString('hex'), leaseLost: message.leaseLost.aborted })
  switch (message.headers.do) {
    case 'parse':
      return emit({ text: message.text(), json: message.json() })
    case 'fail':
      throw new Error('no luck \ud800' + 'x'.repeat(300_000))
    case 'reject':
      throw new Reject('not a job')
    case 'limit key':
      throw new Hold(3_600_000.5)
    case 'limit queue':
      throw new Hold(1e12, 'queue')
    case 'hold':
      return released()
    case 'hang':
      await once(message.leaseLost, 'abort')
      emit({ leaseLost: true })
      return released()
  }
}

function pauses(job: { timeout_ms: number; keyed: boolean; tries: number[][] }): (number | null)[] {
  const retry = new Retry(job.timeout_ms, { keyed: job.keyed })
  return job.tries.map(([nowMs, status, retryAfterMs, jitter]) => {
    const error = Object.assign(new PlimsollError('', '', status), { outcomeUnknown: status === 504, retryAfterMs })
    return retry.pauseMs(error, nowMs, nowMs, jitter)
  })
}

try {
  const job = JSON.parse(readFileSync(process.argv[2], 'utf8'))
  const queue = new Client(camelCase(job.client)).queue(job.queue)
  const options = camelCase(job.options)
  switch (job.do) {
    case 'declare':
      await queue.declare(options)
      emit({})
      break
    case 'publish':
      for (const payload of job.payloads) {
        emit(await queue.publish(Array.isArray(payload) ? new Uint8Array(payload) : payload, options))
      }
      break
    case 'work':
      options.throttles = options.throttles?.map((one: { limits: object[] }) => camelCase({ ...one, limits: one.limits.map(camelCase) }))
      await queue.worker(handle, options).run()
      break
    case 'retry':
      emit({ pauses: pauses(job.options) })
  }
} catch (error) {
  if (error instanceof PlimsollError) {
    emit({ ...error, message: error.message })
    process.exitCode = 1
  } else if (error instanceof TypeError) {
    emit({ mistake: error.message })
    process.exitCode = 2
  } else throw error
}
