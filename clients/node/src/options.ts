// The options of calls, and how a message is written for the broker.

import { randomUUID } from 'node:crypto'
import { types } from 'node:util'
import { refuseUnknown } from './errors.js'
import { type KeyPart, type Throttle, writeThrottle } from './throttle.js'
import { camelCase, type Fields, requestFields, toJson, wellFormed } from './values.js'

export type Payload = string | Uint8Array

export interface QueueSettings {
  maxAttempts?: number
  leaseMs?: number
  maxQueueDepth?: number
  maxDelayed?: number
  maxInFlight?: number
  maxMessages?: number
  maxBytes?: number
  overflow?: 'reject' | 'drop_oldest'
  retryDelayMs?: number
  retryDelayMaxMs?: number
  messageTtlMs?: number
  deadLetterExpired?: boolean
  delivery?: 'committed' | 'fast'
  dataDir?: number
  maxDead?: number
  deadLetterQueue?: string
  onEnqueue?: string
  fairnessWeights?: Record<string, number>
  orderingKey?: KeyPart[]
  whenOrderingKeyMissing?: 'reject' | 'unordered'
  uniqueKey?: KeyPart[]
  whenDuplicate?: 'keep' | 'replace' | 'debounce'
  maxInFlightPerKey?: number
  concurrencyKey?: KeyPart[]
  resultRetentionMs?: number
  tenantFairness?: boolean
  adaptivePrefetch?: boolean
  delayHeader?: string
  maxReady?: number
  maxReadyBytes?: number
  deadLetterDropped?: boolean
  /** The largest payload, 32 KiB to 32 MiB; 256 KiB by default. */
  maxPayloadBytes?: number
  groups?: boolean
  /** Only for a subscription. */
  whenBehind?: 'hold' | 'skip'
  throttles?: (Throttle & { only?: { header: string; is: string[] } })[]
  webhook?: {
    sender?: 'github' | 'stripe' | 'slack' | 'standard'
    secret?: string
    previousSecret?: string | null
    headers?: string[]
    perSecond?: number
    toleranceMs?: number
    rememberMs?: number | null
  }
}

export interface TopicSettings extends Pick<QueueSettings, 'dataDir' | 'onEnqueue' | 'maxPayloadBytes' | 'webhook'> {
  /** 7 days by default, and 0 for no limit. */
  retentionMs?: number
  retentionBytes?: number
  whenDiskLow?: 'keep' | 'shrink'
}

export interface PublishOptions {
  /** The idempotency key; a random one by default. All tries carry it, so the message is stored once. */
  key?: string
  headers?: Record<string, string>
  contentType?: string
  correlationId?: string
  priority?: number
  ttlMs?: number
  delayMs?: number
  /** When the message becomes ready, in place of `delayMs`. */
  at?: Date
  fairnessKey?: string
}

/** A message that is on the broker's disk. */
export interface Published {
  id: string
  /** Whether an earlier publish or try with the same key had stored it, or an unfinished message has its unique key. */
  duplicate: boolean
}

/** A message as a line of JSON, which carries any text and any content type. HTTP headers do not. */
export interface Line {
  text: string
  key: string
  isKeyGiven: boolean
  isDelayed: boolean
  /** A job that needs UNIQUE_HEADER in its queue's unique key. */
  isUnique?: boolean
  /** Each role in a group meets other limits, so it has its own batcher. */
  role?: 'member' | 'last step'
  /** Makes the last changes. */
  afterHooks?: (line: Line) => Line
  /** Called if another call has stored the message. */
  onRepeat?: () => void
}

const PUBLISH_OPTIONS = new Set(['key', 'headers', 'contentType', 'correlationId', 'priority', 'ttlMs', 'delayMs', 'at', 'fairnessKey'])

export const UNIQUE_HEADER = 'plimsoll-unique'

/** Whether one of these headers is a part of a key. */
export function hasHeader(key: unknown, ...names: string[]): boolean {
  return Array.isArray(key) && (key as { header?: string }[]).some(({ header = '' }) => names.includes(header))
}

export function writeSettings(settings: object): Fields {
  const fields = requestFields(settings)
  if (Array.isArray(fields.throttles)) {
    fields.throttles = fields.throttles.map(({ only, ...throttle }) => ({ ...writeThrottle(throttle), only }))
  }
  return fields
}

/** Those of a topic or a subscription come beside the others, as a program gives them. */
export function readSettings({ topic, subscription, ...settings }: Fields): Fields {
  Object.assign(settings, topic, subscription)
  if (settings.webhook) settings.webhook = camelCase(settings.webhook)
  if (Array.isArray(settings.throttles)) {
    settings.throttles = settings.throttles.map((throttle) => camelCase({ ...throttle, limits: throttle.limits.map(camelCase) }))
  }
  return camelCase(settings)
}

export function writeLine(payload: Payload, options: PublishOptions): Line {
  if (typeof payload !== 'string' && !(payload instanceof Uint8Array)) {
    throw new TypeError('the payload must be a string or a Uint8Array; use publishJson for other values')
  }
  const { key, headers, contentType, correlationId, priority, ttlMs, delayMs, at, fairnessKey } = options
  for (const name of Object.keys(options)) if (!PUBLISH_OPTIONS.has(name)) refuseUnknown({ [name]: (options as Fields)[name] })
  const fields = requestFields({ headers, contentType, correlationId, priority, ttlMs, delayMs: delay(delayMs, at), fairnessKey })
  const idempotencyKey = (fields.idempotency_key = key ?? randomUUID())
  if (typeof payload === 'string') wellFormed(payload, 'the payload')
  // JSON would make control characters six times as long.
  if (typeof payload === 'string' && !/\p{Cc}/u.test(payload)) fields.payload = payload
  else fields.payload_base64 = Buffer.from(payload).toString('base64')
  return { text: JSON.stringify(fields), key: idempotencyKey, isKeyGiven: key != null, isDelayed: Boolean(fields.delay_ms) }
}

export function writeJsonLine(value: unknown, options: PublishOptions): Line {
  return writeLine(toJson(value), { contentType: 'application/json', ...options })
}

export function writeLines(messages: Iterable<Payload | [Payload, PublishOptions]>, options: PublishOptions): Line[] {
  if (typeof messages === 'string' || !messages?.[Symbol.iterator]) throw new TypeError('publishAll needs a list of payloads')
  refuseSharedKey(options)
  return Array.from(messages, (one) => (Array.isArray(one) ? writeLine(one[0], { ...options, ...one[1] }) : writeLine(one, options)))
}

export function refuseSharedKey({ key }: PublishOptions): void {
  if (key != null) throw new TypeError('one key cannot stand for many messages')
}

function delay(delayMs?: number, at?: Date): number | undefined {
  if (at == null) return delayMs
  if (delayMs != null) throw new TypeError('give either at or delayMs')
  if (!types.isDate(at) || Number.isNaN(at.getTime())) throw new TypeError('at must be a valid Date')
  return Math.max(at.getTime() - Date.now(), 0) || undefined
}
