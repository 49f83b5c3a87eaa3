// Publishes a group: its last step first, and then the members that the broker does not have yet.

import { createHash, randomUUID } from 'node:crypto'
import { ITEMS_MAX } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import { COUNTS_HEADER, type Delivery } from './message.js'
import type { Operations } from './operations.js'
import type { Line, Published } from './options.js'
import { handled, nameOfCall } from './repeats.js'
import { isTemporary } from './retry.js'

const MEMBERS_MAX = 100_000
// The id of a member that was stored before.
const NO_ID = '0'

interface Step {
  queue: string
  line: Line
  members?: Step[]
}

let stepOf: (call: Call) => Step

/** A job with its data and options, not yet enqueued. `Job.call` makes one. */
export class Call<Result = unknown> {
  readonly #step: Step

  static {
    stepOf = (call) => call.#step
  }

  constructor(
    readonly name: string,
    step: Step,
  ) {
    this.#step = step
  }

  /** The same call as the last step of these. It can be a member of another group. */
  after(calls: Iterable<Call>): Call<Result> {
    const added = [...calls]
    if (!added.every((one) => one instanceof Call)) throw new TypeError('after needs what job.call() returns')
    const members = [...(this.#step.members ?? []), ...added.map(stepOf)]
    if (members.length > MEMBERS_MAX) throw new TypeError(`a group has at most ${MEMBERS_MAX} members; make groups of groups for more`)
    return new Call(this.name, { ...this.#step, members })
  }

  /** As a job's data it would lose all but its name. */
  toJSON(): never {
    throw new TypeError('only a group can have calls as items, and it needs a last step as then')
  }
}

/** Resolves to the last step. `job` is the one whose `enqueueAll` was called. */
export async function fanOut(queue: Operations, job: string, call: Call, group?: string): Promise<Published> {
  const [step, parent] = [stepOf(call), handled.getStore()?.message]
  const { count, check } = survey(step, queue.name)
  const name = group ?? nameOfCall('group', queue.name, job) ?? randomUUID()
  // The name must outlast the group, as long as the job that makes it may be retried.
  const kept = parent && (parent.queue === queue.name ? { parent: parent.id } : { keep: true })
  try {
    await queue.requireGroups()
    const [last] = await publish(queue, [marked(step, { name, check, ...kept })])
    await sendMembers(queue, step, last)
    return last
  } catch (error) {
    if (!(error instanceof PlimsollError)) throw error
    if (parent && error.status === 429 && isTemporary(error)) {
      throw new Postponed(pauseMs(Date.now() - parent.publishedMs, count, error.retryAfterMs))
    }
    const advice = error.details.group === 'other_size' ? '; each try must have the same items in the same order' : ''
    throw Object.assign(copied(error, error.message + advice), { key: name })
  }
}

/** Refuses what cannot be in a group, before anything is stored. `check` is a digest of the members. */
function survey(last: Step, name: string): { count: number; check: number } {
  const [steps, hash] = [[last], createHash('sha256')]
  for (const [at, { queue, line, members = [] }] of steps.entries()) {
    if (queue !== name) {
      throw new TypeError(`all jobs of a group must belong to one queue, not to ${JSON.stringify(name)} and ${JSON.stringify(queue)}`)
    }
    if (line.isUnique) throw new TypeError('a unique job cannot be in a group')
    for (const member of members) steps.push(member)
    const { headers, payload, payload_base64 } = JSON.parse(line.text)
    if (at > 0) hash.update(`${headers.job} ${members.length} ${payload ?? payload_base64}\n`)
  }
  return { count: steps.length, check: hash.digest().readUInt32BE() }
}

/** Depth first, because a shard has room for only so many open groups. */
async function sendMembers(queue: Operations, { members = [] }: Step, { id, duplicate }: Published): Promise<void> {
  // This only saves sending duplicates, and a publisher's token may not read messages.
  const stored = duplicate && members.length > ITEMS_MAX ? await countStored(queue, id).catch(() => 0) : 0
  // A member that is a last step may lack members of its own.
  const missing = [...members.entries()].filter(([index, member]) => index >= stored || member.members)
  for (let begin = 0; begin < missing.length; begin += ITEMS_MAX) {
    const batch = missing.slice(begin, begin + ITEMS_MAX)
    const lines = batch.map(([index, member]) => marked(member, { name: `member ${id}:${index}` }, `${id}:${index}`))
    for (const [at, published] of (await publish(queue, lines)).entries()) {
      if (batch[at][1].members && published.id !== NO_ID) await sendMembers(queue, batch[at][1], published)
    }
  }
}

async function countStored(queue: Operations, id: string): Promise<number> {
  const { headers } = await queue.ask<Delivery>('GET', `/messages/${id}`, undefined, 'id')
  return JSON.parse(headers[COUNTS_HEADER]).next ?? 0
}

/** `group` counts only for a last step. */
function marked({ line, members }: Step, group: object, member?: string): Line {
  const marks = { 'plimsoll-group': members && JSON.stringify({ ...group, size: members.length }), 'plimsoll-member': member }
  const afterHooks = (changed: Line) => {
    const { headers, idempotency_key, ...fields } = JSON.parse(changed.text)
    return { ...changed, text: JSON.stringify({ ...fields, headers: { ...headers, ...marks }, ...(!member && { idempotency_key }) }) }
  }
  // A job that waited for room would keep its place from the members that make it.
  return { ...line, afterHooks, isDelayed: line.isDelayed || Boolean(members), finalCode: handled.getStore() && 'QUEUE_FULL' }
}

async function publish(queue: Operations, lines: Line[]): Promise<Published[]> {
  return (await Promise.allSettled(queue.publishEach(lines))).map((result) => {
    if (result.status === 'fulfilled') return result.value
    if (result.reason instanceof PlimsollError && result.reason.details.group === 'ended') return { id: NO_ID, duplicate: true }
    throw result.reason
  })
}

/** Each try makes all items again, so a job comes less often when it has many, or has been at it for long. */
function pauseMs(ageMs: number, count: number, hintMs = 0): number {
  return Math.max(Math.min(ageMs / 10, 30_000), count / 10, hintMs, 250)
}
