// Extends the leases of a worker's messages, many in one request.

import { ITEMS_MAX } from './batch.js'
import { PlimsollError } from './errors.js'
import type { Settlement } from './handler.js'
import type { Delivery } from './message.js'
import type { Operations } from './operations.js'
import { isTemporary, Retry } from './retry.js'
import { after, clearTimeout, now } from './time.js'

export class Lease {
  extendUntilMs = Infinity
  isHandled = false
  isLost = false
  /** Ends the handler, as far as that can be done, and has its message settled in this way. */
  interrupt?: (settlement: Settlement) => void
  #lost?: AbortController
  #stopping?: AbortController

  /** It began at `sinceMs` or later. */
  constructor(
    readonly delivery: Delivery,
    public sinceMs: number,
  ) {}

  get lost(): AbortController {
    return (this.#lost ??= new AbortController())
  }

  get stopping(): AbortController {
    return (this.#stopping ??= new AbortController())
  }

  /** The handler's time counts from now. */
  begin(extendForMs: number, timeoutMs = 0): void {
    this.extendUntilMs = now() + Math.max(extendForMs, timeoutMs)
  }

  after(part: number): number {
    return this.sinceMs + this.delivery.lease_ms * part
  }
}

export class Leases {
  readonly #queue: Operations
  readonly #held = new Set<Lease>()
  #dueMs = Infinity
  #timer?: NodeJS.Timeout
  #renewal?: Promise<void>

  constructor(queue: Operations) {
    this.#queue = queue
  }

  /** Whether one of them has run for a third of its length. */
  get areDue(): boolean {
    return now() >= this.#dueMs
  }

  add(lease: Lease): void {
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
    }))
  }

  #plan(dueMs: number): void {
    if (dueMs >= this.#dueMs) return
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
      for (let at = 0; at < leases.length; at += ITEMS_MAX) await this.#extend(leases.slice(at, at + ITEMS_MAX), lengthMs)
    }
  }

  async #extend(leases: Lease[], lengthMs: number): Promise<void> {
    const body = JSON.stringify({ receipts: leases.map(({ delivery }) => delivery.receipt), lease_ms: lengthMs })
    const [askedMs, endMs] = [now(), Math.min(...leases.map((lease) => lease.after(1)))]
    const request = { path: `${this.#queue.path}/extend`, body, resultField: 'results' }
    try {
      const retry = new Retry(endMs - askedMs, askedMs, { pauseMaxMs: lengthMs / 6 })
      const { results } = (await this.#queue.transport.send<{ results: string[] }>(request, retry)).fields
      leases.forEach((lease, at) => {
        if (results[at] === 'gone' || results[at] === 'foreign') this.#lose(lease, 'it has ended')
        else lease.sinceMs = askedMs
      })
    } catch (error) {
      const mayPass = error instanceof PlimsollError && isTemporary(error)
      for (const lease of leases) if (!mayPass || lease.after(1) <= Math.max(endMs, now())) this.#lose(lease, (error as Error).message)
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
