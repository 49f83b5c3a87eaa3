// Calls a handler, and decides how its message is settled.

import { types } from 'node:util'
import { Hold, Reject, RetryLater } from './errors.js'
import { cut, describe, safely, traceOf } from './failure.js'
import type { Lease } from './leases.js'
import type { Message } from './message.js'
import { after } from './time.js'
import type { Log } from './transport.js'
import { type Fields, toJson } from './values.js'

const RESULT_MAX = 64 << 10
const RETRY_DELAY_MAX_MS = 3_600_000

/** A return acknowledges the message with its result, `Reject` makes it dead, and any other error gives it back. It may be async. */
export type Handler = (message: Message) => unknown

/** What handles a message. */
export interface Route {
  handler: Handler
  timeoutMs?: number
}

export interface Settlement {
  verb: 'ack' | 'nack' | 'reject'
  fields?: Fields
  /** As JSON. */
  result?: string
  /** Why the handler's result cannot be kept. */
  unfitResult?: string
}

export function checkRoute<Checked>(handler: Checked, timeoutMs?: number): Checked {
  if (typeof handler !== 'function') throw new TypeError('the handler must be a function')
  if (types.isGeneratorFunction(handler)) throw new TypeError('the handler must not be a generator: calling it would run nothing')
  if (timeoutMs !== undefined && !(timeoutMs > 0)) throw new TypeError('the timeout of a handler must be more than 0 milliseconds')
  return handler
}

/** Resolves at the handler's end, or at its timeout. */
export function handle({ handler, timeoutMs }: Route, message: Message, lease: Lease, log: Log): Promise<Settlement> {
  if (timeoutMs === undefined) return call(handler, message, log)
  return new Promise((resolve) => {
    const timer = after(timeoutMs, () => {
      const text = `the handler timed out after ${timeoutMs} ms`
      log(`${text} on message ${message.id}`)
      resolve({ verb: 'nack', fields: { error: `TimeoutError: ${text}` } })
      lease.lost.abort(new DOMException(text, 'TimeoutError'))
    })
    void call(handler, message, log)
      .then(resolve)
      .finally(() => clearTimeout(timer))
  })
}

async function call(handler: Handler, message: Message, log: Log): Promise<Settlement> {
  try {
    const value = await handler(message)
    // As from `items.map(async …)`.
    return succeeded(Array.isArray(value) && value.some(types.isPromise) ? await Promise.all(value) : value)
  } catch (error) {
    const asked = safely(() => askedFor(error), undefined)
    if (!asked) log(`the handler failed on message ${message.id}`, error)
    return asked ?? { verb: 'nack', fields: { error: describe(error), trace: traceOf(error) } }
  }
}

function askedFor(error: unknown): Settlement | undefined {
  if (error instanceof Hold) return { verb: 'nack', fields: { hold_ms: error.ms, hold: error.scope } }
  if (error instanceof RetryLater) return { verb: 'nack', fields: { error: describe(error), delay_ms: error.ms, trace: traceOf(error) } }
  if (!(error instanceof Reject)) return undefined
  const text = error.cause === undefined ? cut(String(error.message)) : describe(error)
  return { verb: 'reject', fields: { error: text || undefined, trace: traceOf(error) } }
}

function succeeded(value: unknown): Settlement {
  if (value === undefined) return { verb: 'ack' }
  if ((Array.isArray(value) ? value : [value]).some(isUndone)) {
    throw new TypeError('the handler returned a generator or a function without running it')
  }
  try {
    // `items.map(async …)` has results that are undefined.
    const result = toJson(Array.isArray(value) ? value.map((item) => item ?? null) : value, 'the result')
    const size = Buffer.byteLength(result)
    return size > RESULT_MAX
      ? { verb: 'ack', unfitResult: `it has ${size} bytes, and at most ${RESULT_MAX} are allowed` }
      : { verb: 'ack', result }
  } catch (error) {
    return { verb: 'ack', unfitResult: safely(() => String(error), 'it is not JSON') }
  }
}

/** What runs only when somebody iterates over it or calls it. */
function isUndone(value: unknown): boolean {
  return typeof value === 'function' || /(Generator|Iterator Helper)]$/.test(Object.prototype.toString.call(value))
}

/** Gives a failure the delay that a queue with this `retry_delay_ms` would give it. */
export function withBackoff(settlement: Settlement, firstMs: number, attempts: number): Settlement {
  if (settlement.verb !== 'nack' || settlement.fields?.hold_ms) return settlement
  const delayMs = Math.min(firstMs * 2 ** (attempts - 1), Math.max(firstMs, RETRY_DELAY_MAX_MS)) * (0.5 + Math.random() / 2)
  return { verb: 'nack', fields: { delay_ms: Math.floor(delayMs), ...settlement.fields } }
}
