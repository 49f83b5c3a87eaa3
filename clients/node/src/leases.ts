// Extends the leases of a worker's messages, many in one request. Progress and the news of a cancellation travel with that.

import { PlimsollError } from './errors.js'
import type { Settlement } from './handler.js'
import type { Delivery } from './message.js'
import type { Operations } from './operations.js'
import { isTemporary, Retry } from './retry.js'
import { after, clearTimeout, type Countdown, now, pause } from './time.js'
import type { Log } from './transport.js'
import { toJson } from './values.js'

const PROGRESS_MAX = 256
// With their progress, so many fit into the 256 KiB of a request.
const BATCH_MAX = 500
const RETRY_MS = 100
const REPORT_MS = 1_000
// A proxy may refuse a request with progress for its size. Leases are then extended without progress for so long.
const REFUSED_MS = 600_000

export class Lease {
  extendUntilMs = Infinity
  begunMs?: number
  isRunning = false
  isHandled = false
  isLost = false
  isCancelled = false
  /** The latest, and the last that the broker got, as JSON. */
  progress?: string
  reported?: string
  onProgress?: () => void
  /** Ends the handler, as far as that can be done, and has its message settled in this way. */
  interrupt?: (settlement: Settlement) => void
  timeout?: Countdown
  /** Learns whether the handler waits for room. */
  onWait?: (isWaiting: boolean) => void
  onOffer?: () => void
  #givesWay = false
  #waits = 0
  #leftMs = 0
  #lost?: AbortController
  #stopping?: AbortController

  /** It began at `sinceMs` or later. */
  constructor(
    readonly delivery: Delivery,
    public sinceMs: number,
    private logOnce?: Log,
    /** The queues of its worker. */
    readonly served?: string[],
  ) {}

