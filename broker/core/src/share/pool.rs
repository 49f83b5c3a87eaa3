//! An amount that tenants share, such as bytes of memory. None of them can use it up.

use super::room;
use crate::task::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// A token's tenant, or else its prefix. None if it has neither.
pub type Tenant = Option<Arc<str>>;

#[derive(Debug)]
struct State {
    free: u64,
    used: BTreeMap<Arc<str>, u64>,
}

impl State {
    fn room(&self, tenant: &Tenant) -> u64 {
        tenant
            .as_ref()
            .map_or(self.free, |of| room(self.used.get(of).copied().unwrap_or(0), self.free))
    }
}

#[derive(Debug)]
pub struct Pool {
    /// Nothing counts as more, so everything fits in the end. Without this, the same holds for what a tenant takes first.
    largest: Option<u64>,
    state: Mutex<State>,
    freed: Notify,
}

/// It is given back when it is dropped.
#[derive(Debug)]
pub struct Taken {
    pool: Arc<Pool>,
    tenant: Tenant,
    amount: u64,
}

impl Pool {
    /// Nothing counts as more than an eighth of it.
    pub fn new(total: u64) -> Arc<Self> {
        Self::with(total, Some(total / 8))
    }

    /// Everything counts in full. But a tenant that holds nothing may take any amount, as its whole share.
    pub fn exact(total: u64) -> Arc<Self> {
        Self::with(total, None)
    }

    fn with(total: u64, largest: Option<u64>) -> Arc<Self> {
        let state = State { free: total, used: BTreeMap::new() };
        Arc::new(Self { largest, state: state.into(), freed: Notify::new() })
    }

    pub fn room(&self, tenant: &Tenant) -> u64 {
        lock(&self.state).room(tenant)
    }

    pub fn try_take(self: &Arc<Self>, tenant: &Tenant, amount: u64) -> Option<Taken> {
        let mut state = lock(&self.state);
        let room = state.room(tenant);
        let is_first = || tenant.as_ref().is_some_and(|of| !state.used.contains_key(of));
        let amount = match self.largest {
            Some(largest) => amount.min(largest),
            None if amount > room && room > 0 && is_first() => room,
            None => amount,
        };
        if amount > room {
            return None;
        }
        state.free -= amount;
        tenant.iter().for_each(|of| *state.used.entry(Arc::clone(of)).or_default() += amount);
        Some(Taken { pool: Arc::clone(self), tenant: tenant.clone(), amount })
    }

    pub async fn take(self: &Arc<Self>, tenant: &Tenant, amount: u64) -> Taken {
        loop {
            let freed = self.freed.notified();
            match self.try_take(tenant, amount) {
                Some(taken) => return taken,
                None => freed.await,
            }
        }
    }
}

impl Taken {
    pub(crate) fn is_of(&self, tenant: &Tenant) -> bool {
        self.tenant == *tenant
    }

    /// Gives back one of so many equal parts.
    pub fn release_one_of(&mut self, parts: usize) {
        let (mut state, amount) = (lock(&self.pool.state), self.amount / parts as u64);
        self.amount -= amount;
        state.free += amount;
        if let Some(tenant) = &self.tenant
            && let Some(used) = state.used.get_mut(tenant)
        {
            *used -= amount;
            if *used == 0 {
                state.used.remove(tenant);
            }
        }
        self.pool.freed.notify_waiters();
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        self.release_one_of(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_leaves_a_quarter_of_what_it_finds() {
        let pool = Pool::new(64);
        for _ in 0..2 {
            let all = [Some("a".into()), Some("b".into()), None]
                .map(|tenant| Vec::from_iter(std::iter::from_fn(|| pool.try_take(&tenant, 1))));
            assert_eq!(all.each_ref().map(Vec::len), [48, 12, 4]);
        }
        assert!(lock(&pool.state).used.is_empty());
    }
}
