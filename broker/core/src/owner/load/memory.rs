//! A load charges the memory that it is about to take. So a directory that is too large gets an error, and not a kill.

use crate::share::{Charge, MemoryAccount, Use};
use std::fmt;
use std::sync::Arc;

/// What one shard's load needs.
#[derive(Debug)]
pub(crate) struct Needed(Charge);

impl Needed {
    pub(super) fn new(account: &Arc<MemoryAccount>) -> Self {
        Self(account.charge(Use::Queues, 0))
    }

    pub(super) fn add(&mut self, bytes: u64) {
        self.0.set(self.0.bytes().saturating_add(bytes));
    }

    pub(super) fn release(&mut self, bytes: u64) {
        self.0.set(self.0.bytes().saturating_sub(bytes));
    }

    /// With all other shards. A start may take more than the state's usual part, so that an operator can purge.
    pub(super) fn fits(&self) -> bool {
        let account = self.0.account();
        account.own_state().sum() <= account.limit() / 5 * 4
    }
}

impl fmt::Display for Needed {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let account = self.0.account();
        let (needed, limit) = (account.own_state().sum().div_ceil(1 << 20), account.limit() >> 20);
        write!(
            to,
            "the queues and their messages need about {needed} MiB of memory, and the limit is {limit} MiB: \
             start the broker with a limit of at least {} MiB, and then finish or purge messages",
            2 * needed
        )
    }
}
