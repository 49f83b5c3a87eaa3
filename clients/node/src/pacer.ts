// Paces a worker's own calls to a third party.

import { brand } from './copies.js'
import { Hold, refuseUnknown } from './errors.js'
import { type Headers, readHints } from './rate-headers.js'
import { type PacedBy, Schedule } from './schedule.js'
import { timerMs } from './time.js'
import { timeLimit } from './values.js'

// The program's clock, which its tests may replace.
const now = () => performance.now()

/** A pacer has no turn in time. If a handler lets it pass, its message is held until the turn is expected. */
export class NotReady extends Hold {
  override name = 'NotReady'

  constructor(
    ms: number,
    readonly by: PacedBy,
  ) {
    super(ms)
    this.message = `no call for ${this.ms} ms, because of the ${by}`
  }
}

brand(NotReady, 'NotReady')

interface Caller {
  endMs: number
  finish(error?: unknown): void
}

/**
 * Spaces the calls of one process to an API evenly, and holds them when the API says that its limit is reached.
 *
 * Callers get their turns in the order in which they came, and a pause saves up no burst.
 */
export class Pacer {
  readonly #schedule: Schedule
  readonly #waiting = new Set<Caller>()
  #timer?: NodeJS.Timeout

  /** With a `perMs` of 0 only the API's responses hold calls back. */
  constructor(calls: number, perMs = 1_000) {
    if (!(calls > 0) || timeLimit(perMs, 'perMs') === Infinity) throw new TypeError('a pacer needs more than 0 calls in a finite time')
    this.#schedule = new Schedule(perMs / calls)
  }

  /** How many calls are left of the API's tightest budget, if it has named one that still lasts. */
  get remaining(): number | null {
    return this.#schedule.remaining(now())
  }

  /** Waits for the turn of one call. Throws NotReady as soon as it is known that the turn comes later than `withinMs`. */
  ready({ withinMs = Infinity, signal, ...unknown }: { withinMs?: number; signal?: AbortSignal } = {}): Promise<void> {
    return new Promise((resolve, reject) => {
      refuseUnknown(unknown)
      signal?.throwIfAborted()
      const leave = () => {
        caller.finish(signal?.reason)
        this.#advance()
      }
      const finish = (error?: unknown) => {
        this.#waiting.delete(caller)
        signal?.removeEventListener('abort', leave)
        return error === undefined ? resolve() : reject(error)
      }
      const caller = { endMs: now() + timeLimit(withinMs, 'withinMs'), finish }
      if (!this.#isInTime(caller, this.#waiting.size)) return
      signal?.addEventListener('abort', leave)
      this.#waiting.add(caller)
      this.#advance()
    })
  }

  /** Learns from the response to a call. Call it once for each response. `headers` are those of `fetch` or of `node:http`. */
  observe(status: number, headers: Iterable<readonly [string, unknown]> | Record<string, unknown>): void {
    const joined: Headers = Object.create(null)
    for (const [name, value] of Symbol.iterator in headers ? (headers as Iterable<[string, unknown]>) : Object.entries(headers)) {
      const [key, text] = [name.toLowerCase(), String(value).trim()]
      joined[key] = key in joined ? `${joined[key]}, ${text}` : text
    }
    this.#schedule.learn(status, readHints(status, joined, Date.now() / 1_000), now())
    let ahead = 0
    for (const caller of this.#waiting) if (caller.endMs === Infinity || this.#isInTime(caller, ahead)) ahead++
    this.#advance()
  }

  #isInTime(caller: Caller, ahead: number): boolean {
    const [waitMs, by] = this.#schedule.turn(now(), ahead)
    const isLate = waitMs > Math.max(caller.endMs - now(), 0)
    if (isLate) caller.finish(new NotReady(waitMs, by))
    return !isLate
  }

  #advance(): void {
    clearTimeout(this.#timer)
    for (const caller of this.#waiting) {
      const [waitMs] = this.#schedule.turn(now(), 0)
      if (waitMs > 0) return void (this.#timer = setTimeout(() => this.#advance(), timerMs(waitMs)))
      this.#schedule.take(now())
      caller.finish()
    }
  }
}
