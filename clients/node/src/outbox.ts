// Enqueues inside the caller's PostgreSQL transaction, as rows that `plimsoll relay` moves to the broker.

import { common } from './copies.js'
import { type Call, gather, groupRows, type Row } from './groups.js'
import { publishThrough } from './hooks.js'
import type { GroupOptions, Job, JobQueue } from './jobs.js'
import type { Operations } from './operations.js'
import { type Line, type Payload, type PublishOptions, writeJsonLine, writeLine, writeLines } from './options.js'
import type { Queue } from './queue.js'
import type { Topic } from './topic.js'
import { Transport } from './transport.js'
import type { Fields } from './values.js'

// One statement, so that all rows or none are stored also outside a transaction.
const INSERT = `INSERT INTO plimsoll_outbox (queue, settings, message, key, member_of)
SELECT $1::text, $2::text::json, message::json, coalesce(key, gen_random_uuid()), member_of
FROM unnest($3::text[], $4::uuid[], $5::uuid[]) WITH ORDINALITY AS given (message, key, member_of, place) ORDER BY place`

/** A connection to PostgreSQL, such as a client of `pg`. */
export interface Database {
  query(text: string, values: unknown[]): PromiseLike<unknown>
}

export interface JobOutbox<Data> {
  enqueue(data: Data, options?: PublishOptions): Promise<void>
  enqueueAll(items: Iterable<Data | Call>, options: GroupOptions): Promise<void>
  enqueueAll(items: Iterable<Data>, options?: PublishOptions): Promise<void>
}

export interface QueueOutbox {
  publish(payload: Payload, options?: PublishOptions): Promise<void>
  publishJson(value: unknown, options?: PublishOptions): Promise<void>
  publishAll(messages: Iterable<Payload | [Payload, PublishOptions]>, options?: PublishOptions): Promise<void>
}

export interface JobQueueOutbox extends QueueOutbox {
  enqueue(name: string, data?: unknown, options?: PublishOptions & { unique?: boolean }): Promise<void>
}

/** A plain queue has none. */
type WriteJob = (name: string, data: unknown, options: PublishOptions, unique?: boolean) => Line

type Target = Job<unknown, unknown> | Pick<Queue, 'name'>

/** By queue or job, which may belong to the package's other copy. */
const openers = common('outboxes', new WeakMap<object, (database: Database) => object>())

/** Takes what `outbox` needs of a queue or job, and they keep private. */
export function allowOutbox(target: Target, queue: Operations, writeJob?: WriteJob): void {
  openers.set(target, (database) => open(target, database, queue, writeJob))
}

/** The calls that publish, for a transaction: each inserts rows through `database`, and neither commits nor contacts the broker. */
export function outbox<Data>(job: Job<Data, unknown>, database: Database): JobOutbox<Data>
export function outbox(queue: JobQueue | Topic, database: Database): JobQueueOutbox
export function outbox(queue: Queue, database: Database): QueueOutbox
export function outbox(target: object, database: Database): object {
  const opener = openers.get(target)
  if (!opener || typeof database?.query !== 'function') throw new TypeError('outbox needs a job, a queue or a topic, and a client of pg')
  // The fake broker stands for the table and its relay too.
  return Transport.fake ? target : opener(database)
}

function open(target: Target, database: Database, queue: Operations, writeJob?: WriteJob): object {
  const store = (lines: Line[]) => insert(database, queue, lines.map((line) => ({ line })))
  const plain: QueueOutbox = {
    publish: async (payload, options = {}) => store([writeLine(payload, options)]),
    publishJson: async (value, options = {}) => store([writeJsonLine(value, options)]),
    publishAll: async (messages, options = {}) => store(writeLines(messages, options)),
  }
  if (!writeJob) return plain
  const enqueue: JobQueueOutbox['enqueue'] = async (name, data, { unique, ...options } = {}) =>
    store([writeJob(name, data, options, unique)])
  if (!('call' in target)) return { ...plain, enqueue }
  return {
    enqueue: (data: unknown, options?: PublishOptions) => enqueue(target.name, data, options),
    async enqueueAll(items: Iterable<unknown>, options: Partial<GroupOptions> = {}) {
      const all = gather(target, items, options)
      return Array.isArray(all) ? store(all) : insert(database, queue, groupRows(queue.name, all, options), { groups: true })
    },
  }
}

async function insert(database: Database, queue: Operations, rows: Row[], needed?: Fields): Promise<void> {
  if (rows.length === 0) return
  let lines = rows.map(({ line }) => line)
  // Without hooks the query leaves at once, so that it precedes the caller's ROLLBACK even if the caller does not wait.
  if (queue.hooks.aroundEnqueue.length > 0) lines = await Promise.all(lines.map((line) => throughHooks(queue, line)))
  const settings = queue.createsQueue ? JSON.stringify({ ...queue.declaration, ...needed }) : null
  const [keys, groups] = [rows.map(({ key }) => key ?? null), rows.map(({ memberOf }) => memberOf ?? null)]
  await database.query(INSERT, [queue.name, settings, lines.map(writeMessage), keys, groups])
}

/** The insert follows the hooks of all its messages, so `next` has no id to give. */
async function throughHooks({ hooks, name }: Operations, line: Line): Promise<Line> {
  const keep = async (changed: Line) => {
    line = changed
    return { id: '', duplicate: false }
  }
  await Promise.all(publishThrough(hooks.aroundEnqueue, name, [line], keep))
  return line
}

/** The relay makes its own idempotency key, which the broker keeps for as long as the row exists. */
function writeMessage(line: Line): string {
  const { text, isKeyGiven } = line.afterHooks?.(line) ?? line
  return isKeyGiven ? text : JSON.stringify({ ...JSON.parse(text), idempotency_key: undefined })
}
