// A message as a handler gets it.

/** Where and why a message died before it came to a dead-letter queue. */
export interface DeadLetter {
  queue: string
  id: string
  reason: string
  attempts: number
  error: string | null
}

/** One delivery of a message. */
export interface Message {
  id: string
  payload: Uint8Array
  /** The number of deliveries, including this one. */
  attempts: number
  headers: Record<string, string>
  contentType: string | null
  correlationId: string | null
  priority: number
  fairnessKey: string | null
  /** What the queue's script computed. */
  attributes: Record<string, string>
  publishedMs: number
  deadLetter: DeadLetter | null
  /** Aborted when the lease is no longer extended, or the handler has timed out. Another worker may get the message. */
  leaseLost: AbortSignal
  /** Aborted when the worker is asked to stop. Only a message that a test has made by hand lacks this and `queue`. */
  stopping?: AbortSignal
  /** The name of its queue. */
  queue?: string
  /** Decodes the payload as UTF-8. */
  text(): string
  /** Parses the payload as JSON. */
  json(): unknown
}

/** A message as the broker sends it. */
export type Delivery = ({ payload: string } | { payload_base64: string }) & {
  id: string
  receipt: string
  lease_ms: number
  attempts: number
  headers: Record<string, string>
  content_type: string | null
  correlation_id: string | null
  priority: number
  fairness_key?: string
  attributes?: Record<string, string>
  published_ms: number
  dead_letter?: DeadLetter
}

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export function readMessage(delivery: Delivery, queue: string, lease: Record<'lost' | 'stopping', AbortController>): Message {
  let lost: AbortSignal | undefined
  const payload = 'payload' in delivery ? Buffer.from(delivery.payload) : Buffer.from(delivery.payload_base64, 'base64')
  return {
    id: delivery.id,
    queue,
    payload,
    attempts: delivery.attempts ?? 0,
    headers: delivery.headers,
    contentType: delivery.content_type,
    correlationId: delivery.correlation_id,
    priority: delivery.priority,
    fairnessKey: delivery.fairness_key ?? null,
    attributes: delivery.attributes ?? {},
    publishedMs: delivery.published_ms,
    deadLetter: delivery.dead_letter ?? null,
    // Most handlers never look, and a signal is costly to make.
    get leaseLost() {
      return lost ?? lease.lost.signal
    },
    set leaseLost(signal) {
      lost = signal
    },
    get stopping() {
      return lease.stopping.signal
    },
    text: () => utf8.decode(payload),
    json: () => JSON.parse(utf8.decode(payload)),
  }
}
