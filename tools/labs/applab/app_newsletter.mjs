// The jobs of app_newsletter.py, for Plimsoll's Node client.

import { randomBytes } from 'node:crypto'
import { appendFileSync, readFileSync } from 'node:fs'
import { Client } from 'plimsoll-client'

/** @type {(step: string, number: number) => void} */
const note = (step, number) => appendFileSync(String(process.env.NOTES), `${step} ${number} ${Date.now() / 1000}\n`)

const jobs = new Client().jobQueue(String(process.env.QUEUES), { retryDelayMs: 500 })
const mail = jobs.job('mail', (/** @type {{ subscriber: number, text?: string }} */ { subscriber }) => note('mail', subscriber))
const report = jobs.job('report', () => note('report', 0))

jobs.job('newsletter', async (/** @type {{ count: number }} */ { count }, { attempts }) => {
  note('run', attempts)
  const rows = Array.from({ length: count }, (_, nth) => ({ subscriber: attempts + nth, text: '' }))
  if (attempts === 1) rows[count - 1].text = 'too long'.repeat(40_000)
  await mail.enqueueAll(rows, { then: report.call(), atomic: true })
  if (attempts === 2) process.kill(process.pid, 'SIGKILL')
})

jobs.job('backlog', (/** @type {{ number: number }} */ { number }) => note('backlog', number))

jobs.job('large_newsletter', async (/** @type {{ count: number }} */ { count }) => {
  const run = readFileSync(String(process.env.NOTES), 'utf8').split('run ').length
  note('run', run)
  const rows = Array.from({ length: count }, (_, nth) => ({ subscriber: run + nth, text: randomBytes(60_000).toString('base64') }))
  await mail.enqueueAll(rows, { then: report.call(), atomic: true })
})
