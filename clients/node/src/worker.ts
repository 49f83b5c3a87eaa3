// Receives messages, runs a handler, and settles them.

import { setMaxListeners } from 'node:events'
import { inspect } from 'node:util'
import { Hold, PlimsollError, Reject, refuseUnknown } from './errors.js'
import { type Delivery, type Message, readMessage } from './message.js'
import { Retry } from './retry.js'
import { Session, type Throttle } from './throttle.js'
import { pause, type Request, type Transport } from './transport.js'

// Short, because a stop waits for the poll behind a proxy that ignores a half-closed connection.
const POLL_MS = 5_000

/** A return acknowledges the message, `Reject` makes it dead, and any other error gives it back. It may be async. */
export type Handler = (message: Message) => unknown

export interface WorkerOptions {
  /** How many messages are handled at once; 1 by default. */
  concurrency?: number
  /** The queue's lease by default. A handler that blocks the event loop also blocks the extensions. */
  leaseMs?: number
  /** The lease is extended for at most this long, so that a stuck handler loses its message; an hour by default. */
  extendForMs?: number
  /** A name for the broker's list of consumers. */
  consumer?: string
  /** They apply to the whole queue while the worker runs. A handler throws `Hold` if its API refuses it anyway. */
  throttles?: Throttle[]
}

/** Handles the messages of one queue. `Queue.worker` makes one. */
export class Worker {
  readonly #transport: Transport
  readonly #path: string
  readonly #settleMs: number
  readonly #handler: Handler
  readonly #concurrency: number
  readonly #extendForMs: number
  readonly #receive: Request
  readonly #session?: Session
  readonly #stop = new AbortController()

  constructor(transport: Transport, path: string, settleMs: number, handler: Handler, options: WorkerOptions) {
    const { concurrency = 1, leaseMs, extendForMs = 3_600_000, consumer, throttles = [], ...unknown } = options
    refuseUnknown(unknown)
    if (typeof handler !== 'function') throw new TypeError('the handler must be a function')
    if (!(concurrency >= 1)) throw new TypeError('concurrency must be at least 1')
    if (!Array.isArray(throttles)) throw new TypeError('throttles must be an array')
    this.#transport = transport
    this.#path = path
    this.#settleMs = settleMs
    this.#handler = handler
    this.#concurrency = concurrency
    this.#extendForMs = extendForMs
    if (throttles.length > 0) this.#session = new Session(transport, path, throttles)
    const body = { wait_ms: POLL_MS, lease_ms: leaseMs, consumer, ...this.#session?.fields }
    this.#receive = { path: `${path}/receive`, body, resultField: 'messages' }
    // Each slot listens, and Node warns above ten listeners.
    setMaxListeners(Infinity, this.#stop.signal)
  }

  /**
   * Works until `stop`, SIGTERM or SIGINT, and resolves when the messages in progress are settled.
   *
   * A second signal ends the process at once. With `signals: false` the worker leaves signals to you.
   * Throws a PlimsollError if retries cannot help, for example if the queue is missing or the token is revoked.
   */
  async run({ signals = true } = {}): Promise<void> {
    const names = signals ? ['SIGTERM', 'SIGINT'] : []
    const release = () => names.forEach((name) => process.off(name, onFirst))
    const onFirst = () => {
      release()
      this.stop()
      this.#transport.log('stopping after the messages in progress; a second signal stops at once')
    }
    names.forEach((name) => process.on(name, onFirst))
    const work = Promise.allSettled(Array.from({ length: this.#concurrency }, () => this.#runSlot()))
    const [slots] = await Promise.all([work, this.#session?.keepDuring(work)])
    release()
    for (const slot of slots) if (slot.status === 'rejected') throw slot.reason
  }

  /** Asks the worker to stop for good, and returns at once. */
  stop(): void {
    this.#stop.abort()
  }

  async #runSlot(): Promise<void> {
    const stop = this.#stop.signal
    try {
      while (!stop.aborted) {
        const deliveries = await this.#transport.send<Delivery[]>(this.#receive, new Retry(Infinity), stop)
        for (const delivery of deliveries) await this.#handle(delivery)
      }
    } catch (error) {
      // A stop makes the open poll fail.
      if (stop.aborted && error instanceof PlimsollError) return
      this.stop()
      throw error
    }
  }

  async #handle(delivery: Delivery): Promise<void> {
    const done = new AbortController()
    const lost = new AbortController()
    void this.#keepLease(delivery, lost, done.signal)
    try {
      try {
        await this.#handler(readMessage(delivery, lost.signal))
      } finally {
        done.abort()
      }
    } catch (error) {
      if (error instanceof Hold) return this.#settle(delivery, 'nack', '', { hold_ms: error.ms, hold: error.scope })
      if (error instanceof Reject) return this.#settle(delivery, 'reject', error.message)
      this.#transport.log(`the handler failed on message ${delivery.id}`, error)
      return this.#settle(delivery, 'nack', error instanceof Error ? String(error) : inspect(error))
    }
    return this.#settle(delivery, 'ack')
  }

  async #keepLease({ id, receipt, lease_ms }: Delivery, lost: AbortController, done: AbortSignal): Promise<void> {
    const extend = { path: `${this.#path}/extend`, body: { receipt, lease_ms }, resultField: 'result' }
    const end = performance.now() + this.#extendForMs
    let reason = 'the handler has reached its time limit'
    try {
      while ((await pause(lease_ms / 3, done)) && performance.now() < end) {
        await this.#transport.send(extend, new Retry((lease_ms * 2) / 3), done)
      }
    } catch (error) {
      reason = (error as Error).message
    }
    if (done.aborted) return
    const text = `the lease of message ${id} is no longer extended: ${reason}`
    this.#transport.log(text)
    lost.abort(new Error(text))
  }

  async #settle({ id, receipt }: Delivery, verb: 'ack' | 'nack' | 'reject', reason = '', fields = {}): Promise<void> {
    // The broker keeps 256 bytes, and refuses lone surrogates.
    const body = { receipt, error: Buffer.from(reason.slice(0, 256)).toString() || undefined, ...fields }
    const request = { path: `${this.#path}/${verb}`, body, resultField: 'result' }
    try {
      await this.#transport.send(request, new Retry(this.#settleMs))
    } catch (error) {
      this.#transport.log(`the ${verb} of message ${id} failed, so it may come again: ${(error as Error).message}`)
    }
  }
}
