//! Counts deliveries against the limits of throttles, for the whole broker.
//!
//! A *bucket* counts for one value of a throttle's key. A *token* allows one delivery in one bucket. It is *pending* from its grant
//! until the delivery is handed over, and gets its stamp only then. Times are those of `Time::boot_us`.

mod account;
mod claims;
mod grantor;
mod history;
mod lease;
#[cfg(test)]
mod lease_tests;
mod ledger;
mod lender;
mod lessee;
mod merge;
mod rules;
mod shared;
mod sliced;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use grantor::{Grantor, Tokens};
pub(crate) use history::{History, Restore};
pub(crate) use lease::{Counts, Request, Response};
pub(crate) use ledger::{Denied, Ledger, News, Refusal, Wanted};
pub(crate) use lender::Lender;
pub(crate) use merge::merge;
pub(crate) use rules::{Buckets, Label, Rules, bucket_id, check_order, key_of};

use std::hash::{BuildHasherDefault, Hasher};

/// In a cluster, an owner hands drawn deliveries over for so long after it has last known that it leads.
pub(crate) const HANDOFF_US: u64 = 1_000_000;

/// What a time grows by if it is counted on several machines, whose clocks may each be wrong by 500 ppm.
pub(crate) const fn drift(us: u64) -> u64 {
    us.div_ceil(999)
}

/// When deliveries that are allowed now are handed over at the latest, by any node's clock.
pub(crate) const fn handed_by(now: u64) -> u64 {
    now + HANDOFF_US + drift(HANDOFF_US)
}

/// A map whose keys are hashes with the broker's secret, so that they need no second hashing.
pub(crate) type ByHash<V> = std::collections::HashMap<u64, V, Mixed>;

pub(crate) type Mixed = BuildHasherDefault<Mixer>;

/// A quick hasher for numbers that no client can choose.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mixer(u64);

impl Hasher for Mixer {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = product ^ (product >> 32);
    }
}

/// Gives back the memory of a map that has become much smaller.
pub(crate) fn shrink<V>(map: &mut ByHash<V>) {
    if map.capacity() > 64.max(map.len() * 4) {
        map.shrink_to(map.len() * 2);
    }
}
