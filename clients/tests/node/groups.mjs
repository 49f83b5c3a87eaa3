// The application of test_groups.py, also for the worker command. ../groups.py is its twin, and describes the trees.

import { fork } from 'node:child_process'
import { once } from 'node:events'
import { Worker } from 'node:worker_threads'
import { Client, Reject, RetryLater } from 'plimsoll-client'

const client = new Client()
const source = process.env.SOURCE ? new Client(JSON.parse(process.env.SOURCE)) : client
const [jobs, others] = [client.jobQueue(process.env.QUEUE), client.jobQueue(`${process.env.QUEUE} 2`)]
const emit = (event) => console.log(JSON.stringify(event))

async function runStep({ text }, message) {
  emit({ text, group: message.group, headers: message.headers, pid: process.pid })
  if (text === 'reject') throw new Reject()
  if (text !== 'long' && text !== 'finish') return
  for (const value of [...Array(1_000).keys(), { done: 'ü' }, 'x'.repeat(255), NaN]) message.progress(value)
  await once(message.leaseLost, 'abort')
  emit({ cancelled: message.cancelled })
  if (text === 'long') throw new Error()
}

function call(tree) {
  if (tree === 'shared') return shared
  if (tree === 'changing') return step.call({ text: String(Math.random()) })
  if (Array.isArray(tree)) return call(tree[0]).after(tree.slice(1).map(call))
  return (special[tree] ?? step).call({ text: tree })
}

function enqueue([last, ...members], options) {
  if (options?.in_pool) return enqueueInPool('thread', [last, ...members])
  const items = members.map((one) => (Array.isArray(one) ? call(one) : { text: one }))
  return step.enqueueAll(items, { then: last ? call(last) : undefined, ...options })
}

async function enqueueInPool(kind, tree) {
  const [own, argv] = [new URL(import.meta.url), ['pool', JSON.stringify(tree)]]
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => kind !== 'own-env' || !name.startsWith('_')))
  const [code] = await once(kind === 'fork' ? fork(own, argv) : new Worker(own, { argv, env }), 'exit')
  if (code) throw new Error('the process failed')
}

async function runPlain({ payload }) {
  emit({ duplicate: (await enqueue(['last', 'a'], { group: String(payload) || undefined })).duplicate })
  throw new Reject()
}

const step = jobs.job('step', runStep)
const shared = step.call({ text: 'shared' })
const special = { partial: jobs.job('partial', runStep, { partialGroups: true }), elsewhere: others.job('step', runStep) }
for (const queue of [jobs, others]) {
  queue.job('parent', async ({ attempts, group, in_pool, pause_ms = 0 }, message) => {
    if (in_pool) return enqueueInPool(in_pool, attempts[0][0])
    if (group === 'changing') group = String(Math.random())
    for (const tree of attempts[message.attempts - 1]) await (tree === 'reject' ? Promise.reject(new Reject()) : enqueue(tree, { group }))
    if (message.attempts < attempts.length) throw new RetryLater(pause_ms)
  })
}

if (process.argv[2] === '[]') await client.worker([jobs, others]).run()
else if (process.argv[2] === 'pool') await enqueue(JSON.parse(process.argv[3]))
else if (process.argv[2].startsWith('"')) await source.queue(JSON.parse(process.argv[2])).worker(runPlain).run()
else if (process.argv[2].startsWith('[')) {
  const failure = (error) => (error instanceof TypeError ? { mistake: error.message } : { ...error, message: error.message })
  for (const one of JSON.parse(process.argv[2])) emit(await enqueue(...one).then((value) => ({ value }), failure))
}
