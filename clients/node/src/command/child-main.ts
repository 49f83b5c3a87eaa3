// The program of a child process, which runs one job at a time for its parent.

import { AsyncLocalStorage } from 'node:async_hooks'
import { Worker as Thread } from 'node:worker_threads'
import { describe, traceOf } from '../failure.js'
import { call, freshContexts, timeoutError } from '../handler.js'
import { Lease } from '../leases.js'
import { failureRoute, startHooks } from '../life.js'
import { readMessage } from '../message.js'
import { dropOtherListeners, STOP_SIGNALS } from '../signals.js'
import { after, clearTimeout, now } from '../time.js'
import { warn } from '../warn.js'
import { load } from './application.js'
import type { Order, Report } from './child.js'
import { readFlags } from './flags.js'
import { setUpLog } from './log.js'

const PROGRESS_MS = 100
// A thread watches the parent, because a job may block the event loop for ever.
const WATCH = `setInterval(() => {
  try {
    if (process.ppid === ${Number(process.argv[2])}) return process.kill(process.ppid, 0)
  } catch (error) {
    if (error.code === 'EPERM') return
  }
  process.kill(process.platform === 'win32' ? process.pid : -process.pid, 'SIGKILL')
}, 200)`

// A service manager signals all processes, but the parent decides when a job ends.
function ignoreSignals(): void {
  for (const name of STOP_SIGNALS) process.prependListener(name, () => {})
}

const owner = new AsyncLocalStorage<{ hasEnded: boolean }>()

/** What a job has left behind must not fail the next. After an exception, unlike a rejection, the process is not safe to go on. */
function onUncaught(error: Error, origin: string): void {
  const isOfEarlierJob = owner.getStore()?.hasEnded && process.listenerCount('uncaughtException') === 0
  if (isOfEarlierJob && origin === 'unhandledRejection') {
    process.once('uncaughtException', () => warn('a job that has ended left a promise behind, which was rejected', error))
  } else report({ plimsoll: 'crash', error: describe(error), trace: traceOf(error), isOfEarlierJob })
}

function report(fields: Report): void {
  process.send?.(fields, () => {})
}

/** A job that blocks lets no timer run, so a value that is due goes out at once. Returns what ends the reports. */
function reportProgress(lease: Lease): () => void {
  let [dueMs, timer]: [number, NodeJS.Timeout?] = [0]
  const send = () => {
    clearTimeout(timer)
    timer = undefined
    dueMs = now() + PROGRESS_MS
    report({ plimsoll: 'progress', text: lease.progress ?? 'null' })
  }
  lease.onProgress = () => (now() >= dueMs ? send() : (timer ??= after(dueMs - now(), send)))
  return () => {
    clearTimeout(timer)
    lease.onProgress = undefined
  }
}

function isTooLarge(): boolean {
  if (!flags.maxMemory) return false
  const bytes = process.memoryUsage.rss()
  if (bytes > flags.maxMemory) say('info', `a worker process is replaced, because it has ${Math.ceil(bytes / 2 ** 20)} MiB`)
  return bytes > flags.maxMemory
}

ignoreSignals()
new Thread(WATCH, { eval: true, execArgv: [], env: {} }).unref()
// The watch also ends the programs that a job has started, so the process must last until then.
setInterval(() => {}, 3_600_000)
process.on('uncaughtExceptionMonitor', onUncaught)
const flags = readFlags(process.argv.slice(3), 1)
const { say } = setUpLog(flags)
const { plans, exit } = await load(flags)
const stopHooks = await startHooks(plans.map(({ queue }) => queue)).catch((error: unknown) => {
  // Unlike Node's own report of an uncaught error, the log escapes the text.
  say('error', 'a hook of onWorkerStart failed', error)
  return exit(1)
})
ignoreSignals()
dropOtherListeners()

const inFreshContext = freshContexts()
const served = plans.map(({ queue }) => queue.name)
let lease: Lease | undefined
process.on('message', async (order: Order) => {
  if (order.plimsoll === 'exit') return exit(0, stopHooks)
  if (order.plimsoll === 'stopping') return lease?.stopping.abort()
  if (order.plimsoll === 'give way') return lease?.giveWay()
  if (order.plimsoll === 'time out') return lease?.lost.abort(timeoutError(order.ms))
  if (order.plimsoll === 'cancel') return lease && Object.assign(lease, { isCancelled: true }).lost.abort(new Error(order.reason))
  const plan = plans.find(({ queue }) => queue.name === order.queue)
  if (!plan) throw new Error(`the modules no longer define a job for queue ${JSON.stringify(order.queue)}`)
  const own = (lease = new Lease(order.delivery, 0, plan.queue.transport.log, served))
  own.onWait = (isWaiting) => report({ plimsoll: 'wait', isWaiting })
  own.onOffer = () => report({ plimsoll: 'offer' })
  own.begin(Infinity)
  const [message, endProgress] = [readMessage(lease, order.queue), reportProgress(lease)]
  const job = { hasEnded: false }
  const route = order.failure === undefined ? plan.route(message) : failureRoute(plan.route(message), plan.queue, order.failure)
  const settlement = await inFreshContext(() => owner.run(job, () => call(route, message, own, plan.queue)))
  own.end()
  job.hasEnded = true
  endProgress()
  report({ plimsoll: 'done', settlement, isTooLarge: isTooLarge() })
})
report({ plimsoll: 'ready' })
