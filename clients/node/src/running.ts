// Notices a group that may be a job's but is made outside it. A job's threads and processes lack its context.

import { common } from './copies.js'

const OUTSIDE =
  "a worker's thread or process makes a group, which a retry would double; return the items to the job, and enqueue them there"
const own = common('running', { isWorker: false, hasWarned: false })

// Deno would ask for a permission.
const environment = (): Record<string, string | undefined> => ('Deno' in globalThis ? {} : process.env)

/** The threads and processes that begin later inherit the variable. A broker would take PLIMSOLL_* for a setting. */
export function markProcess(kind: 'command' | 'embedded'): void {
  if (!own.isWorker) Reflect.set(environment(), '_PLIMSOLL_WORKER', `${kind} ${process.pid}`)
  own.isWorker = true
}

/** A pool of the command works only for jobs. Any other program may be unrelated to them. */
export function checkOutsideJob(log: (text: string) => void): void {
  const [kind, pid] = environment()._PLIMSOLL_WORKER?.split(' ') ?? []
  if (own.isWorker || !kind) return
  if (kind === 'command' && (pid === String(process.pid) || process.send)) throw new Error(OUTSIDE)
  if (!own.hasWarned) log(OUTSIDE)
  own.hasWarned = true
}
