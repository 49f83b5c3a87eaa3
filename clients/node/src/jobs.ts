// Named jobs: the data travels as JSON, and the name in the header `job`.

import { createHash } from 'node:crypto'
import type { Plan } from './consumer.js'
import { put, type ScheduledJob, type ScheduleOptions, type ScheduleStatus, sync } from './cron.js'
import { Reject, refuseUnknown } from './errors.js'
import { Call, fanOut, gather } from './groups.js'
import { checkRoute, type Route, UnknownJob } from './handler.js'
import type { FailureHook } from './hooks.js'
import { Lease } from './leases.js'
import { type Message, readMessage } from './message.js'
import type { Operations } from './operations.js'
import {
  hasHeader,
  type Line,
  type Published,
  type PublishOptions,
  type QueueSettings,
  UNIQUE_HEADER,
  writeJsonLine,
} from './options.js'
import { allowOutbox } from './outbox.js'
import { type MessageStatus, Queue } from './queue.js'
import { canonical, publishBulk } from './repeats.js'
import type { Throttle } from './throttle.js'
import { requestFields, timeLimit, toJson } from './values.js'
import { importing, makePlan, type WorkerOptions } from './worker.js'

export const DEFAULTS = { retry_delay_ms: 10_000, result_retention_ms: 3_600_000 }
// The broker's limit.
const RETRY_DELAY_MAX_MS = 1_296_000_000

export interface JobQueueOptions extends QueueSettings {
  /** Each worker for this queue declares them. */
  throttles?: Throttle[]
}

/** A job that is on the broker's disk. */
export interface Enqueued<Result> extends Published {
  /** As `Queue.result`. */
  result(options?: { timeoutMs?: number }): Promise<Result>
  /** As `Queue.cancel`. */
  cancel(options?: { running?: boolean }): Promise<boolean>
  /** As `Queue.messageStatus`. */
  status(): Promise<MessageStatus>
}

/** The options for publishing apply to the members that are given as data. */
export interface GroupOptions<Last = unknown> extends PublishOptions {
  /** The last step, which runs when all members are done. */
  then: Call<Last>
  /** A repeat with this name stores only what is missing. Inside a job it is the same in each attempt by default. */
  group?: string
  /** No member starts until all are stored, so none runs twice if a retry replaces the group. */
  atomic?: boolean
}

/** A worker's message has all fields. */
type Delivered = Message & Required<Message>

/** A function that workers run. */
export interface Job<Data, Result> {
  readonly name: string
  /** Resolves when the job is on the broker's disk. */
  enqueue(data: Data, options?: PublishOptions): Promise<Enqueued<Result>>
  /** Calls the function at once, for a test: without a broker, hooks or `parse`. Its message is a first attempt, with these changes. */
  run(data: Data, message?: Partial<Message>): Promise<Result>
  /** The job with this data, as the last step or a member of a group. */
  call(data: Data, options?: PublishOptions): Call<Result>
  /** Enqueues a group, and resolves to its last step. A job's retry keeps its complete group, and replaces an incomplete one. */
  enqueueAll<Last>(items: Iterable<Data | Call>, options: GroupOptions<Last>): Promise<Enqueued<Last>>
  /** Enqueues one job for each item, as `Queue.publishAll` does. */
  enqueueAll(items: Iterable<Data>, options?: PublishOptions): Promise<Enqueued<Result>[]>
}

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- as from `JSON.parse`
type Parse<Value> = (json: any) => Value | Promise<Value>

interface HandlerOptions {
  timeoutMs?: number
  /** If it is higher than the queue's, the worker does not start. */
  maxAttempts?: number
  /** The delay before the first retry, in place of the queue's. It doubles with each attempt, up to an hour. */
  retryDelayMs?: number
  /** Gets the message and the error's text when the job is not retried again. */
  onFinalFailure?: FailureHook
}

interface JobOptions<Data, Result> extends HandlerOptions {
  unique?: boolean
  /** Whether it also runs as the last step of a group whose members have failed or are missing. */
  partialGroups?: boolean
  /** Makes the job's data from its JSON, in which a Date is text. If it throws, the job is dead at once. */
  parse?: Parse<Data>
  /** Does the same for what `result` returns. */
  parseResult?: Parse<Awaited<Result>>
}

/** Lets `Client.worker` see what is private to a queue. */
export let planOf: (queue: JobQueue, options: WorkerOptions) => Plan

/** A queue of named jobs. `Client.jobQueue` makes one. */
export class JobQueue extends Queue {
  readonly #operations: Operations
  readonly #throttles: Throttle[]
  readonly #routes = new Map<string | undefined, Route & { parseResult?: Parse<unknown> }>()
  readonly #unique = new Set<string>()

  static {
    planOf = (queue, options) => queue.#plan(options)
  }

