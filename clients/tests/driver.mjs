// Does one job with the installed Node client, and prints events as lines of JSON. driver.py is its twin.

import { once } from 'node:events'
import { read, readFileSync, writeSync } from 'node:fs'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import * as plimsoll from 'plimsoll-client'

const SPECIAL = {
  $nan: NaN,
  $infinity: Infinity,
  $set: new Set([1]),
  $map: new Map([['a', 'b']]),
  $binary: Buffer.from('a'),
  $surrogate: '\ud800',
  '$five minutes': 299_999.5,
  $tomorrow: new Date(Date.now() + 86_400_000),
  $epoch: new Date(0),
  '$wrong date': new Date('next monday'),
}
const special = (value) =>
  JSON.parse(JSON.stringify(value), (_, item) => (typeof item === 'string' && item in SPECIAL ? SPECIAL[item] : item))
const rename = (fields, pattern, to) =>
  Object.fromEntries(Object.entries(fields).map(([name, value]) => [name.replace(pattern, to), value]))
const camelCase = (fields) => rename(fields, /_./g, (found) => found[1].toUpperCase())
const snakeCase = (fields) => rename(fields, /[A-Z]/g, (found) => `_${found.toLowerCase()}`)
const inner = (name) => import(`./node_modules/plimsoll-client/dist/${name}.js`)
const released = () => new Promise((resolve) => read(0, Buffer.alloc(1), 0, 1, null, resolve))

function emit(event) {
  const plain = (_, value) => {
    if (value instanceof Error) return snakeCase({ ...value, message: value.message })
    return value?.leaseLost instanceof AbortSignal ? { id: value.id, text: value.text() } : value
  }
  // Not `console.log`, which would keep a line back while a handler blocks.
  process.stdout._handle?.setBlocking(true)
  for (let line = Buffer.from(`${JSON.stringify(snakeCase(event), plain)}\n`); line.length > 0;) line = line.subarray(writeSync(1, line))
}

function failure(error) {
  if (error.code === 'MESSAGES_DELETED' && !(error instanceof plimsoll.MessagesDeleted)) throw error
  if (error instanceof plimsoll.PlimsollError) return snakeCase({ ...error, message: error.message, results: error.results })
  if (error instanceof TypeError) return { mistake: error.message }
  throw error
}

const outcome = (promise) => promise.then((value) => ({ value: value ?? null }), failure)

async function behave(message) {
  emit({ ...message, payload: Buffer.from(message.payload).toString('hex'), leaseLost: message.leaseLost.aborted })
  switch (message.headers.do) {
    case 'parse':
      return emit({ text: message.text(), json: message.json() })
    case 'answer':
      return special(message.json())
    case 'fail':
      throw new Error('no luck \ud800' + 'x'.repeat(300_000), { cause: new Error('refused ' + 'y'.repeat(500)) })
    case 'unprintable':
      throw Object.defineProperty(new Error(), 'message', { get: () => JSON.parse('') })
    case 'cancelled':
      throw AbortSignal.abort().reason
    case 'reject':
      throw new plimsoll.Reject('not a job')
    case 'later':
      throw new plimsoll.RetryLater(3_600_000, 'busy')
    case 'limit key':
      throw new plimsoll.Hold(3_600_000.5)
    case 'limit queue':
      throw new plimsoll.Hold(1e12, 'queue')
    case 'generator':
      return generator()
    case 'function':
      return () => {}
    case 'background':
      return [sleep(100).then(() => JSON.parse(''))]
    case 'block':
      return void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, message.headers.seconds * 1_000)
    case 'hold':
      return void (await released())
    case 'hang':
      await once(message.leaseLost, 'abort')
      emit({ leaseLost: true })
      return void (await released())
    case 'stuck':
      return new Promise(() => {})
  }
}

async function* generator() {
  yield
}

function defineJobs(client, name) {
  const [first, second] = [client.jobQueue(name), client.jobQueue(`${name} 2`, { maxAttempts: 1 })]
  first.job('answer', special)
  first.job('any', (_, message) => behave(message))
  second.job('any', (_, message) => behave(message), { timeoutMs: 200 })
  return [[first, second], first.job('add', ({ x, y = 0 }) => x + y)]
}

/** Runs a worker, and after its error and a release runs it again. */
async function subscribe(client, topic, subscription) {
  subscription.handler(async (message) => {
    if (message.headers.do === 'publish') await topic.publish('follow-up')
    return behave(message)
  })
  subscription.job('any', (_, message) => behave(message))
  const worker = client.worker([subscription])
  emit(await outcome(worker.run()))
  await released()
  return worker.run()
}

async function follow(topic, start) {
  const stop = new AbortController()
  for await (const message of topic.tail(start, { signal: stop.signal })) {
    emit({ id: message.id, text: message.text() })
    if (message.headers.do === 'end') setTimeout(() => stop.abort(), 50)
  }
  emit({ ended: true })
}

async function pauses({ timeout_ms, keyed, tries }) {
  const retry = new (await inner('retry')).Retry(timeout_ms, 0, { keyed })
  return tries.map(([nowMs, status, retryAfterMs, jitter, code = '']) => {
    const error = Object.assign(new plimsoll.PlimsollError(code, '', status), { outcomeUnknown: status === 504, retryAfterMs })
    return retry.pauseMs(error, nowMs, nowMs, jitter)
  })
}

