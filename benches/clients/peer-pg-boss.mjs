// `peer-pg-boss.mjs COUNT` stores so many jobs, and runs them once its input has ended. It prints a line after each of the two.

import { text } from 'node:stream/consumers'

const [count, batchSize = 1000, localConcurrency = 2] = process.argv.slice(2).map(Number)
// The linter does not have this package.
const { PgBoss } = await import(String('pg-boss'))
const boss = new PgBoss({ host: process.env.PGHOST })
await boss.start()
await boss.createQueue('jobs')
for (let at = 0; at < count; at += 1000) await boss.insert('jobs', Array(Math.min(count - at, 1000)).fill({ data: { count } }))
console.log('stored')
await text(process.stdin)

let handled = 0
const options = { batchSize, localConcurrency, burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 }
await boss.work('jobs', options, async (/** @type {unknown[]} */ jobs) => {
  handled += jobs.length
  if (handled === count) console.log('handled')
})
