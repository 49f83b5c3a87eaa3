// Schedules: messages that the broker publishes by a cron expression, or at an interval.

import { copied, PlimsollError, refuseUnknown } from './errors.js'
import { hasCode, type Operations } from './operations.js'
import type { Line, PublishOptions } from './options.js'
import { camelCase, type Fields, requestFields } from './values.js'

const MESSAGE_OPTIONS = ['headers', 'contentType', 'correlationId', 'priority', 'ttlMs', 'fairnessKey']

export interface ScheduleOptions extends Omit<PublishOptions, 'key' | 'delayMs' | 'at'> {
  /** Five fields, or six with the second in front. Give this or `everyMs`. */
  cron?: string
  /** The zone of `cron`, such as Europe/Berlin; UTC by default. */
  timeZone?: string
  everyMs?: number
  /** Which due times are published of those that are more than a minute late. */
  missed?: 'latest' | 'all' | 'skip'
  /** Skips a due time while the last message is ready, delayed or in flight. */
  skipIfUnfinished?: boolean
}

/** The arguments of `scheduleJob`, for `syncSchedules`. */
export interface ScheduledJob extends ScheduleOptions {
  /** A job, or its name. */
  job: string | { readonly name: string }
  data?: unknown
}

/** A schedule as the HTTP API shows it, with names in camel case. Times are Unix milliseconds. */
export interface ScheduleStatus {
  queue: string
  name: string
  cron: string | null
  timeZone: string | null
  everyMs: number | null
  missed: 'latest' | 'all' | 'skip'
  skipIfUnfinished: boolean
  message: (Pick<ScheduleOptions, keyof ScheduleOptions & keyof PublishOptions> & { payload?: string; payloadBase64?: string }) | null
  paused: boolean
  nextMs: number[]
  last: { id: string; dueMs: number | null; publishedMs: number; unfinished: boolean } | null
  skippedMs: number | null
  error: string | null
}

function path(queue: Operations, ...name: [string] | []): string {
  if (name.some((one) => !one || one === '.' || one === '..')) throw new TypeError('the name of a schedule must not be empty, "." or ".."')
  return [queue.path, 'schedules', ...name.map(encodeURIComponent)].join('/')
}

function read({ message, last, ...rest }: Fields): ScheduleStatus {
  return camelCase({ ...rest, message: message && camelCase(message), last: last && camelCase(last) })
}

export async function ask(queue: Operations, method: string, name: string, below = '', body?: string): Promise<ScheduleStatus> {
  return read(await queue.send({ method, path: path(queue, name) + below, body, resultField: 'name', lane: 'other' }))
}

type Write = (options: PublishOptions) => Line

function define(options: ScheduleOptions, write: Write): { body: string; isUnique?: boolean } {
  const { cron, timeZone, everyMs, missed, skipIfUnfinished, ...rest } = options
  refuseUnknown(Object.fromEntries(Object.entries(rest).filter(([option]) => !MESSAGE_OPTIONS.includes(option))))
  const line = write(rest)
  const message = { ...(JSON.parse(line.text) as Fields), idempotency_key: undefined }
  const body = JSON.stringify({ ...requestFields({ cron, timeZone, everyMs, missed, skipIfUnfinished }), message })
  return { body, isUnique: line.isUnique }
}

export async function put(queue: Operations, name: string, options: ScheduleOptions, write: Write): Promise<ScheduleStatus> {
  return store(queue, name, define(options, write))
}

/** It deletes last, so a failure leaves no job without its schedule. */
export async function sync(
  queue: Operations,
  schedules: Record<string, ScheduledJob>,
  write: (job: ScheduledJob['job'], data: unknown, options: PublishOptions) => Line,
): Promise<string[]> {
  // A Map or an array would look empty, and delete them all.
  if (Symbol.iterator in schedules) throw new TypeError('the schedules must be an object, with their names as keys')
  const wanted = Object.keys(schedules).map((name) => {
    try {
      const { job, data, ...options } = schedules[name]
      return [name, define(options, (rest) => write(job, data, rest))] as const
    } catch (error) {
      throw named(name, error)
    }
  })
  await queue.createIfMissing()
  for (const [name, definition] of wanted) await store(queue, name, definition).catch((error) => Promise.reject(named(name, error)))
  const deleted = []
  for (const { name } of await list(queue)) if (!Object.hasOwn(schedules, name) && (await remove(queue, name))) deleted.push(name)
  return deleted
}

/** Lets an error say which of many schedules it is about. */
function named(name: string, error: unknown): unknown {
  const subject = `schedule ${JSON.stringify(name)}`
  if (error instanceof PlimsollError) return error.message.startsWith(subject) ? error : copied(error, `${subject}: ${error.message}`)
  return error instanceof TypeError ? new TypeError(`${subject}: ${error.message}`, { cause: error }) : error
}

async function store(queue: Operations, name: string, { body, isUnique }: ReturnType<typeof define>): Promise<ScheduleStatus> {
  if (isUnique) await queue.requireUniqueKey()
  try {
    const status = await ask(queue, 'PUT', name, '', body)
    await queue.compare()
    return status
  } catch (error) {
    if (!hasCode(error, 'QUEUE_NOT_FOUND') || !queue.createsQueue) throw error
  }
  await queue.createIfMissing()
  return ask(queue, 'PUT', name, '', body)
}

export async function list(queue: Operations): Promise<ScheduleStatus[]> {
  const found: ScheduleStatus[] = []
  for (let after = ''; ;) {
    const request = { method: 'GET', path: `${path(queue)}?limit=1000${after}`, resultField: 'schedules', lane: 'other' } as const
    const { schedules, next } = await queue.send<{ schedules: Fields[]; next: string | null }>(request)
    found.push(...schedules.map(read))
    if (!next) return found
    after = `&after=${encodeURIComponent(next)}`
  }
}

export async function run(queue: Operations, name: string): Promise<string> {
  // A second try could publish a second message.
  const request = { method: 'POST', path: `${path(queue, name)}/run`, resultField: 'id', lane: 'other' } as const
  return (await queue.send<{ id: string }>(request, { repeatable: false })).id
}

export async function remove(queue: Operations, name: string): Promise<boolean> {
  try {
    await ask(queue, 'DELETE', name)
    return true
  } catch (error) {
    if (hasCode(error, 'SCHEDULE_NOT_FOUND')) return error.outcomeUnknown
    throw error
  }
}
