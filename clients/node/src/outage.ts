// Logs an outage of the broker as a whole, because a worker with many queues makes thousands of tries during one.

import type { PlimsollError } from './errors.js'
import { isOutage } from './retry.js'
import { now } from './time.js'
import type { Log } from './transport.js'

export class OutageLog {
  /** Tests shorten it. */
  static reminderMs = 60_000

  isEnabled = false
  #isAway = false
  #changedMs = -Infinity
  #warnedMs = -Infinity

  constructor(private readonly log: Log) {}

  /** The broker's other errors concern only some requests. */
  covers(error: PlimsollError): boolean {
    return this.isEnabled && isOutage(error) && ['CONNECTION_FAILED', 'UNEXPECTED_RESPONSE', 'ERR_UNAVAILABLE'].includes(error.code)
  }

  /** Takes the end of a try. One that began before the last change says nothing about the present. */
  note(begunMs: number, error?: PlimsollError): void {
    if (begunMs < this.#changedMs || !(error || this.#isAway)) return
    const seconds = Math.round((now() - this.#changedMs) / 1_000)
    if (error && this.covers(error)) {
      if (!this.#isAway) {
        this.#isAway = true
        this.#changedMs = this.#warnedMs = now()
        this.log(`the broker is unavailable, and the worker keeps trying: ${error.message}`)
      } else if (now() >= this.#warnedMs + OutageLog.reminderMs) {
        this.#warnedMs = now()
        this.log(`the broker is still unavailable after ${seconds} s: ${error.message}`)
      }
    } else if (this.#isAway && (!error || error.status)) {
      this.#isAway = false
      this.#changedMs = now()
      this.log(`the broker is back after ${seconds} s`)
    }
  }
}
