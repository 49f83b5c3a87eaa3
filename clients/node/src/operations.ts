// The requests for one queue that both the public classes and a worker make.

import { Allowance } from './allowance.js'
import { Batcher, type Results, type Route } from './batch.js'
import { PlimsollError } from './errors.js'
import { hasHeader, type Line, type Published, UNIQUE_HEADER } from './options.js'
import { Retry } from './retry.js'
import { now, pause } from './time.js'
import type { Request, Transport } from './transport.js'
import { type Fields, timeLimit } from './values.js'

const LINE_MAX = 4 << 20
export const POLL_MS = 5_000
// Each takes a connection. Further callers that wait for a result ask again and again instead.
const RESULT_POLLS_MAX = 16
// The broker leaves out these defaults.
const OMITTED: Fields = { unique_key: [], when_duplicate: 'keep', max_in_flight_per_key: 0, concurrency_key: [] }
const FIXED = ['data_dir', 'ordering_key', 'unique_key']

interface Outcome extends Fields {
  how: string | null
}

/** What the queues of a client share. */
export class Shared {
  readonly allowance = new Allowance()
  readonly batchers = new Map<string, Batcher>()
  /** The queues whose settings were compared with the program's. */
  readonly compared = new Set<string>()
  /** The checks that queues have the key for unique jobs: true once one has passed. */
  readonly unique = new Map<string, Promise<void> | true>()
  resultPolls = 0

  constructor(
    readonly transport: Transport,
    readonly timeoutMs: number,
  ) {}
}

export class Operations {
  readonly path: string
  readonly transport: Transport
  readonly #shared: Shared
  readonly #defaults?: Fields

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

