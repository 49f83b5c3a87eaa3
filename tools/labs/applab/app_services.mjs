// A service as in app_services.py, for Plimsoll's Node client.

import { appendFileSync } from 'node:fs'
import { Client } from 'plimsoll-client'

/** @type {(step: string, number: number) => void} */
const note = (step, number) => appendFileSync(String(process.env.NOTES), `${step} ${number} ${Date.now() / 1000}\n`)

const SERVICE = String(process.env.SERVICE)
const orders = new Client().topic('orders')
const service = orders.subscription(SERVICE)

service.job('order', async (/** @type {{ number: number, replies: string[] }} */ { number, replies }) => {
  if (replies.includes(SERVICE)) await orders.publish(SERVICE)
  note(SERVICE, number)
})

service.handler((message) => note(`${SERVICE}-hears-${message.text()}`, 0))
