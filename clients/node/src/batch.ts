// Gathers the publishes or acks of concurrent callers into one request, and repeats those that fail.

import { Allowance, cost } from './allowance.js'
import { copied, PlimsollError } from './errors.js'
import { Fifo } from './fifo.js'
import { type Problem, readError, unexpected } from './response.js'
import { isOutage, isTemporary, Retry } from './retry.js'
import { nextTick, now, pause } from './time.js'
import { BRIEF_MS, type Reply, type Transport } from './transport.js'

export const ITEMS_MAX = 1_000
// By default nginx takes a body of 1 MiB.
const BYTES_MAX = 512 << 10

export type Results = Reply<{ results: unknown[] }>

interface Item {
  text: string
  size: number
  addedMs: number
  /** Gets the broker's result, or an error. */
  finish(outcome: unknown): void
  retry?: Retry
}

export interface Route {
  path: string
  transport: Transport
  timeoutMs: number
  /** A shorter limit while the broker is away. */
  outageMs?: number
  send(texts: string[], retry: Retry): Promise<Results>
  /** Only publishes have one. */
  allowance?: Allowance
  /** Such an error is not retried. */
  isFinal?(error: PlimsollError, retry: Retry): boolean
  /** After such an error all its items go on in other batchers, and none may overtake those that have failed. */
  handsOver?(error: PlimsollError): boolean
  onEnd(): void
}

/**
 * One request at a time, so items keep their order, and a lone caller never waits. It ends when it has no items.
 *
 * An item's timeout begins with its first try. The wait before that counts only while the items ahead of it all fail.
 */
export class Batcher {
  readonly #route: Route
  readonly #allowance: Allowance
  readonly #items = new Fifo<Item>()
  readonly #pending = new Set<Promise<unknown>>()
  #most = ITEMS_MAX
  #failingSinceMs?: number
  #awaySinceMs?: number

  constructor(route: Route) {
    this.#route = route
    this.#allowance = route.allowance ?? new Allowance()
    void this.#run()
  }

  add(text: string, size: number): Promise<unknown> {
    const result = new Promise((resolve) => {
      const finish = (outcome: unknown) => {
        this.#pending.delete(result)
        resolve(outcome)
      }
      this.#items.push({ text, size, addedMs: now(), finish })
    })
    this.#pending.add(result)
    return result
  }

  /** Waits for the items that it has now. Later ones may keep it running. */
  async flush(): Promise<void> {
    await Promise.all(this.#pending)
  }

  async #run(): Promise<void> {
    for (;;) {
      // Callers that were woken together add their items first.
      await nextTick()
      const first = this.#items.first
      if (!first) return this.#route.onEnd()
      let hasWaited = false
      let waitMs
      // A longer wait is left to the broker to refuse, with its reason.
      while ((waitMs = this.#allowance.waitMs(cost(first.size), now())) > 0 && waitMs < this.#route.timeoutMs)
        hasWaited = await pause(waitMs)
      const batch = this.#take()
      await this.#round(batch, hasWaited).catch((error) => batch.forEach((item) => item.finish(error)))
    }
  }

  #take(): Item[] {
    const batch: Item[] = []
    let [room, tokens] = [BYTES_MAX, this.#allowance.tokens(now())]
    for (let item; (item = this.#items.first) && batch.length < this.#most; this.#items.shift()) {
      room -= item.size
      tokens -= cost(item.size)
      if (batch.length > 0 && Math.min(room, tokens) < 0) break
      batch.push(item)
    }
    return batch
  }

  async #round(batch: Item[], hasWaited: boolean): Promise<void> {
    const [sentMs, tokens] = [now(), batch.reduce((sum, { size }) => sum + cost(size), 0)]
    let reply, results
    this.#allowance.spend(tokens, sentMs)
    try {
      reply = await this.#route.send(
        batch.map(({ text }) => text),
        this.#retry(batch[0], sentMs),
      )
      results = readResults(reply, batch.length)
    } catch (error) {
      if (!(error instanceof PlimsollError)) throw error
      if ((error.status === 400 || error.status === 413) && batch.length > 1) {
        // One malformed item fails its whole batch. Halving isolates it.
        this.#most = batch.length >> 1
        return this.#items.unshift(batch)
      }
      results = batch.map(() => error)
    } finally {
      this.#allowance.learn(tokens, reply?.headers, hasWaited, now())
    }
    this.#most = Math.min(this.#most * 2, ITEMS_MAX)
    await this.#settle(batch, results, sentMs)
  }

  async #settle(batch: Item[], results: unknown[], sentMs: number): Promise<void> {
    const again: [Item, PlimsollError, number][] = []
    const last = results.at(-1)
    this.#awaySinceMs = isOutage(last) ? (this.#awaySinceMs ?? now()) : undefined
    const judge = (item: Item, error: PlimsollError) => {
      const retry = this.#retry(item, sentMs)
      retry.noteOutage(error, Math.max(this.#awaySinceMs ?? now(), item.addedMs))
      const pauseMs = this.#route.isFinal?.(error, retry) ? null : retry.pauseMs(error, sentMs, now(), Math.random())
      if (pauseMs === null) item.finish(retry.final(error))
      else again.push([item, error, pauseMs])
    }
    results.forEach((result, at) => {
      if (result instanceof PlimsollError) return judge(batch[at], result)
      this.#failingSinceMs = undefined
      batch[at].finish(this.#route.allowance && batch[at].retry?.outcomeUnknown ? { ...(result as object), resent: true } : result)
    })
    if (last instanceof PlimsollError && isTemporary(last)) {
      this.#allowance.noteRefusal(last)
      this.#failingSinceMs ??= sentMs
      // Those that waited behind the batch would have failed in the same way, but were not sent.
      const error = Object.assign(copied(last), { outcomeUnknown: false })
      // A refusal says nothing about later items, but silence does.
      const failedMs = last.status === undefined ? Math.max(sentMs, now() - BRIEF_MS) : sentMs
      const untilMs = this.#route.handsOver?.(last) ? Infinity : failedMs
      for (let item; again.length === 0 && (item = this.#items.first) && item.addedMs <= untilMs; this.#items.shift()) judge(item, error)
    }
    if (again.length === 0) return
    this.#items.unshift(again.map(([item]) => item))
    await this.#route.transport.pause(this.#route.path, again[0][1], again[0][2])
  }

  #retry(item: Item, sentMs: number): Retry {
    const { timeoutMs, outageMs, allowance } = this.#route
    const startMs = Math.max(item.addedMs, this.#failingSinceMs ?? sentMs)
    return (item.retry ??= new Retry(timeoutMs, startMs, { keyed: Boolean(allowance), outageMs }))
  }
}

function readResults({ fields: { results }, headers }: Results, count: number): unknown[] {
  if (!Array.isArray(results) || results.length !== count) throw unexpected(200, JSON.stringify(results))
  return (results as (Problem & { status: number })[]).map((one) =>
    one?.code ? readError(one.status, one, headers['x-request-id']) : one,
  )
}
