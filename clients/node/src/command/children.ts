// Keeps the child processes running, and gives each of them one job at a time.

import type { ForkOptions } from 'node:child_process'
import { setMaxListeners } from 'node:events'
import type { Plan } from '../consumer.js'
import { CANCELLED, GIVE_BACK, type Route, type Settlement, timedOut } from '../handler.js'
import type { Lease } from '../leases.js'
import { Places } from '../places.js'
import { Countdown, now, pause } from '../time.js'
import type { Log } from '../transport.js'
import { Child, type Order } from './child.js'
import type { Flags } from './flags.js'

const RESTART_MS = 1_000

export class Children {
  readonly places: Places
  readonly #all = new Set<Child>()
  /** The jobs that wait for a child. */
  readonly #waiting: ((child?: Child) => void)[] = []
  /** The slots whose last child did not start. */
  readonly #failing = new Set<number>()
  readonly #stop = new AbortController()
  #onStarted?: () => void

  constructor(
    private readonly flags: Flags,
    private readonly place: ForkOptions,
    private readonly log: Log,
  ) {
    this.places = new Places(flags.concurrency, () => [...this.#all].filter(({ state }) => state === 'idle' || state === 'busy').length)
    setMaxListeners(0, this.#stop.signal)
  }

  /** Resolves when a child is ready, or at a stop. `onBroken` is called if none can start, now or later. */
  start(onBroken: () => void): Promise<void> {
    return new Promise((resolve) => {
      this.#onStarted = resolve
      for (let slot = 0; slot < this.flags.concurrency; slot++) void this.#keep(slot, onBroken)
    })
  }

  run(plan: Plan, lease: Lease, route: Route): Promise<Settlement> {
    return new Promise((resolve) => {
      this.#waiting.push((child) => {
        const begins = child && !lease.isLost && !lease.stopping.signal.aborted
        resolve(begins ? this.#runIn(child, plan, lease, route) : GIVE_BACK)
      })
      this.#dispatch()
    })
  }

  /** The jobs that have not begun are given back. */
  stop(): void {
    this.#stop.abort()
    this.places.open()
    this.#onStarted?.()
    this.#dispatch()
  }

  async close(): Promise<void> {
    this.stop()
    for (const child of this.#all) child.dismiss()
    await Promise.all([...this.#all].map(({ ended }) => ended))
  }

  #dispatch(): void {
    const isStopped = this.#stop.signal.aborted
    for (const child of this.#all) {
      const isSpent = child.jobs >= this.flags.maxJobs || child.isTooLarge
      // After a stop an idle child stays, because a job that fails needs one for its hooks.
      if (child.state === 'starting' ? isStopped : child.state !== 'busy' && isSpent) child.dismiss()
      while (child.state === 'idle' && this.#waiting.length > 0) this.#waiting.shift()?.(child)
    }
    if (isStopped) for (const begin of this.#waiting.splice(0)) begin()
    this.places.dispatch()
  }

  async #keep(slot: number, onBroken: () => void): Promise<void> {
    for (let nextMs = now(); await pause(nextMs - now(), this.#stop.signal); ) {
      nextMs = now() + RESTART_MS
      let hasStarted = false
      const reason = await this.#live(() => {
        hasStarted = true
        this.#failing.delete(slot)
        this.#onStarted?.()
        this.#dispatch()
      }).catch((error) => `the worker process could not start: ${error}`)
      if (reason) this.log(reason)
      if (!hasStarted && this.#failing.add(slot).size === this.flags.concurrency && !this.#stop.signal.aborted) onBroken()
    }
  }

  async #live(onIdle: () => void): Promise<string | undefined> {
    const child = new Child(this.place, onIdle)
    this.#all.add(child)
    return child.ended.finally(() => this.#all.delete(child))
  }

  async #runIn(child: Child, plan: Plan, lease: Lease, route: Route): Promise<Settlement> {
    const [{ queue, extendForMs }, { timeoutMs, failure }] = [plan, route]
    let verdict: Settlement | undefined
    const end = (settlement: Settlement) => {
      verdict ??= settlement
      child.kill()
    }
    const interrupt = (settlement: Settlement, order: Order) => {
      verdict ??= settlement
      // The job keeps its lease while it cleans up, and a wait for room must not start its timer again.
      lease.extendUntilMs = Infinity
      lease.timeout?.stop()
      lease.timeout = undefined
      child.interrupt(order, this.flags.killAfterMs)
    }
    const timeOut = (ms: number) => interrupt(timedOut(ms, lease, queue.transport.log), { plimsoll: 'time out', ms })
    const [lost, stopping] = [lease.lost.signal, lease.stopping.signal]
    if (timeoutMs !== undefined) lease.timeout = new Countdown(timeoutMs, () => timeOut(timeoutMs))
    lease.begin(extendForMs, timeoutMs)
    lease.interrupt = end
    lost.onabort = () => {
      if (lease.isCancelled) interrupt(CANCELLED, { plimsoll: 'cancel', reason: lost.reason.message })
      else end({ verb: 'nack', fields: { error: String(lost.reason) } })
    }
    stopping.onabort = () => child.send({ plimsoll: 'stopping' })
    const settlement = await child.run(queue.name, lease, failure)
    // The child may have another job by now.
    lease.end()
    lost.onabort = stopping.onabort = null
    // What the failed job left behind has ended the child. If the job ran again for the sake of its hooks, it could do so for ever.
    if (failure !== undefined && !verdict && settlement === GIVE_BACK) return this.run(plan, lease, route)
    return verdict ?? settlement
  }
}
