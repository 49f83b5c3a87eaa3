// A broker in memory, for tests without a server.

import { type Body, FakeQueue, readLine, Refusal, SETTINGS } from './fake-queue.js'
import { now, pause } from './time.js'
import { type Fake, Transport } from './transport.js'
import { timeLimit } from './values.js'

/**
 * From `install` to `uninstall`, all clients of the process use it, whatever their URLs.
 *
 * It has idempotency and unique keys, priorities, delays, leases, retries, holds, dead messages and results. It ignores throttles,
 * limits of queues, TTLs, fairness, ordering keys, scripts, dead-letter queues and tokens.
 */
export class FakeBroker {
  readonly #queues = new Map<string, FakeQueue>()
  #offsetMs = Date.now() - now()
  #previous?: Fake

  install(): this {
    this.#previous = Transport.fake
    Transport.fake = (...request) => this.#respond(...request)
    return this
  }

  uninstall(): void {
    Transport.fake = this.#previous
  }

  /** Moves the broker's clock forward, past delays and back-off. */
  advance(ms: number): void {
    this.#offsetMs += timeLimit(ms, 'ms')
  }

  async #respond(method: string, target: string, content: string, stop?: AbortSignal): Promise<[number, object]> {
    const [path, query] = target.slice('/api/v1/queue/'.length).split('?')
    const [name, ...below] = path.split('/')
    const lines: Body[] = JSON.parse(`[${content.split('\n')}]`)
    const body: Body = { ...Object.fromEntries([...new URLSearchParams(query)].map(([key, value]) => [key, Number(value)])), ...lines[0] }
    const endMs = now() + (body.wait_ms ?? 0)
    // A real request lets timers and signals have their turn too.
    await new Promise(setImmediate)
    try {
      for (;;) {
        const fields: { messages?: object[]; how?: string } = this.#route(method, decodeURIComponent(name), below, body, lines)
        if (fields.messages?.length || fields.how || now() >= endMs || !(await pause(5, stop))) return [200, fields]
      }
    } catch (error) {
      if (error instanceof Refusal) return [error.fields.status, error.fields]
      throw error
    }
  }

  #route(method: string, name: string, [verb = '', id, part]: string[], body: Body, lines: Body[]): object {
    if (method === 'PUT' && !this.#queues.has(name)) this.#queues.set(name, new FakeQueue(name, body))
    const queue = this.#queues.get(name)
    if (!queue) throw new Refusal(404, 'QUEUE_NOT_FOUND', `there is no queue ${JSON.stringify(name)}`)
    queue.setTime(now() + this.#offsetMs)
    switch ([method, verb, id && 'ID', part].filter(Boolean).join(' ')) {
      case 'PUT': {
        const pairs = Object.entries({ ...SETTINGS, ...body }).map(([key, asked]) => [key, { is: queue.settings[key], asked }] as const)
        const differs = pairs.filter(([, { is, asked }]) => JSON.stringify(is) !== JSON.stringify(asked))
        if (differs.length === 0) return { result: 'same', settings: queue.settings }
        throw new Refusal(409, 'QUEUE_EXISTS', `queue ${JSON.stringify(name)} has other settings`, {
          differs: Object.fromEntries(differs),
        })
      }
      case 'PATCH':
        queue.settings = {
          ...SETTINGS,
          ...Object.fromEntries(Object.entries({ ...queue.settings, ...body }).filter(([, to]) => to !== null)),
        }
        return { result: 'changed', settings: queue.settings }
      case 'GET':
        return queue.status()
      case 'POST messages':
        // One malformed line fails them all.
        lines.forEach(readLine)
        return { results: lines.map((line) => queue.publish(line)) }
      case 'POST receive':
        return { messages: queue.receive(body.max ?? 1, body.lease_ms) }
      case 'POST ack':
      case 'POST nack':
      case 'POST reject':
      case 'POST extend':
        if (body.receipts) return { results: body.receipts.map((receipt) => queue.settle(verb, receipt, body)) }
        if (queue.settle(verb, body.receipt ?? '', body) === 'done') return { result: 'done' }
        throw new Refusal(410, 'GONE', 'the message was delivered again since then, or is finished in another way')
      case 'POST throttles':
        return { throttles: [] }
      case 'POST redrive':
        return { redriven: queue.redrive(body.ids) }
      case 'GET messages':
        return { messages: queue.peek(body.max ?? 1) }
      case 'GET messages ID result':
        return queue.outcome(id)
      case 'DELETE messages ID':
        return queue.cancel(id)
      case 'GET dead':
        return { dead: queue.dead(body.after ?? 0, body.limit ?? 100) }
    }
    throw new Refusal(404, 'NOT_FOUND', 'the fake broker does not have this route')
  }
}
