// A broker in memory, for tests without a server.

import { type Body, FakeQueue, readLine, Refusal, SETTINGS } from './fake-queue.js'
import { FakeSchedules } from './fake-schedules.js'
import { FakeSubscription, FakeTopic } from './fake-topic.js'
import { nextTurn, now, pause } from './time.js'
import { type Fake, Transport } from './transport.js'
import { timeLimit } from './values.js'

const CENTURY_MS = 36_525 * 86_400_000

/**
 * From `install` to `uninstall`, all clients of the process use it, whatever their URLs.
 *
 * It has idempotency and unique keys, priorities, delays, leases, retries, holds, dead messages, results, schedules, groups, topics,
 * cancelling and progress. It ignores throttles, limits of queues, TTLs, retention, fairness, ordering keys, scripts, dead-letter queues
 * and tokens. Its clock follows `Date.now`.
 */
export class FakeBroker {
  readonly #queues = new Map<string, [FakeQueue, FakeSchedules]>()
  #offsetMs = 0
  #previous?: Fake

  install(): this {
    this.#previous = Transport.fake
    Transport.fake = (...request) => this.#respond(...request)
    return this
  }

  uninstall(): void {
    Transport.fake = this.#previous
  }

  /** Moves the broker's clock forward, past delays, back-off and the due times of schedules. */
  advance(ms: number): void {
    this.#setTime()
    // No Date is infinite.
    this.#offsetMs += Math.min(timeLimit(ms, 'ms'), CENTURY_MS)
    this.#setTime()
  }

  #setTime(): void {
    const nowMs = Date.now() + this.#offsetMs
    for (const part of [...this.#queues.values()].flat()) part.setTime(nowMs)
  }

  async #respond(method: string, target: string, content: string, stop?: AbortSignal): Promise<[number, object]> {
    const [path, query] = target.split('?')
    const [name, ...below] = path.split('/').slice('/api/v1/queue'.split('/').length)
    const lines: Body[] = JSON.parse(`[${content.split('\n')}]`)
    const asked = [...new URLSearchParams(query)].map(([key, value]) => [key, key === 'from' ? value : value === 'true' || Number(value)])
    const body: Body = { ...Object.fromEntries(asked), ...lines[0] }
    const endMs = now() + (body.wait_ms ?? 0)
    // A real request lets timers and signals have their turn too.
    await nextTurn()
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
    if (method === 'PUT' && !verb && !this.#queues.has(name)) {
      const topic = body.subscription && this.#queues.get(String(body.subscription.topic))?.[0]
      const created = body.subscription ? new FakeSubscription(name, body, topic) : new (body.topic ? FakeTopic : FakeQueue)(name, body)
      this.#queues.set(name, [created, new FakeSchedules(created)])
    }
    const [queue, schedules] = this.#queues.get(name) ?? []
    if (!queue || !schedules) throw new Refusal(404, 'QUEUE_NOT_FOUND', `there is no queue ${JSON.stringify(name)}`)
    this.#setTime()
    if (verb === 'schedules') return schedules.route(method, decodeURIComponent(id ?? ''), part, body)
    if (verb === 'log' && queue instanceof FakeTopic) return queue.read(body)
    if (verb === 'replay' && queue instanceof FakeSubscription) return { replayed: queue.replay(body.from) }
    if (!verb) body = queue.completed(body)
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
        if ('groups' in body && body.groups && (queue.settings.ordering_key as unknown[] | undefined)?.length) {
          throw new Refusal(400, 'INVALID_REQUEST', 'groups: not with an ordering_key')
        }
        queue.settings = {
          ...SETTINGS,
          ...Object.fromEntries(Object.entries({ ...queue.settings, ...body }).filter(([, to]) => to !== null)),
        }
        return { result: 'changed', settings: queue.settings }
      case 'GET':
        return queue.status()
      case 'POST messages':
        // One malformed line fails them all.
        for (const line of lines) readLine(line, queue.settings)
        return { results: lines.map((line) => queue.publish(line)) }
      case 'POST receive':
        return { messages: queue.receive(body.max ?? 1, body.lease_ms) }
      case 'POST ack':
      case 'POST nack':
      case 'POST reject':
      case 'POST extend':
        if (body.receipts) return queue.settleAll(verb, body.receipts, body)
        if (queue.settle(verb, body.receipt ?? '', body) === 'done') return { result: 'done' }
        throw new Refusal(410, 'GONE', 'the message was delivered again since then, or is finished in another way')
      case 'POST pause':
      case 'POST resume':
        queue.isPaused = verb === 'pause'
        return { paused: queue.isPaused }
      case 'POST throttles':
        return { throttles: [] }
      case 'POST redrive':
        return { redriven: queue.redrive(body.ids) }
      case 'GET messages':
        return { messages: queue.peek(body.max ?? 1) }
      case 'GET messages ID result':
        return queue.outcome(id)
      case 'DELETE messages ID':
        return body.finished ? queue.delete(id, body.running) : queue.cancel(id, body.running)
      case 'GET dead':
        return { dead: queue.dead(body.after ?? 0, body.limit ?? 100) }
    }
    throw new Refusal(404, 'NOT_FOUND', 'the fake broker does not have this route')
  }
}
