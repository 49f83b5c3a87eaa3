// The jobs of app_python.py, for Plimsoll's Node client.

import { appendFileSync, existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, RetryLater } from 'plimsoll-client'

/** @typedef {{ number: number, name?: string, payload?: string }} Data */

/** @type {(step: string | undefined, number: number) => void} */
const note = (step, number) => appendFileSync(String(process.env.NOTES), `${step} ${number} ${Date.now() / 1000}\n`)

const client = new Client()
client.aroundJob.push((message, next) => {
  const { job } = message.headers
  if (message.attempts > (job === 'retry' ? 2 : 1)) note(`again-${job}`, JSON.parse(message.text()).number)
  return next()
})
const names = String(process.env.QUEUES).split(',')
const queues = names.map((name) => client.jobQueue(name))

for (const [at, queue] of queues.entries()) {
  const step = queue.job('step', (/** @type {Data} */ { number, name }) => note(name, number))

  queue.job('chain', async (/** @type {Data} */ { number, payload }) => {
    note('first', number)
    await queues[(at + 1) % queues.length].enqueue('step', { number, name: 'second', payload })
  })

  queue.job('retry', (/** @type {Data} */ { number }, message) => {
    if (message.attempts === 1) throw new RetryLater(200)
    note('retried', number)
  })

  queue.job('fan', async (/** @type {Data} */ { number }) => {
    const members = ['part0', 'part1'].map((name) => ({ number, name }))
    await step.enqueueAll(members, { then: step.call({ number, name: 'part2' }) })
  })

  queue.job('slow', async (/** @type {Data} */ { number }) => {
    note('begun', number)
    while (!existsSync(`${process.env.NOTES}.${number}`)) await sleep(100)
    if (number % 3 === 1) await step.enqueue({ number, name: 'ended' })
    else note('ended', number)
  })

  const refund = (/** @type {Data} */ { number }) => sleep(100).then(() => note('refunded', number))
  if (process.env.VERSION === 'new') queue.job('refund', refund, { unique: true })

  queue.job('result', (/** @type {Data} */ { number }) => {
    note('returned', number)
    return number
  })
}
