// Describes what a handler threw in the 256 bytes that the broker keeps as its error, and at length as its trace.

import { inspect, types } from 'node:util'

const BYTES_MAX = 256
const STACK_MAX = 80
const LINE_MAX = 500
// More than the broker keeps of each end, so that it marks the cut.
const END_MAX = 8 << 10
const JOINT = '; caused by '

/** The error, its causes, and the innermost frames. A long text does not crowd out the others. */
export function describe(error: unknown): string {
  const chain = safely(() => causes(error), [error])
  chain.splice(2, chain.length - 3)
  const texts = chain.map((one) => safely(() => (isError(one) ? String(one) : inspect(one)), '(its text cannot be made)'))
  const stack = safely(() => innermostFrames(error), '')
  let room = BYTES_MAX - Buffer.byteLength(stack) - JOINT.length * (texts.length - 1)
  const shortestFirst = [...texts.keys()].sort((one, other) => texts[one].length - texts[other].length)
  shortestFirst.forEach((index, done) => {
    texts[index] = cut(texts[index], Math.floor(room / (texts.length - done)))
    room -= Buffer.byteLength(texts[index])
  })
  return texts.join(JOINT) + stack
}

/** The stacks of the error and its causes. Other properties are left out, as they may hold a request with its secrets. */
export function traceOf(error: unknown): string | undefined {
  return safely(() => {
    const stacks = causes(error).flatMap((one) => (isError(one) && one.stack ? [String(one.stack)] : []))
    const lines = stacks.join('\nCaused by: ').split('\n')
    const text = lines.map((line) => cut(line, LINE_MAX)).join('\n')
    return cut(text.length > 2 * END_MAX ? text.slice(0, END_MAX) + text.slice(-END_MAX) : text, 6 * END_MAX) || undefined
  }, undefined)
}

/** Also replaces lone surrogates, which the broker refuses. */
export function cut(text: string, size = BYTES_MAX): string {
  const bytes = Buffer.alloc(size)
  return bytes.toString('utf8', 0, bytes.write(text.slice(0, size)))
}

/** In Jest, the errors of Node's own modules have another class Error. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value)
}

/** Anything can be thrown, and any look at it can throw. */
export function safely<Value>(look: () => Value, fallback: Value): Value {
  try {
    return look()
  } catch {
    return fallback
  }
}

function causes(error: unknown): unknown[] {
  const chain = [error]
  for (let last = error; isError(last) && chain.length < 16; chain.push(last)) {
    last = last.cause ?? (last instanceof AggregateError ? last.errors[0] : undefined)
    if (last === undefined || chain.includes(last)) break
  }
  return chain
}

function innermostFrames(error: unknown): string {
  // This package's folder. CommonJS has no `import.meta`, and an ES module no `__dirname`.
  const own = /\((.*[/\\])failure\.[jt]s:/.exec(String(new Error().stack))?.[1]
  let stack = ''
  for (const line of isError(error) ? String(error.stack).split('\n').slice(-50) : []) {
    if (!line.startsWith('    at ') || line.length > 1_000 || (own && line.includes(own)) || /[( ]node:/.test(line)) continue
    // Without folders and columns.
    const frame = line
      .slice(3)
      .replace(/(file:|\w:)?[/\\].*[/\\]/, '')
      .replace(/:\d+(\)?)$/, '$1')
    if (stack && Buffer.byteLength(stack + frame) > STACK_MAX) break
    stack += frame
  }
  return cut(stack, STACK_MAX)
}
