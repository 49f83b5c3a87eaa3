// Decides when to try again. The caller supplies time and randomness.

import { copied, PlimsollError } from './errors.js'

// The broker remembers a key for five minutes. A later retry could store the message twice.
const KEY_LASTS_MS = 240_000
// Some proxies give up after 15 s.
export const TRY_MAX_MS = 12_000
/** Longer than a failover or a restart, and far shorter than a web request may take. */
export const OUTAGE_MS = 5_000

/** The tries of one request. */
export class Retry {
  #outcomeUnknown = false
  #endMs: number
  #backoffMs = 100
  readonly #keyed: boolean
  readonly #repeatable: boolean
  #pauseMaxMs: number
  readonly #outageMs: number
  #outageEndMs = Infinity

  /** `outageMs` is the limit while the broker is away, from the end of the first try that has found it so. */
  constructor(timeoutMs: number, startMs: number, { keyed = false, pauseMaxMs = 86_400_000, repeatable = true, outageMs = Infinity } = {}) {
    this.#outageMs = outageMs
    this.#endMs = startMs + timeoutMs
    this.#keyed = keyed
    this.#repeatable = repeatable
    this.#pauseMaxMs = pauseMaxMs
  }

  get outcomeUnknown(): boolean {
    return this.#outcomeUnknown
  }

  /** Takes a failed try. An outage counts from the earliest time that it is given. */
  noteOutage(error: PlimsollError, sinceMs: number): void {
    this.#outageEndMs = isOutage(error) ? Math.min(this.#outageEndMs, sinceMs + this.#outageMs) : Infinity
  }

  /** Leaves out a wait inside the client, unless the broker might forget the key meanwhile. */
  postpone(waitedMs: number): void {
    if (!(this.#keyed && this.#outcomeUnknown)) this.#endMs += waitedMs
  }

  /** For a job that waits for room. The broker may forget the key meanwhile, but another attempt would have a new one too. */
  renew(endMs: number, pauseMaxMs: number): void {
    this.#endMs = endMs
    this.#pauseMaxMs = pauseMaxMs
  }

  /** Whether it is too late to begin a try. The last try is due at the very end, and may be a little late. */
  isOverdue(nowMs: number): boolean {
    return this.leftMs(nowMs) < -1_000
  }

  leftMs(nowMs: number): number {
    return Math.min(this.#endMs, this.#outageEndMs) - nowMs
  }

  /** How long a try may take, if the broker is asked to wait `waitMs`. A dead connection must leave time for other tries. */
  responseMs(nowMs: number, waitMs = 0): number {
    return Math.min(Math.max(this.leftMs(nowMs) / 3, 1_000) + waitMs, TRY_MAX_MS)
  }

  /** The pause after a failed try, or null to give up. `jitter` is between 0 and 1. */
  pauseMs(error: PlimsollError, sentMs: number, nowMs: number, jitter: number): number | null {
    this.#outcomeUnknown ||= error.outcomeUnknown
    if (error.outcomeUnknown && this.#keyed) this.#endMs = Math.min(this.#endMs, sentMs + KEY_LASTS_MS)
    this.noteOutage(error, nowMs)
    const leftMs = this.leftMs(nowMs)
    // Only a rate's hint is exact. Space may come back earlier than the broker expects.
    if (!isTemporary(error) || leftMs <= rateHintMs(error) || (this.#outcomeUnknown && !this.#repeatable)) return null
    let pauseMs = Math.min(error.retryAfterMs || this.#backoffMs, this.#pauseMaxMs)
    // A node that starts or stops always asks for a second, but the next try may reach another.
    if (error.code === 'ERR_UNAVAILABLE') pauseMs = Math.min(pauseMs, this.#backoffMs)
    this.#backoffMs = Math.min(this.#backoffMs * 2, 5_000)
    return Math.min(pauseMs * (1 + jitter / 4), leftMs)
  }

  /** The error with which the tries end. */
  final(last: PlimsollError): PlimsollError {
    const more = rateHintMs(last) ? `; the wait of ${last.retryAfterMs} ms is longer than what is left of the timeout` : ''
    return Object.assign(copied(last, last.message + more), { outcomeUnknown: this.#outcomeUnknown })
  }
}

function rateHintMs({ code, retryAfterMs }: PlimsollError): number {
  return code === 'rate_limited' ? (retryAfterMs ?? 0) : 0
}

/** Whether the broker is away, as seen directly or through a proxy. */
export function isOutage(outcome: unknown): outcome is PlimsollError {
  return outcome instanceof PlimsollError && (outcome.code === 'CONNECTION_FAILED' || [502, 503, 504].includes(outcome.status ?? 0))
}

export function isTemporary({ code, status }: PlimsollError): boolean {
  if (status === undefined) return code === 'CONNECTION_FAILED'
  // It has status 429, but only a wrong token gets it.
  if (code === 'TOO_MANY_FAILED_LOGINS') return false
  return status === 408 || status === 429 || status >= 500
}
