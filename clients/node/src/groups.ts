// Publishes a group: its last step first, and then the members that the broker does not have yet.

import { randomUUID } from 'node:crypto'
import { ITEMS_MAX } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import { COUNTS_HEADER, type Delivery, type Message } from './message.js'
import type { Operations } from './operations.js'
import type { Line, Published } from './options.js'
import { claimGroupName, content, digest, handled, isRetried, origin } from './repeats.js'
import { isTemporary } from './retry.js'
import { checkOutsideJob } from './running.js'

const MEMBERS_MAX = 100_000
// The id of a member that was stored before.
const NO_ID = '0'
// Named groups may come in another order in each run. But a job whose names are random must not begin new ones for ever.
const NAMED_UNFINISHED_MAX = 10
const OTHER_GROUP = '; unless another caller uses that name, give each try the same last step, and the same items in the same order'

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
  const [step, attempt] = [stepOf(call), handled.getStore()]
  const [parent, below] = [attempt?.message, survey(step, queue.name)]
  if (!attempt) checkOutsideJob(queue.transport.log)
  const members = below.length > 0 ? digest([queue.name, call.name, below]) : undefined
  const claimed = attempt && group === undefined ? claimGroupName(attempt, queue.name, [job, content(step.line)], members) : undefined
  const name = group ?? claimed?.name ?? randomUUID()
  const check = parseInt((claimed?.check ?? digest([name, content(step.line), members])).slice(0, 8), 16)
  // Only the program can know these cases from a skipped or a changed call.
  const warn = (doubt: string) => claimed && queue.transport.log(`job ${parent?.id} ${doubt}`)
  const warnIfNew = ({ id, duplicate }: Published) =>
    duplicate || warn(`runs more than once, and has begun group ${id}; other data in each run would double it`)
  let last: Published | undefined
  // The name must outlast the group, as long as the job that makes it may be retried.
  const kept = parent && (parent.queue === queue.name ? { parent: parent.id } : { keep: true })
  const unfinished = (attempt ? (attempt.unfinished ??= new Set()) : new Set()).add(name)
  const beside = (others: number) => parent && { origin: origin(parent), concurrent: others + (claimed ? 0 : NAMED_UNFINISHED_MAX) }
  const sendLast = (known = new Set(unfinished)): Promise<Published> =>
    queue.publishEach([marked(step, { name, check, ...kept, ...beside(known.size - 1) })])[0].catch((error) => {
      // A call that has begun meanwhile may have looked abandoned.
      if (error?.status === 400 && [...unfinished].some((other) => !known.has(other))) return sendLast()
      throw error
    })
  try {
    await queue.requireGroups()
    if (attempt && attempt.source.name !== queue.name) await keepFirstId(attempt.source, attempt.message)
    last = await sendLast()
    const hasStored = await sendMembers(queue, step, last)
    unfinished.delete(name)
    if (!hasStored) warn(`has stored group ${last.id} before; if this call is not its repeat, give each a name (group)`)
    if (parent && isRetried(parent)) warnIfNew(last)
    return last
  } catch (error) {
    claimed?.release()
    if (!(error instanceof PlimsollError)) throw error
    if (parent && error.status === 429 && isTemporary(error)) {
      if (last && isRetried(parent)) warnIfNew(last)
      throw new Postponed(pauseMs(Date.now() - parent.publishedMs, below.length, error.retryAfterMs))
    }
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

/** Depth first, one last step at a time: those that wait take the room that their members need. Says whether anything was new. */
async function sendMembers(queue: Operations, { members = [] }: Step, last: Published): Promise<boolean> {
  const { id, duplicate } = last
  let hasStored = !duplicate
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
      else if (batch[at].members && result.value.id !== NO_ID) hasStored = (await sendMembers(queue, batch[at], result.value)) || hasStored
      else hasStored ||= !result.value.duplicate
    }
    begin += batch.length
  }
  return hasStored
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