  constructor(operations: Operations, throttles: Throttle[] = []) {
    super(operations)
    this.#operations = operations
    this.#throttles = throttles
    allowOutbox(this, operations, this.#write.bind(this))
  }

  /**
   * Makes a function a job of this queue. What it returns is the job's result. A `unique` job is a repeat while one with its name and
   * data is unfinished.
   */
  job<Data = void, Result = unknown>(
    name: string,
    work: (data: Data, message: Delivered) => Result,
    { unique, partialGroups, parse, parseResult, ...options }: JobOptions<Data, Result> = {},
  ): Job<Data, Awaited<Result>> {
    if (typeof name !== 'string') throw new TypeError('the name of a job must be a string')
    const rules = readRules(work, options)
    if ([parse, parseResult].some((one) => one && typeof one !== 'function')) throw new TypeError('parse and parseResult must be functions')
    if (this.#routes.has(name)) throw new TypeError(`queue ${JSON.stringify(this.name)} already has a job ${JSON.stringify(name)}`)
    if (unique) {
      this.#askForUniqueKey()
      this.#unique.add(name)
    }
    const handler = (message: Delivered) =>
      parse ? parseData(readData(message), parse).then((data) => work(data, message)) : work(readData(message) as Data, message)
    this.#register(name, { ...rules, handler: handler as Route['handler'], partialGroups, parseResult })
    const key = this.#operations.settings.unique_key as unknown[] | undefined
    const count = this.#routes.size - Number(this.#routes.has(undefined))
    if (count === 2 && key?.length && !hasHeader(key, UNIQUE_HEADER, 'job', 'plimsoll-schedule')) {
      const said = `the uniqueKey of queue ${JSON.stringify(this.name)} lacks the header "job", so one job can be a repeat of another`
      this.#operations.transport.log(said)
    }
    const enqueueAll = (items: Iterable<Data>, options?: GroupOptions) => this.#enqueueAll(job, items, options)
    const job: Job<Data, Awaited<Result>> = {
      name,
      run: async (data, changes): Promise<Awaited<Result>> =>
        await work(data, { ...standIn(this.name, name, data), ...changes } as Delivered),
      enqueue: (data, options) => this.enqueue(name, data, options),
      call: (data, options = {}) => new Call(name, { queue: this.name, line: this.#write(name, data, options) }),
      enqueueAll: enqueueAll as Job<Data, Awaited<Result>>['enqueueAll'],
    }
    allowOutbox(job, this.#operations, this.#write.bind(this))
    return job
  }

  /** Sets the function that gets each message without a job's name, such as a webhook. */
  handler(handler: (message: Delivered) => unknown, options: HandlerOptions = {}): void {
    if (this.#routes.has(undefined)) throw new TypeError(`queue ${JSON.stringify(this.name)} already has a handler`)
    this.#register(undefined, { ...readRules(handler, options), handler: handler as Route['handler'] })
  }

  /** Publishes a job whose code this program need not have. */
  async enqueue<Result = unknown>(
    name: string,
    data?: unknown,
    { unique, ...options }: PublishOptions & { unique?: boolean } = {},
  ): Promise<Enqueued<Result>> {
    return this.#enqueued(name, await this.#operations.publish(this.#write(name, data, options, unique)))
  }

  /** As `setSchedule`, for this job, or the job with this name. */
  scheduleJob<Data>(name: string, job: Job<Data, unknown>, data: Data, options: ScheduleOptions): Promise<ScheduleStatus>
  scheduleJob(name: string, job: string, data: unknown, options: ScheduleOptions): Promise<ScheduleStatus>
  scheduleJob(name: string, job: ScheduledJob['job'], data: unknown, options: ScheduleOptions): Promise<ScheduleStatus> {
    return put(this.#operations, name, options, (rest) => this.#write(this.#nameOf(job), data, rest))
  }

  /** Sets these schedules by name, and deletes all others of the queue. Resolves to the names of the deleted ones. */
  syncSchedules(schedules: Record<string, ScheduledJob>): Promise<string[]> {
    return sync(this.#operations, schedules, (job, data, options) => this.#write(this.#nameOf(job), data, options))
  }

  #nameOf(job: ScheduledJob['job']): string {
    if (typeof job === 'string') return job
    if (typeof job?.name === 'string' && this.#routes.has(job.name)) return job.name
    throw new TypeError(`a schedule needs a job of queue ${JSON.stringify(this.name)}, or the name of one`)
  }

  #register(name: string | undefined, route: Route & { parseResult?: Parse<unknown> }): void {
    this.#routes.set(name, route)
    if (this.#routes.size === 1) importing.queues?.push((options) => this.#plan(options))
  }

  async #enqueueAll(job: Job<unknown, unknown>, items: Iterable<unknown>, options: Partial<GroupOptions> = {}): Promise<unknown> {
    const all = gather(job, items, options)
    if (Array.isArray(all)) return (await publishBulk(this.#operations, all)).map((one) => this.#enqueued(job.name, one))
    const last = fanOut(this.#operations, job.name, all, options.group, options.atomic)
    this.#operations.delayClose([last])
    return this.#enqueued(all.name, await last)
  }

  #askForUniqueKey(): void {
    if (this.#operations.kind !== 'queue') throw new TypeError(`a ${this.#operations.kind} cannot have unique jobs`)
    if (hasHeader((this.#operations.settings.unique_key ??= [{ header: UNIQUE_HEADER }]), UNIQUE_HEADER)) return
    throw new TypeError(`queue ${JSON.stringify(this.name)} has a uniqueKey of its own, so its jobs cannot be unique by their data`)
  }

  #write(name: string, data: unknown, options: PublishOptions, unique = false): Line {
    const isUnique = unique || this.#unique.has(name)
    if (isUnique) this.#askForUniqueKey()
    return writeJob(name, data, options, isUnique)
  }

  #enqueued<Result>(name: string, { id, duplicate }: Published): Enqueued<Result> {
    const parse = this.#routes.get(name)?.parseResult
    return {
      id,
      duplicate,
      result: (options) => this.result(id, options).then(parse) as Promise<Result>,
      // A program may pass this method as a listener, which gets an event.
      cancel: (options) => this.cancel(id, { running: options?.running }),
      status: () => this.messageStatus(id),
    }
  }

  #plan(options: WorkerOptions): Plan {
    if (this.#routes.size === 0)
      throw new TypeError(`queue ${JSON.stringify(this.name)} has no jobs; import the module that defines them first`)
    const route = (message: Message) => {
      const found: Route = this.#routes.get(message.headers.job) ?? { handler: unknownJob, partialGroups: true }
      return found.timeoutMs || options.timeoutMs === undefined ? found : { ...found, timeoutMs: options.timeoutMs }
    }
    const throttles = [...this.#throttles, ...(options.throttles ?? [])]
    const backoffMs = Number(this.#operations.settings.retry_delay_ms ?? DEFAULTS.retry_delay_ms)
    const { outage } = this.#operations.transport
    if (outage) outage.isEnabled = true
    return { ...makePlan(this.#operations, route, { ...options, throttles }, backoffMs), jobs: this.#routes }
  }
}

export function writeJob(name: string, data: unknown, options: PublishOptions, isUnique: boolean): Line {
  if (typeof name !== 'string') throw new TypeError('the name of a job must be a string')
  // A job may pass its own headers on to the next one.
  const given = options.headers === undefined ? [] : Object.entries(requestFields({ headers: options.headers }).headers ?? {})
  const headers: Record<string, string> = Object.fromEntries(given.filter(([header]) => header !== UNIQUE_HEADER))
  headers.job = name
  if (isUnique) {
    const text = canonical([name, JSON.parse(toJson(data ?? {}))])
    headers[UNIQUE_HEADER] = createHash('sha256').update(text).digest('hex').slice(0, 32)
  }
  return Object.assign(writeJsonLine(data ?? null, Object.assign({}, options, { headers })), { isUnique })
}

function readRules(work: unknown, { timeoutMs, maxAttempts, retryDelayMs, onFinalFailure, ...unknown }: HandlerOptions): HandlerOptions {
  refuseUnknown(unknown)
  checkRoute(work, timeoutMs)
  if (maxAttempts !== undefined && !(Number.isInteger(maxAttempts) && maxAttempts >= 1)) {
    throw new TypeError('maxAttempts of a job must be a whole number, and at least 1')
  }
  if (onFinalFailure !== undefined && typeof onFinalFailure !== 'function') throw new TypeError('onFinalFailure must be a function')
  if (retryDelayMs !== undefined) retryDelayMs = Math.min(timeLimit(retryDelayMs, 'retryDelayMs'), RETRY_DELAY_MAX_MS)
  return { timeoutMs, maxAttempts, retryDelayMs, onFinalFailure }
}

function standIn(queue: string, job: string, data: unknown): Message {
  const labels = { headers: { job }, content_type: 'application/json', correlation_id: null, priority: 4, published_ms: Date.now() }
  return readMessage(new Lease({ id: '0', receipt: '', lease_ms: 0, attempts: 1, payload: toJson(data ?? null), ...labels }, 0), queue)
}

function readData(message: Message): unknown {
  try {
    return message.json()
  } catch (cause) {
    throw new Reject('the payload of a job must be JSON', { cause })
  }
}

async function parseData<Data>(json: unknown, parse: Parse<Data>): Promise<Data> {
  try {
    return await parse(json)
  } catch (cause) {
    throw new Reject('the data does not fit the job', { cause })
  }
}

function unknownJob({ headers }: Message): never {
  throw new UnknownJob(`this worker has no job ${JSON.stringify(headers.job)}`)
}
