//! How many of the messages in the index could go at once.

use super::Schedule;
use crate::state::Queue;
use crate::throttle::ByHash;

/// So many classes are looked at, so that the shard's commands do not wait.
const CLASSES_MAX: usize = 2_048;

impl Schedule {
    /// Takes no token. It is 0 only if no message can go. If nothing holds back those that it looks at, it counts all ready ones.
    pub(crate) fn startable(&mut self, state: &Queue, now: u64) -> u64 {
        if !self.has_next(state, now) {
            return u64::from(!self.is_whole(state));
        }
        // What the classes so far have left of each bucket, ordering group and concurrency key.
        let (mut left, mut bounds) = (ByHash::<u64>::default(), Vec::new());
        let (mut seen, mut startable) = (0, 0);
        for (first, len) in self.index.classes().take(CLASSES_MAX) {
            seen += len;
            if self.obstacle(&first, now).is_some() {
                continue;
            }
            let label = first.label;
            let room = |bucket| self.grantor.ledger().room(bucket, now);
            bounds.clear();
            bounds
                .extend(self.rules.draws(&label.buckets).map(|bucket| (bucket.hash, room(bucket))));
            bounds.extend((label.group != 0).then_some((label.group, 1)));
            if label.slot != 0 {
                bounds.push((label.slot, self.slots.room(label.slot, self.rules.per_key)));
            }
            let each = bounds.iter().map(|(key, room)| *left.entry(*key).or_insert(*room));
            let count = each.fold(len, u64::min);
            for (key, _) in &bounds {
                left.entry(*key).and_modify(|room| *room = room.saturating_sub(count));
            }
            startable += count;
        }
        if startable == seen { state.counts().ready } else { startable.max(1) }
    }
}
