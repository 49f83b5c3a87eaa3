//! Counts refused publishes: each message once, by reason, wherever it was refused.

use super::{Budget, Error};
use crate::api::FaultKind;
use crate::tree::CollectTree;
use parking_lot::Mutex;
use plimsoll::LimitReason;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// A data directory, of refusals for its disk, else nothing; and the reason.
pub(super) type Cause = (Option<String>, &'static str);

/// See the top of the file.
#[derive(Debug, Default)]
pub(super) struct Refused(Mutex<BTreeMap<Cause, u64>>);

impl Refused {
    /// One message was not stored for that. What is no refusal does not count.
    pub(super) fn count(&self, error: &Error) {
        let Some(refusal) = error.refusal else { return };
        let device = || error.details.as_deref()?.get("device").and_then(Value::as_str);
        let device = device().filter(|_| refusal.reason == LimitReason::Disk.name());
        let cause = (device.map(str::to_owned), refusal.reason);
        *self.0.lock().entry(cause).or_default() += 1;
    }

    /// With those that the budget has refused before their bodies were read.
    pub(super) fn total(&self, budget: &Budget) -> u64 {
        self.0.lock().values().sum::<u64>() + budget.refused.load(Relaxed)
    }

    /// All counts, with a zero for what did not happen yet.
    pub(super) fn counts(
        &self,
        budget: &Budget,
        disks: impl Iterator<Item = String>,
    ) -> BTreeMap<Cause, u64> {
        let zero = |dir| ((Some(dir), LimitReason::Disk.name()), 0);
        let mut counts: BTreeMap<Cause, u64> = disks.map(zero).collect_tree();
        let others = [LimitReason::Memory, LimitReason::QueueFull].map(LimitReason::name);
        let others = others.into_iter().chain([FaultKind::RateLimited.code()]);
        counts.extend(others.map(|reason| ((None, reason), 0)));
        counts.extend(self.0.lock().clone());
        *counts.entry((None, LimitReason::Memory.name())).or_default() +=
            budget.refused.load(Relaxed);
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_refusal_counts_by_its_reason_and_nothing_else_does() {
        let refused = Refused::default();
        refused.count(&Error::no_memory(0, 1));
        refused.count(&Error::no_memory(0, 1));
        refused.count(&Error::invalid("x"));
        let counts = refused.counts(&Budget::new(None, 0), ["/data".to_owned()].into_iter());
        let wanted = [
            ((None, "memory"), 2),
            ((None, "queue_full"), 0),
            ((None, "rate_limited"), 0),
            ((Some("/data".to_owned()), "disk"), 0),
        ];
        assert_eq!(counts, BTreeMap::from(wanted));
    }
}
