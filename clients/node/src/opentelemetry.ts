// A span for each publish and each job, joined by the message's headers.

import type { Client } from './client.js'
import { Hold } from './errors.js'
import { describe, isError } from './failure.js'

interface Span {
  setAttribute(name: string, value: string): unknown
  setStatus(status: { code: number; message?: string }): unknown
  recordException(error: Error | string): void
  end(): void
}

/** What is used of `@opentelemetry/api`. The program passes its own copy, so this package needs none. */
export interface Api {
  context: { active(): unknown; with<Result>(context: unknown, work: () => Result): Result }
  propagation: { inject(context: unknown, headers: object): void; extract(context: unknown, headers: object): unknown }
  trace: {
    getTracer(name: string): { startSpan(name: string, options: object, context: unknown): Span }
    setSpan(context: unknown, span: Span): unknown
  }
  SpanKind: { PRODUCER: number; CONSUMER: number }
  SpanStatusCode: { ERROR: number }
}

const instrumented = new WeakSet<Client>()

/** Traces the client's publishes and jobs, around its other hooks. `api` is the module `@opentelemetry/api`. */
export function instrument(client: Client, api: Api): void {
  if (!api?.propagation) throw new TypeError('the second argument must be the module @opentelemetry/api')
  if (instrumented.has(client)) return
  instrumented.add(client)
  client.aroundEnqueue.unshift((message, next) =>
    inSpan(api, 'send', message, api.context.active(), async (span) => {
      api.propagation.inject(api.context.active(), message.headers)
      const { id } = await next()
      if (id) span.setAttribute('messaging.message.id', id)
    }),
  )
  client.aroundJob.unshift((message, next) =>
    inSpan(api, 'process', message, api.propagation.extract(api.context.active(), message.headers), async (span) => {
      span.setAttribute('messaging.message.id', message.id)
      await next()
    }),
  )
}

async function inSpan(
  api: Api,
  operation: 'send' | 'process',
  { queue, headers }: { queue?: string; headers: Record<string, string> },
  parent: unknown,
  work: (span: Span) => Promise<void>,
): Promise<void> {
  const attributes = {
    'messaging.system': 'plimsoll',
    'messaging.operation.name': operation,
    'messaging.operation.type': operation,
    'messaging.destination.name': queue,
    'plimsoll.job': headers.job,
  }
  const kind = operation === 'send' ? api.SpanKind.PRODUCER : api.SpanKind.CONSUMER
  const span = api.trace.getTracer('plimsoll-client').startSpan(`${operation} ${queue}`, { kind, attributes }, parent)
  try {
    await api.context.with(api.trace.setSpan(parent, span), () => work(span))
  } catch (error) {
    if (error instanceof Hold) throw error
    span.recordException(isError(error) ? error : describe(error))
    span.setAttribute('error.type', isError(error) ? error.name : '_OTHER')
    span.setStatus({ code: api.SpanStatusCode.ERROR, message: describe(error) })
    throw error
  } finally {
    span.end()
  }
}
