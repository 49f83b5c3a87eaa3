// Publishes a group: its last step first, and then the members that the broker does not have yet.

import { randomUUID } from 'node:crypto'
import { ITEMS_MAX } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import { COUNTS_HEADER, type Delivery, type Message } from './message.js'
import type { Operations } from './operations.js'
import type { Line, Published } from './options.js'
import { claimGroupName, content, digest, handled, isFirstUse, isRetried, origin } from './repeats.js'
import { isTemporary } from './retry.js'

const MEMBERS_MAX = 100_000
// The id of a member that was stored before.
const NO_ID = '0'
const OTHER_GROUP = "; that group is another call's, or has ended without all its members"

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
export async function fanOut(queue: Operations, job: string, call: Call, group?: string, atomic = false): Promise<Published> {
  const [step, attempt] = [stepOf(call), handled.getStore()]
  const [parent, below] = [attempt?.message, survey(step, queue.name)]
  const members = below.length > 0 ? digest([queue.name, call.name, below]) : undefined
  const claimed = attempt && group === undefined ? claimGroupName(attempt, queue.name, [job, content(step.line)], members) : undefined
  const name = group ?? claimed?.name ?? randomUUID()
  const check = parseInt((claimed?.check ?? digest([name, content(step.line), members])).slice(0, 8), 16)
  const warn = (text: string) => queue.transport.log(`job ${parent?.id} ${text}`)
  // The name must outlast the group, as long as the job that makes it may be retried.
  const kept = parent && { origin: origin(parent), ...(parent.queue === queue.name ? { parent: parent.id } : { keep: true }) }
  // Only a group with an origin holds its members.
  const declared = { name, check, origin: atomic ? randomUUID() : undefined, ...kept }
  const isOwn = attempt && isFirstUse(attempt, queue.name, name, check)
  const sendLast = (replace?: true) => queue.publishEach([marked(step, { ...declared, replace })])[0]
  try {
    await queue.requireGroups()
    if (attempt && attempt.source.name !== queue.name) await keepFirstId(attempt.source, attempt.message)
    let last: Published
    try {
      last = await sendLast()
      if (claimed && parent && isRetried(parent) && !last.duplicate) {
        warn(`runs more than once, and has begun group ${last.id}; other data in each run would double it`)
      }
    } catch (error) {
      const { id, complete } = error instanceof PlimsollError ? error.details : ({} as PlimsollError['details'])
      if (!isOwn || complete === undefined) throw error
      warn(`has other items than before, and ${complete ? 'keeps its complete' : 'replaces its incomplete'} group ${id}`)
      if (complete) return { id: String(id), duplicate: true }
      last = await sendLast(true)
    }
    await sendMembers(queue, step, last, atomic)
    return last
  } catch (error) {
    claimed?.release()
    if (!(error instanceof PlimsollError)) throw error
    if (parent && error.code === 'rate_limited') throw new Postponed(Math.max(error.retryAfterMs ?? 0, 1_000))
    const advice = error.details.group === 'other_size' ? OTHER_GROUP : ''
    throw Object.assign(copied(error, error.message + advice), { key: name })
  }
}

/** A plain message that moves keeps its first id only if its queue has groups. A token may not see the dead-letter queue. */
async function keepFirstId(own: Operations, { id, firstId, headers }: Message): Promise<void> {
  if (firstId || 'job' in headers) return
  try {
    const { settings } = await own.ask<{ settings: Record<string, unknown> }>('GET', '', undefined, 'settings')
    if (!settings.groups) await own.ask('PATCH', '', { groups: true }, 'result')
  } catch (error) {
    if (!(error instanceof PlimsollError) || isTemporary(error)) throw error
    const advice = error.status === 403 ? `, or give queue ${JSON.stringify(own.name)} the setting groups` : ''
    throw copied(error, `${error.message}; a redrive would double the group of message ${id}, so use a named job${advice}`)
  }
}

/** Refuses what cannot be in a group, before anything is stored. Describes each member. */
function survey(last: Step, name: string): string[] {
  const steps = [last]
  for (const { queue, line, members = [] } of steps) {
    if (queue !== name) {
      throw new TypeError(`all jobs of a group must belong to one queue, not to ${JSON.stringify(name)} and ${JSON.stringify(queue)}`)
    }
    if (line.isUnique) throw new TypeError('a unique job cannot be in a group')
    for (const member of members) steps.push(member)
  }
  return steps.slice(1).map(({ line, members = [] }) => `${members.length} ${content(line)}`)
}

/** Depth first, one last step at a time, so that only the latest one can lack members. */
async function sendMembers(queue: Operations, { members = [] }: Step, last: Published, atomic: boolean): Promise<void> {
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
    const lines = batch.map((one, at) => marked(one, { name: `member ${id}:${begin + at}` }, `${id}:${begin + at}`, atomic))
    for (const [at, result] of (await Promise.allSettled(queue.publishEach(lines))).entries()) {
      if (result.status === 'rejected') throwUnlessStored(result.reason, last, begin + at)
      else if (batch[at].members && result.value.id !== NO_ID) await sendMembers(queue, batch[at], result.value, atomic)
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
function marked({ line, members }: Step, group: object, member?: string, atomic = false): Line {
  const marks = { 'plimsoll-group': members && JSON.stringify({ ...group, size: members.length }), 'plimsoll-member': member }
  // The same call may be the last step of many groups, so its own key will not do.
  const key = member ? undefined : randomUUID()
  // The broker holds a member with a delay until all members are stored.
  const held = atomic && !members && !line.isDelayed && { delay_ms: 1 }
  const afterHooks = (changed: Line) => {
    const fields = JSON.parse(changed.text)
    const text = JSON.stringify({ ...fields, ...held, headers: { ...fields.headers, ...marks }, idempotency_key: key })
    return { ...changed, text, key: key ?? changed.key }
  }
  return { ...line, afterHooks, role: member ? 'member' : 'last step' }
}
