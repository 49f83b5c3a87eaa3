//! Messages that were dead and are gone: moved to another queue, purged, or trimmed. Their idempotency keys count no more, so that
//! publishing one again by hand is not taken for a duplicate.
//!
//! A message's key is in its record, and a start takes it for one that counts. So these are remembered as long as keys are, and
//! are part of snapshots. Version 0.1.0 cannot read that part, so those of queues without keys are forgotten before a snapshot.

use crate::api::{QueueId, Seq};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// So many are always remembered. The keys of those that are forgotten count again, until their time is over.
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
    }

    /// Forgets those from before `from_ms`.
    pub(super) fn expire(&mut self, from_ms: u64) {
        let is_over = |(since, ..): &(u64, QueueId, Seq)| *since < from_ms;
        while self.order.front().is_some_and(is_over) {
            let oldest = self.order.pop_front();
            oldest.map(|(_, queue, seq)| self.all.remove(&(queue, seq)));
        }
    }

    /// Forgets those whose keys are not remembered, and the oldest of the tenants that have the most.
    #[cold]
    fn trim<T: Ord>(&mut self, sharers: &BTreeMap<(QueueId, Seq), T>) {
        let mut used = BTreeMap::<_, usize>::new();
        sharers.values().for_each(|of| *used.entry(of).or_default() += 1);
        let kept = crate::share::level(used.values().copied(), BURIED_MAX);
        self.order.retain(|&(_, queue, seq)| {
            let newer = sharers.get(&(queue, seq)).and_then(|of| used.get_mut(of));
            let stays = newer.is_some_and(|newer| {
                *newer = newer.saturating_sub(1);
                *newer < kept
            });
            if !stays {
                self.all.remove(&(queue, seq));
            }
            stays
        });
    }

    /// It has an entry again. Its place in the order stays, and counts for nothing.
    pub(super) fn remove(&mut self, queue: QueueId, seq: Seq) {
        self.all.remove(&(queue, seq));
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
        self.order.iter().map(|(_, queue, seq)| (*queue, *seq)).filter(|one| self.all.contains(one))
    }
}

impl super::Shard {
    /// `sharers` tells whose they are. That looks at all keys, so it waits until there are a quarter too many.
    pub(crate) fn trim_buried<T: Ord>(
        &mut self,
        sharers: impl FnOnce(&BTreeSet<(QueueId, Seq)>) -> BTreeMap<(QueueId, Seq), T>,
    ) {
        if self.buried.len() > BURIED_MAX + BURIED_MAX / 4 {
            self.buried.trim(&sharers(&self.buried.all));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn they_are_remembered_as_long_as_keys_and_the_largest_tenant_loses_its_oldest() {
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
        buried.trim(&buried.iter().map(|of| (of, of.0)).collect());
        assert_eq!((buried.order.len(), buried.all.len()), (BURIED_MAX, BURIED_MAX));
        assert!(buried.contains(one, Seq(6)) && !buried.contains(other, Seq(0)));
    }
}
