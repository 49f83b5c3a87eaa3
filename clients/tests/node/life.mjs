// The application of test_life.py, also for the worker command. ../life.py is its twin.

import { once } from 'node:events'
import { existsSync, writeSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, Reject, RetryLater } from 'plimsoll-client'

const { pid, env } = process
const emit = (event) => writeSync(1, `${JSON.stringify(event)}\n`)
let pool

async function start() {
  if (env.BROKEN) throw new Error('no database\nFORGED\x1b')
  pool = await sleep(1, pid)
  emit({ hook: 'start', pid })
}

function brokenHook({ id }) {
  emit({ hook: 'own', id })
  throw new Error('the hook is broken')
}

async function work({ do: step, text }, message) {
  if (step === 'log') console.log('%s', text)
  if (step === 'fail') throw new Error(text)
  if (step === 'later') throw new RetryLater(1)
  if (step === 'leave a timer') {
    emit({ runs: true })
    const hookBegins = new Promise((resolve) => client.onFinalFailure.unshift(() => new Promise(() => resolve())))
    void hookBegins.then(() => setTimeout(() => JSON.parse('')))
    throw new Error('no')
  }
  if (step === 'crash') process.kill(pid, 'SIGKILL')
  if (step === 'fail at stop') {
    emit({ pid })
    await once(message.stopping, 'abort')
    throw new Reject('too late')
  }
  if (step === 'publish') {
    emit({ pid })
    while (!existsSync(text)) await sleep(50)
    emit({ publishes: true })
    await plain.enqueue({})
  }
  if (step === 'sleep' || step === 'stubborn') {
    try {
      emit({ pid })
      for (let count = 0; ; await sleep(100, null, { signal: message.leaseLost })) message.progress(count++)
    } finally {
      emit({ cleans_up: true, cancelled: message.cancelled })
      if (step === 'stubborn') await sleep(600_000)
    }
  }
  return pool === pid
}

const client = new Client({
  log: env.OWN_LOG ? (text) => console.error(text) : undefined,
  onWorkerStart: [start],
  onWorkerStop: [() => sleep(1).then(() => emit({ hook: 'stop', pid, has_pool: pool === pid }))],
  onFinalFailure: [({ id }, error) => sleep(1).then(() => emit({ hook: 'failure', id, error, has_pool: pool === pid }))],
})
const jobs = client.jobQueue(env.QUEUE)
const plain = jobs.job('plain', work)
jobs.job('timed', work, { timeoutMs: 2_000 })
jobs.job('twice', work, { maxAttempts: 2, retryDelayMs: 0, onFinalFailure: brokenHook })
jobs.job('patient', work, { maxAttempts: 99, retryDelayMs: 7_200_000 })
jobs.handler((message) => message.text().toUpperCase())
for (let nth = 0; nth < Number(env.MORE_QUEUES); nth++) client.jobQueue(`${jobs.name} ${nth}`).handler(() => {})
if (env.REMINDER_MS) (await import('./node_modules/plimsoll-client/dist/outage.js')).OutageLog.reminderMs = Number(env.REMINDER_MS)
if (env.SKIPS) client.aroundJob.push((message, next) => (message.json().do ? { skip: 'cached' }[message.json().do] : next()))

if (process.argv[2] === 'embedded') {
  await jobs.scheduleJob('one', plain, { do: 'log' }, { cron: '0 0 29 2 *' })
  await client.worker([jobs]).run({ untilEmpty: true })
}
