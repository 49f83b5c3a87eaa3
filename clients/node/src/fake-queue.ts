// One queue of the fake broker. The caller supplies the time.

import { isUtf8 } from 'node:buffer'
import { COUNTS_HEADER, type GroupCounts } from './message.js'
import { TRACE_HEADERS } from './repeats.js'
import type { Fields } from './values.js'

// The settings that the fake acts on. It stores others without a look.
export const SETTINGS = { max_attempts: 5, lease_ms: 30_000, retry_delay_ms: 10_000, retry_delay_max_ms: 3_600_000, result_retention_ms: 0 }
const DEADLINE_MS = 7 * 86_400_000
const KEY_WINDOW_MS = 300_000
const PAYLOAD_MAX = 256 << 10

/** The fields of all requests that the fake reads. */
export interface Body extends Partial<Record<'max' | 'after' | 'limit' | 'next' | 'priority' | `${string}_ms`, number>> {
  payload?: string
  payload_base64?: string
  headers?: Fields
  idempotency_key?: string
  content_type?: string
  correlation_id?: string
  fairness_key?: string
  receipt?: string
  receipts?: string[]
  ids?: string[]
  error?: string
  result?: unknown
  progress?: unknown
  running?: boolean
  finished?: boolean
  alone?: boolean
  from?: string
  topic?: Fields
  subscription?: Fields
}

export class Refusal extends Error {
  readonly fields

  constructor(status: number, code: string, message: string, details: Fields = {}) {
    super(message)
    this.fields = { status, code, message, details }
  }
}

export interface Stored {
  id: string
  fields: ReturnType<typeof readLine> & { published_ms: number }
  /** When its delay, its lease or the retention of its result ends. */
  untilMs: number
  state: 'waiting' | 'in_flight' | 'dead' | 'acked' | 'cancelled'
  attempts: number
  receipt?: string
  reason?: string
  error?: string
  result?: unknown
  running?: { progress?: unknown; cancelling?: boolean }
  group?: Group
  /** The last step that it is a member of. */
  outer?: Stored
  hasDelay?: boolean
  isDeleted?: boolean
}

interface Group {
  name: string
  size: number
  check?: number
  parent?: string
  origin?: string
  keep?: boolean
  replace?: boolean
  /** Its last member was acknowledged after its last step had got earlier counts. */
  isMended?: boolean
  wasComplete?: boolean
  deadlineMs: number
  members: Map<string, Stored>
  repeats: Group[]
}

/** The message as a receiver sees it. */
export function readLine(line: Body, settings: Fields) {
  const { headers = {}, priority = 4, delay_ms = 0, content_type = null, correlation_id = null, fairness_key } = line
  const payload = line.payload === undefined ? Buffer.from(line.payload_base64 ?? '', 'base64') : Buffer.from(line.payload)
  const most = Number(settings.max_payload_bytes) || PAYLOAD_MAX
  if (payload.length > most) {
    throw new Refusal(413, 'PAYLOAD_TOO_LARGE', `the payload has ${payload.length} bytes, at most ${most} are allowed (max_payload_bytes)`)
  }
  if (!/^\d$/.test(JSON.stringify(priority)) || delay_ms < 0 || Object.values(headers).some((value) => typeof value !== 'string')) {
    throw new Refusal(400, 'INVALID_REQUEST', 'priority must be 0 to 9, delay_ms at least 0, and each header text')
  }
  return { payload_base64: payload.toString('base64'), headers, priority, content_type, correlation_id, fairness_key }
}

export class FakeQueue {
  settings: typeof SETTINGS & Fields
  isPaused = false
  #nowMs = 0
  #heldUntilMs = 0
  protected readonly all = new Map<string, Stored>()
  protected readonly open = new Map<string, Stored>()
  readonly #lastSteps: Stored[] = []
  readonly #keys = new Map<string | undefined, Stored>()
  protected readonly totals = { published: 0, delivered: 0, acked: 0, nacked: 0, expired: 0, dead: 0 }

