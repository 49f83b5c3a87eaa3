// The requests for one queue that both the public classes and a worker make.

import { Allowance } from './allowance.js'
import { Batcher, type Results, type Route } from './batch.js'
import { copied, PlimsollError, Postponed } from './errors.js'
import { callingJob, FollowUps, lacksRoom, PAUSE_MAX_MS, publishingJob, type RunningJob, SHOW_MS } from './follow-ups.js'
import { type Hooks, publishThrough } from './hooks.js'
import { hasHeader, type Line, type Published, UNIQUE_HEADER } from './options.js'
import type { Poll } from './pool.js'
import { isOutage, isTemporary, OUTAGE_MS, Retry } from './retry.js'
import { now, pause } from './time.js'
import type { Request, Transport } from './transport.js'
import { type Fields, timeLimit } from './values.js'

// No queue takes a longer body: JSON can double a payload of 32 MiB.
const LINE_MAX = 68 << 20
export const POLL_MS = 5_000
// Each takes a connection. Further callers that wait for a result ask again and again instead.
const RESULT_POLLS_MAX = 16
// The broker leaves out these defaults.
const OMITTED: Fields = {
  unique_key: [],
  when_duplicate: 'keep',
  max_in_flight_per_key: 0,
  concurrency_key: [],
  max_payload_bytes: 0,
  max_ready_bytes: 0,
  dead_letter_dropped: false,
  groups: false,
}
const FIXED = ['data_dir', 'ordering_key', 'unique_key']
/** The only field of the result that stands for one which could not be kept. */
export const RESULT_ERROR = 'plimsoll-result-error'

interface Outcome extends Fields {
  how: string | null
}

/** What the queues of a client share. */
export class Shared {
  readonly allowance = new Allowance()
  readonly batchers = new Map<string, Batcher>()
  /** Those of them that belong to one job each. */
  readonly followUps = new Set<Batcher>()
  /** Each queue's name with the settings of the program that were compared with its own. */
  readonly compared = new Set<string>()
  /** The checks that queues have the key for unique jobs: true once one has passed. */
  readonly unique = new Map<string, Promise<void> | true>()
  /** The publishes whose hooks are running, and groups. */
  readonly unbatched = new Set<Promise<unknown>>()
  resultPolls = 0
  showsReceiptsUntilMs = 0

  constructor(
    readonly transport: Transport,
    readonly timeoutMs: number,
    readonly hooks: Hooks,
    /** Whether the program has set the timeout. */
    readonly hasDeadline = false,
  ) {}

  async close(): Promise<void> {
    if (this.unbatched.size > 0) await Promise.all(this.unbatched)
    for (const check of this.unique.values()) if (check !== true) await check.catch(() => undefined)
    await Promise.all([...this.batchers.values()].map((batcher) => batcher.flush()))
    // A job's publish may have moved to a batcher of its own.
    await Promise.all([...this.followUps].map((batcher) => batcher.flush()))
    this.transport.close()
  }
}

export class Operations {
  readonly kind: string = 'queue'
  readonly path: string
  readonly transport: Transport
  readonly #shared: Shared
  readonly #defaults?: Fields
  /** The keys of its batchers, by kind. A text that is built anew is slow to look up. */
  readonly #keys: Record<string, string> = {}
  #isCompared = false

  /** With `defaults`, a publish creates the queue if it is missing, with those and `settings`. */
  constructor(
    shared: Shared,
    readonly name: string,
    defaults?: Fields,
    readonly settings: Fields = {},
  ) {
    if (!name || name === '.' || name === '..') throw new TypeError('the name of a queue must not be empty, "." or ".."')
    this.path = `/api/v1/queue/${encodeURIComponent(name)}`
    this.transport = shared.transport
    this.#shared = shared
    this.#defaults = defaults
  }

  async ask<Result>(
    method: string,
    below: string,
    body: Fields | string | undefined,
    resultField: string,
    lane: Request['lane'] = 'other',
  ) {
    const request = { method, path: this.path + below, body: typeof body === 'object' ? JSON.stringify(body) : body, resultField, lane }
    return this.send<Result>(request)
  }

