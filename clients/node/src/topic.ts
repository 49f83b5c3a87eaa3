// Topics and their subscriptions.

import { types } from 'node:util'
import { copied, MessagesDeleted, type PlimsollError, refuseUnknown } from './errors.js'
import { PAUSE_MAX_MS } from './feed.js'
import { JobQueue, type JobQueueOptions, writeJob } from './jobs.js'
import { Lease } from './leases.js'
import { type Delivery, type Message, readMessage } from './message.js'
import { hasCode, POLL_MS, type Shared } from './operations.js'
import type { Line, Published, PublishOptions, TopicSettings } from './options.js'
import { allowOutbox } from './outbox.js'
import { Poll } from './pool.js'
import { Destination } from './queue.js'
import { Retry } from './retry.js'
import { stopOnSignals } from './signals.js'
import { now, pause } from './time.js'
import { TopicOperations } from './topic-operations.js'
import { requestFields, timeLimit } from './values.js'

const PAGE_MAX = 1_000

/** A place in a topic: 'earliest', 'latest', an id or a time. */
export type Position = string | bigint | Date

/** The broker refuses the settings of a queue that are about publishes or results. */
export interface SubscriptionOptions extends JobQueueOptions {
  /** Its first message, by default the oldest. It counts only when the subscription is created. */
  start?: Position
}

/** Keeps its messages, so that each subscription gets all of them. `Client.topic` makes one. */
export class Topic extends Destination<TopicSettings> {
  readonly #shared: Shared
  readonly #operations: TopicOperations

  constructor(shared: Shared, name: string, settings: TopicSettings) {
    const operations = new TopicOperations(shared, name, requestFields(settings))
    super(operations)
    this.#shared = shared
    this.#operations = operations
    allowOutbox(this, operations, writeTopicJob)
  }

  /** Publishes a job. Each subscription runs its own job of this name, and needs one. */
  async enqueue(name: string, data?: unknown, options: PublishOptions = {}): Promise<Published> {
    return this.#operations.publish(writeTopicJob(name, data, options))
  }

  /** Returns a subscription, without a request. Its worker or `declare` creates it, and the topic if that is missing. */
  subscription(name: string, { throttles = [], start, ...settings }: SubscriptionOptions = {}): Subscription {
    const fields = requestFields({ ...settings, start: start === undefined ? start : writePosition(start) })
    return new Subscription(new TopicOperations(this.#shared, name, fields, this.#operations), throttles)
  }

  /**
   * Yields each message once, in order, and waits for more, also through outages, until `signal` ends it. Fails with `MessagesDeleted`
   * at a gap. The first iteration finds the start. The broker stores nothing about a tail, and keeps no message for it.
   */
  async *tail(start: Position = 'latest', { signal, ...unknown }: { signal?: AbortSignal } = {}): AsyncGenerator<Message, void> {
    refuseUnknown(unknown)
    const [from, poll] = [writePosition(start), new Poll()]
    const stop = () => poll.stop()
    if (signal?.aborted) return
    signal?.addEventListener('abort', stop)
    try {
      // The first read gets an id at once. After a broken wait, `latest` would be a later place.
      let page = await this.#read(from, 0, poll).catch(async (error) => {
        if (!hasCode(error, 'QUEUE_NOT_FOUND')) throw error
        await this.#operations.createIfMissing(poll)
        return this.#read(from, 0, poll)
      })
      for (;;) {
        for (const message of page.messages) if (!signal?.aborted) yield readMessage(new Lease(message, 0), this.name)
        if (signal?.aborted) return
        page = await this.#read(page.next, POLL_MS, poll)
      }
    } catch (error) {
      if (!signal?.aborted) throw typed(error)
    } finally {
      signal?.removeEventListener('abort', stop)
    }
  }

  async #read(from: string, waitMs: number, poll: Poll) {
    const { path, transport } = this.#operations
    const query = new URLSearchParams({ from, max: String(PAGE_MAX), wait_ms: String(waitMs) })
    const request = { method: 'GET', path: `${path}/log?${query}`, resultField: 'next', waitMs }
    const retry = new Retry(Infinity, 0, { pauseMaxMs: PAUSE_MAX_MS })
    return (await transport.send<{ messages: Delivery[]; next: string }>(request, retry, poll)).fields
  }
}

/** A job queue that gets each message of a topic. `Topic.subscription` makes one. */
export class Subscription extends JobQueue {
  readonly #operations: TopicOperations

  constructor(operations: TopicOperations, throttles: JobQueueOptions['throttles']) {
    super(operations, throttles)
    this.#operations = operations
  }

  /**
   * Delivers all messages from this position on again, and resolves to their number. Fails with `MessagesDeleted` if some are gone.
   *
   * It pauses the subscription, and waits at most `timeoutMs` for its running jobs. It ends that pause also after an error. With
   * `signals`, SIGTERM and SIGINT end the wait, and are handled as by a worker.
   */
  async replay(since: Position, { timeoutMs = 300_000, signals = true, ...unknown } = {}): Promise<number> {
    refuseUnknown(unknown)
    const [queue, from] = [this.#operations, writePosition(since)]
    let endMs = now() + timeLimit(timeoutMs, 'timeoutMs')
    // The answer to a pause does not tell this, if that had to be repeated.
    const wasPaused = (await this.status()).paused
    let hasPaused = false
    const release = signals ? stopOnSignals(() => (endMs = 0), queue.transport.log) : undefined
    try {
      for (;;) {
        // The first try finds a bad position before any pause. The broker takes a repeat only while it is still paused.
        try {
          return (await queue.ask<{ replayed: number }>('POST', '/replay', { from }, 'replayed')).replayed
        } catch (error) {
          if (!hasCode(error, 'SUBSCRIPTION_ACTIVE')) throw typed(error)
          if (!wasPaused && !hasPaused) {
            hasPaused = true
            await queue.ask('POST', '/pause', {}, 'paused')
            continue
          }
          if (!(await this.status()).paused) {
            hasPaused = false
            throw copied(error, `somebody has resumed subscription ${JSON.stringify(this.name)} during its replay`)
          }
          await pause(200)
          if (now() >= endMs) throw error
        }
      }
    } finally {
      await (hasPaused ? this.#resume() : Promise.resolve()).finally(release)
    }
  }

  async #resume(): Promise<void> {
    // This lane waits out an outage for the whole timeout.
    await this.#operations.ask('POST', '/resume', {}, 'paused', 'settle').catch((error: PlimsollError) => {
      const advice = `subscription ${JSON.stringify(this.name)} may still be paused, so run \`plimsoll queue resume\``
      throw copied(error, `${advice}: ${error.message}`)
    })
  }
}

function writePosition(position: Position): string {
  if (types.isDate(position) && !Number.isNaN(position.getTime())) return position.toISOString()
  if (typeof position === 'string' || typeof position === 'bigint') return String(position)
  // A number could be an id as well as the result of `Date.now()`.
  throw new TypeError("a position is 'earliest', 'latest', a valid Date, or an id as a string or BigInt")
}

function writeTopicJob(name: string, data: unknown, options: PublishOptions, unique = false): Line {
  if (unique) throw new TypeError('a topic cannot have unique jobs')
  return writeJob(name, data, options, false)
}

function typed(error: unknown): unknown {
  if (!hasCode(error, 'MESSAGES_DELETED')) return error
  return Object.assign(new MessagesDeleted(error.code, error.message), error, { name: 'MessagesDeleted', firstId: error.details.first_id })
}
