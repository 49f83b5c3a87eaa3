//! The counters of all shards, added up.

use super::Broker;
use serde::{Deserialize, Serialize};
use std::sync::atomic::Ordering;

/// Counts since the broker's start, unless a field says *now*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct BrokerStats {
    /// Queues now.
    pub queues: u64,
    /// Confirmed publishes.
    pub published: u64,
    /// Publishes that were already stored under the same key.
    pub duplicates: u64,
    /// Publishes refused because a queue was full.
    pub queue_full: u64,
    pub delivered: u64,
    /// Deliveries that never reached their consumer.
    pub undone: u64,
    pub acked: u64,
    /// Failed attempts: deliveries that were given back with a nack.
    pub nacked: u64,
    /// Leases that ended.
    pub expired: u64,
    /// Messages that expired.
    pub outlived: u64,
    /// Messages that died.
    pub dead: u64,
    /// Messages dropped to make room for newer ones.
    pub dropped: u64,
    /// Dead messages deleted because there were more than `max_dead`.
    pub dead_trimmed: u64,
    /// Messages in flight now.
    pub in_flight: u64,
    /// Idempotency keys remembered now.
    pub marks: u64,
    /// Idempotency keys forgotten early for lack of room.
    pub marks_dropped: u64,
    /// How often a shard was loaded again because its event log failed.
    pub reloads: u64,
    // The rest is shown only as metrics.
    /// Messages that an `on_enqueue` script got.
    #[serde(skip)]
    pub script_runs: u64,
    /// Those that it failed on.
    #[serde(skip)]
    pub script_failures: u64,
    /// How often `adaptive_prefetch` reduced what a consumer may have in flight.
    #[serde(skip)]
    pub prefetch_reductions: u64,
    /// Deaths, without those by which a delay queue passes its messages on.
    #[serde(skip)]
    pub given_up: u64,
    /// Snapshots that shards began to write.
    #[serde(skip)]
    pub snapshots: u64,
}

#[doc(hidden)]
impl Broker {
    /// Numbers. Reads memory only.
    #[must_use]
    pub fn stats(&self) -> BrokerStats {
        let mut sum = BrokerStats {
            queues: self.inner.registry.len() as u64,
            in_flight: self.inner.activity.in_flight.load(Ordering::Relaxed),
            script_runs: self.inner.registry.scripts.runs.load(Ordering::Relaxed),
            script_failures: self.inner.registry.scripts.failures.load(Ordering::Relaxed),
            ..BrokerStats::default()
        };
        for owner in &self.inner.owners.all {
            let tally = *owner.tally.lock();
            sum.published += tally.all.published;
            sum.duplicates += tally.duplicates;
            sum.queue_full += tally.queue_full;
            sum.delivered += tally.all.delivered;
            sum.undone += tally.undone;
            sum.acked += tally.all.acked;
            sum.nacked += tally.all.nacked;
            sum.expired += tally.all.expired;
            sum.outlived += tally.all.outlived;
            sum.dead += tally.all.dead;
            sum.dropped += tally.all.dropped;
            sum.dead_trimmed += tally.all.dead_trimmed;
            sum.marks += tally.marks;
            sum.marks_dropped += tally.marks_dropped;
            sum.reloads += tally.reloads;
            sum.prefetch_reductions += tally.prefetch_reductions;
            sum.given_up += tally.all.dead.saturating_sub(tally.delays_ended);
            sum.snapshots += tally.snapshots;
        }
        sum
    }
}
