// One queue.

import { ITEMS_MAX } from './batch.js'
import * as cron from './cron.js'
import type { ScheduleOptions, ScheduleStatus } from './cron.js'
import { refuseUnknown } from './errors.js'
import { checkRoute, type Handler } from './handler.js'
import { Lease } from './leases.js'
import { type Delivery, type Message, readMessage } from './message.js'
import { messagePath, type Operations } from './operations.js'
import {
  type Payload,
  type Published,
  type PublishOptions,
  type QueueSettings,
  readSettings,
  writeJsonLine,
  writeLine,
  writeLines,
  writeSettings,
} from './options.js'
import { allowOutbox } from './outbox.js'
import { camelCase, type Fields } from './values.js'
import { makePlan, Worker, type WorkerOptions } from './worker.js'

/** A queue as the HTTP API shows it, with names in camel case. */
export interface QueueStatus<Settings = QueueSettings> {
  name: string
  paused: boolean
  depth: number
  messages: { ready: number; inFlight: number; delayed: number; dead: number }
  totals: { published: number; delivered: number; acked: number; nacked: number; expired: number; dead: number }
  settings: Settings
  /** Only a topic has these two. */
  topic?: { messages: number; firstId: string }
  subscriptions?: Pick<QueueStatus, 'name' | 'paused' | 'messages' | 'subscription'>[]
  /** Only a subscription has this. */
  subscription?: { topic: string; missed: number; missedMs: number | null }
}

export interface MessageStatus {
  id: string
  /** Null when it has finished. */
  state: 'ready' | 'delayed' | 'in_flight' | null
  /** Null until it has finished. */
  how: 'acked' | 'dead' | 'expired' | 'dropped' | 'cancelled' | null
  attempts: number
  /** The latest that its running attempt has reported, or null. */
  progress: unknown
  cancelling: boolean
  /** That of its last failed attempt, also while it waits for a retry. */
  error?: string | null
}

export interface DeadMessage {
  id: string
  reason: string
  attempts: number
  diedMs: number
  error: string | null
}

/** All that is given must hold. */
export interface SearchOptions {
  state?: FoundMessage['state']
  correlationId?: string
  /** NAME, or NAME:VALUE with the whole value. */
  header?: string
  limit?: number
}

export interface FoundMessage {
  id: string
  state: 'ready' | 'delayed' | 'retrying' | 'in_flight' | 'dead' | 'finished'
  attempts: number
  publishedMs: number | null
  untilMs: number | null
  endedMs: number | null
  consumer: string | null
  how: string | null
  reason: string | null
  diedIn: string | null
  error: string | null
  correlationId: string | null
  preview: string | null
  job?: string | null
  /** The header, the correlation id or the result that has the text, unless the payload has it. */
  matched?: string | null
}

export interface DeadGroup {
  group: string
  reason: string
  diedIn: string | null
  count: number
  firstMs: number
  lastMs: number
  id: string
  error: string | null
}

/** The calls that queues and topics share. */
export class Destination<Settings extends object> {
  readonly name: string
  readonly #operations: Operations

  constructor(operations: Operations) {
    this.name = operations.name
    this.#operations = operations
    allowOutbox(this, operations)
  }

  /** Creates the queue if it is missing. Fails with QUEUE_EXISTS if one of these settings differs; others do not matter. */
  async declare(settings: Partial<Settings> = {}): Promise<void> {
    await this.#operations.declare(writeSettings(settings))
  }

  /** Changes these settings, and no others. Null stands for the default. */
  async update(settings: { [Name in keyof Settings]: Settings[Name] | null }): Promise<void> {
    await this.#operations.ask('PATCH', '', this.#operations.nested(writeSettings(settings)), 'result')
  }

  /** Resolves when the message is on the broker's disk. After a refusal it waits, and tries again until the timeout. */
  async publish(payload: Payload, options: PublishOptions = {}): Promise<Published> {
    return this.#operations.publish(writeLine(payload, options))
  }

  /** Publishes a value as JSON. Refuses what JSON would change, such as NaN or a Map. */
  async publishJson(value: unknown, options: PublishOptions = {}): Promise<Published> {
    return this.#operations.publish(writeJsonLine(value, options))
  }

  /** Publishes payloads, or pairs of a payload and its options. If any fails, it throws that error, with `results` for all. */
  async publishAll(messages: Iterable<Payload | [Payload, PublishOptions]>, options: PublishOptions = {}): Promise<Published[]> {
    return this.#operations.publishAll(writeLines(messages, options))
  }

  async status(): Promise<QueueStatus<Settings>> {
    return readStatus(await this.#operations.ask<Fields>('GET', '', undefined, 'settings'))
  }

  /** The next ready messages, at most 32, without leasing them. */
  async peek(limit = 32): Promise<Message[]> {
    const { messages } = await this.#operations.ask<{ messages: Delivery[] }>(
      'GET',
      `/messages?max=${Number(limit)}`,
      undefined,
      'messages',
    )
    return messages.map((message) => readMessage(new Lease(message, 0), this.name))
  }

  /** Lists or searches messages and kept outcomes. `text` is a part of the payload, correlation id, a header's value or the result. */
  async search(text?: string | null, options: SearchOptions = {}): Promise<FoundMessage[]> {
    const { state = '', correlationId = '', header = '', limit = 100, ...unknown } = options
    refuseUnknown(unknown)
    const [found, fields] = [[] as FoundMessage[], { text: text ?? '', state, correlation_id: correlationId, header }]
    for (let after: string | null = ''; after !== null && found.length < limit; ) {
      const query: URLSearchParams = new URLSearchParams({ ...fields, after, limit: String(Math.min(limit - found.length, ITEMS_MAX)) })
      const step: { messages: Fields[]; next: string | null } = await this.#operations.ask('GET', `/search?${query}`, undefined, 'messages')
      found.push(...step.messages.map(camelCase<FoundMessage>))
      after = step.next
    }
    return found
  }