  get lost(): AbortController {
    return (this.#lost ??= new AbortController())
  }

  get stopping(): AbortController {
    return (this.#stopping ??= new AbortController())
  }

  setProgress(value: unknown): void {
    try {
      const text = toJson(value)
      const size = Buffer.byteLength(text)
      if (size > PROGRESS_MAX) throw new TypeError(`it has ${size} bytes, and at most ${PROGRESS_MAX} are allowed`)
      // Only half of a surrogate pair is escaped in this way.
      if (/\\ud[89a-f]/.test(text.replaceAll('\\\\', ''))) throw new TypeError('it has half of a surrogate pair')
      this.progress = text
      this.onProgress?.()
    } catch (error) {
      this.logOnce?.(`the progress of message ${this.delivery.id} is dropped: ${error}`)
      this.logOnce = undefined
    }
  }

  /** The handler's time counts from now. */
  begin(extendForMs: number, timeoutMs = 0): void {
    this.extendUntilMs = now() + Math.max(extendForMs, timeoutMs)
    this.begunMs = now()
    this.isRunning = true
  }

  end(): void {
    this.timeout?.stop()
    this.interrupt = undefined
    this.isRunning = false
  }

  /** The handler's time stands still while any of its publishes waits for room. */
  noteWait(begins: boolean): void {
    this.#waits += begins ? 1 : -1
    if (!this.isRunning || !this.onWait || this.#waits !== Number(begins)) return
    if (begins) {
      this.#leftMs = this.extendUntilMs - now()
      this.timeout?.stop()
    } else this.timeout?.resume()
    this.extendUntilMs = begins ? Infinity : now() + this.#leftMs
    this.onWait(begins)
  }

  /** For a handler that has waited long for room. Returns whether the worker has taken this offer or an earlier one. */
  offerPlace(): boolean {
    if (this.isRunning && this.#waits > 0) this.onOffer?.()
    return this.#givesWay
  }

  get givesWay(): boolean {
    return this.#givesWay
  }

  giveWay(): void {
    this.#givesWay = true
  }

  after(part: number): number {
    return this.sinceMs + this.delivery.lease_ms * part
  }
}

export class Leases {
  readonly #queue: Operations
  readonly #areStrict: () => boolean
  readonly #held = new Set<Lease>()
  #dueMs = Infinity
  #timer?: NodeJS.Timeout
  #renewal?: Promise<void>
  #hasProgress = false
  #reportMs = 0
  #refusedUntilMs = 0
  readonly #noteProgress = () => {
    this.#hasProgress = true
    this.#plan(this.#reportMs)
  }

  constructor(queue: Operations, areStrict: () => boolean) {
    this.#queue = queue
    this.#areStrict = areStrict
  }

  /** Whether one of them has run for a third of its length, or has progress to report. */
  get areDue(): boolean {
    return now() >= this.#dueMs
  }

  add(lease: Lease): void {
    lease.onProgress = this.#noteProgress
    this.#held.add(lease)
    this.#plan(lease.after(1 / 3))
  }

  remove(lease: Lease): void {
    this.#held.delete(lease)
  }

  close(): void {
    this.#held.clear()
    clearTimeout(this.#timer)
  }

  renew(): Promise<void> {
    return (this.#renewal ??= this.#renew().finally(() => {
      this.#renewal = undefined
      this.#dueMs = Infinity
      this.#plan([...this.#held].reduce((first, lease) => Math.min(first, lease.after(1 / 3)), Infinity))
      if (this.#hasProgress) this.#plan(this.#reportMs)
    }))
  }

  #plan(dueMs: number): void {
    if (dueMs >= this.#dueMs || this.#held.size === 0) return
    clearTimeout(this.#timer)
    this.#dueMs = dueMs
    this.#timer = after(dueMs - now(), () => void this.renew())
  }

  async #renew(): Promise<void> {
    const byLength = new Map<number, Lease[]>()
    for (const lease of this.#held) {
      // Those that are half way to their renewal go along.
      if (lease.after(1 / 6) > now()) continue
      const length = lease.delivery.lease_ms
      if (now() >= lease.extendUntilMs && !lease.isHandled) this.#lose(lease, 'the handler has reached its time limit')
      else if (!byLength.get(length)?.push(lease)) byLength.set(length, [lease])
    }
    for (const [lengthMs, leases] of byLength) {
      for (let at = 0; at < leases.length; at += BATCH_MAX) await this.#extend(leases.slice(at, at + BATCH_MAX), lengthMs)
    }
    // One try, because the next renewal repeats it.
    if (this.#hasProgress && now() >= this.#reportMs) await this.#report().catch(() => {})
  }

  async #report(): Promise<void> {
    this.#hasProgress = false
    this.#reportMs = now() + REPORT_MS
    const changed = [...this.#held].filter(({ progress, reported }) => progress !== reported)
    for (let at = 0; at < changed.length; at += BATCH_MAX) await this.#send(changed.slice(at, at + BATCH_MAX), new Retry(0, now()))
  }

  /** A running job outlasts its lease while the broker is away. Only the broker can tell whether it has lost its message. */
  async #extend(leases: Lease[], lengthMs: number): Promise<void> {
    const [askedMs, isPerishable] = [now(), (lease: Lease) => this.#areStrict() || lease.begunMs === undefined]
    const ends = leases.filter((lease) => isPerishable(lease) || lease.after(1) > askedMs).map((lease) => lease.after(1))
    const endMs = Math.min(...ends, askedMs + lengthMs)
    // The last try may end a second after the lease, when another worker has the message.
    const expiry = after(endMs - askedMs, () => this.#expire(leases, askedMs, endMs))
    try {
      await this.#send(leases, new Retry(endMs - askedMs, askedMs, { pauseMaxMs: lengthMs / 6 }), lengthMs)
      for (const lease of leases) lease.sinceMs = askedMs
    } catch (error) {
      const mayPass = error instanceof PlimsollError && isTemporary(error)
      for (const lease of leases) {
        if (!mayPass || (isPerishable(lease) && lease.after(1) <= Math.max(endMs, now()))) this.#lose(lease, (error as Error).message)
      }
      // The next renewal is due at once.
      await pause(RETRY_MS)
    } finally {
      clearTimeout(expiry)
    }
  }

  /** One that had run out before it was asked for, as after a blocked event loop, waits for the broker's answer. */
  #expire(leases: Lease[], askedMs: number, endMs: number): void {
    for (const lease of this.#areStrict() ? leases : []) {
      if (lease.isRunning && lease.after(1) > askedMs && lease.after(1) <= endMs) this.#lose(lease, 'it has run out')
    }
  }

  async #send(leases: Lease[], retry: Retry, lengthMs?: number): Promise<void> {
    const [{ path, transport }, values] = [this.#queue, leases.map(({ progress }) => progress)]
    const hasProgress = values.some(Boolean) && now() >= this.#refusedUntilMs
    if (!hasProgress && !lengthMs) return
    const progress = hasProgress ? values.map((value) => JSON.parse(value ?? 'null')) : undefined
    const body = JSON.stringify({ receipts: leases.map(({ delivery }) => delivery.receipt), lease_ms: lengthMs, progress })
    const request = { path: `${path}/extend`, body, resultField: 'results' }
    try {
      const { results, cancelled = [] } = (await transport.send<{ results: string[]; cancelled?: number[] }>(request, retry)).fields
      for (const at of cancelled) leases[at].isCancelled = true
      leases.forEach((lease, at) => {
        lease.reported = values[at]
        if (['gone', 'foreign'].includes(results[at])) this.#lose(lease, lease.isCancelled ? 'the message is cancelled' : 'it has ended')
      })
    } catch (error) {
      if (!(hasProgress && error instanceof PlimsollError && error.status === 413)) throw error
      transport.log(`progress is not shown, because its request is too large: ${error.message}`)
      this.#refusedUntilMs = now() + REFUSED_MS
      await this.#send(leases, retry, lengthMs)
    }
  }

  #lose(lease: Lease, reason: string): void {
    if (!this.#held.delete(lease) || lease.isHandled) return
    const text = `the lease of message ${lease.delivery.id} is no longer extended: ${reason}`
    this.#queue.transport.log(text)
    lease.isLost = true
    lease.lost.abort(new Error(text))
  }
}
