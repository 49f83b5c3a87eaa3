//! The keys of queues that remember them for days. They have a bound of their own, which tenants share.

use super::store::{KeyState, Store};
use crate::api::{QueueId, QueueSettings};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

/// So many keys of a shard are kept, if the memory limit allows it.
pub(super) const KEPT: usize = 200_000;

/// How long a queue remembers, and whose share it uses.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) ms: u64,
    tenant: Option<String>,
}

impl Window {
    pub(super) fn of(settings: &QueueSettings) -> Option<Self> {
        let hook = settings.webhook.as_ref()?;
        Some(Self { ms: hook.remember_ms?, tenant: hook.tenant() })
    }
}

#[derive(Debug, Default)]
pub(super) struct Long {
    pub(super) windows: BTreeMap<QueueId, Window>,
    pub(super) store: Store,
}

impl Long {
    /// Forgets all but `kept` keys, and says how many went. Tenants take turns at keeping one, as do a tenant's queues, each with its
    /// newest first. That sorts all keys, so it waits until there are a sixteenth too many.
    pub(super) fn trim(&mut self, kept: usize) -> u64 {
        if self.store.marks() <= kept + kept / 16 {
            return 0;
        }
        let mut keys = Vec::from_iter(self.store.iter().filter_map(|entry| match entry.state {
            KeyState::Stored { mark, .. } => Some((entry.queue, Reverse(mark.seq), entry.id)),
            KeyState::Claimed => None,
        }));
        keys.sort_unstable();
        let mut tenants: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for queue in keys.chunk_by(|one, other| one.0 == other.0) {
            let tenant = self.windows.get(&queue[0].0).map(|of| &of.tenant);
            tenants.entry(tenant).or_default().push(queue);
        }
        let turns = in_turns(tenants.into_values().map(|queues| in_turns(queues.into_iter())));
        turns.skip(kept).for_each(|(.., id)| self.store.remove(*id));
        (keys.len() - kept) as u64
    }
}

/// The first item of each list, then the second of each, and so on.
fn in_turns<L: IntoIterator>(lists: impl Iterator<Item = L>) -> impl Iterator<Item = L::Item> {
    let mut lists = VecDeque::from_iter(lists.map(L::into_iter));
    std::iter::from_fn(move || {
        loop {
            let mut list = lists.pop_front()?;
            if let Some(item) = list.next() {
                lists.push_back(list);
                return Some(item);
            }
        }
    })
}
