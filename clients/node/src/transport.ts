// Sends requests, and repeats those that fail.

import type { IncomingMessage } from 'node:http'
import type { SecureContext } from 'node:tls'
import { Addresses } from './addresses.js'
import { common } from './copies.js'
import { PlimsollError } from './errors.js'
import { OutageLog } from './outage.js'
import { type Poll, Pool } from './pool.js'
import type { Headers } from './rate-headers.js'
import { readResponse } from './response.js'
import type { Retry } from './retry.js'
import { now, pause } from './time.js'
import { Turns } from './turns.js'
import { warn } from './warn.js'

// The broker writes this header with extra spaces, which an HTTP proxy does not keep.
const DIRECT = 'plimsoll-direct:   yes'
// The last try is due at the timeout. It is still made after so short a wait for a connection.
export const BRIEF_MS = 250

export type Log = (text: string, cause?: unknown) => void

export interface Request {
  path: string
  body?: string
  resultField: string
  method?: string
  contentType?: string
  /** Without a lane, the caller itself limits how many it sends at once. */
  lane?: 'publish' | 'settle' | 'other'
  /** How long the broker is asked to wait. */
  waitMs?: number
  isStream?: boolean
  headers?: Record<string, string>
}

export interface Stream {
  response: IncomingMessage
  onBroken(error: PlimsollError): void
}

export interface Reply<Result> {
  fields: Result
  headers: Headers
  /** Missing also behind a proxy, which might buffer it. */
  stream?: Stream
}

export type Fake = (method: string, path: string, body: string, stop?: AbortSignal) => Promise<[number, object]>

const installed = common<{ fake?: Fake }>('fake', {})

export class Transport {
  /** Answers in place of any broker, in tests. */
  static get fake(): Fake | undefined {
    return installed.fake
  }

  static set fake(fake: Fake | undefined) {
    installed.fake = fake
  }

  readonly log: Log
  readonly urls: string[]
  /** Missing if the program has a `log` of its own, which gets each retry. */
  readonly outage?: OutageLog
  readonly #pools: Pool[]
  readonly #addresses: Addresses
  readonly #authorization: () => string | undefined
  // The most connections for each kind of request, so that one kind never holds up another.
  readonly #lanes = { publish: new Turns(16), settle: new Turns(8), other: new Turns(8) }
  #silentSinceMs?: number

  constructor(urls: URL[], authorization: () => string | undefined, tls: (() => SecureContext) | undefined, log: Log) {
    this.urls = urls.map(({ href }) => href.replace(/\/+$/, ''))
    this.#pools = urls.map((url) => new Pool(url, tls))
    this.#addresses = new Addresses(urls.length)
    this.#authorization = authorization
    this.log = (...parts) => {
      try {
        log(...parts)
      } catch {
        // What cannot be logged must not fail a request or end a worker.
      }
    }
    if (log === warn) this.outage = new OutageLog(this.log)
  }

