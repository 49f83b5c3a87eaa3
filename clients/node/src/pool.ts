// The connections to one broker. It avoids `fetch`, which takes no CA file and cannot half-close.

import http from 'node:http'
import https from 'node:https'
import type { Socket } from 'node:net'
import { type SecureContext, TLSSocket } from 'node:tls'
import { urlToHttpOptions } from 'node:url'
import { PlimsollError } from './errors.js'
import { Deadline } from './time.js'

// The broker closes an idle connection after 60 s.
const IDLE_MS = 30_000
// A proxy may hide a half-close, and then a long poll lasts its 5 s.
const STOPPED_MS = 6_000
const CERTIFICATE_ALERT = /alert[ _](.*certificate|unknown[ _]ca|access[ _]denied|decrypt[ _]error)/i

/** Lets a worker end a request that may be leasing messages. */
export class Poll {
  readonly #stop = new AbortController()
  readonly stopped: AbortSignal = this.#stop.signal
  onStop?: () => void

  stop(): void {
    this.#stop.abort()
    this.onStop?.()
  }
}

export interface Exchange {
  method: string
  path: string
  headers: http.OutgoingHttpHeaders
  body?: string
  timeoutMs: number
  poll?: Poll
  /** A response with status 200 is handed over unread. */
  isStream?: boolean
  /** Gets the bytes of the response as they came. */
  onBytes?: (bytes: Buffer) => void
}

export class Pool {
  readonly url: URL
  readonly #agent: http.Agent
  readonly #tls?: () => SecureContext
  readonly #target: http.RequestOptions
  readonly #base: string

  constructor(url: URL, tls?: () => SecureContext) {
    this.url = url
    this.#tls = url.protocol === 'https:' ? tls : undefined
    // A resumed session would outlast a change of certificates.
    const options = { keepAlive: true, timeout: IDLE_MS, maxCachedSessions: 0 }
    this.#agent = this.#tls ? new https.Agent(options) : new http.Agent(options)
    // It has one target, whose name it would build several times for each request.
    this.#agent.getName = () => 'broker'
    const { hostname, port } = urlToHttpOptions(url)
    this.#target = { hostname, port, agent: this.#agent }
    this.#base = url.pathname.replace(/\/+$/, '')
  }

  closeIdle(): void {
    for (const sockets of Object.values(this.#agent.freeSockets)) sockets?.slice().forEach((socket) => socket.destroy())
  }

  /** Any failure is a PlimsollError, which says whether the request was sent. */
  exchange({ method, path, headers, body, timeoutMs, poll, isStream, onBytes }: Exchange): Promise<[http.IncomingMessage, string]> {
    return new Promise((resolve, reject) => {
      // V8 is slow to add fields after a spread, so the paths of each message avoid that.
      const { hostname, port, agent } = this.#target
      const options = { hostname, port, agent, method, path: this.#base + path, headers, secureContext: this.#tls?.() }
      const outgoing = (this.#tls ? https : http).request(options)
      const giveUp = () => outgoing.destroy(new Error('timed out'))
      let deadline = new Deadline(timeoutMs, giveUp)
      let [isSent, isOver] = [false, false]
      let connection: Socket | undefined
      const end = () => {
        isOver = true
        deadline.cancel()
        if (poll) poll.onStop = undefined
        if (onBytes) connection?.off('data', onBytes)
      }
      const fail = (cause: Error) => {
        if (isOver) return
        end()
        reject(this.#noResponse(cause, isSent, connection))
      }
      // After a half-close the broker ends a long poll without leasing anything. A response that is already on its way can
      // still be read, so no message has to wait for the end of its lease.
      const halfClose = () => {
        connection?.end()
        deadline.cancel()
        deadline = new Deadline(STOPPED_MS, giveUp)
      }
      if (poll) poll.onStop = () => (isSent && method === 'POST' ? halfClose() : outgoing.destroy())
      outgoing.on('error', fail).on('socket', (socket) => {
        connection = socket
        if (onBytes) socket.prependListener('data', onBytes)
        if (!socket.connecting) isSent = true
        else socket.once(this.#tls ? 'secureConnect' : 'connect', () => (isSent = true))
      })
      outgoing.end(body).on('response', (response) => {
        let content = ''
        const finish = () => {
          end()
          resolve([response, content])
        }
        response.setEncoding('utf8').on('error', fail)
        if (isStream && response.statusCode === 200) finish()
        else response.on('data', (piece) => (content += piece)).on('end', finish)
      })
    })
  }

  #noResponse(cause: NodeJS.ErrnoException, isSent: boolean, socket?: Socket): PlimsollError {
    // In TLS 1.3 the client's certificate is refused after the handshake, but before any request is read.
    const isRefused = CERTIFICATE_ALERT.test(`${cause.code} ${cause.message}`)
    const isWrong = socket instanceof TLSSocket && (Boolean(socket.authorizationError) || /^(EPROTO|ERR_SSL_)/.test(cause.code ?? ''))
    const isMismatch = isRefused || (!isSent && isWrong)
    const advice = isRefused ? '; it wants a valid client certificate (certFile, keyFile)' : ''
    const message = `no response from ${this.url}: ${cause.message.trim() || cause.code}${advice}`
    const error = new PlimsollError(isMismatch ? 'TLS_FAILED' : 'CONNECTION_FAILED', message, undefined, { cause })
    error.outcomeUnknown = isSent && !isMismatch
    return error
  }
}
