// Tests of the rows that the outbox gets. node_hosts.py runs them, with a PostgreSQL in PGHOST and the schema's file in SCHEMA.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import * as api from '@opentelemetry/api'
import { NodeTracerProvider } from '@opentelemetry/sdk-trace-node'
import pg from 'pg'
import { Client, outbox } from 'plimsoll-client'
import { instrument } from 'plimsoll-client/opentelemetry'

async function setUp(context, options) {
  const database = new pg.Client()
  await database.connect()
  context.after(() => database.end())
  await database.query(`${readFileSync(process.env.SCHEMA)}; TRUNCATE plimsoll_outbox`)
  const client = new Client(options)
  const rows = async () => (await database.query('SELECT * FROM plimsoll_outbox ORDER BY id')).rows
  return { database, client, jobs: client.jobQueue(context.name, { maxAttempts: 2 }), rows }
}

test('rows follow the transaction, also if the caller does not wait', async (context) => {
  const { database, jobs, rows } = await setUp(context)
  const job = outbox(jobs.job('a', () => {}), database)
  for (const end of ['ROLLBACK', 'COMMIT']) {
    await database.query('BEGIN')
    await Promise.all([job.enqueue(end), database.query(end)])
  }
  const [{ queue, message, settings, member_of }, ...others] = await rows()
  assert.deepEqual([queue, member_of, others], [jobs.name, null, []])
  assert.deepEqual(message, { headers: { job: 'a' }, content_type: 'application/json', payload: '"COMMIT"' })
  assert.deepEqual(settings, { retry_delay_ms: 10_000, result_retention_ms: 3_600_000, max_attempts: 2 })
  await assert.rejects(jobs.status(), { code: 'QUEUE_NOT_FOUND' })
})

test('a row has what a direct call sends', async (context) => {
  const { database, jobs, rows } = await setUp(context)
  const [data, options] = [{ text: '\0 "\\ {é}' }, { key: 'k', priority: 3, headers: { to: 'b' }, correlationId: 'c', unique: true }]
  await outbox(jobs, database).enqueue('a', data, options)
  const { id } = await jobs.enqueue('a', data, options)
  const [{ message, settings }] = await rows()
  const url = `${process.env.PLIMSOLL_URL}/api/v1/queue/${encodeURIComponent(jobs.name)}`
  // The broker refuses another message with the same key.
  const headers = { 'content-type': 'application/x-ndjson' }
  const sent = await fetch(`${url}/messages`, { method: 'POST', headers, body: JSON.stringify(message) })
  const [result] = (await sent.json()).results
  assert.deepEqual([result.id, result.duplicate, message.idempotency_key], [id, true, 'k'])
  assert.equal((await fetch(url, { method: 'PUT', body: JSON.stringify(settings) })).status, 200)
})

test('a plain queue has no settings, and many rows keep their order', async (context) => {
  const { database, client, rows } = await setUp(context)
  const [queue, payloads] = [outbox(client.queue('plain'), database), Array.from({ length: 30_000 }, (_, at) => `${at}`)]
  await queue.publish(Uint8Array.of(0), { delayMs: 5 })
  await queue.publishJson([1])
  await queue.publishAll([])
  await queue.publishAll(payloads)
  const [binary, json, ...many] = await rows()
  assert.deepEqual([binary.message, binary.settings, json.message.payload], [{ payload_base64: 'AA==', delay_ms: 5 }, null, '[1]'])
  assert.deepEqual(many.map(({ message }) => message.payload), payloads)
})

test('a group comes depth first, and members name the row of their last step', async (context) => {
  const { database, jobs, rows } = await setUp(context)
  const [part, last] = ['part', 'last'].map((name) => jobs.job(name, () => {}))
  const inner = last.call('inner').after([part.call(2, { key: 'unused', delayMs: 9 })])
  await outbox(part, database).enqueueAll([1, inner, 3], { then: last.call('outer'), group: 'order 7', atomic: true })
  const all = await rows()
  const shape = ({ member_of, message: { payload, headers, delay_ms } }) =>
    [payload, all.findIndex(({ key }) => key === member_of), headers['plimsoll-member'], delay_ms].join()
  assert.deepEqual(all.map(shape), ['"outer",-1,,', '1,0,0,1', '"inner",0,1,', '2,2,0,9', '3,0,2,1'])
  const [outerGroup, innerGroup] = [all[0], all[2]].map(({ message }) => JSON.parse(message.headers['plimsoll-group']))
  assert.deepEqual([outerGroup.name, outerGroup.size, typeof outerGroup.origin], ['order 7', 3, 'string'])
  assert.deepEqual(innerGroup, { name: `member ${all[0].key}:1`, size: 1 })
  assert.ok(all.every(({ settings, message }) => settings.groups && !message.idempotency_key))
})

test('a row continues the trace of its request', async (context) => {
  const { database, client, jobs, rows } = await setUp(context)
  new NodeTracerProvider().register()
  instrument(client, api)
  const { traceId } = await api.trace.getTracer('app').startActiveSpan('request', async (span) => {
    await outbox(jobs, database).enqueue('a')
    return span.spanContext()
  })
  assert.match((await rows())[0].message.headers.traceparent, RegExp(traceId))
})

test('a mistake in one item stores none', async (context) => {
  const results = [undefined, new Error('no')]
  const { database, jobs, rows } = await setUp(context, { aroundEnqueue: [(_, next) => results.shift() ?? next()] })
  const [job, unique] = [jobs.job('a', () => {}), jobs.job('unique', () => {}, { unique: true })]
  await assert.rejects(outbox(job, database).enqueueAll([1, 2]), /next/)
  await assert.rejects(outbox(job, database).enqueueAll([1, NaN]), /finite/)
  await assert.rejects(outbox(job, database).enqueueAll([1, 2], { key: 'k' }), /one key/)
  await assert.rejects(outbox(job, database).enqueueAll([1], { then: unique.call() }), /unique/)
  assert.throws(() => outbox(database, job), /outbox needs/)
  assert.deepEqual(await rows(), [])
})