  constructor(
    readonly name: string,
    settings: object,
  ) {
    this.settings = { ...SETTINGS, ...settings }
  }

  /** A declaration or a change, with the fields of `topic` or `subscription` that it leaves out. */
  completed(asked: Body): Body {
    return asked
  }

  setTime(nowMs: number): void {
    // A test that sets its clock back makes no wait longer.
    const backMs = Math.max(this.#nowMs - nowMs, 0)
    if (backMs) for (const stored of this.all.values()) stored.untilMs -= backMs
    this.#heldUntilMs -= backMs
    this.#nowMs = nowMs
    for (const stored of this.#inState('in_flight').filter(({ untilMs }) => untilMs <= nowMs)) {
      this.totals.expired++
      this.#requeue(stored, 0)
    }
    for (const last of this.#lastSteps) {
      if (last.group && last.state === 'waiting' && !last.receipt && counts(last.group).open === 0) last.untilMs = nowMs
      if (!last.group?.isMended || last.state !== 'dead') continue
      last.group.isMended = false
      this.redrive([last.id])
    }
  }

  publish(line: Body): object {
    const { 'plimsoll-group': group = 'null', 'plimsoll-member': member = '', ...headers } = line.headers ?? {}
    const [declared, [id, index]] = [JSON.parse(String(group)) as Group | null, String(member).split(':')]
    const named = this.#lastSteps.filter(({ id, group }) => group && group.name === declared?.name && this.#keepsName(id, group, declared))
    const last = named.at(-1)
    if (declared && last?.group) {
      if (declared.size === last.group.size && declared.check === last.group.check) {
        if (declared.origin) last.group.repeats.push(declared)
        return { status: 200, id: last.id, duplicate: true }
      }
      const isOwn = declared.origin && [last.group, ...last.group.repeats].some(({ origin }) => origin === declared.origin)
      const complete = isOwn && (isComplete(last) || this.isUnfinished(last.id)) ? isComplete(last) : undefined
      if (complete !== false || !declared.replace) {
        const details = { group: 'other_size', id: last.id, complete }
        return new Refusal(409, 'IDEMPOTENCY_KEY_REUSED', 'the group of this name has other members', details).fields
      }
      this.cancel(last.id)
    }
    if (declared?.origin && declared.check) {
      const isTwin = ({ group }: Stored) =>
        group?.name !== declared.name && (['origin', 'size', 'check'] as const).every((name) => group?.[name] === declared[name])
      const why = 'its parent has these members in a group of another name; each try must have the same name and last step'
      if (this.#lastSteps.some(isTwin)) return new Refusal(400, 'INVALID_REQUEST', why).fields
    }
    const outer = this.isUnfinished(id) ? this.open.get(id)?.group : undefined
    const ended = outer ? undefined : this.all.get(id)?.group
    if (ended && ended.members.size < ended.size) {
      return new Refusal(400, 'INVALID_REQUEST', `group ${id} has ended before all its members were stored`).fields
    }
    if (id && !outer) return new Refusal(409, 'IDEMPOTENCY_KEY_REUSED', `group ${id} has ended`, { group: 'ended' }).fields
    if (outer?.members.has(index)) return { status: 200, id: '0', duplicate: true }
    return this.#store({ delay_ms: declared ? DEADLINE_MS : 0, ...line, headers }, (stored) => {
      outer?.members.set(index, Object.assign(stored, { outer: this.all.get(id), hasDelay: Boolean(line.delay_ms) }))
      // The delay of an atomic group's member would never end on a frozen clock.
      if (outer && line.delay_ms === 1) stored.untilMs = this.#nowMs
      if (!declared) return
      stored.group = { ...declared, deadlineMs: stored.untilMs, members: new Map(), repeats: [] }
      this.#lastSteps.push(stored)
    })
  }

