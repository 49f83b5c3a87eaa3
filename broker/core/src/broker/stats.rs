//! The counters of all shards, added up.

use super::Broker;
use std::sync::atomic::Ordering;

/// What the broker did since its start, in numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerStats {
    /// Queues.
    pub queues: u64,
    /// Confirmed publishes.
    pub published: u64,
    /// Duplicates answered from their key.
    pub duplicates: u64,
    /// Publishes refused because a queue was full.
    pub queue_full: u64,
    /// Deliveries.
    pub delivered: u64,
    /// Deliveries undone before their handoff.
    pub undone: u64,
    /// Acks that finished a message.
    pub acked: u64,
    /// Failed attempts: deliveries that were given back with a nack.
    pub nacked: u64,
    /// Leases that ended.
    pub expired: u64,
    /// Messages whose time to live was over before they were done.
    pub outlived: u64,
    /// Messages that died: given up, rejected, or kept as dead when they expired or were dropped.
    pub dead: u64,
    /// Messages dropped to make room for newer ones.
    pub dropped: u64,
    /// Dead messages that went because there were too many.
    pub dead_trimmed: u64,
    /// Messages in flight now.
    pub in_flight: u64,
    /// Idempotency keys held now, and those that left before their time for want of room.
    pub marks: u64,
    /// See `marks`.
    pub marks_dropped: u64,
    /// Messages that an `on_enqueue` script got.
    pub script_runs: u64,
    /// Those that it failed on.
    pub script_failures: u64,
    /// How often a shard was loaded again because its event log failed.
    pub reloads: u64,
    /// Messages that were published to a shard's log.
    pub shard_log_published: u64,
    /// Messages that were moved from there to their queue's log, and so written twice.
    pub shard_log_moved: u64,
    /// Messages that were finished there, so that only a stub was moved.
    pub shard_log_finished: u64,
    /// How often `adaptive_prefetch` reduced what a consumer may have in flight.
    pub prefetch_reductions: u64,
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
            sum.shard_log_published += tally.shared;
            sum.shard_log_moved += tally.moved;
            sum.shard_log_finished += tally.stubs;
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
        }
        sum
    }

    /// Deaths, without those by which a delay queue passes its messages on.
    pub(crate) fn given_up(&self) -> u64 {
        let tallies = self.inner.owners.all.iter().map(|owner| *owner.tally.lock());
        tallies.map(|tally| tally.all.dead.saturating_sub(tally.delays_ended)).sum()
    }

    /// Apart from [`BrokerStats`], where a new field would break its users' literals.
    pub(crate) fn snapshots(&self) -> u64 {
        self.inner.owners.all.iter().map(|owner| owner.tally.lock().snapshots).sum()
    }
}
