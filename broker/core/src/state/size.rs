//! About how large a shard's smallest snapshot is, from counts alone. Each snapshot that is made shows what this misses.

use super::{Queue, Shard};
use crate::api::QueueSettings;

/// Bytes of a queue or a lane, and of a message that waits for another delivery.
const QUEUE: u64 = 16;
const ENTRY: u64 = 12;
/// What a lease, a death or a copy adds to an entry, and what the delay of a first delivery does.
const MORE: u64 = 9;
const DELAY: u64 = 18;
/// A queue's balance.
const BALANCE: u64 = 24;
/// The summary of a page of dead messages.
const PAGE: u64 = 56;
/// An erasure, with its share of an item.
const ERASURE: u64 = 14;
/// A throttle's bucket, or a hold on one.
const BUCKET: u64 = 44;
/// About what a record adds to the bytes of its message.
const RECORD: u64 = 64;
/// So few entries of a queue do not matter when the reserve is low.
const FEW: u64 = 1_000;
/// The reserve has room for so many more retries of each queue with a backlog.
pub(super) const RETRIES_RESERVED: u64 = 100_000;
/// And for so many more buckets of each of its throttles. Beyond them, snapshots on a full disk merge buckets.
const BUCKETS_RESERVED: u64 = 100_000;
/// And for so many dead messages of a queue without `max_dead`. Pages have the others.
const DEAD_RESERVED: u64 = 10_000;
/// And for the pages of so many more.
const PAGED_RESERVED: u64 = 1_000_000;
/// A message's row in a page, with its share of the page's summary in snapshots.
const PAGE_ROW: u64 = 14;

/// The most messages that are dead or in flight.
fn larger_entries(settings: &QueueSettings) -> u64 {
    let dead = if settings.max_dead == 0 { DEAD_RESERVED } else { settings.max_dead };
    dead.min(u32::MAX.into()) + u64::from(settings.max_in_flight)
}

/// What a backlog can add to snapshots under new settings, and could not under the old ones.
pub(crate) fn growth(old: &QueueSettings, new: &QueueSettings) -> u64 {
    (ENTRY + MORE) * larger_entries(new).saturating_sub(larger_entries(old))
}

/// What a new backlog of so many messages can add to snapshots.
pub(crate) fn backlog_growth(settings: &QueueSettings, messages: u64) -> u64 {
    let larger = larger_entries(settings);
    ENTRY * messages.min(larger + RETRIES_RESERVED) + MORE * messages.min(larger)
}

impl Queue {
    /// Sessions mostly declare the same ones.
    fn keyed_throttles(&self) -> u64 {
        let declared = self
            .sets()
            .values()
            .map(|set| set.throttles.iter().filter(|of| !of.key.is_empty()).count());
        let own = self.settings.throttles.iter().filter(|of| !of.key.is_empty()).count();
        (own + declared.max().unwrap_or(0)) as u64
    }

    /// The messages that wait for their first delivery. A topic delivers nothing.
    fn undelivered(&self) -> u64 {
        let bands = self.bands.values().filter(|_| self.settings.topic.is_none());
        bands.map(super::BandState::fresh).fold(0, u64::saturating_add)
    }

    /// Of the pages if its whole backlog died. The first messages pay with their room for retries.
    fn page_bytes(&self) -> u64 {
        let paged = if self.settings.max_dead == 0 { self.undelivered() } else { 0 };
        PAGE_ROW * paged.saturating_sub(RETRIES_RESERVED).min(PAGED_RESERVED)
    }

    /// Now, and what its backlog can add if a bucket takes so much.
    fn snapshot_size(&self, bucket: u64) -> (u64, u64) {
        let (index, entries) = (&self.index, self.tracked.len() as u64);
        let now = QUEUE * (1 + self.bands.len() as u64)
            + BALANCE * (u64::from(!self.bands.is_empty()) + u64::from(self.is_positioned()))
            + ENTRY * entries
            + super::held_keys::KEY_STORED * self.held_keys.len() as u64
            + PAGE * self.pages.len() as u64
            + self.groups.as_ref().map_or(0, |of| of.snapshot_bytes())
            + MORE * (index.in_flight + (index.dead.len() + self.relocated.len()) as u64)
            + DELAY * (index.delayed.len() as u64).saturating_sub(index.retries);
        let (fresh, larger) = (self.undelivered(), larger_entries(&self.settings));
        let coming = fresh.min(larger.saturating_add(RETRIES_RESERVED));
        // Each message may have a key of its own, whose bucket outlives it.
        (
            now,
            ENTRY * coming
                + bucket * self.keyed_throttles() * fresh.min(BUCKETS_RESERVED)
                + MORE * larger.min(coming + entries),
        )
    }

    /// How many messages can be delivered without adding much to snapshots. Those that were given back have their entries.
    pub(crate) fn deliveries_without_growth(&self) -> u64 {
        if self.keyed_throttles() > 0 {
            0
        } else if self.index.retries + (self.index.dead.len() as u64) < FEW {
            u64::MAX
        } else {
            self.index.redeliveries.len() as u64
        }
    }
}

impl Shard {
    /// About the bytes of a snapshot and of one record for each unfinished message.
    #[must_use]
    pub fn needed_bytes(&self) -> u64 {
        // A topic's log has the messages of its subscriptions.
        let with_logs = self.queues.values().filter(|queue| queue.settings.subscription.is_none());
        let records = with_logs.map(|queue| {
            let fresh = queue.bands.values().map(super::BandState::fresh);
            let count = fresh
                .chain([queue.pages.count])
                .fold(queue.tracked.len() as u64, u64::saturating_add);
            queue.bytes().saturating_add(RECORD.saturating_mul(count))
        });
        records.fold(self.snapshot_size().0, u64::saturating_add)
    }

    /// Bytes of the pages of dead messages that its backlog can add.
    pub(crate) fn page_bytes(&self) -> u64 {
        self.queues.values().map(|queue| queue.page_bytes()).sum()
    }

    /// Bytes of its smallest snapshot now, and what its backlog can add to that.
    pub(crate) fn snapshot_size(&self) -> (u64, u64) {
        let bucket = if self.history.is_merged { 0 } else { BUCKET };
        let own = self.schedule_bytes as u64
            + bucket * self.history.len() as u64
            + ERASURE * self.erasures.len() as u64
            + MORE * self.buried.len() as u64;
        self.queues
            .values()
            .map(|queue| queue.snapshot_size(bucket))
            .fold((own, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Band, QueueId, Seq};
    use plimsoll::Offset;

    #[test]
    fn a_throttled_backlog_claims_no_more_once_it_is_long() {
        let settings = serde_json::from_str(
            r#"{"throttles":[{"name":"api","key":[{"header":"c"}],"limits":[{"count":1,"per_ms":1000}]}]}"#,
        );
        let settings: QueueSettings = settings.unwrap();
        let claim = |messages| {
            let mut shard = Shard::new();
            shard.add(QueueId(1), &settings);
            let mut queue = shard.queue_mut(QueueId(1)).unwrap();
            queue.confirmed(Band::DEFAULT, Offset(messages), messages, Seq(messages + 1));
            drop(queue);
            shard.snapshot_size().1
        };
        assert!(claim(50_000) > BUCKET * 50_000);
        assert_eq!(claim(10_000_000), claim(1_000_000));
    }
}
