//! Whose outcomes stay when the budget is used up, so that one tenant cannot push out those of the others.

use super::Entry;
use crate::api::QueueId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;

/// Says whose a queue is.
pub(crate) trait Prefixes: Debug + Send + Sync {
    fn prefix_of(&self, queue: QueueId) -> Option<String>;
}

#[derive(Debug, Default)]
pub(super) struct Shares {
    pub(super) prefixes: Option<Arc<dyn Prefixes>>,
    /// All others are spared, also those that have come with a shard since the count.
    pub(super) large: BTreeSet<QueueId>,
    /// They are counted again after so many more bytes have left or been spared.
    pub(super) valid_bytes: usize,
}

impl Shares {
    /// Spares the prefixes with less than half of an equal share. Their entries are written again, at most half of the budget.
    pub(super) fn count<'a>(&mut self, entries: impl Iterator<Item = &'a Entry>, max: usize) {
        let mut queues = BTreeMap::<_, usize>::new();
        entries.for_each(|of| *queues.entry(of.outcome.queue).or_default() += of.bytes());
        let mut all = BTreeMap::<_, (usize, Vec<_>)>::new();
        for (queue, bytes) in queues {
            let own =
                all.entry(self.prefixes.as_ref().and_then(|of| of.prefix_of(queue))).or_default();
            own.0 += bytes;
            own.1.push(queue);
        }
        let least = max / 2 / all.len().max(1);
        self.large.clear();
        self.large.extend(all.into_values().filter(|of| of.0 > least).flat_map(|of| of.1));
        self.valid_bytes = max / 8;
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Kept, State, kept::tests::entry};
    use super::*;
    use crate::api::Seq;

    #[derive(Debug)]
    struct FirstIsQuiet;

    impl Prefixes for FirstIsQuiet {
        fn prefix_of(&self, queue: QueueId) -> Option<String> {
            Some(if queue.0 == 1 { "quiet" } else { "noisy" }.into())
        }
    }

    #[test]
    fn a_tenant_with_many_queues_pushes_out_only_its_own_in_the_same_log_or_another() {
        for noisy_shard in [0, 1] {
            let mut state = State { kept: Kept::new(100_000), ..State::default() };
            state.shares.prefixes = Some(Arc::new(FirstIsQuiet));
            let now = entry(0, 9).life.since;
            for seq in 0..1_000 {
                let mut one = entry(seq, 9);
                one.outcome.queue = QueueId(if seq < 25 { 1 } else { seq });
                state.shards.entry(if seq < 25 { 0 } else { noisy_shard }).or_default().add(one);
                state.make_room(&now);
            }
            assert_eq!(state.shards[&0].of_queue(QueueId(1), Seq(0), &now).count(), 25);
            assert_eq!(state.all_kept().map(|of| of.evicted).sum::<u64>(), 900);
            // They leave with their shard, and come back just after a count.
            state.all_kept().for_each(|of| of.forget(QueueId(1)));
            let others =
                state.shards.values().flat_map(Kept::iter).filter(|of| of.outcome.queue.0 > 1);
            state.shares.count(others, 100_000);
            state.shards.values_mut().for_each(|of| (0..100).for_each(|_| of.spare(5_000, &now)));
            (0..5).for_each(|seq| state.shards.entry(2).or_default().add(entry(seq, 9)));
            state.kept.max = 77_000;
            state.make_room(&now);
            assert_eq!(state.shards[&2].iter().count(), 5);
        }
    }
}
