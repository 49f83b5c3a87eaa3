// Takes the messages of one queue through their handlers, and settles them.

import { randomUUID } from 'node:crypto'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { PlimsollError } from './errors.js'
import { cut } from './failure.js'
import { Feed } from './feed.js'
import { Fifo } from './fifo.js'
import { handle, type Route, type Settlement, withBackoff } from './handler.js'
import { Lease, Leases } from './leases.js'
import { type Delivery, type Message, readMessage } from './message.js'
import type { Operations } from './operations.js'
import { isTemporary, Retry } from './retry.js'
import { type Arrivals, now, pause } from './time.js'
import { Turns } from './turns.js'
import type { Fields } from './values.js'

// A set of throttles lapses after 60 s without a request.
const SESSION_RENEWAL_MS = 15_000
// If even fresh extensions arrive a third used up, the lease is too short for the network, and waiting does not help.
const RENEWALS_MAX = 3
// Handlers that block take turns with acks, timers and signals.
const BLOCKING_MAX_MS = 10

/** What a worker does with one queue. */
export interface Plan {
  queue: Operations
  route(message: Message): Route
  concurrency: number
  extendForMs: number
  receiveFields: Fields
  throttles: object[]
  /** Only for named jobs: the first retry delay, if the queue has none. */
  backoffMs?: number
}

export class Consumer {
  settledMs = 0
  /** When the last receive was sent that brought nothing. */
  emptyMs = -Infinity
  readonly feed: Feed
  readonly #plan: Plan
  readonly #leases: Leases
  readonly #slots: Turns
  readonly #session?: Fields
  readonly #beginning = new Fifo<() => void>()
  #backoffMs = 0
  #hasWarnedOfResult = false

  constructor(plan: Plan, arrivals: Arrivals) {
    this.#plan = plan
    this.#leases = new Leases(plan.queue)
    this.#slots = new Turns(plan.concurrency)
    if (plan.throttles.length > 0) this.#session = { session: randomUUID(), throttles: plan.throttles }
    const fields = { ...plan.receiveFields, ...this.#session }
    this.feed = new Feed(plan.queue, plan.concurrency, fields, (delivery) => void this.#handle(delivery, arrivals.sinceMs))
  }

  /** Resolves after a stop or a failure, when the messages in progress are settled. */
  async run(onFailure: (error: unknown) => void, onEmpty?: () => void): Promise<void> {
    const done = new AbortController()
    const session = this.#keepSession(done.signal)
    const noteEmpty = (sentMs: number) => {
      this.emptyMs = sentMs
      onEmpty?.()
    }
    try {
      if (this.#plan.backoffMs !== undefined) await this.#prepareQueue(this.#plan.backoffMs)
      await this.feed.run(onEmpty && noteEmpty)
    } catch (error) {
      onFailure(error)
    }
    await this.feed.allSettled()
    this.#leases.close()
    done.abort()
    await session
  }

  /** A worker waits for its broker, however long that takes. */
  async #prepareQueue(backoffMs: number): Promise<void> {
    const { queue } = this.#plan
    while (!this.feed.poll.stopped.aborted) {
      try {
        if (!(await queue.createIfMissing()).retry_delay_ms) this.#backoffMs = backoffMs
        return
      } catch (error) {
        if (!(error instanceof PlimsollError && isTemporary(error))) throw error
        await queue.transport.pause(queue.path, error, 1_000, this.feed.poll)
      }
    }
  }

  /** Renews the session, because all handlers may be too busy to receive. Then it ends the session. */
  async #keepSession(done: AbortSignal): Promise<void> {
    const { path, transport } = this.#plan.queue
    const declare = (fields: Fields) => {
      const request = { path: `${path}/throttles`, body: JSON.stringify(fields), resultField: 'throttles' }
      // Receives report a wrong set, and a session that is not ended lapses.
      return transport.send(request, new Retry(done.aborted ? 0 : SESSION_RENEWAL_MS / 3, now())).catch(() => {})
    }
    if (!this.#session) return
    while (await pause(SESSION_RENEWAL_MS, done)) await declare(this.#session)
    await declare({ ...this.#session, throttles: [] })
  }

  async #handle(delivery: Delivery, sinceMs: number): Promise<void> {
    const lease = new Lease(delivery, sinceMs)
    this.#leases.add(lease)
    try {
      const settlement = await this.#slots.run(
        () => new Promise<Settlement | undefined>((resolve) => this.#begin(() => resolve(this.#call(lease)))),
      )
      lease.isHandled = true
      if (settlement) await this.#settle(delivery, settlement)
    } finally {
      this.#leases.remove(lease)
      this.settledMs = now()
      this.feed.settled()
    }
  }

  #begin(call: () => void): void {
    this.#beginning.push(call)
    if (this.#beginning.length === 1) void this.#beginAll()
  }

  /** A handler may block the event loop. So it begins only when all leases of the worker are fresh, not just its own. */
  async #beginAll(): Promise<void> {
    // The other messages of this response are added first.
    await null
    for (let [call, turnMs] = [this.#beginning.first, now()]; call; call = this.#beginning.first) {
      if (now() - turnMs > BLOCKING_MAX_MS) turnMs = await nextTurn().then(now)
      for (let renewals = 0; this.#leases.areDue && renewals < RENEWALS_MAX; renewals++) await this.#leases.renew()
      call()
      this.#beginning.shift()
    }
  }

  #call(lease: Lease): Promise<Settlement> | undefined {
    if (lease.isLost) return undefined
    const message = readMessage(lease.delivery, () => lease.lost.signal)
    const route = this.#plan.route(message)
    lease.extendUntilMs = now() + Math.max(this.#plan.extendForMs, route.timeoutMs ?? 0)
    return handle(route, message, lease, this.#plan.queue.transport.log)
  }

  async #settle(delivery: Delivery, settlement: Settlement): Promise<void> {
    const [{ queue }, { id, receipt, attempts }] = [this.#plan, delivery]
    if (this.feed.ending) await this.feed.ending
    if (this.#backoffMs) settlement = withBackoff(settlement, this.#backoffMs, attempts)
    const { verb, fields, result } = settlement.unfitResult ? this.#withoutResult(id, settlement.unfitResult) : settlement
    try {
      if (verb === 'ack' && !result) return await queue.ack(receipt)
      const body = JSON.stringify({ receipt, ...fields })
      await queue.ask('POST', `/${verb}`, result ? `${body.slice(0, -1)},"result":${result}}` : body, 'result', 'settle')
    } catch (error) {
      const { status, message } = error as PlimsollError
      if (result && (status === 400 || status === 413)) return this.#settle(delivery, { verb, unfitResult: message })
      // An older broker refuses a trace.
      if (fields?.trace && (status === 400 || status === 413)) {
        return this.#settle(delivery, { verb, fields: { ...fields, trace: undefined } })
      }
      queue.transport.log(`the ${verb} of message ${id} failed, so it may come again: ${message}`)
    }
  }

  /** The work is done, so it is not repeated. A named job's caller learns why it gets no result. */
  #withoutResult(id: string, reason: string): Settlement {
    const [{ log }, text] = [this.#plan.queue.transport, `the result of message ${id} cannot be kept: ${reason}`]
    if (this.#plan.backoffMs !== undefined) {
      log(text)
      return { verb: 'reject', fields: { error: cut(text) } }
    }
    // A plain handler may return anything by chance.
    if (!this.#hasWarnedOfResult) log(`${text} (this is logged once)`)
    this.#hasWarnedOfResult = true
    return { verb: 'ack' }
  }
}
