// Names what a job publishes alike in each of its attempts, so that the broker knows a repeat.

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'
import { common } from './copies.js'
import type { Message } from './message.js'
import type { Line } from './options.js'

export const TRACE_HEADERS = ['traceparent', 'tracestate', 'baggage']

/** The attempt that the caller is a part of. */
export const handled = common('handled', new AsyncLocalStorage<{ message: Message; calls?: Record<string, number> }>())

/** Counts the calls of this kind in the running attempt. Undefined outside of a job. */
export function nameOfCall(...kind: string[]): string | undefined {
  const attempt = handled.getStore()
  if (!attempt) return undefined
  const [{ id, queue, payload }, calls, key] = [attempt.message, (attempt.calls ??= {}), JSON.stringify(kind)]
  calls[key] = (calls[key] ?? 0) + 1
  // A queue that is made anew gives out the same ids again. The time of publishing is no help: it can differ between deliveries.
  const content = createHash('sha256').update(payload).digest('hex')
  return `job-${id}-${digest([queue, content, ...kind, calls[key]])}`
}

/** The idempotency keys follow from the content, so an attempt that has other items loses none. */
export function withKeys(call: string): (line: Line) => Line {
  const seen = new Map<string, number>()
  return (line) => {
    const fields = JSON.parse(line.text)
    const headers = Object.entries(fields.headers).filter(([name]) => !TRACE_HEADERS.includes(name))
    const content = digest({ ...fields, headers, idempotency_key: call })
    seen.set(content, (seen.get(content) ?? 0) + 1)
    const key = `${content}-${seen.get(content)}`
    return { ...line, text: JSON.stringify({ ...fields, idempotency_key: key }), key }
  }
}

function digest(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('hex').slice(0, 32)
}
