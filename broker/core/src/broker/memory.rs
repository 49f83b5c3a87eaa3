//! Keeps the account of memory up to date with what is counted as a whole.

use super::Broker;
use crate::share::{MemoryAccount, Use};
use std::sync::Arc;

impl Broker {
    pub(crate) fn memory_account(&self) -> &Arc<MemoryAccount> {
        &self.inner.registry.memory
    }

    pub(crate) fn measure_memory(&self) {
        let (account, results) = (self.memory_account(), &self.inner.results);
        results.outcomes.charge_to(account);
        results.traces.charge_to(account);
        account.set(Use::Tokens, self.keyring().memory() as u64);
        account.set(Use::Routing, self.inner.catalogue.topology().memory() as u64);
        if let Some(node) = self.nodes().first() {
            account.note_measured(&node.pressure().memory);
        }
    }
}
