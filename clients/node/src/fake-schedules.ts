// The schedules of one queue of the fake broker. The caller supplies the time.

import { type Body, type FakeQueue, readLine, Refusal } from './fake-queue.js'
import { cron, every, latest, type Times } from './fake-times.js'

const LATE_MS = 60_000
const MISSED_MAX = 1_000
const DEFAULTS = {
  cron: null as string | null,
  time_zone: null as string | null,
  every_ms: null as number | null,
  missed: 'latest',
  skip_if_unfinished: false,
  message: {} as Body,
}

interface Schedule {
  name: string
  definition: typeof DEFAULTS
  times: Times
  /** Infinite while it is paused. */
  nextMs: number
  skippedMs?: number
  last?: { id: string; due_ms: number | null; published_ms: number }
}

export class FakeSchedules {
  readonly #all = new Map<string, Schedule>()
  #nowMs = 0

  constructor(private readonly queue: FakeQueue) {}

  setTime(nowMs: number): void {
    // A test may freeze the clock in the past after the program has set its schedules.
    const isSetBack = nowMs < this.#nowMs
    this.#nowMs = Math.floor(nowMs)
    for (const schedule of this.#all.values()) {
      if (schedule.nextMs <= nowMs) this.#publishDue(schedule)
      else if (isSetBack && schedule.nextMs < Infinity) this.#goOn(schedule)
    }
  }

  route(method: string, name: string, action: string | undefined, body: Body): object {
    const listed = (one: string) => ({ ...this.#show(this.#find(one), 1), message: null })
    if (!name) return { schedules: [...this.#all.keys()].sort().map(listed), next: null }
    if (method === 'PUT') this.#set(name, { ...DEFAULTS, ...body })
    const schedule = this.#find(name)
    if (action === 'run') return { id: this.#publish(schedule, null) }
    if (action === 'pause') schedule.nextMs = Infinity
    if (action === 'resume') this.#goOn(schedule)
    if (method === 'DELETE') this.#all.delete(name)
    return this.#show(schedule, Math.min(body.next ?? 5, 100))
  }

  #set(name: string, definition: Schedule['definition']): void {
    readLine(definition.message, this.queue.settings)
    const schedule = { nextMs: 0, ...this.#all.get(name), name, definition, times: timesOf(definition) }
    if (schedule.nextMs < Infinity) this.#goOn(schedule)
    this.#all.set(name, schedule)
  }

  #goOn(schedule: Schedule): void {
    const { value, done } = schedule.times(this.#nowMs).next()
    if (done) throw new Refusal(400, 'INVALID_REQUEST', 'the schedule is never due')
    schedule.nextMs = value
  }

  #publishDue(schedule: Schedule): void {
    const { missed, skip_if_unfinished } = schedule.definition
    const due = latest(schedule.times, schedule.nextMs - 1, this.#nowMs, (missed === 'all' ? MISSED_MAX : 0) + LATE_MS / 1_000 + 1)
    const onTime = due.filter((atMs) => atMs > this.#nowMs - LATE_MS).length
    let count = missed === 'all' ? onTime + MISSED_MAX : Math.max(onTime, missed === 'latest' ? 1 : 0)
    if (skip_if_unfinished) count = schedule.last && this.queue.isUnfinished(schedule.last.id) ? 0 : Math.min(count, 1)
    schedule.skippedMs = due.splice(0, due.length - count).at(-1) ?? schedule.skippedMs
    for (const atMs of due) this.#publish(schedule, atMs)
    this.#goOn(schedule)
  }

  #publish(schedule: Schedule, dueMs: number | null): string {
    const { message } = schedule.definition
    const headers = { ...message.headers, 'plimsoll-schedule': schedule.name, ...(dueMs !== null && { 'plimsoll-due-ms': String(dueMs) }) }
    const { id, duplicate } = this.queue.publish({ ...message, headers }) as { id: string; duplicate: boolean }
    if (duplicate) schedule.skippedMs = dueMs ?? schedule.skippedMs
    else schedule.last = { id, due_ms: dueMs, published_ms: this.#nowMs }
    return id
  }

  #find(name: string): Schedule {
    const schedule = this.#all.get(name)
    if (!schedule) throw new Refusal(404, 'SCHEDULE_NOT_FOUND', `there is no schedule ${JSON.stringify(name)}`)
    return schedule
  }

  #show({ name, definition, times, nextMs, last, skippedMs }: Schedule, count: number): object {
    const [paused, coming] = [nextMs === Infinity, times(this.#nowMs)]
    return {
      queue: this.queue.name,
      name,
      ...definition,
      paused,
      next_ms: Array.from({ length: paused ? 0 : count }, () => coming.next().value),
      last: last ? { ...last, unfinished: this.queue.isUnfinished(last.id) } : null,
      skipped_ms: skippedMs ?? null,
      error: null,
    }
  }
}

function timesOf({ cron: text, time_zone, every_ms, missed }: Schedule['definition']): Times {
  try {
    if (!['latest', 'all', 'skip'].includes(missed)) throw new RangeError('missed must be latest, all or skip')
    if (text !== null && every_ms === null) return cron(text, time_zone ?? 'UTC')
    if (text === null && time_zone === null && every_ms !== null) return every(every_ms)
    throw new RangeError('expected either cron, perhaps with time_zone, or every_ms')
  } catch (error) {
    throw new Refusal(400, 'INVALID_REQUEST', (error as Error).message)
  }
}
