// Reads the arguments of `plimsoll-worker`.

import { parseArgs } from 'node:util'

const PROCESSES_MAX = 256
const UNITS: Record<string, number> = { KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, KB: 1e3, MB: 1e6, GB: 1e9 }
const FORMATS = ['text', 'json'] as const
export const LEVELS = ['debug', 'info', 'warning', 'error'] as const

export const HELP = `Usage: plimsoll-worker MODULE... [OPTIONS]

Imports the modules, and runs the jobs that they define. A module is a file or an installed package.

  --queue NAME       only this queue; may be repeated
  --processes N      so many child processes, each with one job at a time; one for each processor by default, at most ${PROCESSES_MAX}
  --concurrency N    no child processes, but so many jobs of each queue at once in this process
  --max-jobs N       replace a child process after so many jobs
  --max-memory SIZE  replace a child process after a job that leaves its resident memory above this size, such as 512MiB
  --health ADDRESS   answer GET /healthz at this HOST:PORT, for a liveness check
  --grace SECONDS    the time for jobs to finish after SIGTERM or SIGINT, before they are given back; 25 by default
  --kill-after SECONDS
                     how long a child's job may clean up after its timeout or cancellation; 5 by default
  --strict-leases    end a job whose lease runs out while the broker is unreachable
  --unknown-job-wait SECONDS
                     how long a job with an unknown name waits for another worker; 86400 by default
  --until-empty      stop when no job is ready or in progress
  --log-format FORMAT
                     text or json; if you give it, the lines of console.log get this format too
  --log-level LEVEL  ${LEVELS.join(', ')}; info by default, and warning leaves out the jobs that succeed
  -h, --help         show this text`

export type Flags = ReturnType<typeof readFlags>

export function readFlags(args: string[], processors: number) {
  const { values, positionals: modules } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      queue: { type: 'string', multiple: true },
      processes: { type: 'string' },
      concurrency: { type: 'string' },
      'max-jobs': { type: 'string' },
      'max-memory': { type: 'string' },
      health: { type: 'string' },
      grace: { type: 'string' },
      'kill-after': { type: 'string' },
      'log-format': { type: 'string' },
      'log-level': { type: 'string' },
      'strict-leases': { type: 'boolean' },
      'unknown-job-wait': { type: 'string' },
      'until-empty': { type: 'boolean' },
      help: { type: 'boolean', short: 'h' },
    },
  })
  const count = (name: 'processes' | 'concurrency' | 'max-jobs', most = 1_000_000_000) => {
    const text = values[name]
    if (text === undefined) return undefined
    if (!/^[1-9]\d*$/.test(text) || Number(text) > most) throw new TypeError(`--${name} must be a whole number from 1 to ${most}`)
    return Number(text)
  }
  const [processes, concurrency, maxJobs] = [count('processes', PROCESSES_MAX), count('concurrency'), count('max-jobs')]
  const milliseconds = (name: 'grace' | 'kill-after' | 'unknown-job-wait', otherwise: string) => {
    const text = values[name] ?? otherwise
    if (!/^\d*\.?\d+$/.test(text)) throw new TypeError(`--${name} must be a number of seconds`)
    return Number(text) * 1_000
  }
  const choice = <Word extends string>(name: 'log-format' | 'log-level', words: readonly Word[]) => {
    const word = words.find((one) => one === values[name])
    if (!word && values[name] !== undefined) throw new TypeError(`--${name} must be one of ${words.join(', ')}`)
    return word
  }
  const { help, queue: queues } = values
  if (concurrency && (processes || maxJobs || values['max-memory'])) {
    throw new TypeError('--concurrency cannot be combined with --processes, --max-jobs or --max-memory')
  }
  if (modules.length === 0 && !help) throw new TypeError('name the module that defines the jobs')
  return {
    help,
    modules,
    queues,
    hasChildren: !concurrency,
    concurrency: concurrency ?? processes ?? Math.min(processors, PROCESSES_MAX),
    maxJobs: maxJobs ?? Infinity,
    maxMemory: values['max-memory'] === undefined ? undefined : readSize(values['max-memory']),
    health: values.health === undefined ? undefined : readAddress(values.health),
    graceMs: milliseconds('grace', '25'),
    killAfterMs: milliseconds('kill-after', '5'),
    logFormat: choice('log-format', FORMATS),
    logLevel: choice('log-level', LEVELS) ?? 'info',
    strictLeases: values['strict-leases'],
    unknownJobWaitMs: milliseconds('unknown-job-wait', '86400'),
    untilEmpty: values['until-empty'],
  }
}

function readSize(text: string): number {
  const [, count, unit] = /^(\d*\.?\d+) ?([KMG]i?B)$/.exec(text) ?? []
  if (!Number(count)) throw new TypeError('--max-memory must be a size such as 512MiB')
  return Number(count) * UNITS[unit]
}

function readAddress(text: string): { host: string; port: number } {
  const [, host, port] = /^\[?(.*?)]?:(\d+)$/.exec(text) ?? []
  if (!(Number(port) < 65_536)) throw new TypeError('--health must be HOST:PORT, such as 0.0.0.0:8080')
  return { host, port: Number(port) }
}
