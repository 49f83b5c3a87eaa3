// Names what a job publishes alike in each of its attempts, so that the broker knows a repeat.

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'
import { common } from './copies.js'
import type { Message } from './message.js'
import type { Line } from './options.js'

export const TRACE_HEADERS = ['traceparent', 'tracestate', 'baggage']

/** The attempt that the caller is a part of. */
export const handled = common('handled', new AsyncLocalStorage<{ message: Message; calls?: Record<string, number> }>())

type Namer = (content: unknown) => string

/** A name follows from the content, so an attempt may skip or reorder its calls. Equal things are numbered. Undefined outside of a job. */
export function namer(target: string): Namer | undefined {
  const attempt = handled.getStore()
  if (!attempt) return undefined
  const [{ id, queue, payload, firstId }, counts] = [attempt.message, (attempt.calls ??= {})]
  // A queue that is made anew gives out the same ids again. The time of publishing is no help: it can differ between deliveries.
  const source = [firstId ?? `${id}:${queue}`, createHash('sha256').update(payload).digest('hex'), target]
  return (content) => {
    const name = digest([...source, content])
    counts[name] = (counts[name] ?? 0) + 1
    return `${name}-${counts[name]}`
  }
}

/** Gives a line its name as the idempotency key. */
export function withKeys(nameOf: Namer): (line: Line) => Line {
  return (line) => {
    const fields = JSON.parse(line.text)
    const headers = Object.entries(fields.headers).filter(([name]) => !TRACE_HEADERS.includes(name))
    const key = nameOf({ ...fields, headers, idempotency_key: null })
    return { ...line, text: JSON.stringify({ ...fields, idempotency_key: key }), key }
  }
}

function digest(value: unknown): string {
  return createHash('sha256').update(JSON.stringify(value)).digest('hex').slice(0, 32)
}
