// One child process, as its parent sees it.

import { type ChildProcess, fork, type ForkOptions } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { cut } from '../failure.js'
import { GIVE_BACK, type Settlement } from '../handler.js'
import type { Lease } from '../leases.js'
import type { Delivery } from '../message.js'
import { after, clearTimeout } from '../time.js'
import { EXIT_MS } from './application.js'
import { killAll, killPrograms } from './kill.js'

const START_MS = 120_000

// The user's modules can send on the same channel, hence the name of the tag.
export type Order =
  | { plimsoll: 'run'; queue: string; delivery: Delivery; failure?: string }
  | { plimsoll: 'time out'; ms: number }
  | { plimsoll: 'cancel'; reason: string }
  | { plimsoll: 'give way' }
  | { plimsoll: 'stopping' }
  | { plimsoll: 'exit' }
export type Report =
  | { plimsoll: 'ready' }
  | { plimsoll: 'progress'; text: string }
  | { plimsoll: 'wait'; isWaiting: boolean }
  | { plimsoll: 'offer' }
  | { plimsoll: 'done'; settlement: Settlement; isTooLarge: boolean }
  | { plimsoll: 'crash'; error: string; trace?: string; isOfEarlierJob?: boolean }

export class Child {
  state: 'starting' | 'idle' | 'busy' | 'leaving' | 'killed' | 'dead' = 'starting'
  jobs = 0
  /** Whether a job has left its memory above the limit. */
  isTooLarge = false
  /** Resolves when the process is gone, with the reason unless the parent has ended it. */
  readonly ended: Promise<string | undefined>
  readonly #process: ChildProcess
  #timer: NodeJS.Timeout
  #settle?: (settlement: Settlement) => void
  #lease?: Lease
  #crash?: { error: string; trace?: string; isOfEarlierJob?: boolean }
  #isInterrupted = false

  constructor(place: ForkOptions, onIdle: () => void) {
    const program = fileURLToPath(new URL('child-main.js', import.meta.url))
    // In a session of its own, so that a kill also reaches the programs that its job has started.
    const options: ForkOptions = { ...place, detached: process.platform !== 'win32', stdio: ['ignore', 'inherit', 'inherit', 'ipc'] }
    const child = (this.#process = fork(program, [String(process.pid), ...process.argv.slice(2)], options))
    this.#timer = after(START_MS, () => {
      this.#crash = { error: `it did not start within ${START_MS} ms` }
      this.#killAll()
    })
    child.on('message', (report: Report | null) => {
      if (report?.plimsoll === 'crash') this.#crash = report
      if (report?.plimsoll === 'progress') this.#lease?.setProgress(JSON.parse(report.text))
      if (report?.plimsoll === 'wait') this.#lease?.noteWait(report.isWaiting)
      if (report?.plimsoll === 'offer' && this.#lease?.offerPlace()) this.send({ plimsoll: 'give way' })
      if (report?.plimsoll === 'done') this.isTooLarge = report.isTooLarge
      if (report?.plimsoll === 'done' && this.#isInterrupted) {
        if (child.pid && child.exitCode === null && !child.signalCode) killPrograms(child.pid)
        return this.send({ plimsoll: 'exit' })
      }
      if (report?.plimsoll === 'done' && this.state === 'busy') this.#settle?.(report.settlement)
      else if (report?.plimsoll === 'ready' && this.state === 'starting') clearTimeout(this.#timer)
      else return
      this.state = 'idle'
      this.#lease = undefined
      onIdle()
    })
    child.on('exit', () => this.#killAll())
    this.ended = new Promise<string>((resolve) => {
      child.on('error', (error) => child.pid ?? resolve(`could not start: ${error.message}`))
      // Unlike `exit`, this comes after the last report.
      child.on('close', (code, signal) => resolve(signal ? `died of ${signal}` : `exited with code ${code}`))
    }).then((how) => this.#bury(how))
  }

  /** After a crash or a kill it resolves only when the process is gone. */
  run(queue: string, lease: Lease, failure?: string): Promise<Settlement> {
    this.state = 'busy'
    this.jobs++
    if (!this.#crash?.isOfEarlierJob) this.#crash = undefined
    this.#lease = lease
    this.send({ plimsoll: 'run', queue, delivery: lease.delivery, failure })
    return new Promise((resolve) => (this.#settle = resolve))
  }

  send(order: Order): void {
    this.#process.send(order, (error) => error && this.#killAll())
  }

  /** Tells the job to end, and kills the process after that time. No further job runs in it. */
  interrupt(order: Order, killAfterMs: number): void {
    if (this.#isInterrupted || this.state !== 'busy') return
    this.#isInterrupted = true
    this.#timer = after(killAfterMs, () => this.kill())
    this.send(order)
  }

  /** An idle child may clean up first. */
  dismiss(): void {
    if (this.state === 'leaving') return
    if (this.state !== 'idle') return this.kill()
    this.state = 'leaving'
    this.#timer = after(EXIT_MS + 1_000, () => this.kill())
    this.send({ plimsoll: 'exit' })
  }

  kill(): void {
    this.#killAll()
    if (this.state !== 'dead') this.state = 'killed'
  }

  #killAll(): void {
    const { pid } = this.#process
    if (pid && this.state !== 'dead' && !killAll(pid)) this.#process.kill('SIGKILL')
  }

  #bury(how: string): string | undefined {
    const wasAsked = this.#isInterrupted || this.state === 'leaving' || this.state === 'killed'
    const text = `the worker process ${how}`
    const error = cut(this.#crash ? `${text}: ${this.#crash.error}` : text)
    this.state = 'dead'
    clearTimeout(this.#timer)
    this.#settle?.(this.#crash?.isOfEarlierJob ? GIVE_BACK : { verb: 'nack', fields: { error, trace: this.#crash?.trace } })
    return wasAsked ? undefined : error.replace(/\p{Cc}/gu, ' ')
  }
}
