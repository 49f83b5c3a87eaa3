//! The memory that the indexes of all queues share.

use crate::share::{Charge, MemoryAccount, Use};
use std::sync::Arc;

/// One index's share. It is given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Budget {
    own: Charge,
    max: usize,
}

impl Budget {
    pub(crate) fn new(account: &Arc<MemoryAccount>, max: usize) -> Self {
        Self { own: account.charge(Use::Indexes, 0), max }
    }

    /// Another share of the same memory.
    pub(crate) fn share(&self) -> Self {
        Self::new(self.own.account(), self.max)
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.own.set(bytes as u64);
    }

    /// An index only saves reads, so it leaves as much as it takes.
    pub(super) fn is_spent(&self) -> bool {
        let account = self.own.account();
        account.charged(Use::Indexes) >= account.balance().free().min(self.max as u64)
    }
}
