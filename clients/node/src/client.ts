// The entry point: a broker and its queues.

import { randomUUID } from 'node:crypto'
import { PlimsollError, refuseUnknown } from './errors.js'
import { Retry } from './retry.js'
import type { KeyPart } from './throttle.js'
import { type Log, Transport } from './transport.js'
import { type Handler, Worker, type WorkerOptions } from './worker.js'

export interface ClientOptions {
  /** PLIMSOLL_URL by default, or else http://127.0.0.1:7272. For a cluster, up to 64 URLs with commas between them. */
  url?: string
  /** PLIMSOLL_TOKEN by default. */
  token?: string
  /** PEM certificates that replace Node's roots; PLIMSOLL_CA_FILE by default. */
  caFile?: string
  /** How long a failed request is repeated; 30,000 by default. 0 means a single try. */
  timeoutMs?: number
  /** Gets warnings about retries, failed handlers and lost leases. They go to standard error by default. */
  log?: Log
}

export interface QueueSettings {
  maxAttempts?: number
  leaseMs?: number
  maxQueueDepth?: number
  maxDelayed?: number
  maxInFlight?: number
  maxMessages?: number
  maxBytes?: number
  overflow?: 'reject' | 'drop_oldest'
  retryDelayMs?: number
  retryDelayMaxMs?: number
  messageTtlMs?: number
  deadLetterExpired?: boolean
  delivery?: 'committed' | 'fast'
  dataDir?: number
  maxDead?: number
  deadLetterQueue?: string
  onEnqueue?: string
  fairnessWeights?: Record<string, number>
  orderingKey?: KeyPart[]
  whenOrderingKeyMissing?: 'reject' | 'unordered'
  resultRetentionMs?: number
  tenantFairness?: boolean
  adaptivePrefetch?: boolean
}

export interface PublishOptions {
  /** The idempotency key; a random one by default. All tries carry it, so the message is stored once. */
  key?: string
  headers?: Record<string, string>
  contentType?: string
  correlationId?: string
  priority?: number
  ttlMs?: number
  delayMs?: number
  fairnessKey?: string
}

/** A message that is on the broker's disk. */
export interface Published {
  id: string
  /** Whether an earlier publish or try with the same key had stored it. */
  duplicate: boolean
}

/** One broker or cluster. A client needs no closing: its idle connections do not keep the process alive. */
export class Client {
  readonly #transport: Transport
  readonly #timeoutMs: number

  constructor(options: ClientOptions = {}) {
    if (typeof options !== 'object' || options instanceof URL) throw new TypeError('use new Client({ url })')
    const {
      url = process.env.PLIMSOLL_URL || 'http://127.0.0.1:7272',
      token = process.env.PLIMSOLL_TOKEN,
      caFile = process.env.PLIMSOLL_CA_FILE,
      timeoutMs = 30_000,
      log = (...parts) => console.warn('plimsoll:', ...parts),
      ...unknown
    } = options
    refuseUnknown(unknown)
    if (!(timeoutMs >= 0)) throw new TypeError('the timeout must be 0 or more milliseconds')
    this.#transport = new Transport(url, token, caFile, log)
    this.#timeoutMs = timeoutMs
  }

  /** Returns the queue with this name, without a request. */
  queue(name: string): Queue {
    return new Queue(this.#transport, name, this.#timeoutMs)
  }
}

/** One queue. `Client.queue` makes one. */
export class Queue {
  readonly name: string
  readonly #transport: Transport
  readonly #path: string
  readonly #timeoutMs: number

  constructor(transport: Transport, name: string, timeoutMs: number) {
    if (!name || name === '.' || name === '..') throw new TypeError('the name of a queue must not be empty, "." or ".."')
    this.name = name
    this.#transport = transport
    this.#path = `/api/v1/queue/${encodeURIComponent(name)}`
    this.#timeoutMs = timeoutMs
  }

  /** Creates the queue if it is missing. Fails with QUEUE_EXISTS if it has other settings. */
  async declare(settings: QueueSettings = {}): Promise<void> {
    const request = { method: 'PUT', path: this.#path, body: snakeCase(settings), resultField: 'result' }
    await this.#transport.send(request, new Retry(this.#timeoutMs))
  }

  /** Resolves when the message is on the broker's disk. After a refusal it waits as long as the broker says. */
  async publish(payload: string | Uint8Array, options: PublishOptions = {}): Promise<Published> {
    if (typeof payload !== 'string' && !(payload instanceof Uint8Array)) {
      throw new TypeError('the payload must be a string or a Uint8Array; use JSON.stringify for other values')
    }
    const { key, headers, contentType, correlationId, priority, ttlMs, delayMs, fairnessKey, ...unknown } = options
    refuseUnknown(unknown)
    const body = {
      payload_base64: Buffer.from(payload).toString('base64'),
      idempotency_key: key ?? randomUUID(),
      ...snakeCase({ headers, contentType, correlationId, priority, ttlMs, delayMs, fairnessKey }),
    }
    const request = {
      path: `${this.#path}/messages`,
      body,
      // A line of JSON carries any text and any content type. HTTP headers do not.
      contentType: 'application/x-ndjson',
      resultField: 'results',
      isPublish: true,
    }
    try {
      const [result] = await this.#transport.send<[Published]>(request, new Retry(this.#timeoutMs, { keyed: true }))
      return { id: result.id, duplicate: result.duplicate }
    } catch (error) {
      if (error instanceof PlimsollError) error.key = body.idempotency_key
      throw error
    }
  }

  /** Returns a worker that calls `handler` for each message, and extends its lease meanwhile. `Worker.run` starts it. */
  worker(handler: Handler, options: WorkerOptions = {}): Worker {
    return new Worker(this.#transport, this.#path, this.#timeoutMs, handler, options)
  }
}

function snakeCase(fields: object): object {
  const rename = (name: string) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [rename(name), value]))
}