  close(): void {
    for (const pool of this.#pools) pool.closeIdle()
  }

  /** Throws the last error when `retry` gives up or `poll` is stopped. */
  async send<Result>(request: Request, retry: Retry, poll?: Poll): Promise<Reply<Result>> {
    for (;;) {
      const sentMs = now()
      try {
        return await this.attempt(request, retry, poll)
      } catch (error) {
        if (!(error instanceof PlimsollError)) throw error
        const pauseMs = retry.pauseMs(error, sentMs, now(), Math.random())
        if (pauseMs === null || poll?.stopped.aborted || !(await this.pause(request.path, error, pauseMs, poll))) throw retry.final(error)
      }
    }
  }

  announceRetry(path: string, error: PlimsollError, how: string): void {
    if (!this.outage?.covers(error)) this.log(`${path}: ${error.message}; ${how}`)
  }

  pause(path: string, error: PlimsollError, ms: number, poll?: Poll): Promise<boolean> {
    this.announceRetry(path, error, `next try in ${Math.floor(ms)} ms`)
    return pause(ms, poll?.stopped)
  }

  /** Sends the request once, when its lane has room. */
  attempt<Result>(request: Request, retry: Retry, poll?: Poll): Promise<Reply<Result>> {
    if (!request.lane) return this.#tryAddresses(request, retry, poll)
    const askedMs = now()
    // The wait for a connection counts against the timeout only while the broker is silent.
    const excusedMs = (): number => Math.max((this.#silentSinceMs ?? now()) - askedMs, 0)
    const check = (extraMs = excusedMs()): number => {
      const leftMs = retry.leftMs(now()) + extraMs
      if (this.#silentSinceMs !== undefined && now() - askedMs > BRIEF_MS && leftMs < 0) {
        throw new PlimsollError(
          'CONNECTION_FAILED',
          `no response from ${this.#pools.map(({ url }) => url).join(' or ')} to earlier requests`,
        )
      }
      return Math.max(leftMs / 2, 500)
    }
    return this.#lanes[request.lane].run(() => {
      retry.postpone(excusedMs())
      check(0)
      return this.#tryAddresses(request, retry, poll)
    }, check)
  }

  async #tryAddresses<Result>(request: Request, retry: Retry, poll?: Poll): Promise<Reply<Result>> {
    if (Transport.fake) {
      if (request.isStream) return { fields: {} as Result, headers: {} }
      const [status, fields] = await Transport.fake(request.method ?? 'POST', request.path, request.body ?? '', poll?.stopped)
      return { fields: readResponse(status, {}, JSON.stringify(fields), request.resultField) as Result, headers: {} }
    }
    const tried = new Set<number>()
    for (;;) {
      const [turn, index] = this.#addresses.pick(tried)
      const [authorization, begunMs] = [this.#authorization(), now()]
      try {
        const reply: Reply<Result> = await this.#exchange(turn, this.#pools[index], request, authorization, retry, poll)
        // An empty reply may come from a proxy whose broker is away.
        if (!request.isStream || reply.stream) this.outage?.note(begunMs)
        return reply
      } catch (error) {
        // A stop breaks the connection to a healthy node too.
        if (!(error instanceof PlimsollError) || poll?.stopped.aborted) throw error
        const isTokenRefused = error.status === 401 || error.code === 'TOO_MANY_FAILED_LOGINS'
        if (isTokenRefused && authorization !== this.#authorization()) continue
        if (error.status === undefined) this.#silentSinceMs ??= begunMs
        tried.add(index)
        this.#noteFailure(turn, this.#pools[index], begunMs, error)
        retry.noteOutage(error, now())
        if (!this.#addresses.goesOnAtOnce(tried, error) || retry.isOverdue(now())) throw error
        this.announceRetry(request.path, error, 'trying the next address')
      }
    }
  }

  #noteFailure(turn: number, pool: Pool, begunMs: number, error: PlimsollError): void {
    this.outage?.note(begunMs, error)
    this.#addresses.noteFailure(turn, error)
    // A proxy that has forgotten one connection has forgotten the idle ones too.
    if (error.status === undefined) pool.closeIdle()
  }

  async #exchange<Result>(turn: number, pool: Pool, request: Request, token: string | undefined, retry: Retry, poll?: Poll) {
    const { path, body, method = 'POST', contentType = 'application/json', isStream } = request
    const headers: Record<string, string> = token ? { authorization: token } : {}
    const begunMs = now()
    const timeoutMs = retry.responseMs(begunMs, request.waitMs)
    if (isStream) {
      let bytes = ''
      await pool.exchange({ method: 'GET', path: '/healthz', headers, timeoutMs, poll, onBytes: (more) => (bytes += more) }).catch((error) => {
        throw Object.assign(error, { outcomeUnknown: false })
      })
      if (!bytes.includes(DIRECT) || poll?.stopped.aborted) return { fields: {} as Result, headers: {} }
    }
    if (request.headers) Object.assign(headers, request.headers)
    if (body !== undefined) headers['content-type'] = contentType
    // A proxy that decodes a name could lead to another queue. With this the broker notices that.
    if (path.includes('%')) headers['intended-path'] = path.split('?')[0]
    const [response, content] = await pool.exchange({ method, path, headers, body, timeoutMs, poll, isStream })
    this.#silentSinceMs = undefined
    const [status, received] = [response.statusCode ?? 0, response.headers as Headers]
    if (isStream && status === 200) {
      const stream = { response, onBroken: (error: PlimsollError) => this.#noteFailure(turn, pool, begunMs, error) }
      return { fields: {} as Result, headers: received, stream }
    }
    return { fields: readResponse(status, received, content, request.resultField) as Result, headers: received }
  }
}
