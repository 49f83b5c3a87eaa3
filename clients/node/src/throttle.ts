// Throttles, and the session that keeps a worker's throttles declared.

import { randomUUID } from 'node:crypto'
import { refuseUnknown } from './errors.js'
import { Retry } from './retry.js'
import { pause, type Transport } from './transport.js'

// A set lapses after 60 s without a request.
const RENEWAL_MS = 15_000

export type KeyPart = 'fairness_key' | { header: string } | { attribute: string }

/** At most `count` deliveries in any window of `perMs`. */
export interface Limit {
  count: number
  perMs: number
}

/** Limits on deliveries. All workers that use one name share them. Each value of `key` is counted by itself. */
export interface Throttle {
  name: string
  limits: Limit[]
  key?: KeyPart[]
  /** 'shared_bucket' by default. */
  whenKeyMissing?: 'shared_bucket' | 'unthrottled'
}

export class Session {
  /** What each receive must carry. */
  readonly fields: object
  readonly #transport: Transport
  readonly #path: string

  constructor(transport: Transport, path: string, throttles: Throttle[]) {
    this.fields = { session: randomUUID(), throttles: throttles.map(writeThrottle) }
    this.#transport = transport
    this.#path = `${path}/throttles`
  }

  /** Renews the session until `work` is over, because all handlers may be too busy to receive. Then it ends the session. */
  async keepDuring(work: Promise<unknown>): Promise<void> {
    const done = new AbortController()
    void work.finally(() => done.abort())
    while (await pause(RENEWAL_MS, done.signal)) await this.#declare(this.fields, RENEWAL_MS, done.signal)
    await this.#declare({ ...this.fields, throttles: [] }, 0)
  }

  async #declare(body: object, timeoutMs: number, stop?: AbortSignal): Promise<void> {
    const request = { path: this.#path, body, resultField: 'throttles' }
    // Receives report a wrong set, and a session that is not ended lapses.
    await this.#transport.send(request, new Retry(timeoutMs), stop).catch(() => {})
  }
}

function writeThrottle({ name, limits, key, whenKeyMissing, ...unknown }: Throttle): object {
  refuseUnknown(unknown)
  if (!Array.isArray(limits)) throw new TypeError('a throttle needs limits: [{ count, perMs }]')
  return { name, limits: limits.map(writeLimit), key, when_key_missing: whenKeyMissing }
}

function writeLimit({ count, perMs, ...unknown }: Limit): object {
  refuseUnknown(unknown)
  return { count, per_ms: perMs }
}
