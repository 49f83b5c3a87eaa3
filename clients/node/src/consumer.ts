// Takes the messages of one queue through their handlers, and settles them.

import { randomUUID } from 'node:crypto'
import { hostname } from 'node:os'
import { Endings, type JobEnd } from './ending.js'
import { PlimsollError } from './errors.js'
import { cut } from './failure.js'
import { Feed } from './feed.js'
import { Fifo } from './fifo.js'
import { CANCELLED, freshContexts, GIVE_BACK, handle, isFailure, type Route, type Settlement, withBackoff } from './handler.js'
import { Lease, Leases } from './leases.js'
import { Linger } from './linger.js'
import { type Delivery, type Message, readMessage } from './message.js'
import { type Operations, RESULT_ERROR } from './operations.js'
import { hasHeader, UNIQUE_HEADER } from './options.js'
import { Places } from './places.js'
import { isOutage, isTemporary, Retry } from './retry.js'
import { isSignalled } from './signals.js'
import { type Arrivals, nextTurn, now, pause } from './time.js'
import type { Fields } from './values.js'

// A set of throttles lapses after 60 s without a request.
const SESSION_RENEWAL_MS = 15_000
// If even fresh extensions arrive a third used up, the lease is too short for the network, and waiting does not help.
const RENEWALS_MAX = 3
// Handlers that block take turns with acks, timers and signals.
const BLOCKING_MAX_MS = 10
// A handler that heeds its timeout ends within this time.
const HEEDING_MS = 100
// Jobs with unknown names come back so far apart, and within that time. Otherwise many of them would keep the worker from all others.
const UNKNOWN_SPACING_MS = 100
const UNKNOWN_HOLD_MAX_MS = 60_000

/** What a worker does with one queue. */
export interface Plan {
  queue: Operations
  route(message: Message): Route
  concurrency: number
  extendForMs: number
  strictLeases: boolean
  unknownJobWaitMs: number
  receiveFields: Fields
  throttles: object[]
  /** Only for named jobs: the first retry delay, if the queue has none. */
  backoffMs?: number
  /** Runs a handler in another process. */
  elsewhere?: (lease: Lease, route: Route) => Promise<Settlement>
  /** Those of the other processes. */
  places?: Places
  /** By name. Undefined stands for messages without a name. */
  jobs?: ReadonlyMap<string | undefined, Route>
  onEnd?: (end: JobEnd) => void
}

export function workerName(): string {
  return `${cut(hostname(), 200)}:${process.pid}`
}

export class Consumer {
  settledMs = 0
  /** When the last receive was sent that brought nothing. */
  emptyMs = -Infinity
  readonly feed: Feed
  readonly #plan: Plan
  readonly #leases: Leases
  readonly #endings: Endings
  readonly #linger: Linger
  readonly #places: Places
  readonly #served: string[]
  readonly #session?: Fields
  readonly #beginning = new Fifo<() => void>()
  readonly #inFreshContext = freshContexts()
  readonly #unsettled = new Set<Lease>()
  /** The settlements of messages whose handlers run on after their timeouts. */
  readonly #overdue = new Set<Promise<void>>()
  #isGraceOver = false
  #backoffMs = 0
  /** The program's limit for the queue, if that is lower than the broker's. */
  #maxAttempts?: number
  #unknownMs = -Infinity
  #hasWarnedOfResult = false

