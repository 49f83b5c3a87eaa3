// The errors of this package.

import { brand } from './copies.js'

/** A request failed. */
export class PlimsollError extends Error {
  override name = 'PlimsollError'
  /** The broker's code, or CONNECTION_FAILED, TLS_FAILED, UNEXPECTED_RESPONSE, JOB_FAILED, RESULT_TIMEOUT or RESULT_NOT_KEPT. */
  readonly code: string
  /** The HTTP status, if there was a response. */
  readonly status?: number
  /** Whether one of the tries may have taken effect. */
  outcomeUnknown = false
  /** The idempotency key of a failed publish, or the name of a group. Use it to publish again. */
  key?: string
  retryAfterMs?: number
  requestId?: string
  details: Record<string, unknown> = {}
  /** After a bulk publish, the result or the PlimsollError of each message. */
  results?: unknown[]

  constructor(code: string, message: string, status?: number, options?: { cause: unknown }) {
    super(message, options)
    this.code = code
    this.status = status
  }
}

/** A tail or a replay has asked for messages that the topic no longer has. */
export class MessagesDeleted extends PlimsollError {
  /** The position from which you can go on. */
  declare readonly firstId: string
}

/** Each caller whose message was in a failed request gets an error of its own. */
export function copied(error: PlimsollError, message = error.message): PlimsollError {
  const options = error.cause === undefined ? undefined : { cause: error.cause }
  return Object.assign(new PlimsollError(error.code, message, error.status, options), error)
}

/** A handler throws this to have its message again after `ms`, at most 15 days. That uses an attempt. */
export class RetryLater extends Error {
  override name = 'RetryLater'
  readonly ms: number

  constructor(ms: number, reason = `retry in ${ms} ms`, options?: { cause: unknown }) {
    super(reason, options)
    if (typeof ms !== 'number' || Number.isNaN(ms)) throw new TypeError('a retry needs a number of milliseconds')
    this.ms = Math.ceil(Math.min(Math.max(ms, 0), 1_296_000_000))
  }
}

/** A handler throws this to make its message dead at once, without further attempts. */
export class Reject extends Error {
  override name = 'Reject'
}

/**
 * A handler throws this after a 429. Its message goes back without losing an attempt.
 *
 * The message's throttle buckets, or its whole queue, deliver nothing for `ms`: at least 1, and at most a day.
 */
export class Hold extends Error {
  override name = 'Hold'
  readonly ms: number
  readonly scope: 'key' | 'queue'

  constructor(ms: number, scope: 'key' | 'queue' = 'key') {
    super(`hold the ${scope} for ${ms} ms`)
    if (typeof ms !== 'number' || Number.isNaN(ms)) throw new TypeError('a hold needs a number of milliseconds')
    if (scope !== 'key' && scope !== 'queue') throw new TypeError('the scope of a hold must be "key" or "queue"')
    this.ms = Math.ceil(Math.min(Math.max(ms, 1), 86_400_000))
    this.scope = scope
  }
}

/** What a job publishes has no room yet. Only that job waits. */
export class Postponed extends Hold {
  readonly isAlone = true
}

for (const [name, type] of Object.entries({ PlimsollError, MessagesDeleted, RetryLater, Reject, Hold, Postponed })) brand(type, name)

/** JavaScript checks no names, and a misspelt option would silently have its default. */
export function refuseUnknown(options: object): void {
  const [name] = Object.keys(options)
  if (name !== undefined) throw new TypeError(`unknown option ${JSON.stringify(name)}`)
}
