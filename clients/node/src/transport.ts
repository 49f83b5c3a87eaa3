// Sends requests, and repeats those that fail. It avoids `fetch`, which takes no CA file and cannot half-close.

import { X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { TLSSocket } from 'node:tls'
import { Addresses, splitUrls } from './addresses.js'
import { PlimsollError } from './errors.js'
import { readResponse } from './response.js'
import type { Retry } from './retry.js'
import { Turns } from './turns.js'

// The broker closes an idle connection after 60 s.
const IDLE_MS = 30_000
const CONNECT_MS = 10_000
// Without a limit, `Promise.all` over many publishes would take all of the broker's connections.
const PUBLISHES_AT_ONCE = 64

export type Log = (text: string, cause?: unknown) => void

export interface Request {
  path: string
  body: object
  resultField: string
  method?: string
  contentType?: string
  /** Only publishes wait for their turn, so that they never hold up an ack. */
  isPublish?: boolean
}

export class Transport {
  readonly log: Log
  readonly #urls: URL[]
  readonly #addresses: Addresses
  readonly #plainAgent: http.Agent
  readonly #secureAgent?: https.Agent
  readonly #headers: Record<string, string> = {}
  readonly #publishes = new Turns(PUBLISHES_AT_ONCE)

  constructor(url: string, token: string | undefined, caFile: string | undefined, log: Log) {
    this.log = log
    // JavaScript may pass a URL object.
    this.#urls = parseUrls(String(url))
    this.#addresses = new Addresses(this.#urls.length)
    if (token) {
      if (!/^[!-~]+$/.test(token.trim())) throw new TypeError('the token must be one word of ASCII characters')
      this.#headers.Authorization = `Bearer ${token.trim()}`
    }
    const pool = { keepAlive: true, timeout: IDLE_MS }
    this.#plainAgent = new http.Agent(pool)
    if (this.#urls.some(({ protocol }) => protocol === 'https:')) {
      this.#secureAgent = new https.Agent({ ...pool, ca: caFile ? readCaFile(caFile) : undefined })
    }
  }

  /** Returns the result. Throws the last error when `retry` gives up or `stop` is aborted. */
  async send<Result>(request: Request, retry: Retry, stop?: AbortSignal): Promise<Result> {
    const body = JSON.stringify(request.body)
    const start = performance.now()
    let sentMs = 0
    let lastError: PlimsollError | undefined
    const tried = new Set<number>()
    const attempt = () => {
      sentMs = performance.now() - start
      if (!retry.isOverdue(sentMs)) return this.#sendToNext(tried, request, body, retry.responseMs(sentMs), stop)
      throw lastError ?? new PlimsollError('CONNECTION_FAILED', `no connection to ${this.#urls.join(' or ')} became free in time`)
    }
    for (;;) {
      try {
        return (await (request.isPublish ? this.#publishes.run(attempt) : attempt())) as Result
      } catch (error) {
        if (!(error instanceof PlimsollError)) throw error
        lastError = error
        const nowMs = performance.now() - start
        if (!stop?.aborted && this.#addresses.goesOnAtOnce(tried, error) && !retry.isOverdue(nowMs)) {
          this.log(`${request.path}: ${error.message}; trying the next address`)
          continue
        }
        tried.clear()
        const pauseMs = retry.pauseMs(error, sentMs, nowMs, Math.random())
        error.outcomeUnknown = retry.outcomeUnknown
        if (pauseMs === null && error.code === 'rate_limited' && error.retryAfterMs) {
          extend(error, `; the wait of ${error.retryAfterMs} ms is longer than what is left of the timeout`)
        }
        if (pauseMs === null || stop?.aborted) throw error
        this.log(`${request.path}: ${error.message}; next try in ${Math.floor(pauseMs)} ms`)
        if (!(await pause(pauseMs, stop))) throw error
      }
    }
  }

  async #sendToNext(tried: Set<number>, request: Request, body: string, ms: number, stop?: AbortSignal): Promise<unknown> {
    const [turn, index] = this.#addresses.pick(tried)
    tried.add(index)
    try {
      return await this.#sendOnce(this.#urls[index], request, body, this.#addresses.responseMs(ms), stop)
    } catch (error) {
      // A stop breaks the connection to a healthy node too.
      if (error instanceof PlimsollError && !stop?.aborted) this.#addresses.noteFailure(turn, error)
      throw error
    }
  }

  async #sendOnce(url: URL, request: Request, body: string, timeoutMs: number, stop?: AbortSignal): Promise<unknown> {
    const secure = url.protocol === 'https:'
    const outgoing = (secure ? https : http).request(baseOf(url) + request.path, {
      agent: secure ? this.#secureAgent : this.#plainAgent,
      method: request.method ?? 'POST',
      headers: { ...this.#headers, 'Content-Type': request.contentType ?? 'application/json' },
    })
    let sent = false
    outgoing.once('socket', (socket) => {
      if (!socket.connecting) sent = true
      else socket.once(secure ? 'secureConnect' : 'connect', () => (sent = true))
    })
    const giveUp = () => outgoing.destroy(new Error('timed out'))
    const timers = [setTimeout(giveUp, timeoutMs), setTimeout(() => sent || giveUp(), CONNECT_MS)]
    // After a half-close the broker ends a long poll without leasing anything. A response that is already on its way can
    // still be read, so no message has to wait for the end of its lease.
    const halfClose = () => (sent ? outgoing.socket?.end() : outgoing.destroy())
    stop?.addEventListener('abort', halfClose)

    let response, content
    try {
      response = await new Promise<http.IncomingMessage>((resolve, reject) => {
        outgoing.on('response', resolve).on('error', reject).end(body)
      }).finally(() => stop?.removeEventListener('abort', halfClose))
      content = await text(response)
    } catch (thrown) {
      const cause = thrown as NodeJS.ErrnoException
      const code = !sent && isTlsMismatch(outgoing, cause) ? 'TLS_FAILED' : 'CONNECTION_FAILED'
      const message = `no response from ${url}: ${cause.message.trim() || cause.code}`
      const error = new PlimsollError(code, message, undefined, { cause })
      error.outcomeUnknown = sent
      throw error
    } finally {
      timers.forEach(clearTimeout)
    }
    return readResponse(response.statusCode!, response.headers['retry-after'] ?? '', content, request.resultField)
  }
}

/** Returns false if `stop` ended the pause. */
export function pause(ms: number, stop?: AbortSignal): Promise<boolean> {
  return sleep(ms, true, { signal: stop }).catch(() => false)
}

/** Node prints the stack of an uncaught error, and that has its own copy of the message. */
function extend(error: Error, more: string): void {
  error.stack = error.stack?.replace(error.message, (message) => message + more)
  error.message += more
}

function isTlsMismatch({ socket }: http.ClientRequest, { code = '' }: NodeJS.ErrnoException): boolean {
  return socket instanceof TLSSocket && (Boolean(socket.authorizationError) || /^(EPROTO|ERR_SSL_)/.test(code))
}

function readCaFile(path: string): string {
  try {
    const pem = readFileSync(path, 'utf8')
    // The agent would silently accept a file without certificates.
    new X509Certificate(pem)
    return pem
  } catch (cause) {
    throw new TypeError(`cannot use the CA file ${path}: ${(cause as Error).message}`, { cause })
  }
}

function baseOf(url: URL): string {
  return url.origin + url.pathname.replace(/\/+$/, '')
}

function parseUrls(source: string): URL[] {
  const items = splitUrls(source)
  if (items.length === 1) return [parseUrl(source, 'the URL')]
  const urls = new Map<string, URL>()
  for (const [index, item] of items.entries()) {
    const name = `URL ${index + 1} of ${items.length}`
    if (!item) throw new TypeError(`${name} is empty`)
    const url = parseUrl(item, name)
    if (urls.has(baseOf(url))) throw new TypeError(`${name} is given twice`)
    urls.set(baseOf(url), url)
  }
  return [...urls.values()]
}

function parseUrl(source: string, name: string): URL {
  if (URL.canParse(source)) {
    const url = new URL(source)
    if (/^https?:$/.test(url.protocol) && !(url.username || url.password || url.search || url.hash)) return url
  }
  // The URL is not shown, because it may hold a secret.
  throw new TypeError(`${name} must look like https://host:7272, without a user, a password or a query`)
}
