// Notices a group that may be a job's but is made outside it. A job's threads and processes lack its context.

import { common } from './copies.js'

const OUTSIDE =
  "a thread or subprocess makes a group, which a job's retry would double; return the items to the job, and enqueue them there"
// A broker would take PLIMSOLL_* for a setting.
const VARIABLE = '_PLIMSOLL_WORKER'
const own = common('running', { isWorker: false, hasWarned: false })

// Deno would ask for a permission.
const environment = (): Record<string, string | undefined> => ('Deno' in globalThis ? {} : process.env)
// Not every host has the module.
const threads = () => process.getBuiltinModule?.('node:worker_threads')

/** The threads and processes that begin later inherit this. */
export function markProcess(kind: 'command' | 'embedded'): void {
  if (own.isWorker) return
  own.isWorker = true
  const mark = `${kind} ${process.pid}`
  Reflect.set(environment(), VARIABLE, mark)
  // A thread may have an environment of its own.
  threads()?.setEnvironmentData?.(VARIABLE, mark)
}

/** A pool of the command works only for jobs. Any other program may be unrelated to them. */
export function checkOutsideJob(log: (text: string) => void): void {
  const [kind, pid] = String(threads()?.getEnvironmentData?.(VARIABLE) ?? environment()[VARIABLE] ?? '').split(' ')
  // A thread may be older than the worker.
  if (own.isWorker || (!kind && threads()?.isMainThread !== false)) return
  if (kind === 'command' && (pid === String(process.pid) || process.send)) throw new Error(OUTSIDE)
  if (!own.hasWarned) log(OUTSIDE)
  own.hasWarned = true
}