/** Each step is a call at its time, with its response. Returns the wait and the remaining calls after each. */
async function waits(steps) {
  const [schedule, { readHints }] = [new (await inner('schedule')).Schedule(0), await inner('rate-headers')]
  return steps.map(([nowMs, status, headers]) => {
    schedule.take(nowMs)
    schedule.learn(status, readHints(status, headers, 1_800_000_000), nowMs)
    return [Math.round(schedule.turn(nowMs, 0)[0]), schedule.remaining(nowMs)]
  })
}

async function pace() {
  const [pacer, begun] = [new plimsoll.Pacer(1, 50), performance.now()]
  await Promise.all(Array.from({ length: 5 }, () => pacer.ready()))
  emit({ ms: performance.now() - begun })
  for (let call = 0; call < 4; call++) pacer.observe(200, {})
  pacer.observe(200, { 'X-RateLimit-Remaining': '1', 'X-RateLimit-Reset': '3600' })
  await pacer.ready()
  const error = await pacer.ready({ withinMs: 600_000 }).catch((error) => error)
  emit({ by: error.by, ms: error.ms, isHold: error instanceof plimsoll.Hold, remaining: pacer.remaining })
  setTimeout(() => pacer.observe(200, new Headers({ RateLimit: 'a;r=9;t=3600' })), 50)
  await pacer.ready()
  emit({ freed: true })
}

/** Puts the fake behind a port, so that the suite can treat it as a broker. */
async function serveFake() {
  new (await import('plimsoll-client/testing')).FakeBroker().install()
  const { Transport } = await inner('transport')
  const server = createServer(async (request, response) => {
    const [status, fields] = await Transport.fake(request.method, request.url, await text(request))
    const body = Buffer.from(JSON.stringify(fields))
    response.writeHead(status, { 'content-length': body.length, connection: 'close' }).end(body)
  })
  server.listen(0, '127.0.0.1', () => emit({ url: `http://127.0.0.1:${server.address().port}` }))
}

function call(target, [name, ...rest]) {
  const [method] = Object.keys(camelCase({ [name]: 0 }))
  const named = camelCase(rest.pop())
  if (named.webhook) named.webhook = camelCase(named.webhook)
  return outcome(target[method](...rest, ...(Object.keys(named).length > 0 ? [named] : [])))
}

async function main(job) {
  const client = new plimsoll.Client(camelCase(job.client))
  const options = camelCase(special(job.options))
  const { name: topicName, ...topicSettings } = camelCase(options.topic ?? {})
  const topic = topicName && client.topic(topicName, topicSettings)
  const queue = options.subscription ? topic.subscription(job.queue, camelCase(options.subscription)) : (topic ?? client.queue(job.queue))
  if (options.throttles) options.throttles = options.throttles.map((one) => camelCase({ ...one, limits: one.limits.map(camelCase) }))
  switch (job.do) {
    case 'subscribe':
      return subscribe(client, topic, queue)
    case 'tail':
      return emit(await outcome(follow(topic, ...special(job.payloads))))
    case 'declare':
      await queue.declare(options)
      return emit({})
    case 'publish':
      for (const payload of job.payloads) emit(await queue.publish(Array.isArray(payload) ? new Uint8Array(payload) : payload, options))
      return
    case 'call': {
      const target = options.settings ? client.jobQueue(job.queue, camelCase(options.settings)) : queue
      for (const step of special(job.payloads)) {
        if (step[0] === 'wait') await released()
        else emit(await call(step[0] === 'close' ? client : target, step))
      }
      return
    }
    case 'together':
      return emit({ outcomes: await Promise.all(job.payloads.map((step) => call(queue, step))) })
    case 'work':
      return queue.worker(job.payloads.length > 0 ? generator : behave, options).run()
    case 'workers':
      return Promise.all(job.payloads.map((name) => client.queue(name).worker(behave).run()))
    case 'again': {
      const worker = queue.worker(behave)
      emit(await outcome(worker.run()))
      await released()
      return worker.run()
    }
    case 'jobs': {
      const [queues] = defineJobs(client, job.queue)
      for (const name of job.payloads) queues[0].job(name, () => {}, { unique: true })
      return client.worker(queues, options).run()
    }
    case 'test jobs': {
      const broker = new (await import('plimsoll-client/testing')).FakeBroker().install()
      const [queues, add] = defineJobs(client, job.queue)
      const worker = client.worker(queues)
      const sums = [await add.enqueue({ x: 2, y: 3 }, { delayMs: 600_000 }), ...(await add.enqueueAll([{ x: 1 }, { x: 2 }]))]
      for (let round = 0; round < 2; round++) {
        await worker.run({ untilEmpty: true })
        emit({ outcomes: await Promise.all(sums.map((one) => outcome(one.result({ timeoutMs: 0 })))) })
        broker.advance(600_000)
      }
      return broker.uninstall()
    }
    case 'retry':
      return emit({ pauses: await pauses(job.options) })
    case 'schedule':
      return emit({ waits: await Promise.all(job.payloads.map(waits)) })
    case 'pace':
      return pace()
    case 'fake':
      return serveFake()
  }
}

await main(JSON.parse(readFileSync(process.argv[2], 'utf8'))).catch((error) => {
  emit(failure(error))
  process.exitCode = error instanceof TypeError ? 2 : 1
})
