// The program's functions that run around each publish and each handler.

import type { Message } from './message.js'
import type { Line, Published } from './options.js'
import { type Fields, requestFields } from './values.js'

/** A message that is about to be published. A hook may change its headers before it calls `next`. */
export interface Outgoing {
  readonly queue: string
  headers: Record<string, string>
}

/** Runs in the caller's context. `next` resolves when the message is stored; for the outbox it does before that, with an empty id. */
export type EnqueueHook = (message: Outgoing, next: () => Promise<Published>) => Promise<Published | void> | void

/** Runs in the job's context. `next` gives the handler's result or error, which stands if the hook returns undefined. */
export type JobHook = (message: Message, next: () => Promise<unknown>) => unknown

/** Runs in each process that runs jobs. It may be async. */
export type WorkerHook = () => unknown

/** Gets the message and the error's text of a job that is not retried again. It may be async. */
export type FailureHook = (message: Message, error: string) => unknown

export interface Hooks {
  aroundEnqueue: EnqueueHook[]
  aroundJob: JobHook[]
  onWorkerStart: WorkerHook[]
  onWorkerStop: WorkerHook[]
  onFinalFailure: FailureHook[]
}

export function checkHooks<Hook>(hooks: Hook[], name: string): Hook[] {
  if (Array.isArray(hooks) && hooks.every((hook) => typeof hook === 'function')) return [...hooks]
  throw new TypeError(`${name} must be an array of functions`)
}

/** The first hook is the outermost. One that forgets to call or await `next` cannot make undone work look done. */
export async function around<Subject, Result>(
  [hook, ...inner]: ((subject: Subject, next: () => Promise<Result>) => unknown)[],
  subject: Subject,
  work: () => Promise<Result>,
): Promise<Result> {
  if (!hook) return work()
  let outcome: Promise<Result> | undefined, ended: Promise<unknown> | undefined
  try {
    const value = await hook(subject, () => {
      outcome = around(inner, subject, work)
      ended = Promise.allSettled([ended, outcome])
      return outcome
    })
    if (value !== undefined) return value as Result
    if (!outcome) throw new TypeError('a hook did not call next()')
    return outcome
  } finally {
    await ended
  }
}

/** The lines are sent in their order, however long the hooks take for each. */
export function publishThrough(hooks: EnqueueHook[], queue: string, lines: Line[], send: (line: Line) => Promise<Published>) {
  let last: Promise<void> | undefined
  return lines.map(async (line): Promise<Published> => {
    const [turn, fields] = [last, JSON.parse(line.text) as Fields]
    const message = { queue, headers: { ...(fields.headers as Outgoing['headers']) } }
    let pass = () => {}
    let sent: Promise<Published> | undefined
    last = new Promise((resolve) => (pass = () => resolve(turn)))
    await around(hooks, message, async () => {
      await turn
      pass()
      return (sent = send({ ...line, text: JSON.stringify({ ...fields, ...requestFields({ headers: message.headers }) }) }))
    }).finally(pass)
    if (!sent) throw new TypeError('a hook did not call next()')
    return sent
  })
}
