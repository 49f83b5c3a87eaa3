// A running job's publishes. With its receipt they may use room that others may not, and without any room they wait.

import { AsyncLocalStorage } from 'node:async_hooks'
import { common } from './copies.js'
import { PlimsollError } from './errors.js'
import type { Lease } from './leases.js'
import type { Operations } from './operations.js'
import { Places } from './places.js'
import { handled } from './repeats.js'
import type { Retry } from './retry.js'
import { now } from './time.js'

/** So long after a refusal, jobs show their receipts with the first try. */
export const SHOW_MS = 5_000
/** Room may come at any time, and `explain` names only the jobs that have asked lately. */
export const PAUSE_MAX_MS = 1_000

export interface RunningJob {
  lease: Lease
  source: Operations
}

/** The job whose hooks the caller is a part of. */
export const hooked = common('hooked', new AsyncLocalStorage<RunningJob>())

export function lacksRoom(outcome: unknown): outcome is PlimsollError {
  return outcome instanceof PlimsollError && (outcome.code === 'ERR_LIMITED' || outcome.code === 'QUEUE_FULL')
}

export function callingJob(): RunningJob | undefined {
  return handled.getStore() ?? hooked.getStore()
}

/** The caller's job, if that came from the broker with these addresses. */
export function publishingJob(urls: string[]): RunningJob | undefined {
  const job = callingJob()
  return job?.lease.isRunning && job.source.transport.urls.some((url) => urls.includes(url)) ? job : undefined
}

/** The publishes of one job that share a batcher. */
export class FollowUps {
  #sinceMs?: number
  #offerMs = 0
  #givesWay = false

  constructor(
    private readonly job: RunningJob,
    private readonly timeoutMs: number,
    private readonly hasDeadline: boolean,
  ) {}

  headers(target: string): Record<string, string> | undefined {
    const { lease, source } = this.job
    if (!lease.isRunning) return undefined
    const headers = { 'job-receipt': lease.delivery.receipt, 'job-queue': encodeURIComponent(source.name) }
    return lease.served?.includes(target) ? { ...headers, 'job-serves-queue': 'true' } : headers
  }

  /** Takes a refusal for room. Returns false to give up, and otherwise leaves that to `retry`. A job that `stays` keeps its place. */
  wait(retry: Retry, stays: boolean): boolean {
    const { lease } = this.job
    if (lease.lost.signal.aborted) return false
    if (!lease.isRunning) return true
    if (this.#sinceMs === undefined) {
      this.#sinceMs = now()
      this.#offerMs = now() + Places.turnMs
      this.#givesWay = false
      lease.noteWait(true)
    }
    if (!this.hasDeadline) retry.renew(now() + this.timeoutMs, PAUSE_MAX_MS)
    // Once for all the messages of a try.
    const mayGiveWay = !this.hasDeadline && !stays
    if (mayGiveWay && now() >= this.#offerMs) [this.#offerMs, this.#givesWay] = [now() + PAUSE_MAX_MS / 2, lease.offerPlace()]
    return !this.#givesWay && (!lease.stopping.signal.aborted || now() < this.#sinceMs + this.timeoutMs)
  }

  endWait(): void {
    if (this.#sinceMs !== undefined) this.job.lease.noteWait(false)
    this.#sinceMs = undefined
  }
}
