// The topics and subscriptions of the fake broker. A topic keeps all its messages.

import { type Body, FakeQueue, Refusal, type Stored } from './fake-queue.js'
import type { Fields } from './values.js'

function completed(defaults: Fields, ...changes: unknown[]): Fields {
  return { ...defaults, ...Object.fromEntries(Object.entries(Object.assign({}, ...changes)).filter(([, value]) => value !== null)) }
}

export class FakeTopic extends FakeQueue {
  readonly subscriptions: FakeSubscription[] = []

  constructor(name: string, settings: Body) {
    super(name, settings)
    Object.assign(this.settings, this.completed(settings))
  }

  override completed(asked: Body): Body {
    const defaults = { retention_ms: 604_800_000, retention_bytes: 0, when_disk_low: 'keep' }
    return { ...asked, topic: completed(defaults, this.settings.topic, asked.topic) }
  }

  override publish(line: Body): object {
    if ((line.priority ?? 4) !== 4 || line.delay_ms || line.ttl_ms || line.fairness_key) {
      throw new Refusal(400, 'INVALID_REQUEST', 'a message of a topic cannot have a priority, a delay, a time to live or a fairness key')
    }
    const [next, result] = [String(this.all.size + 1), super.publish(line)]
    for (const subscription of this.subscriptions) subscription.add(this.since(next))
    return result
  }

  override receive(): never {
    throw new Refusal(400, 'INVALID_REQUEST', 'receive from a subscription, not from its topic')
  }

  since(position = 'earliest'): Stored[] {
    const all = [...this.all.values()]
    if (position === 'earliest' || position === 'latest') return position === 'latest' ? [] : all
    if (/^\d+$/.test(position)) return all.filter(({ id }) => Number(id) >= Number(position))
    if (!Number.isNaN(Date.parse(position))) return all.filter(({ fields }) => fields.published_ms >= Date.parse(position))
    throw new Refusal(400, 'INVALID_REQUEST', `expected earliest, latest, an id or a time, not ${JSON.stringify(position)}`)
  }

  read({ from, max }: Body): object {
    const messages = this.since(from).slice(0, max)
    const next = String(Number(messages.at(-1)?.id ?? this.all.size) + 1)
    return { messages: messages.map(({ id, fields }) => ({ id, ...fields })), next }
  }

  override status(): object {
    const figures = { topic: { messages: this.all.size, first_id: '1' }, subscriptions: this.subscriptions.map((one) => one.status()) }
    return { ...super.status(), messages: { ready: 0, delayed: 0, in_flight: 0, dead: 0 }, depth: 0, ...figures }
  }
}

export class FakeSubscription extends FakeQueue {
  readonly #topic: FakeTopic
  readonly #start: string

  constructor(name: string, settings: Body, topic?: FakeQueue) {
    if (!(topic instanceof FakeTopic)) throw new Refusal(400, 'INVALID_REQUEST', 'subscription.topic: there is no such topic')
    super(name, settings)
    this.#topic = topic
    this.#start = String(settings.subscription?.start ?? 'earliest')
    Object.assign(this.settings, this.completed(settings))
    this.add(topic.since(this.#start))
    topic.subscriptions.push(this)
  }

  override completed(asked: Body): Body {
    const inner = completed({ when_behind: 'hold' }, this.settings.subscription, asked.subscription)
    return { ...asked, subscription: { ...inner, start: this.#start } }
  }

  add(messages: Stored[]): void {
    for (const { id, fields } of messages) {
      const stored: Stored = { id, fields, untilMs: -Infinity, state: 'waiting', attempts: 0 }
      this.open.delete(id)
      this.open.set(id, stored)
      this.all.set(id, stored)
    }
    this.totals.published += messages.length
  }

  override publish(): never {
    const why = `a subscription gets messages only from its topic; publish to ${JSON.stringify(this.#topic.name)}`
    throw new Refusal(400, 'INVALID_REQUEST', why)
  }

  replay(position?: string): number {
    const messages = this.#topic.since(position)
    if (!this.isPaused || [...this.open.values()].some(({ state }) => state === 'in_flight')) {
      throw new Refusal(409, 'SUBSCRIPTION_ACTIVE', 'a replay needs a paused subscription with nothing in flight')
    }
    this.add(messages)
    return messages.length
  }

  override status(): object {
    return { ...super.status(), subscription: { topic: this.#topic.name, missed: 0, missed_ms: null } }
  }
}
