// A newsletter in Express. Run `node newsletter.mjs web` and `plimsoll-worker newsletter.mjs`, with PGHOST, PGUSER and PGDATABASE.
// eslint-disable-next-line @typescript-eslint/ban-ts-comment -- the linter does not have these packages
// @ts-nocheck

import * as api from '@opentelemetry/api'
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node'
import express from 'express'
import pg from 'pg'
import { Client } from 'plimsoll-client'
import { instrument } from 'plimsoll-client/opentelemetry'

const database = new pg.Pool().on('error', (error) => console.error('an idle connection has ended:', error.message))
new NodeTracerProvider().register() // add your exporter here

const client = new Client()
instrument(client, api)
const jobs = client.jobQueue('newsletter')
const traceId = () => api.trace.getActiveSpan().spanContext().traceId

const mail = jobs.job('mail', async ({ subscriber }, message) => {
  await database.query('insert into mails values ($1, $2, $3)', [subscriber, message.id, traceId()])
})

const report = jobs.job('report', async () => {
  await database.query('insert into reports select count(distinct subscriber), $1 from mails', [traceId()])
})

const mailAll = jobs.job('mail_all', async () => {
  // A retry may find other subscribers. With atomic, still nobody gets two mails from it.
  const { rows } = await database.query('select id as subscriber from subscribers order by id')
  await mail.enqueueAll(rows, { then: report.call(), atomic: true })
})

const app = express().post('/send', (_request, response) =>
  api.trace.getTracer('newsletter').startActiveSpan('POST /send', async (span) => {
    try {
      response.json({ job: (await mailAll.enqueue()).id, trace: traceId() })
    } finally {
      span.end()
    }
  }),
)

if (process.argv[2] === 'web') {
  const server = app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1', () => console.error(`http://127.0.0.1:${server.address().port}`))
}
