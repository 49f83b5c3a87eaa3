//! Whose keys are forgotten when memory is short, so that one tenant cannot push out those of the others.

use super::store::KeyState;
use super::{DedupIndex, ENTRY_BYTES};
use crate::api::{ByQueue, QueueId};
use std::collections::BTreeMap;

impl DedupIndex {
    /// Another entry may push out the oldest one.
    pub(crate) fn is_full(&self) -> bool {
        self.store.cost() + 2 * ENTRY_BYTES > self.max_bytes
    }

    /// Forgets the oldest keys of the tenants that have the most. That looks at all keys, so it frees a sixteenth.
    #[cold]
    pub(crate) fn make_room(&mut self, prefix_of: impl Fn(QueueId) -> Option<String>) {
        let mut queues = ByQueue::<Vec<_>>::default();
        for entry in self.store.iter() {
            if let KeyState::Stored { expires, mark, .. } = entry.state {
                queues.entry(entry.queue).or_default().push((expires, mark.seq, entry.id));
            }
        }
        let mut tenants = BTreeMap::<_, Vec<_>>::new();
        for (queue, keys) in queues {
            tenants.entry(prefix_of(queue)).or_default().extend(keys);
        }
        let mut tenants = Vec::from_iter(tenants.into_values());
        tenants.sort_by_key(Vec::len);
        let excess = self.store.cost().saturating_sub(self.max_bytes / 16 * 15);
        let mut room = self.store.marks().saturating_sub(excess.div_ceil(ENTRY_BYTES));
        for (left, mut keys) in (1..=tenants.len()).rev().zip(tenants) {
            let kept = keys.len().min(room / left);
            room -= kept;
            let Some(last) = (keys.len() - kept).checked_sub(1) else { continue };
            keys.select_nth_unstable(last);
            keys[..=last].iter().for_each(|(.., id)| self.store.remove(*id));
            self.dropped += last as u64 + 1;
        }
    }
}
