// Gets a worker's messages over one connection: from a stream where it can, else by long polls.

import { PlimsollError } from './errors.js'
import type { Delivery } from './message.js'
import { type Operations, POLL_MS } from './operations.js'
import { NEXT_MESSAGE, PATIENCE_MS, type Places } from './places.js'
import { Poll } from './pool.js'
import { Retry, TRY_MAX_MS } from './retry.js'
import { after, clearTimeout, Deadline, now, pause } from './time.js'
import type { Stream } from './transport.js'
import type { Fields } from './values.js'

const CREDIT_MAX = 10_000
const RECEIVE_MAX = 32
// A proxy's page for maintenance may ask for an hour, and the broker be back in a minute.
export const PAUSE_MAX_MS = 30_000
const END_MS = 2_000
// Why a receive gets nothing, although messages are ready that will soon be delivered.
const HELD_BACK = ['throttled', 'in_flight_cap', 'node_in_flight_cap', 'key_in_flight_cap', 'concurrency', 'storage']
const HELD_BACK_MS = 1_000

interface Open extends Stream {
  name?: string
  count: number
  ending?: Promise<void>
  /** Waits less long for a silent broker. */
  hurry?: () => void
}

export class Feed {
  unsettled = 0
  /** Until this is done, each settled message would make the stream lease another. */
  ending?: Promise<void>
  readonly poll = new Poll()
  #onSettled?: () => void
  #stream?: Open
  #streamsFromMs: number
  #extra = 0
  #isCrowded = false
  #hasReservation = false

  constructor(
    private readonly queue: Operations,
    private readonly concurrency: number,
    private readonly places: Places,
    private readonly fields: Fields,
    private readonly deliver: (delivery: Delivery, isReserved: boolean) => void,
  ) {
    this.#streamsFromMs = concurrency <= CREDIT_MAX ? 0 : Infinity
  }

  settled(): void {
    this.unsettled--
    this.#onSettled?.()
  }

  /** Messages that are on their way are still delivered. */
  stop(): void {
    this.poll.stop()
    this.ending ??= this.#stream && this.#endStream(this.#stream)
  }

