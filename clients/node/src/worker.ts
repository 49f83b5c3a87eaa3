// Starts and stops the consumers of a worker.

import { Consumer, type Plan } from './consumer.js'
import { common } from './copies.js'
import { refuseUnknown } from './errors.js'
import { unlessIncomplete } from './handler.js'
import { startHooks } from './life.js'
import type { Operations } from './operations.js'
import { stopOnSignals } from './signals.js'
import { type Throttle, writeThrottle } from './throttle.js'
import { Arrivals, pause } from './time.js'
import { requestFields, timeLimit } from './values.js'

// The time for acks and nacks after the grace period. A broker that is away gets the messages back when their leases end.
const SETTLING_MS = 3_000

/** While `plimsoll-worker` imports the user's modules, each queue adds itself here with its first job. */
export const importing = common<{ queues?: ((options: WorkerOptions) => Plan)[] }>('importing', {})

export interface WorkerOptions {
  /** How many messages of each queue are handled at once; 1 by default. */
  concurrency?: number
  /** The queue's lease by default. A handler that blocks the event loop also blocks the extensions. */
  leaseMs?: number
  /** The lease is extended for at most this long, so that a stuck handler loses its message; an hour by default. */
  extendForMs?: number
  /** Whether a handler loses its lease when that runs out while the broker is unreachable. By default the handler goes on. */
  strictLeases?: boolean
  /** For so long after its publish, a job whose name the worker lacks waits without using attempts; a day by default. */
  unknownJobWaitMs?: number
  /** A handler that takes longer has failed, and its `message.leaseLost` is aborted. Its retry waits for its end. */
  timeoutMs?: number
  /** So long after a stop, the messages still in progress are given back without losing an attempt; never by default. */
  graceMs?: number
  /** The worker's name in the dashboard; HOST:PID by default. */
  consumer?: string
  /** They apply to the whole queue while the worker runs. A handler throws `Hold` if its API refuses it anyway. */
  throttles?: Throttle[]
  /** Whether the last step of a group also runs if members have failed or are missing. */
  partialGroups?: boolean
}

export function makePlan(queue: Operations, route: Plan['route'], options: WorkerOptions, backoffMs?: number): Plan {
  const { concurrency = 1, leaseMs, extendForMs = 3_600_000, timeoutMs, graceMs, consumer, ...more } = options
  const { throttles = [], partialGroups, strictLeases = false, unknownJobWaitMs = 86_400_000, ...unknown } = more
  refuseUnknown(unknown)
  timeLimit(graceMs ?? 0, 'graceMs')
  if (!(concurrency >= 1 && concurrency < Infinity)) throw new TypeError('concurrency must be at least 1, and finite')
  if (Number.isNaN(Number(extendForMs))) throw new TypeError('extendForMs must be a number of milliseconds')
  if (timeoutMs !== undefined && !(timeoutMs > 0)) throw new TypeError('the timeout of a handler must be more than 0 milliseconds')
  if (!Array.isArray(throttles)) throw new TypeError('throttles must be an array')
  const receiveFields = requestFields({ leaseMs, consumer })
  return {
    queue,
    route: partialGroups ? route : (message) => unlessIncomplete(route(message), message),
    concurrency: Math.floor(concurrency),
    extendForMs,
    strictLeases,
    unknownJobWaitMs: timeLimit(unknownJobWaitMs, 'unknownJobWaitMs'),
    receiveFields,
    throttles: throttles.map(writeThrottle),
    backoffMs,
  }
}

/** Handles messages. `Queue.worker` and `Client.worker` make one. */
export class Worker {
  readonly #plans: Plan[]
  readonly #graceMs: number
  readonly #runs = new Set<() => void>()
  #isStopped = false

  constructor(plans: Plan[], graceMs?: number) {
    this.#graceMs = graceMs ?? Infinity
    this.#plans = plans
  }

  /**
   * Works until `stop`, SIGTERM or SIGINT, and resolves when the messages in progress are settled.
   *
   * A second signal ends the process at once. With `signals: false` the worker leaves signals to you. With `untilEmpty` it also
   * resolves when no message is ready or in progress. It waits for those that a throttle holds back.
   * Throws a PlimsollError if retries cannot help, for example if the queue is missing. The worker can then be run again.
   */
  async run({ signals = true, untilEmpty = false } = {}): Promise<void> {
    if (importing.queues) throw new TypeError('a module for plimsoll-worker must only define jobs, and not run a worker itself')
    if (this.#isStopped) return
    const [arrivals, failures] = [new Arrivals(), [] as unknown[]]
    const served = this.#plans.map(({ queue }) => queue.name)
    const consumers = this.#plans.map((plan) => new Consumer(plan, arrivals, served))
    const done = new AbortController()
    let beginGrace = () => {}
    const graceOver = new Promise<void>((resolve) => (beginGrace = resolve)).then(async () => {
      if (await pause(this.#graceMs, done.signal)) for (const consumer of consumers) consumer.giveBack()
      await pause(SETTLING_MS, done.signal)
    })
    const stop = () => {
      for (const consumer of consumers) consumer.stop()
      beginGrace()
    }
    const fail = (error: unknown) => {
      failures.push(error)
      stop()
    }
    const stopIfEmpty = () => {
      // A job may have published to any of the queues.
      const settledMs = Math.max(...consumers.map((consumer) => consumer.settledMs))
      if (consumers.every(({ feed, emptyMs }) => feed.unsettled === 0 && emptyMs > settledMs)) stop()
    }
    this.#runs.add(stop)
    const release = signals ? stopOnSignals(() => this.stop(), this.#plans[0].queue.transport.log) : undefined
    // Children call the hooks for their start and stop themselves.
    const stopHooks = await startHooks(this.#plans.flatMap(({ queue, elsewhere }) => (elsewhere ? [] : [queue]))).catch(fail)
    await Promise.race([graceOver, Promise.all(consumers.map((consumer) => consumer.run(fail, untilEmpty ? stopIfEmpty : undefined)))])
    await stopHooks?.()
    done.abort()
    release?.()
    arrivals.close()
    this.#runs.delete(stop)
    if (failures.length > 0) throw failures[0]
  }

  /** Asks the worker to stop for good, and returns at once. */
  stop(): void {
    this.#isStopped = true
    for (const stop of this.#runs) stop()
  }
}
