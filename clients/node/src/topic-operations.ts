// How topics and subscriptions are declared.

import { PlimsollError } from './errors.js'
import { hasCode, Operations, type Shared } from './operations.js'
import type { Poll } from './pool.js'
import type { Fields } from './values.js'

// The broker has these settings inside the one that is named for the kind.
const INNER = { topic: ['retention_ms', 'retention_bytes', 'when_disk_low'], subscription: ['start', 'when_behind'] }

/** Those of a topic, or with `topic` those of a subscription. */
export class TopicOperations extends Operations {
  override readonly kind: keyof typeof INNER

  constructor(
    shared: Shared,
    name: string,
    settings: Fields,
    private readonly topic?: Operations,
  ) {
    super(shared, name, topic ? { subscription: { topic: topic.name } } : { topic: {} }, settings)
    this.kind = topic ? 'subscription' : 'topic'
  }

  override nested(settings: Fields): Fields {
    const outer = { ...settings }
    for (const name of INNER[this.kind].filter((name) => name in settings)) {
      outer[this.kind] = { ...(outer[this.kind] as Fields), [name]: settings[name] }
      delete outer[name]
    }
    return outer
  }

  protected override async put(named: Fields, poll?: Poll): Promise<Fields> {
    const current = await super.put(named, poll).catch(async (error) => {
      // Only now, because the token of a worker need not cover the topic.
      if (!this.topic || !hasCode(error, 'INVALID_REQUEST')) throw error
      await this.topic.createIfMissing(poll)
      return super.put(named, poll)
    })
    const inner = current[this.kind] as Fields | undefined
    if (inner && inner.topic === this.topic?.name) return current
    const wanted = this.topic ? `a subscription of ${JSON.stringify(this.topic.name)}` : 'a topic'
    throw new PlimsollError('QUEUE_EXISTS', `queue ${JSON.stringify(this.name)} exists, and is not ${wanted}`, 409)
  }

  protected override logDifferences(shown: Fields): void {
    // The start counts only at creation.
    super.logDifferences({ ...shown, ...(shown[this.kind] as Fields), start: this.settings.start })
  }
}
