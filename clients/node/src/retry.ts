// Decides when to try again. The caller supplies time and randomness.

import type { PlimsollError } from './errors.js'

// The broker remembers a key for five minutes. A later retry could store the message twice.
const KEY_LASTS_MS = 240_000

/** The tries of one request. Times count from the first try. */
export class Retry {
  outcomeUnknown = false
  #endMs: number
  #backoffMs = 100
  readonly #keyed: boolean

  constructor(timeoutMs: number, { keyed = false } = {}) {
    this.#endMs = timeoutMs
    this.#keyed = keyed
  }

  /** Whether it is too late to begin a try. The last try is due at the very end, and may be a little late. */
  isOverdue(nowMs: number): boolean {
    return nowMs > this.#endMs + 1_000
  }

  /** How long a try may take. The broker itself gives up on its disk after 30 s. */
  responseMs(nowMs: number): number {
    return Math.min(Math.max(this.#endMs - nowMs, 1_000), 35_000)
  }

  /** The pause after a failed try, or null to give up. `jitter` is between 0 and 1. */
  pauseMs(error: PlimsollError, sentMs: number, nowMs: number, jitter: number): number | null {
    this.outcomeUnknown ||= error.outcomeUnknown
    if (error.outcomeUnknown && this.#keyed) this.#endMs = Math.min(this.#endMs, sentMs + KEY_LASTS_MS)
    const leftMs = this.#endMs - nowMs
    if (!isTemporary(error) || leftMs <= (error.retryAfterMs ?? 0)) return null
    const pauseMs = error.retryAfterMs || this.#backoffMs
    this.#backoffMs = Math.min(this.#backoffMs * 2, 5_000)
    return Math.min(pauseMs * (1 + jitter / 4), leftMs)
  }
}

function isTemporary({ code, status }: PlimsollError): boolean {
  if (status === undefined) return code === 'CONNECTION_FAILED'
  // It has status 429, but only a wrong token gets it.
  if (code === 'TOO_MANY_FAILED_LOGINS') return false
  return status === 408 || status === 429 || status >= 500
}