  /** A stream's credit counts each message that keeps its lease, so a place is free for another only after its end. */
  async renewCredit(): Promise<void> {
    if (this.#stream) await this.#endStream(this.#stream)
  }

  /** From now on it takes so many messages more than its concurrency. */
  widen(extra: number): void {
    this.#extra = extra
    if (extra > 0) void this.renewCredit()
    this.#onSettled?.()
  }

  /** A message has found no place. Until places are soon free again, the feed reserves one before each receive. */
  holdBack(): Promise<void> {
    this.#isCrowded = true
    return this.renewCredit()
  }

  #endStream(stream: Open): Promise<void> {
    return (stream.ending ??= this.#askToEnd({}).then((hasEnded) => {
      if (this.#stream !== stream) return
      if (!hasEnded) stream.response.socket?.end()
      stream.hurry?.()
    }))
  }

  /** With `onEmpty` a receive waits only for messages that are held back. One that finds none reports when it was sent. */
  async run(onEmpty?: (sentMs: number) => void): Promise<void> {
    try {
      while (!this.poll.stopped.aborted) {
        if (this.unsettled >= this.concurrency + this.#extra) await this.#nextSettled()
        else if (this.#isCrowded) await this.#receiveInTurn()
        else if (onEmpty) await this.#receiveOrReport(onEmpty)
        // A stream's credit is fixed, so it can begin only when all of it is free.
        else if (this.unsettled === 0 && now() >= this.#streamsFromMs) await this.#followStream()
        else await this.#receive(POLL_MS)
      }
    } catch (error) {
      // A stop makes the open poll fail.
      if (!(this.poll.stopped.aborted && error instanceof PlimsollError)) throw error
    }
  }

  async allSettled(): Promise<void> {
    while (this.unsettled > 0) await this.#nextSettled()
  }

  #nextSettled(): Promise<void> {
    return new Promise((resolve) => (this.#onSettled = resolve))
  }

  #send(verb: string, fields: Fields) {
    const body = JSON.stringify({ ...this.fields, ...fields })
    const request = { path: `${this.queue.path}/${verb}`, body, resultField: 'messages', isStream: verb === 'stream' }
    const retry = new Retry(Infinity, 0, { pauseMaxMs: PAUSE_MAX_MS })
    return this.queue.transport.send<{ messages: Delivery[]; reason?: string }>(request, retry, this.poll)
  }

  async #receiveOrReport(onEmpty: (sentMs: number) => void): Promise<void> {
    const [sentMs, reason] = [now(), await this.#receive(0)]
    if (!reason || this.poll.stopped.aborted) return
    if (HELD_BACK.includes(reason)) return void (await this.#receive(HELD_BACK_MS))
    onEmpty(sentMs)
    await pause(20, this.poll.stopped)
  }

  async #receiveInTurn(): Promise<void> {
    const askedMs = now()
    this.#hasReservation = Boolean(await this.places.take(NEXT_MESSAGE))
    this.#isCrowded = this.#hasReservation && now() - askedMs > PATIENCE_MS
    const cancelReservation = () => {
      if (this.#hasReservation) this.places.cancelReservation()
      this.#hasReservation = false
    }
    // A queue that does not answer must not keep the place from the others.
    const timer = after(PATIENCE_MS, cancelReservation)
    try {
      if (this.#hasReservation && !this.poll.stopped.aborted) await this.#receive(0, 1)
    } finally {
      clearTimeout(timer)
      cancelReservation()
    }
  }

  /** Resolves to the reason if it has brought nothing. */
  async #receive(waitMs: number, most = RECEIVE_MAX): Promise<string | undefined> {
    const max = Math.min(this.concurrency + this.#extra - this.unsettled, most)
    const { fields } = await this.#send('receive', { wait_ms: waitMs, max })
    for (const delivery of fields.messages) this.#take(delivery)
    return fields.messages.length > 0 ? undefined : (fields.reason ?? 'empty')
  }

  #take(delivery: Delivery): void {
    this.unsettled++
    this.deliver(delivery, this.#hasReservation)
    this.#hasReservation = false
  }

  async #followStream(): Promise<void> {
    const reply = await this.#send('stream', { credit: this.concurrency })
    this.#streamsFromMs = now() + 60_000
    if (!reply.stream) return
    const stream = (this.#stream = { ...reply.stream, count: 0 })
    if (this.poll.stopped.aborted) this.stop()
    const failure = await this.#read(stream)
    if (failure && !this.poll.stopped.aborted) {
      const error = new PlimsollError('CONNECTION_FAILED', failure)
      stream.onBroken(error)
      this.queue.transport.announceRetry(`${this.queue.path}/stream`, error, 'next try at once')
    }
    // What the broker sent into a dead connection is ready again, and loses no attempt.
    if (failure === 'timed out') await this.#askToEnd({ keep: stream.count })
    if (failure) stream.response.destroy()
    this.#stream = undefined
    // If the stream ended with an error, a poll gets it too, and pauses or ends the worker.
    this.#streamsFromMs = now() + 1_000
  }

  /** Resolves at the end of the stream, with the reason if it broke. */
  #read(stream: Open): Promise<string | undefined> {
    return new Promise((resolve) => {
      const end = (failure?: string) => {
        silence.cancel()
        stream.hurry = undefined
        stream.response.off('data', onPiece)
        resolve(failure)
      }
      // The broker sends a line after each 10 idle seconds.
      const watch = () => new Deadline(stream.ending ? END_MS : TRY_MAX_MS, () => end('timed out'))
      let [silence, rest] = [watch(), '']
      stream.hurry = () => {
        silence.cancel()
        silence = watch()
      }
      const onPiece = (piece: string) => {
        silence.renew()
        const lines = piece.split('\n')
        lines[0] = rest + lines[0]
        rest = lines.pop() ?? ''
        try {
          for (const notice of JSON.parse(`[${lines.filter(Boolean)}]`)) {
            stream.name ??= notice.stream
            if (!notice.receipt) continue
            stream.count++
            this.#take(notice)
          }
        } catch (error) {
          end(String(error))
        }
      }
      stream.response.on('data', onPiece).on('end', end)
      stream.response.on('error', (error) => end(error.message))
    })
  }

  async #askToEnd(fields: Fields): Promise<boolean> {
    if (!this.#stream?.name) return false
    const body = JSON.stringify({ stream: this.#stream.name, ...fields })
    const request = { path: `${this.queue.path}/stream/end`, body, resultField: 'ended' }
    const reply = await this.queue.transport.send<{ ended: boolean }>(request, new Retry(END_MS, now())).catch(() => undefined)
    return Boolean(reply?.fields.ended)
  }
}
