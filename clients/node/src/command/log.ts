// The worker command's log: a line for each job's end, and the format of all lines.

import { format as formatParts, inspect } from 'node:util'
import { type JobEnd, jobFields } from '../ending.js'
import { safely } from '../failure.js'
import { callingJob } from '../follow-ups.js'
import { output, writeError } from '../warn.js'
import { type Flags, LEVELS } from './flags.js'
import { writeSynchronously } from './stdio.js'

type Level = (typeof LEVELS)[number]
type Fields = Record<string, string | number | null | undefined>

const CONSOLE = { debug: 'debug', log: 'info', info: 'info', warn: 'warning', error: 'error' } as const
const END_LEVELS: Partial<Record<JobEnd['outcome'], Level>> = { failed: 'warning', dead: 'error' }
// What could begin a line, move a terminal's cursor or reverse the text.
const UNSAFE = /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu

const escaped = (text: string) => text.replace(UNSAFE, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`)
const quoted = (text: string) => (/^[\w./:@+-]+$/.test(text) ? text : escaped(JSON.stringify(text)))

function formatLine(isJson: boolean, level: Level, fields: Fields, trace?: string): string {
  const time = new Date().toISOString()
  if (isJson) return escaped(JSON.stringify({ time, level, ...fields, trace }))
  const pairs = Object.entries(fields).flatMap(([name, value]) => (value == null ? [] : [`${name}=${quoted(String(value))}`]))
  // Only a real line begins without a space.
  return [[time, level.toUpperCase(), ...pairs].join(' '), ...(trace?.split('\n').map(escaped) ?? [])].join('\n    ')
}

/** Takes the client's warnings, and with an explicit format also the console. Returns what writes a line. */
export function setUpLog({ logFormat, logLevel }: Flags) {
  writeSynchronously()
  const write = (level: Level, fields: Fields, trace?: string) => {
    if (LEVELS.indexOf(level) >= LEVELS.indexOf(logLevel)) writeError(formatLine(logFormat === 'json', level, fields, trace))
  }
  const say = (level: Level, message: string, ...cause: unknown[]) => {
    const trace = cause.length > 0 ? safely(() => inspect(cause[0]), undefined) : undefined
    const job = callingJob()
    write(level, { ...(job?.lease && jobFields(job.source, job.lease)), message }, trace)
  }
  output.warn = (...parts) => say('warning', ...parts)
  for (const [method, level] of logFormat ? Object.entries(CONSOLE) : []) {
    console[method as keyof typeof CONSOLE] = (...parts) => say(level, formatParts(...parts))
  }
  return { say, writeEnd: (end: JobEnd) => write(END_LEVELS[end.outcome] ?? 'info', end) }
}
