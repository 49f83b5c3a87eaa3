// Never run: `tsc --strict` checks it against the installed package.

import { Client, Hold, MessagesDeleted, outbox, PlimsollError, Reject } from 'plimsoll-client'
import type { ClientOptions, DeadLetter, Handler, KeyPart, Limit, Message, Published, PublishOptions } from 'plimsoll-client'
import type { Enqueued, Job, Queue, QueueSettings, Throttle, Worker, WorkerOptions } from 'plimsoll-client'
import type { Database, Subscription } from 'plimsoll-client'
import { FakeBroker } from 'plimsoll-client/testing'

export async function plainQueues(key: KeyPart, limit: Limit, deadLetter: DeadLetter): Promise<unknown[]> {
  const client: ClientOptions = { url: '', token: '', caFile: '', timeoutMs: 1, log: (text, cause) => [text.length, cause] }
  const settings: QueueSettings = { maxAttempts: 1, overflow: 'reject', orderingKey: [key], fairnessWeights: { a: 1 } }
  const options: PublishOptions = {
    key: '',
    headers: {},
    contentType: '',
    correlationId: '',
    priority: 1,
    ttlMs: 1,
    delayMs: 1,
    fairnessKey: '',
  }
  const throttle: Throttle = { name: '', limits: [limit], key: [key], whenKeyMissing: 'unthrottled' }
  const work: WorkerOptions = { concurrency: 1, leaseMs: 1, extendForMs: 1, consumer: '', throttles: [throttle] }
  const labels = { headers: {}, attributes: {}, contentType: null, correlationId: null, fairnessKey: null, priority: 1, publishedMs: 1 }
  const methods = { leaseLost: new AbortController().signal, text: () => '', json: () => null }
  const message: Message = { id: '', payload: new Uint8Array(), attempts: 1, deadLetter, ...labels, ...methods }
  const handler: Handler = ({ id }) => id
  const queue: Queue = new Client(client).queue('a')
  await queue.declare(settings)
  const { id, duplicate }: Published = await queue.publish(message.payload, options)
  const worker: Worker = queue.worker(handler, work)
  await worker.run({ signals: false })
  worker.stop()
  const { code, status, outcomeUnknown, retryAfterMs, requestId, details } = new PlimsollError('', '', 1, { cause: 1 })
  return [
    queue.name,
    id,
    duplicate,
    code,
    status,
    outcomeUnknown,
    retryAfterMs,
    requestId,
    details,
    new Hold(1, 'queue').ms,
    new Reject(''),
  ]
}

export async function jobsKeepTheirTypes(): Promise<number> {
  new FakeBroker().install().uninstall()
  const add = new Client().jobQueue('a').job('add', async ({ x }: { x: number }) => x)
  // @ts-expect-error The data has another type.
  await add.enqueue({ x: 'text' })
  return (await add.enqueue({ x: 1 })).result()
}

export async function groupsKeepTheirTypes(): Promise<string> {
  const jobs = new Client().jobQueue('a')
  const [part, last] = [jobs.job('part', (x: number, message) => message.progress(x)), jobs.job('last', () => 'text')]
  // @ts-expect-error The data has another type.
  part.call('text')
  await (await part.enqueueAll([1]))[0].cancel({ running: true })
  await (new Client().queue('a').deleteMessage('1') satisfies Promise<boolean>)
  return (await part.enqueueAll([1, last.call().after([])], { then: last.call() })).result()
}

export async function theOutboxKeepsTypes(database: { query(text: string, values?: unknown[]): Promise<{ rows: unknown[] }> }) {
  const jobs = new Client().jobQueue('a')
  const add = jobs.job('add', (x: number) => x)
  // @ts-expect-error The data has another type.
  await outbox(add, database).enqueue('text')
  await outbox(add, database).enqueueAll([1], { then: add.call(2) })
  await outbox(jobs, database).enqueue('add', 1, { unique: true })
  await outbox(new Client().queue('a'), database).publishJson(1)
}

export async function namedTypesHaveAllCalls(job: Job<number, number>): Promise<unknown[]> {
  const enqueued: Enqueued<number> = await job.enqueue(1)
  return [job.call(1), await enqueued.status(), await enqueued.cancel({ running: true })]
}

export async function topicsKeepTheirTypes(database: Database, deleted: MessagesDeleted): Promise<number> {
  const orders = new Client().topic('a', { retentionMs: 1 })
  const billing: Subscription = orders.subscription('b', { start: new Date(), whenBehind: 'skip', maxAttempts: 1 })
  new Client().worker([billing])
  await outbox(orders, database).enqueue('placed', { id: 1 })
  // @ts-expect-error A topic does not have this setting.
  await orders.update({ maxAttempts: 1 })
  // @ts-expect-error A number could be an id or a time.
  await billing.replay(Date.now())
  for await (const message of orders.tail(deleted.firstId, { signal: AbortSignal.abort() })) return message.publishedMs
  return (await orders.status()).settings.retentionMs ?? billing.replay('earliest', { timeoutMs: 1 })
}
