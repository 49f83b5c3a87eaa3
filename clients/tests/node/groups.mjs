// The application of test_groups.py, also for the worker command. ../groups.py is its twin, and describes the trees.

import { once } from 'node:events'
import { Client, Reject, RetryLater } from 'plimsoll-client'
import { Places } from './node_modules/plimsoll-client/dist/places.js'

if (process.env.TURN_MS) Places.turnMs = Number(process.env.TURN_MS)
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
  const items = members.map((one) => (Array.isArray(one) ? call(one) : { text: one }))
  return step.enqueueAll(items, { then: last ? call(last) : undefined, ...options })
}

async function runPlain({ payload }) {
  emit({ duplicate: (await enqueue(['last', 'a'], { group: String(payload) || undefined })).duplicate })
  throw new Reject()
}

const step = jobs.job('step', runStep)
const shared = step.call({ text: 'shared' })
const special = { partial: jobs.job('partial', runStep, { partialGroups: true }), elsewhere: others.job('step', runStep) }
for (const queue of [jobs, others]) {
  queue.job('parent', async ({ attempts, group, atomic, pause_ms = 0 }, message) => {
    for (const tree of attempts[message.attempts - 1]) {
      await (tree === 'reject' ? Promise.reject(new Reject()) : enqueue(tree, { group, atomic }))
    }
    if (message.attempts < attempts.length) throw new RetryLater(pause_ms)
  })
}

if (process.argv[2] === '[]') await client.worker([jobs, others]).run()
else if (process.argv[2].startsWith('"')) await source.queue(JSON.parse(process.argv[2])).worker(runPlain).run()
else if (process.argv[2].startsWith('[')) {
  const failure = (error) => (error instanceof TypeError ? { mistake: error.message } : { ...error, message: error.message })
  for (const one of JSON.parse(process.argv[2])) emit(await enqueue(...one).then((value) => ({ value }), failure))
}