  /** Creates or replaces a schedule, which publishes this message at each due time. The same one again changes nothing. */
  setSchedule(name: string, payload: Payload, options: ScheduleOptions): Promise<ScheduleStatus> {
    return cron.put(this.#operations, name, options, (rest) => writeLine(payload, rest))
  }

  /** The queue's schedules, by name. */
  schedules(): Promise<ScheduleStatus[]> {
    return cron.list(this.#operations)
  }

  /** One schedule, with so many due times in `nextMs`, at most 100. */
  schedule(name: string, times = 5): Promise<ScheduleStatus> {
    return cron.ask(this.#operations, 'GET', name, `?next=${Number(times)}`)
  }

  /** Nothing is due until the schedule is resumed. */
  pauseSchedule(name: string): Promise<ScheduleStatus> {
    return cron.ask(this.#operations, 'POST', name, '/pause')
  }

  /** Lets a schedule go on with its first due time from now. */
  resumeSchedule(name: string): Promise<ScheduleStatus> {
    return cron.ask(this.#operations, 'POST', name, '/resume')
  }

  /** Publishes a schedule's message now, and resolves to its id. A try with an unknown outcome is not repeated. */
  runSchedule(name: string): Promise<string> {
    return cron.run(this.#operations, name)
  }

  /** Resolves to false if there was none. Its messages stay. */
  deleteSchedule(name: string): Promise<boolean> {
    return cron.remove(this.#operations, name)
  }
}

/** One queue. `Client.queue` makes one. */
export class Queue extends Destination<QueueSettings> {
  readonly #operations: Operations

  constructor(operations: Operations) {
    super(operations)
    this.#operations = operations
  }

  /** Waits for what the message's handler returns. Fails with JOB_FAILED, RESULT_TIMEOUT or RESULT_NOT_KEPT. */
  async result(id: string, { timeoutMs = 30_000, ...unknown } = {}): Promise<unknown> {
    refuseUnknown(unknown)
    return this.#operations.result(id, timeoutMs)
  }

  /** Deletes a ready, delayed or dead message, and with `running` stops one in flight. Resolves to false for any other. */
  async cancel(id: string, { running = false, ...unknown } = {}): Promise<boolean> {
    refuseUnknown(unknown)
    return this.#operations.delete(id, running ? '?running=true' : '')
  }

  /** As `cancel` with `running`, but it also deletes a finished message's outcome, result and stack trace. */
  deleteMessage(id: string): Promise<boolean> {
    return this.#operations.delete(id, '?running=true&finished=true')
  }

  /** How far a message is, or how it has finished. It does not wait. */
  async messageStatus(id: string): Promise<MessageStatus> {
    const shown = await this.#operations.ask<Fields>('GET', `${messagePath(id)}/result`, undefined, 'how')
    return camelCase({ state: null, progress: null, cancelling: false, ...shown })
  }

  /** Dead messages by id, at most 1,000. */
  async dead({ after, limit = 100, ...unknown }: { after?: string; limit?: number } = {}): Promise<DeadMessage[]> {
    refuseUnknown(unknown)
    const query = new URLSearchParams({ limit: String(limit), ...(after && { after }) })
    const { dead } = await this.#operations.ask<{ dead: Fields[] }>('GET', `/dead?${query}`, undefined, 'dead')
    return dead.map(camelCase<DeadMessage>)
  }

  /** Makes a delayed or retrying message ready. Resolves to false if it is in another state. */
  async runNow(id: string): Promise<boolean> {
    const { was } = await this.#operations.ask<{ was: string }>('POST', `${messagePath(id)}/run`, undefined, 'was')
    return was === 'delayed' || was === 'retrying'
  }

  /** The stack trace of a message's last failure, while the broker keeps it. */
  async trace(id: string): Promise<string | null> {
    return (await this.#operations.ask<{ trace: string | null }>('GET', `${messagePath(id)}/trace`, undefined, 'trace')).trace
  }

  /** Dead messages by error, the largest group first. */
  async deadGroups(): Promise<DeadGroup[]> {
    const { groups } = await this.#operations.ask<{ groups: Fields[] }>('GET', '/dead/groups', undefined, 'groups')
    return groups.map(camelCase<DeadGroup>)
  }

  /** Makes these dead messages ready again, or all of them. Resolves to their number. */
  async redrive(ids?: string[]): Promise<number> {
    if (ids !== undefined && !Array.isArray(ids)) throw new TypeError('ids must be an array')
    let count = 0
    for (let at = 0; at < (ids?.length ?? 1); at += ITEMS_MAX) {
      const fields = ids ? { ids: ids.slice(at, at + ITEMS_MAX) } : { all: true }
      for (let done = { redriven: 0, more: true }; done.more; count += done.redriven) {
        done = await this.#operations.ask<typeof done>('POST', '/redrive', fields, 'redriven')
      }
    }
    return count
  }

  /** Returns a worker that calls `handler` for each message, and extends its lease meanwhile. `Worker.run` starts it. */
  worker(handler: Handler, options: WorkerOptions = {}): Worker {
    const route = { handler: checkRoute(handler), timeoutMs: options.timeoutMs }
    return new Worker([makePlan(this.#operations, () => route, options)], options.graceMs)
  }
}

function readStatus<Status>(shown: Fields): Status {
  for (const name of ['messages', 'totals', 'topic', 'subscription']) shown[name] &&= camelCase(shown[name] as Fields)
  shown.settings &&= readSettings(shown.settings as Fields)
  shown.subscriptions &&= (shown.subscriptions as Fields[]).map(readStatus)
  return camelCase(shown)
}
