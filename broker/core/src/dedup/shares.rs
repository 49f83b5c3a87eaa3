//! Whose keys are forgotten when memory is short, so that one tenant or queue cannot push out those of the others.

use super::store::KeyState;
use super::{DedupIndex, ENTRY_BYTES};
use crate::api::{QueueId, Seq};
use crate::share::{self, Sharer};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

impl DedupIndex {
    /// Forgets the oldest keys of the tenants that have the most, from their fullest queues. That looks at all keys, so it frees a sixteenth.
    #[cold]
    pub(super) fn make_room(&mut self) {
        let mut queues = BTreeMap::<_, Vec<_>>::new();
        for entry in self.store.iter() {
            if let KeyState::Stored { expires, mark, .. } = entry.state {
                queues
                    .entry((entry.queue, entry.tenant))
                    .or_default()
                    .push((expires, mark.seq, entry.id));
            }
        }
        let mut tenants = BTreeMap::<_, (usize, Vec<_>)>::new();
        for ((queue, tenant), keys) in queues {
            let (count, own) = tenants.entry(self.tenancy.sharer(queue.0, tenant)).or_default();
            *count += keys.len();
            own.push(((queue, tenant), keys));
        }
        let excess = self.store.cost().saturating_sub(self.bytes_max() / 16 * 15);
        let room = self.store.marks().saturating_sub(excess.div_ceil(ENTRY_BYTES));
        let share = share::level(tenants.values().map(|(count, _)| *count), room);
        for (_, queues) in tenants.into_values().filter(|(count, _)| *count > share) {
            let kept = share::level(queues.iter().map(|(_, keys)| keys.len()), share);
            for (source, mut keys) in queues.into_iter().filter(|(_, keys)| keys.len() > kept) {
                let last = keys.len() - kept - 1;
                keys.select_nth_unstable(last);
                keys[..=last].iter().for_each(|(.., id)| self.store.remove(*id));
                self.floors.insert(source, keys[last].0);
                self.dropped += last as u64 + 1;
            }
        }
    }

    /// Whose these messages are. Those without a remembered key are left out.
    pub(crate) fn sharers(
        &self,
        messages: &BTreeSet<(QueueId, Seq)>,
    ) -> BTreeMap<(QueueId, Seq), Sharer<NonZeroU16>> {
        let mut found = BTreeMap::new();
        for entry in self.store.iter().chain(self.long.store.iter()) {
            if let KeyState::Stored { mark, .. } = entry.state
                && messages.contains(&(entry.queue, mark.seq))
            {
                found.insert(
                    (entry.queue, mark.seq),
                    self.tenancy.sharer(entry.queue.0, entry.tenant),
                );
            }
        }
        found
    }
}