  async send<Result = Fields>(request: Request, { repeatable = true } = {}, poll?: Poll): Promise<Result> {
    const outageMs = poll || request.lane === 'settle' ? undefined : this.#outageMs
    const retry = new Retry(this.#shared.timeoutMs, now(), { repeatable, outageMs })
    for (;;) {
      try {
        return (await this.transport.send<Result>(request, retry, poll)).fields
      } catch (error) {
        if (!repeatable || poll || !this.#outlasts(error)) throw error
        retry.renew(now() + this.#shared.timeoutMs, PAUSE_MAX_MS)
      }
    }
  }

  /** Unless the caller is a job, it may be a web request, which must get its error soon. */
  get #outageMs(): number | undefined {
    return this.#shared.hasDeadline || callingJob() ? undefined : OUTAGE_MS
  }

  /** Whether the caller is a job that waits for the end of this outage. Its time limits run on, and end the wait. */
  #outlasts(outcome: unknown): outcome is PlimsollError {
    const lease = isOutage(outcome) && !this.#shared.hasDeadline && publishingJob(this.transport.urls)?.lease
    return Boolean(lease && !lease.lost.signal.aborted && !lease.stopping.signal.aborted)
  }

  get createsQueue(): boolean {
    return Boolean(this.#defaults)
  }

  /** The settings with which it creates the queue. */
  get declaration(): Fields {
    return this.nested({ ...this.#defaults, ...this.settings })
  }

  /** Settings as the broker has them. */
  nested(settings: Fields): Fields {
    return settings
  }

  get hooks(): Hooks {
    return this.#shared.hooks
  }

  closeClient(): Promise<void> {
    return this.#shared.close()
  }

  /** Returns all settings of the queue. What an operator has changed of those that are not `named` stays, and is only logged. */
  async declare(named: Fields, poll?: Poll): Promise<Fields> {
    const current = await this.put(named, poll)
    this.logDifferences(current)
    return current
  }

  protected async put(named: Fields, poll?: Poll): Promise<Fields> {
    const ask = async (method: string, resultField: string, fields?: Fields) => {
      // A worker's request takes no lane, because a stop could not end its wait for one.
      const request: Request = { method, path: this.path, body: JSON.stringify(fields), resultField, lane: poll ? undefined : 'other' }
      return (await this.send<{ settings: Fields }>(request, {}, poll)).settings
    }
    return ask('PUT', 'result', this.nested({ ...this.declaration, ...named })).catch(async (conflict) => {
      // A token that may not change the queue gets 403 for other settings.
      if (!hasCode(conflict, 'QUEUE_EXISTS', 'FORBIDDEN')) throw conflict
      const settings = await ask('GET', 'settings').catch((error) => Promise.reject(isTemporary(error) ? error : conflict))
      // Another worker that starts may change the queue meanwhile, so a needless second PUT could fail.
      return Object.keys(named).length > 0 ? ask('PUT', 'result', this.nested({ ...settings, ...named })) : settings
    })
  }

  createIfMissing(poll?: Poll): Promise<Fields> {
    return this.declare({}, poll)
  }

  /** Adds the key to a queue that has none. It affects only unique jobs. The broker refuses to replace another key. */
  async addUniqueKey(current: Fields, poll?: Poll): Promise<void> {
    if (hasHeader(current.unique_key, UNIQUE_HEADER)) return
    const body = JSON.stringify({ unique_key: this.settings.unique_key })
    await this.send({ method: 'PATCH', path: this.path, body, resultField: 'result' }, {}, poll).catch((cause: PlimsollError) => {
      if (isTemporary(cause)) throw cause
      throw new PlimsollError('QUEUE_EXISTS', `queue ${JSON.stringify(this.name)} cannot keep a job unique: ${cause.message}`, 409)
    })
  }

  /** Nothing is to be waited for once it has passed, so jobs keep their order. */
  requireUniqueKey(): Promise<void> | undefined {
    const check = async () => {
      try {
        await this.addUniqueKey(await this.createIfMissing())
      } finally {
        this.#shared.unique.delete(this.name)
      }
      this.#shared.unique.set(this.name, true)
    }
    const known = this.#shared.unique.get(this.name) ?? check()
    this.#shared.unique.set(this.name, known)
    return known === true ? undefined : known
  }

  /** Each group asks, because the setting may have been turned off, or the queue made anew. */
  async requireGroups(): Promise<void> {
    const settings = await this.ask<{ settings: Fields }>('GET', '', undefined, 'settings').then(
      (shown) => shown.settings,
      (error) => (hasCode(error, 'QUEUE_NOT_FOUND') ? this.createIfMissing() : Promise.reject(error)),
    )
    if (settings.groups) return
    await this.ask('PATCH', '', { groups: true }, 'result').catch((error: PlimsollError) => {
      throw copied(error, `queue ${JSON.stringify(this.name)} needs the setting groups: ${error.message}`)
    })
  }

  /** Tries once. Resolves to undefined if another try may help, and to no settings after a refusal. */
  currentSettings(): Promise<Fields | undefined> {
    const request = { method: 'GET', path: this.path, resultField: 'settings', lane: 'other' } as const
    return this.transport.send<{ settings: Fields }>(request, new Retry(0, now())).then(
      ({ fields }) => fields.settings,
      (error) => (isTemporary(error) ? undefined : {}),
    )
  }

  /** Logs the settings that do not apply. It comes after a publish, so that a warning costs no job. */
  async compare(): Promise<void> {
    const [{ compared }, wanted] = [this.#shared, this.#wanted]
    this.#isCompared = true
    if (compared.has(wanted) || Object.keys(this.settings).length === 0) return
    compared.add(wanted)
    const shown = await this.currentSettings()
    if (!shown) {
      compared.delete(wanted)
      this.#isCompared = false
    } else if (Object.keys(shown).length > 0) this.logDifferences(shown)
    else this.transport.log(`the settings of queue ${JSON.stringify(this.name)} cannot be read, so they may differ from the program's`)
  }

  get #wanted(): string {
    return JSON.stringify([this.name, this.settings])
  }

  protected logDifferences(shown: Fields): void {
    const current = { ...OMITTED, ...shown }
    for (const [name, value] of Object.entries(this.settings)) {
      this.#shared.compared.add(this.#wanted)
      // `addUniqueKey` adds it.
      if (name === 'unique_key' && !(name in shown) && hasHeader(value, UNIQUE_HEADER)) continue
      const advice = FIXED.includes(name) ? 'only a new queue can have that' : 'update() changes that'
      const [is, wanted] = [JSON.stringify(current[name]), JSON.stringify(value)]
      // The broker hides its secret, and no log may have this one.
      if (name === 'webhook') {
        if (!is) this.transport.log(`queue ${JSON.stringify(this.name)} has no webhook; update() changes that`)
      } else if (is !== wanted) this.transport.log(`queue ${JSON.stringify(this.name)} has ${name} ${is}, not ${wanted}; ${advice}`)
    }
  }

  publish(line: Line): Promise<Published> {
    return this.#shared.hooks.aroundEnqueue.length > 0 || line.afterHooks ? this.publishEach([line])[0] : this.#publish(line)
  }

  publishEach(lines: Line[]): Promise<Published>[] {
    const [{ hooks }, send] = [this.#shared, (line: Line) => this.#publish(line.afterHooks?.(line) ?? line)]
    if (hooks.aroundEnqueue.length === 0) return lines.map(send)
    const publishes = publishThrough(hooks.aroundEnqueue, this.name, lines, send)
    this.delayClose(publishes)
    return publishes
  }

  /** `close` waits for these, although they may be in no batch yet. */
  delayClose(publishes: Promise<unknown>[]): void {
    const { unbatched } = this.#shared
    const ended: Promise<unknown> = Promise.allSettled(publishes).then(() => unbatched.delete(ended))
    unbatched.add(ended)
  }

  async #publish(line: Line): Promise<Published> {
    const check = line.isUnique ? this.requireUniqueKey() : undefined
    if (check) await check
    const size = Buffer.byteLength(line.text)
    // Delayed messages have a limit of their own, and must not hold up the others at it.
    const kind = (line.isDelayed ? 'delayed' : 'ready') + (line.role ?? '')
    const job = publishingJob(this.transport.urls)
    let result =
      size > LINE_MAX
        ? new PlimsollError('BODY_TOO_LARGE', `the encoded message has more than ${LINE_MAX} bytes`, 413)
        : await (job ? this.#addForJob(job, kind, line, size) : this.#add(kind, line, size))
    while (job && this.#outlasts(result)) result = afterTry(result.outcomeUnknown, await this.#addForJob(job, kind, line, size))
    if (result instanceof Error) throw Object.assign(result, { key: line.key })
    if (!this.#isCompared) await this.compare()
    const { id, duplicate, resent } = result as Published & { resent?: true }
    if (duplicate && !resent) line.onRepeat?.()
    return { id, duplicate }
  }

  #add(kind: string, { text }: Line, size: number): Promise<unknown> {
    const outageMs = this.#outageMs
    return this.#publisher(this.#key(outageMs ? kind : `patient ${kind}`), { outageMs }).add(text, size)
  }

  async #addForJob(job: RunningJob, kind: string, { text, role }: Line, size: number): Promise<unknown> {
    const [shared, common] = [this.#shared, this.#key(`jobs ${kind}`)]
    const own = `${common} ${job.source.path} ${job.lease.delivery.receipt}`
    // A call follows those that are under way, to keep their order.
    const hasOwn = shared.followUps.size > 0 && shared.batchers.has(own)
    let mayBeStored = false
    if (!hasOwn && (now() >= shared.showsReceiptsUntilMs || shared.batchers.has(common))) {
      // Jobs share a batcher apart from other callers, whose refused publishes would hold them up.
      const first = await this.#publisher(common, { isFinal: lacksRoom, handsOver: lacksRoom }).add(text, size)
      if (!lacksRoom(first)) return first
      shared.showsReceiptsUntilMs = now() + SHOW_MS
      mayBeStored = first.outcomeUnknown
    }
    const result = await (shared.batchers.get(own) ?? this.#followUps(own, job, Boolean(role))).add(text, size)
    if (lacksRoom(result) && job.lease.stopping.signal.aborted && !shared.hasDeadline) throw new Postponed(PAUSE_MAX_MS)
    return afterTry(mayBeStored, result)
  }

  #followUps(key: string, job: RunningJob, isGroup: boolean): Batcher {
    const { followUps, timeoutMs, hasDeadline } = this.#shared
    const own = new FollowUps(job, timeoutMs, hasDeadline)
    // Other workers must make this room, and then the whole group is admitted.
    const stays = ({ details }: PlimsollError) =>
      isGroup && !job.lease.served?.includes(this.name) && String(details.setting).startsWith('max_')
    const batcher = this.#publisher(key, {
      send: async (lines, retry) => {
        const reply = await this.#sendLines(lines, retry, own.headers(this.name))
        if (!reply.fields.results.some((result) => (result as Fields).code)) own.endWait()
        return reply
      },
      isFinal: (error, retry) => lacksRoom(error) && !own.wait(retry, stays(error)),
      onEnd: () => {
        followUps.delete(batcher)
        own.endWait()
      },
    })
    followUps.add(batcher)
    return batcher
  }

  async publishAll(lines: Line[]): Promise<Published[]> {
    // A hook can throw anything.
    const asError = (cause: unknown) => (cause instanceof Error ? cause : new Error('a hook has failed', { cause }))
    const results = await Promise.all(this.publishEach(lines).map((publish) => publish.catch(asError)))
    const error = results.find((result) => result instanceof Error)
    // Not enumerable, because the list holds this error too.
    if (error) throw Object.defineProperty(error, 'results', { value: results, enumerable: false, configurable: true })
    return results as Published[]
  }

  async ack(receipt: string): Promise<void> {
    const send = (receipts: string[], retry: Retry): Promise<Results> =>
      this.transport.attempt(
        { path: `${this.path}/ack`, body: JSON.stringify({ receipts }), resultField: 'results', lane: 'settle' },
        retry,
      )
    const result = await this.#batcher(this.#key('ack'), '/ack', send, {}).add(receipt, receipt.length)
    if (result instanceof Error) throw result
    if (result === 'gone' || result === 'foreign') {
      throw new PlimsollError('GONE', 'the message was delivered again since then, or is finished in another way')
    }
  }

  async delete(id: string, query: string): Promise<boolean> {
    try {
      await this.ask('DELETE', messagePath(id) + query, undefined, 'was')
      return true
    } catch (error) {
      if (hasCode(error, 'MESSAGE_NOT_FOUND', 'MESSAGE_IN_FLIGHT') && !error.outcomeUnknown) return false
      throw error
    }
  }

  async result(id: string, timeoutMs: number): Promise<unknown> {
    const begunMs = now()
    const endMs = begunMs + timeLimit(timeoutMs, 'timeoutMs')
    for (;;) {
      const outcome = await this.#outcome(id, Math.max(endMs - now(), 0), now() - begunMs)
      if (outcome.how || now() >= endMs) return readOutcome(outcome)
    }
  }

  async #outcome(id: string, leftMs: number, waitedMs: number): Promise<Outcome> {
    const request = { method: 'GET', path: `${this.path}${messagePath(id)}/result`, resultField: 'how' }
    const retry = new Retry(Math.max(leftMs, Math.min(this.#shared.timeoutMs, POLL_MS)), now())
    if (this.#shared.resultPolls >= RESULT_POLLS_MAX) {
      await pause(Math.min(Math.max(waitedMs / 4, 10), 1_000, leftMs))
      return (await this.transport.send<Outcome>({ ...request, lane: 'other' }, retry)).fields
    }
    const waitMs = Math.floor(Math.min(leftMs + 1, POLL_MS))
    this.#shared.resultPolls++
    try {
      return (await this.transport.send<Outcome>({ ...request, path: `${request.path}?wait_ms=${waitMs}`, waitMs }, retry)).fields
    } finally {
      this.#shared.resultPolls--
    }
  }

  async #sendLines(lines: string[], retry: Retry, headers?: Request['headers']): Promise<Results> {
    const [path, contentType] = [`${this.path}/messages`, 'application/x-ndjson']
    const request = { path, body: lines.join('\n'), resultField: 'results', contentType, lane: 'publish', headers } as const
    try {
      return await this.transport.attempt(request, retry)
    } catch (error) {
      if (!hasCode(error, 'QUEUE_NOT_FOUND') || !this.#defaults) throw error
    }
    await this.createIfMissing()
    return this.transport.attempt(request, retry)
  }

  #key(kind: string): string {
    return (this.#keys[kind] ??= `${kind} ${this.createsQueue} ${this.path}`)
  }

  #publisher(key: string, route: Partial<Route>): Batcher {
    return this.#batcher(key, '/messages', route.send ?? ((lines, retry) => this.#sendLines(lines, retry)), route, this.#shared.allowance)
  }

  #batcher(key: string, below: string, send: Route['send'], route: Partial<Route>, allowance?: Allowance): Batcher {
    const [{ batchers, transport, timeoutMs }, { isFinal, handsOver, outageMs }] = [this.#shared, route]
    const onEnd = () => {
      batchers.delete(key)
      route.onEnd?.()
    }
    const batcher =
      batchers.get(key) ??
      new Batcher({ path: this.path + below, transport, timeoutMs, outageMs, send, allowance, isFinal, handsOver, onEnd })
    batchers.set(key, batcher)
    return batcher
  }
}

/** The result of a message that an earlier batcher has tried. */
function afterTry(mayBeStored: boolean, result: unknown): unknown {
  return mayBeStored ? Object.assign(result as object, result instanceof Error ? { outcomeUnknown: true } : { resent: true }) : result
}

export function hasCode(error: unknown, ...codes: string[]): error is PlimsollError {
  return error instanceof PlimsollError && codes.includes(error.code)
}

export function messagePath(id: string): string {
  if (!/^\d+$/.test(id)) throw new TypeError('the id of a message is a number as text')
  return `/messages/${id}`
}

function readOutcome(outcome: Outcome): unknown {
  const subject = `message ${outcome.id} of queue ${JSON.stringify(outcome.queue)}`
  const unfit = (outcome.result as Fields | null | undefined)?.[RESULT_ERROR]
  if (typeof unfit === 'string') {
    const error = new PlimsollError('RESULT_NOT_KEPT', `${subject} is done, but has no result: ${JSON.stringify(unfit)}`)
    throw Object.assign(error, { details: { ...outcome, error: unfit } })
  }
  if (outcome.how === 'acked' && outcome.kept_ms != null) return outcome.result
  let error = new PlimsollError('RESULT_TIMEOUT', `${subject} has not finished in time, and is ${outcome.state}`)
  if (outcome.how === 'acked') {
    error = new PlimsollError('RESULT_NOT_KEPT', `${subject} is done, but its result was not kept; set resultRetentionMs`)
  } else if (outcome.how) {
    error = new PlimsollError('JOB_FAILED', `${subject} is ${outcome.how}${outcome.error ? `: ${JSON.stringify(outcome.error)}` : ''}`)
  }
  throw Object.assign(error, { details: outcome })
}