  #keepsName(id: string, group: Group, asked: Group): boolean {
    const isKept = ({ keep, parent = '' }: Group) => (keep && this.#nowMs < group.deadlineMs + DEADLINE_MS) || this.open.has(parent)
    return this.isUnfinished(id) || [group, ...group.repeats].some((one) => isKept(one) && (!one.origin || one.origin === asked.origin))
  }

  #store(line: Body, onStored: (stored: Stored) => void): object {
    const fields = { ...readLine(line, this.settings), published_ms: Math.floor(this.#nowMs) }
    const earlier = this.#keys.get(line.idempotency_key)
    if (earlier && this.#nowMs < earlier.fields.published_ms + KEY_WINDOW_MS && earlier.state !== 'dead') {
      if (content(earlier.fields) === content(fields)) return { status: 200, id: earlier.id, duplicate: true }
      return new Refusal(409, 'IDEMPOTENCY_KEY_REUSED', 'the idempotency key was used for other content').fields
    }
    const mode = this.settings.when_duplicate ?? 'keep'
    for (const holder of this.#holders(fields)) {
      if (mode === 'keep' || (mode === 'replace' && holder.state === 'in_flight')) return { status: 200, id: holder.id, duplicate: true }
      if (holder.state !== 'in_flight') this.#replace(holder)
    }
    const id = String(++this.totals.published)
    const stored: Stored = { id, fields, untilMs: this.#nowMs + (line.delay_ms ?? 0), state: 'waiting', attempts: 0 }
    this.all.set(id, stored)
    this.open.set(id, stored)
    if (line.idempotency_key) this.#keys.set(line.idempotency_key, stored)
    onStored(stored)
    return { status: 201, id, duplicate: false }
  }

  isUnfinished(id: string): boolean {
    return (this.open.get(id)?.state ?? 'dead') !== 'dead'
  }

  peek(most: number): object[] {
    return this.#next(most).map(({ id, fields }) => ({ id, ...fields, ...asText(fields.payload_base64) }))
  }

  receive(most: number, leaseMs = this.settings.lease_ms): object[] {
    const running = new Set(this.#inState('in_flight').map(({ fields }) => this.#uniqueKey(fields)))
    running.delete(undefined)
    const free = this.#next(Infinity).filter(({ fields }) => !running.has(this.#uniqueKey(fields)))
    return free.slice(0, this.isPaused || this.#nowMs < this.#heldUntilMs ? 0 : most).map((stored) => {
      const receipt = `${stored.id}-${++this.totals.delivered}`
      Object.assign(stored, { state: 'in_flight', untilMs: this.#nowMs + leaseMs, receipt, running: undefined })
      const headers = { ...stored.fields.headers, [COUNTS_HEADER]: stored.group && JSON.stringify(counts(stored.group)) }
      return { id: stored.id, ...stored.fields, headers, receipt, attempts: ++stored.attempts, lease_ms: leaseMs }
    })
  }

  settle(verb: string, receipt: string, body: Body): string {
    const stored = this.open.get(receipt.split('-')[0])
    if (stored?.receipt !== receipt || stored.state === 'dead' || (stored.state !== 'in_flight' && verb !== 'ack')) return 'gone'
    stored.error = body.error ?? stored.error
    if (verb === 'extend') {
      if (stored.running?.cancelling) return 'cancelled'
      if (body.lease_ms) stored.untilMs = this.#nowMs + body.lease_ms
      stored.running = { progress: body.progress ?? stored.running?.progress }
    } else if (verb === 'ack') this.#finish(stored, 'acked', body.result)
    else if (stored.running?.cancelling) this.#finish(stored, 'cancelled')
    else if (verb === 'reject') this.#kill(stored, 'rejected')
    else if (body.hold_ms) {
      stored.attempts--
      // The hold of 1 ms that gives a message back would never end on a frozen clock.
      if (body.hold_ms > 1 && !body.alone) this.#heldUntilMs = Math.max(this.#heldUntilMs, this.#nowMs + body.hold_ms)
      this.#requeue(stored, body.alone ? body.hold_ms : 0)
    } else {
      const { retry_delay_ms: firstMs, retry_delay_max_ms: maxMs } = this.settings
      const longestMs = maxMs === SETTINGS.retry_delay_max_ms ? Math.max(firstMs, maxMs) : maxMs
      this.totals.nacked++
      this.#requeue(stored, body.delay_ms ?? Math.min(firstMs * 2 ** (stored.attempts - 1), longestMs))
    }
    return 'done'
  }

  settleAll(verb: string, receipts: string[], body: Body): object {
    const results = receipts.map((receipt, at) => this.settle(verb, receipt, { ...body, progress: (body.progress as unknown[])?.[at] }))
    const cancelled = [...results.keys()].filter((at) => results[at] === 'cancelled')
    return { results: results.map((result) => (result === 'done' ? result : 'gone')), cancelled }
  }

  cancel(id: string, running = false): object {
    const stored = this.#find(this.open, id)
    const was = this.#state(stored)
    if (was !== 'in_flight') {
      for (const member of stored.group?.members.values() ?? []) if (member.state === 'waiting') this.cancel(member.id)
      this.#finish(stored, 'cancelled')
    } else if (running) stored.running = { ...stored.running, cancelling: true }
    else throw new Refusal(409, 'MESSAGE_IN_FLIGHT', `message ${id} is in flight`)
    return { id, was }
  }

  delete(id: string, running = false): object {
    if (this.open.has(id)) return this.cancel(id, running)
    this.#find(this.all, id).isDeleted = true
    return { id, was: 'finished' }
  }

  outcome(id: string): object {
    const stored = this.#find(this.all, id)
    const how = stored.state === 'waiting' || stored.state === 'in_flight' ? null : stored.state
    const keptMs = this.open.has(id) ? 0 : Math.ceil(stored.untilMs - this.#nowMs)
    return {
      ...summary(stored),
      queue: this.name,
      how,
      state: how ? null : this.#state(stored),
      ...(stored.state === 'in_flight' && stored.running),
      ...(keptMs > 0 && { kept_ms: keptMs, result: stored.result }),
    }
  }

  dead(after: number, limit: number): object[] {
    return this.#inState('dead')
      .filter(({ id }) => Number(id) > after)
      .slice(0, limit)
      .map(summary)
  }

  redrive(ids?: string[]): number {
    const chosen = this.#inState('dead').filter(({ id }) => ids?.includes(id) ?? true)
    for (const stored of chosen) {
      if (this.#holders(stored.fields).length > 0) continue
      this.#requeue(Object.assign(stored, { attempts: 0, receipt: undefined, reason: undefined }), 0)
    }
    return chosen.filter(({ state }) => state !== 'dead').length
  }

  status(): object {
    const messages = Object.fromEntries(['ready', 'delayed', 'in_flight', 'dead'].map((state) => [state, this.#inState(state).length]))
    return {
      name: this.name,
      paused: this.isPaused,
      settings: this.settings,
      messages,
      depth: messages.ready + messages.in_flight,
      totals: this.totals,
    }
  }

  #next(most: number): Stored[] {
    const rank = ({ fields, attempts }: Stored) => fields.priority * 2 + Math.sign(attempts)
    return this.#inState('ready')
      .sort((one, other) => rank(other) - rank(one))
      .slice(0, most)
  }

  #uniqueKey(fields: Stored['fields']): string | undefined {
    const parts = (this.settings.unique_key ?? []) as ('fairness_key' | { header?: string })[]
    const key = parts.map((part) => (part === 'fairness_key' ? fields.fairness_key : fields.headers[part.header ?? '']))
    return key.length === 0 || key.includes(undefined) ? undefined : JSON.stringify(key)
  }

  /** The unfinished messages with the same unique key, the newest first. Only a debounce makes two. */
  #holders(fields: Stored['fields']): Stored[] {
    const key = this.#uniqueKey(fields)
    return key ? [...this.open.values()].filter((one) => one.state !== 'dead' && this.#uniqueKey(one.fields) === key).reverse() : []
  }

  #replace(stored: Stored): void {
    stored.error = 'replaced by a newer message with its unique key'
    this.#finish(stored, 'cancelled')
  }

  #find(among: Map<string, Stored>, id: string): Stored {
    const stored = among.get(id)
    if (stored && !stored.isDeleted) return stored
    throw new Refusal(404, 'MESSAGE_NOT_FOUND', `there is no message ${id} in queue ${JSON.stringify(this.name)}`)
  }

  #state({ state, untilMs, outer, hasDelay }: Stored): string {
    while (hasDelay && outer?.outer) outer = outer.outer
    const isHeld = hasDelay && outer?.group?.origin && this.isUnfinished(outer.id) && !isComplete(outer)
    return state !== 'waiting' ? state : untilMs <= this.#nowMs && !isHeld ? 'ready' : 'delayed'
  }

  #inState(state: string): Stored[] {
    return [...this.open.values()].filter((stored) => this.#state(stored) === state)
  }

  #requeue(stored: Stored, delayMs: number): void {
    Object.assign(stored, { state: 'waiting', untilMs: this.#nowMs + delayMs })
    if (stored.running?.cancelling) this.#finish(stored, 'cancelled')
    else if (this.settings.max_attempts > 0 && stored.attempts >= this.settings.max_attempts) this.#kill(stored, 'attempts')
    else if (this.#holders(stored.fields).length > 1) this.#replace(stored)
  }

  #kill(stored: Stored, reason: string): void {
    Object.assign(stored, { state: 'dead', reason })
    this.totals.dead++
  }

  #finish(stored: Stored, state: 'acked' | 'cancelled', result?: unknown): void {
    Object.assign(stored, { state, result, untilMs: this.#nowMs + this.settings.result_retention_ms })
    this.open.delete(stored.id)
    if (state === 'acked') this.totals.acked++
    const { outer } = stored
    if (outer?.group && outer.state !== 'waiting') outer.group.isMended = counts(outer.group).acked === outer.group.size
    for (const last of state === 'cancelled' ? this.#lastSteps : []) {
      if (!last.group || last.state !== 'waiting' || last.group.members.size === last.group.size) continue
      const jobs = [last.group, ...last.group.repeats].map(({ parent }) => parent)
      if (jobs.includes(stored.id) && jobs.every((job) => job && !this.open.has(job))) this.cancel(last.id)
    }
  }
}

/** The answer is remembered, because each request asks once for each member of an atomic group. */
function isComplete({ group }: Stored): boolean {
  return !group || (group.wasComplete ||= group.members.size === group.size && [...group.members.values()].every(isComplete))
}

function counts({ size, members }: Group): GroupCounts {
  const count = (...states: string[]) => [...members.values()].filter(({ state }) => states.includes(state)).length
  const [acked, failed] = [count('acked'), count('dead', 'cancelled')]
  return { acked, failed, open: size - acked - failed }
}

/** What a repeat has in common with the first publish. */
function content({ payload_base64, headers, content_type }: Stored['fields']): string {
  return JSON.stringify([payload_base64, Object.entries(headers).filter(([name]) => !TRACE_HEADERS.includes(name)), content_type])
}

function asText(base64: string): object {
  const payload = Buffer.from(base64, 'base64')
  return isUtf8(payload) ? { payload: payload.toString(), payload_base64: undefined } : {}
}

function summary({ id, attempts, reason, error }: Stored): object {
  return { id, attempts, reason: reason ?? null, error: error ?? null }
}
