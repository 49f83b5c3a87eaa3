//! Messages that were dead and are gone: moved to another queue, purged, or trimmed. Their idempotency keys count no more, so that
//! publishing one again by hand is not taken for a duplicate.
//!
//! A message's key is in its record, and a start takes it for one that counts. So these are remembered as long as keys are, and
//! are part of snapshots. Version 0.1.0 cannot read that part, so those of queues without keys are forgotten before a snapshot.

use crate::api::{QueueId, Seq};
use std::collections::{BTreeSet, VecDeque};

/// The most that are remembered. When there are more, the keys of the oldest count again, until their time is over.
pub(super) const BURIED_MAX: usize = 65_536;

/// Those of a shard.
#[derive(Debug, Default)]
pub(super) struct Buried {
    /// Since when, in the boot clock's milliseconds, the oldest first.
    order: VecDeque<(u64, QueueId, Seq)>,
    all: BTreeSet<(QueueId, Seq)>,
}

impl Buried {
    /// A message that was dead is gone since now.
    pub(super) fn add(&mut self, now_ms: u64, queue: QueueId, seq: Seq) {
        if self.all.insert((queue, seq)) {
            self.order.push_back((now_ms, queue, seq));
        }
        // Only the owner knows how long keys count. It has the old ones forgotten before each snapshot.
        self.expire(0);
    }

    /// Forgets those from before `from_ms`, and those that are too many.
    pub(super) fn expire(&mut self, from_ms: u64) {
        let is_over = |(since, ..): &(u64, QueueId, Seq)| *since < from_ms;
        while self.order.front().is_some_and(is_over) || self.order.len() > BURIED_MAX {
            let oldest = self.order.pop_front();
            oldest.map(|(_, queue, seq)| self.all.remove(&(queue, seq)));
        }
    }

    pub(super) fn contains(&self, queue: QueueId, seq: Seq) -> bool {
        self.all.contains(&(queue, seq))
    }

    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.retain(|of| of != queue);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(QueueId) -> bool) {
        self.order.retain(|(_, of, _)| keep(*of));
        self.all.retain(|(of, _)| keep(*of));
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// The oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (QueueId, Seq)> {
        self.order.iter().map(|(_, queue, seq)| (*queue, *seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_remembered_as_long_as_keys_and_the_oldest_leave_first() {
        let mut buried = Buried::default();
        let (one, other) = (QueueId(1), QueueId(2));
        buried.add(1_000, one, Seq(5));
        buried.add(2_000, other, Seq(5));
        buried.expire(1_000);
        assert!(buried.contains(one, Seq(5)) && !buried.contains(one, Seq(6)));
        buried.add(2_001, one, Seq(6));
        buried.expire(1_001);
        assert_eq!(buried.iter().collect::<Vec<_>>(), [(other, Seq(5)), (one, Seq(6))]);
        buried.remove_queue(other);
        assert!(!buried.contains(other, Seq(5)) && buried.contains(one, Seq(6)));
        for seq in 0..BURIED_MAX as u64 {
            buried.add(2_001, other, Seq(seq));
        }
        assert_eq!((buried.order.len(), buried.all.len()), (BURIED_MAX, BURIED_MAX));
        assert!(!buried.contains(one, Seq(6)) && buried.contains(other, Seq(0)));
    }
}
