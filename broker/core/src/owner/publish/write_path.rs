//! Which log a publish goes to: its queue's own, or its shard's. Pure.

use crate::bounds;
use std::time::Duration;

/// How long evidence counts. A change of the way costs each queue a sync, so it must be rare.
pub(super) const WINDOW: Duration = Duration::from_secs(1);

/// Tells whether the queues of a shard would gain by sharing syncs.
#[derive(Debug, Default)]
pub(super) struct Overlaps {
    window_ends: Duration,
    publishes: u64,
    overlaps: u64,
    frequent_until: Duration,
}

impl Overlaps {
    /// Counts a publish. It `overlaps` if one to another queue is waiting for the disk.
    pub(super) fn count(&mut self, overlaps: bool, now: Duration) {
        if now >= self.window_ends {
            (self.window_ends, self.publishes, self.overlaps) = (now + WINDOW, 0, 0);
        }
        self.publishes += 1;
        self.overlaps += u64::from(overlaps);
        if self.overlaps >= bounds::overlaps_min().max(self.publishes / 4) {
            self.frequent_until = self.window_ends + WINDOW;
        }
    }

    pub(super) fn are_frequent(&self, now: Duration) -> bool {
        now < self.frequent_until
    }
}

/// What is known of a publish and the bands that it goes to.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Facts {
    pub(super) wants_shard: bool,
    /// A band has messages in the shard's log.
    pub(super) has_unmoved: bool,
    /// A band without such messages has records in its own log that may or may not become durable.
    pub(super) own_in_doubt: bool,
    /// The shard's log has failed, and may hold messages that it does not show.
    pub(super) shard_in_doubt: bool,
    /// Publishes to the queue are waiting for the disk.
    pub(super) in_flight: bool,
    /// An append is waiting for the shard's log, and none may pass it.
    pub(super) shard_is_busy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePath {
    Own,
    Shard,
    WaitForShard,
    WaitForPublishes,
    /// Its bands' unmoved messages must be moved first.
    WaitForMove,
    Refuse,
}

/// A band changes its way only when the other log can give none of its offsets to a message any more.
pub(super) const fn choose_path(facts: Facts) -> WritePath {
    match facts {
        Facts { wants_shard: true, own_in_doubt: false, shard_is_busy: false, .. } => {
            WritePath::Shard
        }
        Facts { wants_shard: true, own_in_doubt: false, .. } => WritePath::WaitForShard,
        Facts { wants_shard: true, in_flight: true, .. } => WritePath::WaitForPublishes,
        Facts { has_unmoved: true, .. } => WritePath::WaitForMove,
        Facts { shard_in_doubt: true, .. } => WritePath::Refuse,
        Facts { .. } => WritePath::Own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_offset_is_given_out_by_both_logs() {
        for bits in 0..64 {
            let [wants_shard, has_unmoved, own_in_doubt, shard_in_doubt, in_flight, shard_is_busy] =
                std::array::from_fn(|bit| bits >> bit & 1 == 1);
            let facts = Facts {
                wants_shard,
                has_unmoved,
                own_in_doubt,
                shard_in_doubt,
                in_flight,
                shard_is_busy,
            };
            let is_right = match choose_path(facts) {
                WritePath::Own => !has_unmoved && !shard_in_doubt,
                WritePath::Shard => wants_shard && !own_in_doubt && !shard_is_busy,
                // Something must end the wait.
                WritePath::WaitForShard => shard_is_busy,
                WritePath::WaitForPublishes => in_flight,
                WritePath::WaitForMove => has_unmoved,
                WritePath::Refuse => shard_in_doubt,
            };
            assert!(is_right, "{facts:?}");
        }
    }

    #[test]
    fn a_hot_queue_beside_quiet_ones_does_not_share() {
        let after = |publishes: u64, every: u64| {
            let mut seen = Overlaps::default();
            (0..publishes).for_each(|nth| seen.count(nth % every == 0, Duration::ZERO));
            seen
        };
        assert!(!after(10_000, 10).are_frequent(Duration::ZERO));
        assert!(!after(15, 1).are_frequent(Duration::ZERO));
        assert!(after(100, 2).are_frequent(WINDOW));
        assert!(!after(100, 2).are_frequent(2 * WINDOW));
    }
}
