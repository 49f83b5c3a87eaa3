//! What the queues of a prefix store together, where the operator has bounded that.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// For each prefix, what is stored and what is allowed.
#[derive(Debug)]
pub(crate) struct StoredBytes(BTreeMap<String, (AtomicU64, u64)>);

impl StoredBytes {
    pub(crate) const SETTING: &str = "broker.prefix_bytes";
    /// About what a record takes beside its message. Without it, empty messages would have no bound.
    pub(crate) const OVERHEAD: u64 = 64;

    pub(crate) fn new(bounds: &BTreeMap<String, u64>) -> Self {
        let mut all = BTreeMap::new();
        all.extend(bounds.iter().map(|(prefix, max)| (prefix.clone(), (0.into(), *max))));
        Self(all)
    }

    fn over(&self, queue: &str) -> impl Iterator<Item = &(AtomicU64, u64)> {
        super::prefixes(queue).filter_map(|prefix| self.0.get(prefix))
    }

    pub(crate) fn change(&self, queue: &str, old: u64, new: u64) {
        for (used, _) in self.over(queue) {
            used.fetch_add(new.wrapping_sub(old), Relaxed);
        }
    }

    /// What is stored and what is allowed, of the bound that leaves a queue the least.
    pub(crate) fn tightest(&self, queue: &str) -> Option<(u64, u64)> {
        let all = self.over(queue).map(|(used, max)| (used.load(Relaxed), *max));
        all.min_by_key(|(used, max)| i128::from(*max) - i128::from(*used))
    }
}
