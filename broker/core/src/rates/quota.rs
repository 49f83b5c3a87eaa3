//! What a tenant has published in the last 24 hours, in 128 slots. Pure.
//!
//! A slot counts until all of it is out of the window. So no 24 hours hold more than the quota, and room comes back at most one slot late.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Microseconds.
pub(super) const DAY: u64 = 24 * 60 * 60 * 1_000_000;
pub(super) const SLOT: u64 = DAY / 128;

/// Messages and bytes.
pub(super) type Amounts = [u64; 2];
pub(super) const MESSAGES: usize = 0;
pub(super) const BYTES: usize = 1;

/// Who counts: the number of a node, and when it started. A crash loses the last counts, so each start begins its own.
pub(super) type Source = (u32, u64);

/// What one source has counted in one slot. Both sums only rise, so of two copies the larger is the later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Count {
    pub(super) slot: u64,
    pub(super) by: Source,
    pub(super) taken: Amounts,
    #[serde(default, skip_serializing_if = "crate::api::is_default")]
    pub(super) back: Amounts,
}

impl Count {
    pub(super) const fn used(&self, of: usize) -> u64 {
        self.taken[of].saturating_sub(self.back[of])
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Quota {
    /// By slot and source, each with the ledger's version at its last change.
    counts: VecDeque<(Count, u64)>,
    sums: Amounts,
}

pub(super) const fn leaves_at(slot: u64) -> u64 {
    slot.saturating_add(1).saturating_mul(SLOT).saturating_add(DAY)
}

impl Quota {
    pub(super) fn expire(&mut self, now: u64) {
        while let Some((gone, _)) = self.counts.pop_front_if(|(of, _)| leaves_at(of.slot) <= now) {
            self.sums = [MESSAGES, BYTES].map(|of| self.sums[of].saturating_sub(gone.used(of)));
        }
    }

    pub(super) const fn used(&self, of: usize) -> u64 {
        self.sums[of]
    }

    /// How long it takes until so much more fits under `max`; for more than that, until nothing is used.
    pub(super) fn wait(&self, now: u64, of: usize, max: u64, more: u64) -> u64 {
        let mut over = self.sums[of].saturating_sub(max.saturating_sub(more));
        if max == 0 || over == 0 {
            return 0;
        }
        let last = self.counts.iter().find(|(count, _)| {
            over = over.saturating_sub(count.used(of));
            over == 0
        });
        last.map_or(0, |(count, _)| leaves_at(count.slot).saturating_sub(now))
    }

    /// Adds to what its source has counted in its slot.
    pub(super) fn add(&mut self, more: Count, version: u64) {
        self.change(more, version, u64::saturating_add);
    }

    /// Takes a copy of a count, which may be old. Says whether it had news.
    pub(super) fn merge(&mut self, copy: Count, version: u64) -> bool {
        self.change(copy, version, u64::max)
    }

    fn change(&mut self, with: Count, version: u64, join: impl Fn(u64, u64) -> u64) -> bool {
        let key = |count: &Count| (count.slot, count.by);
        // From the back, where nearly all changes are.
        let at = match self.counts.iter().rposition(|(of, _)| key(of) <= key(&with)) {
            Some(at) if key(&self.counts[at].0) == key(&with) => at,
            before => {
                let at = before.map_or(0, |at| at + 1);
                self.counts.insert(at, (Count { taken: [0; 2], back: [0; 2], ..with }, 0));
                at
            }
        };
        let (count, changed_in) = &mut self.counts[at];
        let old = *count;
        for of in [MESSAGES, BYTES] {
            count.taken[of] = join(old.taken[of], with.taken[of]);
            count.back[of] = join(old.back[of], with.back[of]);
            let others = self.sums[of].saturating_sub(old.used(of));
            self.sums[of] = others.saturating_add(count.used(of));
        }
        if *count != old {
            *changed_in = version;
        }
        *count != old
    }

    /// The counts that have changed after this version.
    pub(super) fn changed_after(&self, version: u64) -> impl Iterator<Item = Count> {
        let changed = self.counts.iter().filter(move |(_, changed_in)| *changed_in > version);
        changed.map(|(count, _)| *count)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }
}
