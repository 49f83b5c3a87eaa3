// Reports failed jobs to Sentry, whose SDK for Node sees only uncaught errors by itself.

import type { Client } from './client.js'
import { Hold, RetryLater } from './errors.js'
import { UnknownJob } from './handler.js'
import type { Message } from './message.js'

const FLUSH_MS = 2_000

type Tags = Record<string, string | number | undefined>

/** What is used of `@sentry/node`. The program passes its own copy, so this package needs none. */
export interface Sentry {
  withIsolationScope<Result>(work: (scope: { setTags(tags: Tags): unknown }) => Result): Result
  captureException(error: unknown): unknown
  captureMessage(text: string, context: { level: 'error'; tags: Tags; fingerprint: string[] }): unknown
  flush(timeoutMs: number): PromiseLike<boolean>
}

/** Sends the exception of each failed attempt, and a message for each dead job, also after a timeout or a crash. */
export function reportFailures(client: Client, sentry: Sentry): void {
  if (!sentry?.captureException) throw new TypeError('the second argument must be the module @sentry/node')
  client.aroundJob.unshift((message, next) =>
    sentry.withIsolationScope(async (scope) => {
      scope.setTags(tagsOf(message))
      try {
        await next()
      } catch (error) {
        const isIntended = [Hold, RetryLater, UnknownJob].some((type) => error instanceof type)
        if (!isIntended && !message.leaseLost.aborted) sentry.captureException(error)
        throw error
      }
    }),
  )
  client.onFinalFailure.push((message, error) => {
    const job = `job ${message.headers.job ?? 'without a name'} of queue ${message.queue}`
    sentry.captureMessage(`${job} is dead: ${error}`, { level: 'error', tags: tagsOf(message), fingerprint: [job] })
  })
  client.onWorkerStop.push(() => sentry.flush(FLUSH_MS))
}

function tagsOf({ queue, headers, id, attempts }: Message): Tags {
  return { 'plimsoll.queue': queue, 'plimsoll.job': headers.job, 'plimsoll.id': id, 'plimsoll.attempt': attempts }
}
