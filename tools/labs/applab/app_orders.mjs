// The shop of app_orders.py, with pg. With that one's arguments it is a web process.

import { appendFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client, outbox } from 'plimsoll-client'

/** @typedef {{ number: number, step?: string }} Data */

/** @type {(step: string, number: number) => void} */
const note = (step, number) => appendFileSync(String(process.env.NOTES), `${step} ${number} ${Date.now() / 1000}\n`)

const client = new Client()
const [charge, receipt, parcel] = Object.entries({ payments: 'charge', mails: 'receipt', parcels: 'parcel' }).map(([queue, name]) =>
  client.jobQueue(`node-${queue}`).job(name, (/** @type {Data} */ { number, step = name }, { id }) => note(`${step}:${id}`, number)),
)
// The linter does not have its types.
const { Pool } = createRequire(import.meta.url)('pg')
const pool = new Pool().on('error', () => {}).on('connect', (/** @type {NodeJS.EventEmitter} */ made) => made.on('error', () => {}))

/** @param {number} number */
async function order(number) {
  const database = await pool.connect()
  try {
    await database.query('BEGIN')
    const { rowCount } = await database.query('INSERT INTO orders VALUES ($1) ON CONFLICT DO NOTHING', [number])
    if (rowCount > 0) {
      await outbox(charge, database).enqueue({ number })
      await outbox(receipt, database).enqueue({ number })
      const [pick, pack, ship] = ['pick', 'pack', 'ship'].map((step) => parcel.call({ number, step }))
      if (number % 25 < 2) await outbox(parcel, database).enqueueAll([pick, pack], { then: ship })
    }
    await database.query(Math.floor(number / 4) % 10 === 0 ? 'ROLLBACK' : 'COMMIT')
    database.release()
  } catch (error) {
    database.release(true)
    throw error
  }
}

if (process.env.PAUSE) {
  const [first, step, end] = process.argv.slice(2).map(Number)
  for (let number = first; number < end; number += step) {
    await sleep(Number(process.env.PAUSE) * 1000)
    const fails = (/** @type {Error} */ error) => sleep(100, true).finally(() => console.error(error.message))
    while (await order(number).catch(fails));
    note('answered', number)
  }
  process.stdin.resume()
}
