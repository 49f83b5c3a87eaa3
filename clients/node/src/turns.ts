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
    if (this.#free > 0) this.#free--
    else await this.#wait(check)
    try {
      return await task()
    } finally {
      let next = this.#waiting.shift()
      while (next && !next()) next = this.#waiting.shift()
      if (!next) this.#free++
    }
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