  async send<Result = Fields>(request: Request, { repeatable = true } = {}): Promise<Result> {
    return (await this.transport.send<Result>(request, new Retry(this.#shared.timeoutMs, now(), { repeatable }))).fields
  }

  get createsQueue(): boolean {
    return Boolean(this.#defaults)
  }

  /** Returns all settings of the queue. */
  async declare(named: Fields): Promise<Fields> {
    const put = async (fields: Fields) => (await this.ask<{ settings: Fields }>('PUT', '', fields, 'result')).settings
    try {
      return await put({ ...this.#defaults, ...this.settings, ...named })
    } catch (conflict) {
      // A token that may not change the queue gets 403 for other settings.
      if (!hasCode(conflict, 'QUEUE_EXISTS', 'FORBIDDEN')) throw conflict
      const { settings } = await this.ask<{ settings: Fields }>('GET', '', undefined, 'settings').catch(() => Promise.reject(conflict))
      return put({ ...settings, ...named })
    }
  }

  /** Returns the queue's settings. What an operator has changed stays, and is only logged. */
  async createIfMissing(): Promise<Fields> {
    const current = await this.declare({})
    this.#logDifferences(current)
    return current
  }

  /** Nothing is to be waited for once it has passed, so jobs keep their order. */
  requireUniqueKey(): Promise<void> | undefined {
    const check = async () => {
      try {
        const key = (await this.createIfMissing()).unique_key
        const advice = key ? 'it has another uniqueKey' : `update({ uniqueKey: [{ header: '${UNIQUE_HEADER}' }] }) changes that`
        const said = `queue ${JSON.stringify(this.name)} cannot keep a job unique: ${advice}`
        if (!hasHeader(key, UNIQUE_HEADER)) throw new PlimsollError('QUEUE_EXISTS', said, 409)
      } finally {
        this.#shared.unique.delete(this.name)
      }
      this.#shared.unique.set(this.name, true)
    }
    const known = this.#shared.unique.get(this.name) ?? check()
    this.#shared.unique.set(this.name, known)
    return known === true ? undefined : known
  }

  /** It comes after a publish and tries once, so that a warning costs no job. */
  async #compare(): Promise<void> {
    this.#shared.compared.add(this.name)
    const request = { method: 'GET', path: this.path, resultField: 'settings', lane: 'other' } as const
    const reply = await this.transport.send<{ settings: Fields }>(request, new Retry(0, now())).catch(() => undefined)
    if (reply) this.#logDifferences(reply.fields.settings)
  }

  #logDifferences(shown: Fields): void {
    const current = { ...OMITTED, ...shown }
    for (const [name, value] of Object.entries(this.settings)) {
      this.#shared.compared.add(this.name)
      const isFixed = FIXED.includes(name) && (name in shown || !hasHeader(value, UNIQUE_HEADER))
      const advice = isFixed ? 'only a new queue can have that' : 'update() changes that'
      const [is, wanted] = [JSON.stringify(current[name]), JSON.stringify(value)]
      // The broker hides its secret, and no log may have this one.
      if (name === 'webhook') {
        if (!is) this.transport.log(`queue ${JSON.stringify(this.name)} has no webhook; update() changes that`)
      } else if (is !== wanted) this.transport.log(`queue ${JSON.stringify(this.name)} has ${name} ${is}, not ${wanted}; ${advice}`)
    }
  }

  async publish(line: Line): Promise<Published> {
    const check = line.isUnique ? this.requireUniqueKey() : undefined
    if (check) await check
    const size = Buffer.byteLength(line.text)
    // Delayed messages have a limit of their own, and must not hold up the others at it.
    const kind = `${line.isDelayed} ${Boolean(this.#defaults)}`
    const result =
      size > LINE_MAX
        ? new PlimsollError('BODY_TOO_LARGE', `the encoded message has more than ${LINE_MAX} bytes`, 413)
        : await this.#batcher(kind, '/messages', (lines, retry) => this.#sendLines(lines, retry), this.#shared.allowance).add(
            line.text,
            size,
          )
    if (result instanceof Error) throw Object.assign(result, { key: line.key })
    if (!this.#shared.compared.has(this.name) && Object.keys(this.settings).length > 0) await this.#compare()
    const { id, duplicate } = result as Published
    return { id, duplicate }
  }

  async publishAll(lines: Line[]): Promise<Published[]> {
    const results = await Promise.all(lines.map((line) => this.publish(line).catch((error: Error) => error)))
    const error = results.find((result) => result instanceof Error)
    // Not enumerable, because the list holds this error too.
    if (error) throw Object.defineProperty(error, 'results', { value: results, enumerable: false })
    return results as Published[]
  }

  async ack(receipt: string): Promise<void> {
    const send = (receipts: string[], retry: Retry): Promise<Results> =>
      this.transport.attempt(
        { path: `${this.path}/ack`, body: JSON.stringify({ receipts }), resultField: 'results', lane: 'settle' },
        retry,
      )
    const result = await this.#batcher('ack', '/ack', send).add(receipt, receipt.length)
    if (result instanceof Error) throw result
    if (result === 'gone' || result === 'foreign') {
      throw new PlimsollError('GONE', 'the message was delivered again since then, or is finished in another way')
    }
  }

  async cancel(id: string): Promise<boolean> {
    try {
      await this.ask('DELETE', messagePath(id), undefined, 'was')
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

  async #sendLines(lines: string[], retry: Retry): Promise<Results> {
    const [path, contentType] = [`${this.path}/messages`, 'application/x-ndjson']
    const request = { path, body: lines.join('\n'), resultField: 'results', contentType, lane: 'publish' } as const
    try {
      return await this.transport.attempt(request, retry)
    } catch (error) {
      if (!hasCode(error, 'QUEUE_NOT_FOUND') || !this.#defaults) throw error
    }
    await this.createIfMissing()
    return this.transport.attempt(request, retry)
  }

  #batcher(kind: string, below: string, send: Route['send'], allowance?: Allowance): Batcher {
    const [{ batchers, transport, timeoutMs }, key] = [this.#shared, `${kind} ${this.path}`]
    const batcher =
      batchers.get(key) ??
      new Batcher({ path: this.path + below, transport, timeoutMs, send, allowance, onEnd: () => batchers.delete(key) })
    batchers.set(key, batcher)
    return batcher
  }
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
  if (outcome.how === 'acked' && outcome.kept_ms != null) return outcome.result
  let error = new PlimsollError('RESULT_TIMEOUT', `${subject} has not finished in time, and is ${outcome.state}`)
  if (outcome.how === 'acked') {
    error = new PlimsollError('RESULT_NOT_KEPT', `${subject} is done, but its result was not kept; set resultRetentionMs`)
  } else if (outcome.how) {
    error = new PlimsollError('JOB_FAILED', `${subject} is ${outcome.how}${outcome.error ? `: ${JSON.stringify(outcome.error)}` : ''}`)
  }
  throw Object.assign(error, { details: outcome })
}
