//! The node's memory for the progress of running jobs.

use crate::api::is_valid_progress;
use crate::share::{MemoryAccount, Oversize, Pool, Taken, Tenant, Use};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const BYTES_MAX: u64 = 16 << 20;
/// About what a value takes beside its text.
const ENTRY: u64 = 128;

#[derive(Debug)]
pub(crate) struct ProgressMemory {
    pool: Arc<Pool>,
    dropped: AtomicU64,
}

impl Default for ProgressMemory {
    fn default() -> Self {
        Self::new(&Arc::default())
    }
}

impl ProgressMemory {
    pub(super) fn new(account: &Arc<MemoryAccount>) -> Self {
        let total = BYTES_MAX.min(account.limit() / 32);
        Self { pool: account.pool(Use::Workers, total, Oversize::Capped), dropped: 0.into() }
    }

    /// None if the value is dropped.
    pub(crate) fn take(&self, tenant: &Tenant, json: &str) -> Option<Taken> {
        let take = || self.pool.try_take(tenant, ENTRY + json.len() as u64);
        let taken = is_valid_progress(json).then(take).flatten();
        self.dropped.fetch_add(taken.is_none().into(), Relaxed);
        taken
    }

    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_tenant_cannot_use_it_up() {
        let (memory, json) = (ProgressMemory::default(), format!("{:?}", "x".repeat(254)));
        let take = |tenant: &str| memory.take(&Some(tenant.into()), &json);
        let all = Vec::from_iter(std::iter::from_fn(|| take("a")));
        assert_eq!((all.len(), memory.dropped()), (32_768, 1));
        assert!(take("b").is_some());
    }
}