  constructor(plan: Plan, arrivals: Arrivals, served: string[]) {
    this.#plan = plan
    // In an ordered queue, the end of a lease lets the next message with that key begin.
    this.#leases = new Leases(plan.queue, () => plan.strictLeases || this.#endings.isOrdered())
    this.#endings = new Endings(plan, (lease, route) => this.#run(lease, readMessage(lease, plan.queue.name), route))
    this.#linger = new Linger(plan.concurrency)
    this.#served = served
    this.#places = plan.places ?? new Places(plan.concurrency)
    this.#places.onChange.push(() => this.#widenFeed())
    if (plan.throttles.length > 0) this.#session = { session: randomUUID(), throttles: plan.throttles }
    const fields = { consumer: workerName(), ...plan.receiveFields, ...this.#session }
    const deliver = (delivery: Delivery, isReserved: boolean) => void this.#handle(delivery, arrivals.sinceMs, isReserved)
    this.feed = new Feed(plan.queue, plan.concurrency, this.#places, fields, deliver)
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
    for (const lease of this.#unsettled) lease.interrupt?.(GIVE_BACK)
    await Promise.all(this.#overdue)
    this.#leases.close()
    done.abort()
    await session
  }

  stop(): void {
    if (this.feed.poll.stopped.aborted) return
    this.feed.stop()
    for (const lease of this.#unsettled) lease.stopping.abort()
  }

  /** Ends the handlers that still run after a stop. Their messages lose no attempt. */
  giveBack(): void {
    this.#isGraceOver = true
    for (const lease of [...this.#unsettled, ...this.#endings.leases]) lease.interrupt?.(GIVE_BACK)
  }

  /** A worker waits for its broker, however long that takes. */
  async #prepareQueue(backoffMs: number): Promise<void> {
    const { queue } = this.#plan
    while (!this.feed.poll.stopped.aborted) {
      try {
        const current = await queue.createIfMissing(this.feed.poll)
        if (hasHeader(queue.settings.unique_key, UNIQUE_HEADER)) await queue.addUniqueKey(current, this.feed.poll)
        if (!current.retry_delay_ms) this.#backoffMs = backoffMs
        this.#endings.noteSettings(current)
        return this.#checkAttempts(Number(current.max_attempts) || Infinity)
      } catch (error) {
        if (!(error instanceof PlimsollError && isTemporary(error))) throw error
        if (!this.feed.poll.stopped.aborted) await queue.transport.pause(queue.path, error, 1_000, this.feed.poll)
      }
    }
  }

  /** A worker can give a job fewer attempts than its queue does, but not more. */
  #checkAttempts(most: number): void {
    const { queue, jobs = [] } = this.#plan
    const declared = Number(queue.settings.max_attempts ?? most) || Infinity
    if (declared < most) this.#maxAttempts = declared
    for (const [name, { maxAttempts = declared }] of jobs) {
      if (maxAttempts <= most) continue
      const text = `job ${JSON.stringify(name)} asks for ${maxAttempts} attempts, but queue ${JSON.stringify(queue.name)} has maxAttempts`
      throw new PlimsollError('QUEUE_EXISTS', `${text} ${most}; raise that with update(), or ask for fewer`, 409)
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

  /** One more message shows whether another job needs a place. */
  #widenFeed(): void {
    const isFull = this.#places.isStalled && [...this.#unsettled].filter((lease) => lease.isRunning).length >= this.#plan.concurrency
    this.feed.widen(Number(isFull))
  }

  async #handle(delivery: Delivery, sinceMs: number, isReserved: boolean): Promise<void> {
    const lease = new Lease(delivery, sinceMs, this.#plan.queue.transport.log, this.#served)
    this.#leases.add(lease)
    this.#unsettled.add(lease)
    this.#linger.noteArrival(this.feed.unsettled)
    this.#endings.noteArrival()
    if (this.feed.poll.stopped.aborted) lease.stopping.abort()
    try {
      const [{ queue, jobs }, places] = [this.#plan, this.#places]
      const hasNames = jobs && jobs.size > 1
      const key = `${queue.path} ${hasNames ? delivery.headers.job : delivery.id}`
      const kind = { name: hasNames ? key : queue.path, key }
      const turn = places.take(kind, isReserved)
      const mayBegin = turn === true || (await turn)
      if (mayBegin === undefined) await this.feed.holdBack()
      if (!mayBegin) return await this.#finish(lease, putBack(mayBegin === undefined ? 1 : Places.turnMs))
      lease.onWait = (isWaiting) => places.noteWait(lease, kind, isWaiting)
      lease.onOffer = () => places.offer(lease) && lease.giveWay()
      const message = readMessage(lease, queue.name)
      const found = this.#plan.route(message)
      const route = this.#maxAttempts && !found.maxAttempts ? { ...found, maxAttempts: this.#maxAttempts } : found
      const ended = await new Promise<Settlement>((resolve) => this.#begin(() => resolve(this.#call(lease, message, route))))
      const settlement = await this.#conclude(lease, route, ended)
      places.release(lease, kind)
      if (!settlement.running) return await this.#finish(lease, settlement)
      const overdue = this.#outlast(lease, settlement, settlement.running).then(() => this.#finish(lease, settlement))
      this.#overdue.add(overdue)
      const settled = overdue.then(() => void this.#overdue.delete(overdue))
      // Its place is for the next message, although its lease is kept.
      if (await Promise.race([settled, pause(HEEDING_MS)])) await this.feed.renewCredit()
    } finally {
      this.feed.settled()
    }
  }

  #conclude(lease: Lease, route: Route, ended: Settlement): Promise<Settlement> | Settlement {
    if (!isFailure(ended) || lease.isCancelled) return this.#endings.conclude(lease, route, ended)
    const spared = this.#spareUnknown(lease.delivery, ended)
    if (spared !== ended) return spared
    if (lease.givesWay) return this.#endings.conclude(lease, route, { ...ended, ...putBack(Places.turnMs) })
    // A stop may also have reached the programs that the job has started, as under systemd.
    return isSignalled().then((isStop) => this.#endings.conclude(lease, route, isStop ? { ...ended, ...GIVE_BACK } : ended))
  }

  /** Nothing can end a handler in this process. So its lease is kept while it runs, or it would run beside its retry. */
  #outlast(lease: Lease, { verb }: Settlement, running: Promise<unknown>): Promise<unknown> {
    const [over, attempts] = [new AbortController(), verb === 'reject' ? Infinity : lease.delivery.attempts]
    return new Promise((resolve) => {
      lease.interrupt = resolve
      void running.then(resolve)
      void pause(lease.extendUntilMs - now(), over.signal).then(resolve)
      void this.#plan.queue.currentSettings().then((settings) => settings && holdsNothingBack(settings, attempts) && resolve(null))
    }).finally(() => over.abort())
  }

  async #finish(lease: Lease, settlement: Settlement): Promise<void> {
    lease.isHandled = true
    try {
      await this.#settle(lease.delivery, settlement)
    } finally {
      this.#leases.remove(lease)
      this.#unsettled.delete(lease)
      // A job that is put off is still in progress. The broker may bring it back a little late.
      const awayMs = settlement.fields?.alone ? Number(settlement.fields.hold_ms) + 1_000 : 0
      this.settledMs = Math.max(this.settledMs, now() + awayMs)
    }
  }

  /** During a deploy another worker may know a name that this one lacks. So the job waits, and uses no attempt. */
  #spareUnknown({ id, headers, published_ms }: Delivery, failure: Settlement): Settlement {
    const { jobs, queue, unknownJobWaitMs } = this.#plan
    if (!jobs || jobs.has(headers.job)) return failure
    const [text, ageMs] = [`this worker has no job ${JSON.stringify(headers.job)}`, Math.max(Date.now() - published_ms, 0)]
    if (headers.job === undefined || ageMs >= unknownJobWaitMs) {
      queue.transport.log(`message ${id} has failed: ${text}`)
      return failure
    }
    const error = cut(`${text}, which waits for a worker that has it`)
    if (now() > this.#unknownMs + 2 * UNKNOWN_HOLD_MAX_MS) queue.transport.log(`${queue.path}: ${error}`)
    this.#unknownMs = Math.min(Math.max(this.#unknownMs + UNKNOWN_SPACING_MS, now()), now() + UNKNOWN_HOLD_MAX_MS)
    const holdMs = Math.min(1_000 + ageMs / 60 + this.#unknownMs - now(), UNKNOWN_HOLD_MAX_MS)
    return { verb: 'nack', fields: { hold_ms: Math.ceil(holdMs), alone: true, error } }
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

  #call(lease: Lease, message: Message, route: Route): Promise<Settlement> | Settlement {
    if (lease.isLost) return lease.isCancelled ? CANCELLED : GIVE_BACK
    if (this.#isGraceOver) return GIVE_BACK
    // The worker of its last attempt has died, and the broker knows only the queue's limit.
    if (message.attempts > (route.maxAttempts ?? Infinity)) {
      return { verb: 'reject', fields: { error: `the job has used its ${route.maxAttempts} attempts` } }
    }
    return this.#run(lease, message, route)
  }

  #run(lease: Lease, message: Message, route: Route): Promise<Settlement> {
    const { queue, elsewhere, extendForMs } = this.#plan
    if (elsewhere) return elsewhere(lease, route)
    lease.begin(extendForMs, route.timeoutMs)
    return this.#inFreshContext(() => handle(route, message, lease, queue))
  }

  async #settle(delivery: Delivery, settlement: Settlement): Promise<void> {
    const [{ queue }, { id, receipt, attempts }] = [this.#plan, delivery]
    const lingering = settlement.verb === 'ack' && !settlement.result && this.#linger.wait(this.feed.unsettled)
    if (lingering) await lingering
    if (this.feed.ending) await this.feed.ending
    if (this.#backoffMs) settlement = withBackoff(settlement, this.#backoffMs, attempts)
    const { verb, fields, result } = settlement.unfitResult ? this.#withoutResult(id, settlement.unfitResult) : settlement
    try {
      await this.#send(receipt, { verb, fields, result })
    } catch (error) {
      const { status, message } = error as PlimsollError
      if (result && (status === 400 || status === 413)) {
        return this.#settle(delivery, settlement.unfitResult ? { verb } : { verb, unfitResult: message })
      }
      // A proxy may limit the size of a request.
      if (fields?.trace && status === 413) {
        return this.#settle(delivery, { verb, fields: { ...fields, trace: undefined } })
      }
      queue.transport.log(`the ${verb} of message ${id} failed, so it may come again: ${message}`)
    }
  }

  /** Outlasts an outage, unless the worker stops. */
  async #send(receipt: string, { verb, fields, result }: Settlement): Promise<unknown> {
    const { queue, extendForMs } = this.#plan
    for (const endMs = now() + extendForMs; ; await pause(1_000)) {
      try {
        if (verb === 'ack' && !result) return await queue.ack(receipt)
        const body = JSON.stringify({ receipt, ...fields })
        return await queue.ask('POST', `/${verb}`, result ? `${body.slice(0, -1)},"result":${result}}` : body, 'result', 'settle')
      } catch (error) {
        if (!isOutage(error) || this.feed.poll.stopped.aborted || now() >= endMs) throw error
      }
    }
  }

  /** The work is done, so it is not repeated. A caller learns why it gets no result. */
  #withoutResult(id: string, reason: string): Settlement {
    const [{ log }, text] = [this.#plan.queue.transport, `the result of message ${id} cannot be kept: ${reason}`]
    // A handler may return anything by chance.
    if (!this.#hasWarnedOfResult) log(`${text} (this is logged once)`)
    this.#hasWarnedOfResult = true
    return { verb: 'ack', result: JSON.stringify({ [RESULT_ERROR]: cut(text) }) }
  }
}

function putBack(holdMs: number): Settlement {
  return { verb: 'nack', fields: { hold_ms: holdMs, alone: true } }
}

/** Whether the failure of this delivery lets neither a retry begin, nor a message that waits for its key. */
function holdsNothingBack({ max_attempts, max_in_flight_per_key, ordering_key, unique_key }: Fields, attempts: number): boolean {
  const hasKeys = max_in_flight_per_key || [ordering_key, unique_key].some((key) => Array.isArray(key) && key.length > 0)
  return !hasKeys && attempts >= (Number(max_attempts) || Infinity)
}
