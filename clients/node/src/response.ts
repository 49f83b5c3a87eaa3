// Turns a response into a result or an error.

import { PlimsollError } from './errors.js'

/** Returns `field` of a successful response. Throws a PlimsollError for any other response. */
export function readResponse(status: number, retryAfter: string, body: string, field: string): unknown {
  let fields
  try {
    fields = JSON.parse(body) ?? {}
  } catch {
    fields = {}
  }
  if ((status === 200 || status === 201) && fields[field] !== undefined) return fields[field]

  let error
  if (typeof fields.code === 'string' && typeof fields.message === 'string') {
    error = new PlimsollError(fields.code, fields.message, status)
    error.outcomeUnknown = status >= 500 && status !== 503
    error.retryAfterMs = fields.retry_after_ms
    error.requestId = fields.request_id
    error.details = fields.details ?? {}
  } else {
    const text = JSON.stringify(body.slice(0, 200))
    error = new PlimsollError('UNEXPECTED_RESPONSE', `this response is not from a broker: ${status} ${text}`, status)
    // A proxy may have passed the request on before it failed.
    error.outcomeUnknown = status < 300 || status >= 500
  }
  if (/^\d+$/.test(retryAfter)) error.retryAfterMs ??= Number(retryAfter) * 1_000
  throw error
}
