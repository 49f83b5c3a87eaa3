// Publishes a group: its last step first, and then the members that the broker does not have yet.

import { createHash, randomUUID } from 'node:crypto'
import { ITEMS_MAX } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import { COUNTS_HEADER, type Delivery } from './message.js'
import type { Operations } from './operations.js'
import type { Line, Published } from './options.js'
import { handled, namer } from './repeats.js'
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
  const { count, check } = survey(step, queue.name, group !== undefined)
  const name = group ?? namer(queue.name)?.([job, content(step.line)]) ?? randomUUID()
  // The name must outlast the group, as long as the job that makes it may be retried.
  const kept = parent && (parent.queue === queue.name ? { parent: parent.id } : { keep: true })
  try {
    await queue.requireGroups()
    const last = await queue.publishEach([marked(step, { name, check, ...kept })])[0]
    await sendMembers(queue, step, last)
    return last
  } catch (error) {
    if (!(error instanceof PlimsollError)) throw error
    if (parent && error.status === 429 && isTemporary(error)) {
      throw new Postponed(pauseMs(Date.now() - parent.publishedMs, count, error.retryAfterMs))
    }
    const advice = error.details.group === 'other_size' ? '; each try must have the same last step, and the same items in the same order' : ''
    throw Object.assign(copied(error, error.message + advice), { key: name })
  }
}

/** Refuses what cannot be in a group, before anything is stored. `check` is a digest of the members. */
function survey(last: Step, name: string, isNamed: boolean): { count: number; check: number } {
  const [steps, hash] = [[last], createHash('sha256')]
  for (const [at, { queue, line, members = [] }] of steps.entries()) {
    if (queue !== name) {
      throw new TypeError(`all jobs of a group must belong to one queue, not to ${JSON.stringify(name)} and ${JSON.stringify(queue)}`)
    }
    if (line.isUnique) throw new TypeError('a unique job cannot be in a group')
    for (const member of members) steps.push(member)
    // A default name covers the last step. By the members alone, the broker sees a job whose last step changes between tries.
    if (at > 0 || isNamed) hash.update(`${members.length} ${content(line)}\n`)
  }
  return { count: steps.length, check: hash.digest().readUInt32BE() }
}

function content(line: Line): string {
  const { headers, payload, payload_base64 } = JSON.parse(line.text)
  return `${headers.job} ${payload ?? payload_base64}`
}

/** Depth first, one last step at a time: those that wait take the room that their members need. */
async function sendMembers(queue: Operations, { members = [] }: Step, last: Published): Promise<void> {
  const { id, duplicate } = last
  const isLong = members.length > ITEMS_MAX || members.some((one) => one.members)
  // This only saves sending duplicates, and a publisher's token may not read messages.
  let begin = duplicate && isLong ? await countStored(queue, id).catch(() => 0) : 0
  // The latest stored one may lack members of its own.
  if (members[begin - 1]?.members) begin--
  while (begin < members.length) {
    const next = members.slice(begin, begin + ITEMS_MAX)
    const inner = next.findIndex((one) => one.members)
    const batch = inner < 0 ? next : next.slice(0, inner || 1)
    const lines = batch.map((one, at) => marked(one, { name: `member ${id}:${begin + at}` }, `${id}:${begin + at}`))
    for (const [at, result] of (await Promise.allSettled(queue.publishEach(lines))).entries()) {
      if (result.status === 'rejected') throwUnlessStored(result.reason, last, begin + at)
      else if (batch[at].members && result.value.id !== NO_ID) await sendMembers(queue, batch[at], result.value)
    }
    begin += batch.length
  }
}

function throwUnlessStored(error: unknown, { id, duplicate }: Published, index: number): void {
  if (!(error instanceof PlimsollError)) throw error
  // A group that has ended can have this member only from an earlier try.
  if (error.details.group === 'ended' && (duplicate || error.outcomeUnknown)) return
  throw copied(error, `item ${index} of group ${id}: ${error.message.replace(/^line 1: /, '')}`)
}

async function countStored(queue: Operations, id: string): Promise<number> {
  const { headers } = await queue.ask<Delivery>('GET', `/messages/${id}`, undefined, 'id')
  return JSON.parse(headers[COUNTS_HEADER]).next ?? 0
}

/** `group` counts only for a last step. */
function marked({ line, members }: Step, group: object, member?: string): Line {
  const marks = { 'plimsoll-group': members && JSON.stringify({ ...group, size: members.length }), 'plimsoll-member': member }
  // The same call may be the last step of many groups, so its own key will not do.
  const key = member ? undefined : randomUUID()
  const afterHooks = (changed: Line) => {
    const fields = JSON.parse(changed.text)
    const text = JSON.stringify({ ...fields, headers: { ...fields.headers, ...marks }, idempotency_key: key })
    return { ...changed, text, key: key ?? changed.key }
  }
  // A job that waited for room would keep its place from the members that make it.
  return { ...line, afterHooks, isDelayed: line.isDelayed || Boolean(members), finalCode: handled.getStore() && 'QUEUE_FULL' }
}

/** Each try makes all items again, so a job comes less often when it has many, or has been at it for long. */
function pauseMs(ageMs: number, count: number, hintMs = 0): number {
  return Math.max(Math.min(ageMs / 10, 30_000), count / 10, hintMs, 250)
}
