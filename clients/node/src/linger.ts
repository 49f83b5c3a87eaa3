// Lets the acks of a steady trickle of messages share a request, and so a sync of the broker's disk.

import { after, clearTimeout, now } from './time.js'

const LINGER_MS = 8
const REST_MS = 500

/** Acks wait only while half of the worker's places are free, and messages keep coming without them. */
export class Linger {
  readonly #unsettledMax: number
  #ackedMs = 0
  #arrivedMs = 0
  #restUntilMs = 0
  #misses = 0
  #over?: Promise<void>
  #end?: () => void

  constructor(concurrency: number) {
    this.#unsettledMax = Math.floor(concurrency / 2)
  }

  noteArrival(unsettled: number): void {
    this.#arrivedMs = now()
    if (unsettled >= this.#unsettledMax) this.#end?.()
  }

  wait(unsettled: number): Promise<void> | undefined {
    const [nowMs, lastMs] = [now(), this.#ackedMs]
    this.#ackedMs = nowMs
    if (unsettled >= this.#unsettledMax || nowMs < this.#restUntilMs || nowMs > lastMs + LINGER_MS) return this.#over
    return (this.#over ??= new Promise((resolve) => {
      const timer = after(LINGER_MS, () => this.#expire(nowMs))
      this.#end = () => {
        clearTimeout(timer)
        this.#over = this.#end = undefined
        resolve()
      }
    }))
  }

  #expire(begunMs: number): void {
    // The next messages may be waiting for these acks, as in an ordered queue.
    this.#misses = this.#arrivedMs < begunMs + LINGER_MS / 2 ? this.#misses + 1 : 0
    if (this.#misses > 1) this.#restUntilMs = now() + REST_MS
    this.#end?.()
  }
}
