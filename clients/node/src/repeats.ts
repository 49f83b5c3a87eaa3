// Names what a job publishes alike in each of its attempts, so that the broker knows a repeat.

import { AsyncLocalStorage } from 'node:async_hooks'
import { createHash } from 'node:crypto'
import { common } from './copies.js'
import { Reject } from './errors.js'
import type { Lease } from './leases.js'
import type { Message } from './message.js'
import type { Operations } from './operations.js'
import type { Line, Published } from './options.js'

export const TRACE_HEADERS = ['traceparent', 'tracestate', 'baggage']

interface Attempt {
  message: Message
  lease: Lease
  /** Its queue, with the worker's own broker and token. */
  source: Operations
  /** What it has published, by the part that calls have in common. */
  calls?: Record<string, unknown[]>
}

/** The attempt that the caller is a part of. */
export const handled = common('handled', new AsyncLocalStorage<Attempt>())

/** `enqueueAll` without a last step. */
export function publishBulk(queue: Operations, lines: Line[]): Promise<Published[]> {
  const attempt = handled.getStore()
  if (!attempt || lines.length === 0) return queue.publishAll(lines)
  const published = resume(queue, lines, attempt)
  queue.delayClose([published])
  return published
}

/** Completes an equal call that an earlier attempt has left unfinished. After a finished one it may be new work, and is stored again. */
async function resume(queue: Operations, lines: Line[], attempt: Attempt): Promise<Published[]> {
  const [{ message }, repeats] = [attempt, new Set<number>()]
  // The name must stay as it is between releases, or a retry after an upgrade would store its items again.
  const name = digest([message.id, message.queue, digest(message.payload), queue.name, lines.map(content)])
  const nth = rank(attempt, name, Symbol())
  const keyed = lines.map((line, at): Line => {
    // A hook may send it twice.
    let sends = 0
    const afterHooks = (changed: Line) => ({ ...withKey(changed, [name, nth, at]), onRepeat: sends++ ? undefined : () => repeats.add(at) })
    return { ...line, afterHooks }
  })
  let published = await queue.publishAll(keyed)
  let mayDouble = isRetried(message) && repeats.size === 0
  if (repeats.has(lines.length - 1)) {
    // The others keep their keys, so that an error has a result for each item.
    published = await queue.publishAll(lines.map((line, at) => (repeats.has(at) ? line : keyed[at])))
    mayDouble = !published[lines.length - 1].duplicate
  }
  const doubt = `job ${message.id} runs again, and may have enqueued these items before; a group (then) stores each once`
  if (mayDouble) queue.transport.log(doubt)
  return published
}

function withKey(line: Line, place: unknown): Line {
  const fields = JSON.parse(line.text)
  const headers = Object.entries(fields.headers).filter(([name]) => !TRACE_HEADERS.includes(name))
  const key = digest([place, { ...fields, headers, idempotency_key: null }])
  return { ...line, text: JSON.stringify({ ...fields, idempotency_key: key }), key }
}

/**
 * The name follows from the last step, and the check from the members. Both must stay as they are between releases, or a retry after an
 * upgrade would not find its group.
 */
export function claimGroupName(attempt: Attempt, target: string, last: unknown, members?: string) {
  const stem = digest([origin(attempt.message), target, last])
  const name = `${stem}-${rank(attempt, stem, members)}`
  // If a retry skipped the first of two equal groups, the second would pass for its repeat.
  if (rank(attempt, name, Symbol()) > 0) {
    throw new Reject('this job makes two equal groups, which a retry could not tell apart; give each a name (group)')
  }
  return { name, check: digest(members ? [members, rank(attempt, members, stem)] : stem), release: () => delete attempt.calls?.[name] }
}

/** False if this attempt has given the name to another group, which the call must neither take nor replace. */
export function isFirstUse(attempt: Attempt, target: string, name: string, check: number): boolean {
  return rank(attempt, digest([target, name]), check) === 0
}

/** Numbers the calls of an attempt that have a part in common. */
function rank(attempt: Attempt, shared: string, own: unknown): number {
  const seen = ((attempt.calls ??= {})[shared] ??= [])
  return seen.includes(own) ? seen.indexOf(own) : seen.push(own) - 1
}

/** The same in each run of a job, also after a dead-letter queue. */
export function origin({ id, queue, payload, publishedMs, firstId, headers }: Message): string {
  // Before 0.5.0, a queue that is made anew repeats its ids. Only a named job has the same time in each delivery.
  return digest([firstId ?? `${id}:${queue}:${'job' in headers ? publishedMs : 0}`, digest(payload)])
}

export function isRetried({ attempts, firstId }: Message): boolean {
  return attempts > 1 || Boolean(firstId)
}

/** A digest of the job's name and data. */
export function content(line: Line): string {
  const { headers, payload, payload_base64 } = JSON.parse(line.text)
  return digest([headers.job, canonical(JSON.parse(payload ?? Buffer.from(payload_base64, 'base64').toString()))])
}

export function digest(value: unknown): string {
  const data = ArrayBuffer.isView(value) ? (value as Uint8Array) : JSON.stringify(value)
  return createHash('sha256').update(data).digest('hex').slice(0, 32)
}

/** JSON with sorted keys, as the client for Python writes it. */
export function canonical(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonical).join()}]`
  if (typeof value !== 'object' || value === null) return JSON.stringify(value)
  const names = Object.keys(value).sort()
  return `{${names.map((name) => `${JSON.stringify(name)}:${canonical((value as Record<string, unknown>)[name])}`).join()}}`
}
