// Limits how many tasks run at once.

import { Fifo } from './fifo.js'
import { after, clearTimeout } from './time.js'

export class Turns {
  #free: number
  readonly #waiting = new Fifo<() => boolean>()

  constructor(limit: number) {
    this.#free = limit
  }

  /** While the task waits, `check` says after how many milliseconds to call it again, or throws to give up. */
  async run<Result>(task: () => Promise<Result>, check?: () => number): Promise<Result> {
    const turn = this.take(check)
    if (turn) await turn
    try {
      return await task()
    } finally {
      this.release()
    }
  }

  /** Returns a promise only if there is a wait. */
  take(check?: () => number): Promise<void> | undefined {
    return this.#free > 0 ? void this.#free-- : this.#wait(check)
  }

  release(): void {
    let next = this.#waiting.shift()
    while (next && !next()) next = this.#waiting.shift()
    if (!next) this.#free++
  }

  #wait(check?: () => number): Promise<void> {
    return new Promise((resolve, reject) => {
      let timer: NodeJS.Timeout | undefined
      let isWaiting = true
      const look = (): void => {
        try {
          if (check) timer = after(check(), look)
        } catch (error) {
          isWaiting = false
          reject(error as Error)
        }
      }
      look()
      this.#waiting.push(() => {
        clearTimeout(timer)
        resolve()
        return isWaiting
      })
    })
  }
}
