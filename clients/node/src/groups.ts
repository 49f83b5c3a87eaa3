// Publishes a group: its last step first, and then the members that the broker does not have yet.

import { randomUUID } from 'node:crypto'
import { ITEMS_MAX } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import type { GroupOptions, Job } from './jobs.js'
import { COUNTS_HEADER, type Delivery, type Message } from './message.js'
import type { Operations } from './operations.js'
import { type Line, type Published, refuseSharedKey } from './options.js'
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

/** A message in the outbox. */
export interface Row {
  line: Line
  /** Only a last step has one, by which its members name it. */
  key?: string
  memberOf?: string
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

/** Reads the arguments of `enqueueAll`. Returns a group's last step, or else the jobs. */
export function gather(job: Job<unknown, unknown>, items: Iterable<unknown>, given: Partial<GroupOptions>): Call | Line[] {
  const { then, group, atomic, ...options } = given
  refuseSharedKey(options)
  if (then === undefined && group === undefined && !atomic) return [...items].map((data) => stepOf(job.call(data, options)).line)
  if (!(then instanceof Call)) throw new TypeError('a group needs what job.call() returns as then')
  return then.after([...items].map((one) => (one instanceof Call ? one : job.call(one, options))))
}

/** A transaction stores the whole group or nothing, so the rules for retried jobs do not apply. */
export function groupRows(queue: string, call: Call, { group: name = randomUUID(), atomic }: Partial<GroupOptions>): Row[] {
  const [last, rows] = [stepOf(call), [] as Row[]]
  const add = (step: Step, group: object, index?: number, memberOf?: string) => {
    const key = step.members && randomUUID()
    // The relay puts the id of the last step before the index.
    rows.push({ line: marked(step, group, index?.toString(), atomic), key, memberOf })
    step.members?.forEach((member, at) => add(member, { name: `member ${key}:${at}` }, at, key))
  }
  const check = toCheck(digest([name, content(last.line), digestMembers(call, queue)]))
  add(last, { name, check, origin: atomic ? randomUUID() : undefined })
  return rows
}

/** Resolves to the last step. `job` is the one whose `enqueueAll` was called. */
export async function fanOut(queue: Operations, job: string, call: Call, group?: string, atomic = false): Promise<Published> {
  const [step, attempt] = [stepOf(call), handled.getStore()]
  const [parent, members] = [attempt?.message, digestMembers(call, queue.name)]
  const claimed = attempt && group === undefined ? claimGroupName(attempt, queue.name, [job, content(step.line)], members) : undefined
  const name = group ?? claimed?.name ?? randomUUID()
  const check = toCheck(claimed?.check ?? digest([name, content(step.line), members]))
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

function toCheck(hex: string): number {
  return parseInt(hex.slice(0, 8), 16)
}

/** Also refuses what cannot be in a group, before anything is stored. */
function digestMembers(last: Call, name: string): string | undefined {
  const steps = [stepOf(last)]
  for (const { queue, line, members = [] } of steps) {
    if (queue !== name) {
      throw new TypeError(`all jobs of a group must belong to one queue, not to ${JSON.stringify(name)} and ${JSON.stringify(queue)}`)
    }
    if (line.isUnique) throw new TypeError('a unique job cannot be in a group')
    for (const member of members) steps.push(member)
  }
  const below = steps.slice(1).map(({ line, members = [] }) => `${members.length} ${content(line)}`)
  return below.length > 0 ? digest([name, last.name, below]) : undefined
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
  return { ...line, afterHooks, isKeyGiven: false, role: member ? 'member' : 'last step' }
}
