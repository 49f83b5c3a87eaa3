//! An amount that tenants share, such as bytes of memory. None of them can use it up.

use super::{MemoryAccount, Use, room};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// A token's tenant, or else its prefix. None if it has neither.
pub type Tenant = Option<Arc<str>>;

/// Nothing tells a pool that the account has room again, so its next waiter asks so often.
const ASK_EVERY: Duration = Duration::from_millis(25);

/// How an amount counts that is above a tenant's share. Everything fits in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oversize {
    /// Nothing counts as more than an eighth of the pool, or in the account as more than an eighth of the memory limit.
    Capped,
    /// A tenant that holds nothing takes it at once, as its whole share.
    Admitted,
    /// A tenant that holds nothing takes it when so much is free. Meanwhile nobody passes it.
    Waits,
}

#[derive(Debug)]
struct Waiter {
    amount: u64,
    wake: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    free: u64,
    used: BTreeMap<Arc<str>, u64>,
    /// Each tenant's waiters, by their arrival.
    waiting: BTreeMap<Tenant, BTreeMap<u64, Waiter>>,
    arrivals: u64,
}

impl State {
    fn used_by(&self, tenant: &Tenant) -> u64 {
        tenant.as_ref().and_then(|name| self.used.get(name)).copied().unwrap_or(0)
    }

    fn room(&self, tenant: &Tenant) -> u64 {
        if tenant.is_some() { room(self.used_by(tenant), self.free) } else { self.free }
    }
}

#[derive(Debug)]
pub struct Pool {
    total: u64,
    oversize: Oversize,
    /// Where its amounts are bytes of memory.
    account: Option<(Arc<MemoryAccount>, Use)>,
    state: Mutex<State>,
}

/// It is given back when it is dropped.
#[derive(Debug)]
pub struct Taken {
    pool: Arc<Pool>,
    tenant: Tenant,
    /// What it counts as in its pool, and in the account.
    counted: u64,
    amount: u64,
}

/// Takes a waiter out of the line, however its wait ends.
struct InLine<'a>(&'a Pool, &'a Tenant, u64);

impl Drop for InLine<'_> {
    fn drop(&mut self) {
        let (Self(pool, tenant, arrival), mut state) = (&*self, self.0.state.lock());
        let line = state.waiting.get_mut(*tenant);
        if line.is_some_and(|line| line.remove(arrival).is_some() && line.is_empty()) {
            state.waiting.remove(*tenant);
        }
        pool.wake_next(&state);
    }
}

impl MemoryAccount {
    /// A pool that also needs room in the account.
    pub fn pool(self: &Arc<Self>, purpose: Use, total: u64, oversize: Oversize) -> Arc<Pool> {
        Pool::with(total, oversize, Some((Arc::clone(self), purpose)))
    }
}

impl Pool {
    /// For things that are counted one by one, such as connections.
    pub fn new(total: u64) -> Arc<Self> {
        Self::with(total, Oversize::Admitted, None)
    }

    fn with(
        total: u64,
        oversize: Oversize,
        account: Option<(Arc<MemoryAccount>, Use)>,
    ) -> Arc<Self> {
        let state = State { free: total, ..State::default() };
        Arc::new(Self { total, oversize, account, state: state.into() })
    }

    pub(crate) const fn total(&self) -> u64 {
        self.total
    }

    pub fn room(&self, tenant: &Tenant) -> u64 {
        self.state.lock().room(tenant)
    }

    /// The same, or what the account leaves if that is less.
    pub(crate) fn spare(&self, tenant: &Tenant) -> u64 {
        let left = |(account, purpose): &(Arc<MemoryAccount>, Use)| {
            account.balance().free().saturating_sub(account.charged(*purpose))
        };
        self.room(tenant).min(self.account.as_ref().map_or(u64::MAX, left))
    }

    /// What an amount counts as, if the pool has room for it. The taker has `held` of its tenant's use already.
    fn counted(&self, state: &State, tenant: &Tenant, held: u64, amount: u64) -> Option<u64> {
        let (room, amount) = (state.room(tenant), amount.min(self.total - held));
        let is_first = || tenant.is_some() && state.used_by(tenant) == held;
        match self.oversize {
            Oversize::Capped => Some(amount.min(self.total / 8)).filter(|capped| *capped <= room),
            _ if amount <= room => Some(amount),
            Oversize::Admitted => (room > 0 && is_first()).then_some(room),
            Oversize::Waits => (amount <= state.free && is_first()).then_some(amount),
        }
    }

    /// The waiter whose turn it is. A tenant that has its share holds up no other.
    fn next<'a>(&self, state: &'a State) -> Option<(&'a u64, &'a Waiter)> {
        let firsts = state.waiting.iter().filter_map(|(tenant, line)| {
            line.first_key_value().filter(|(_, waiter)| {
                self.oversize == Oversize::Waits && state.used_by(tenant) == 0
                    || self.counted(state, tenant, 0, waiter.amount).is_some()
            })
        });
        firsts.min_by_key(|(arrival, _)| **arrival)
    }

    fn wake_next(&self, state: &State) {
        if !state.waiting.is_empty()
            && let Some((_, waiter)) = self.next(state)
        {
            waiter.wake.notify_one();
        }
    }

    fn add(&self, state: &mut State, taken: &mut Taken, mut amount: u64) -> bool {
        let Some(counted) = self.counted(state, &taken.tenant, taken.counted, amount) else {
            return false;
        };
        if let Some((account, purpose)) = &self.account {
            if self.oversize == Oversize::Capped {
                amount = amount.min(account.limit() / 8);
            }
            let held = (self.total - state.free, account.charged(*purpose));
            if !account.balance_for_new_pages().admits_body(*purpose, held, amount) {
                return false;
            }
            account.change(*purpose, 0, amount);
        }
        state.free -= counted;
        if let Some(tenant) = taken.tenant.as_ref().filter(|_| counted > 0) {
            *state.used.entry(Arc::clone(tenant)).or_default() += counted;
        }
        (taken.counted, taken.amount) = (taken.counted + counted, taken.amount + amount);
        true
    }

    pub(crate) fn nothing(self: &Arc<Self>, tenant: &Tenant) -> Taken {
        Taken { pool: Arc::clone(self), tenant: tenant.clone(), counted: 0, amount: 0 }
    }

    /// Adds to what was taken of this pool, unless that would have to wait.
    pub(crate) fn try_add(&self, taken: &mut Taken, amount: u64) -> bool {
        let mut state = self.state.lock();
        let is_behind = self.oversize == Oversize::Waits
            && !state.waiting.is_empty()
            && (state.waiting.contains_key(&taken.tenant) || self.next(&state).is_some());
        !is_behind && self.add(&mut state, taken, amount)
    }

    pub fn try_take(self: &Arc<Self>, tenant: &Tenant, amount: u64) -> Option<Taken> {
        let mut taken = self.nothing(tenant);
        self.try_add(&mut taken, amount).then_some(taken)
    }

    /// Waits in order of arrival.
    pub async fn take(self: &Arc<Self>, tenant: &Tenant, amount: u64) -> Taken {
        match self.try_take(tenant, amount) {
            Some(taken) => taken,
            None => Box::pin(self.wait(tenant, amount)).await,
        }
    }

    async fn wait(self: &Arc<Self>, tenant: &Tenant, amount: u64) -> Taken {
        let (wake, mut taken) = (Arc::new(Notify::new()), self.nothing(tenant));
        let line = {
            let state = &mut *self.state.lock();
            state.arrivals += 1;
            let waiter = Waiter { amount, wake: Arc::clone(&wake) };
            state.waiting.entry(tenant.clone()).or_default().insert(state.arrivals, waiter);
            InLine(self, tenant, state.arrivals)
        };
        loop {
            let is_next = {
                let mut state = self.state.lock();
                let is_next = self.next(&state).is_some_and(|(arrival, _)| *arrival == line.2);
                if !is_next {
                    self.wake_next(&state);
                } else if self.add(&mut state, &mut taken, amount) {
                    return taken;
                }
                is_next
            };
            let _ = timeout(if is_next { ASK_EVERY } else { Duration::MAX }, wake.notified()).await;
        }
    }
}

impl Taken {
    pub(crate) fn is_of(&self, tenant: &Tenant) -> bool {
        self.tenant == *tenant
    }

    pub(crate) fn is_from(&self, pool: &Arc<Pool>) -> bool {
        Arc::ptr_eq(&self.pool, pool)
    }

    pub(crate) const fn amount(&self) -> u64 {
        self.amount
    }

    /// Whether others wait for its pool.
    pub(crate) fn is_awaited(&self) -> bool {
        !self.pool.state.lock().waiting.is_empty()
    }

    fn split_off(&mut self, counted: u64, amount: u64) -> Self {
        (self.counted, self.amount) = (self.counted - counted, self.amount - amount);
        Self { pool: Arc::clone(&self.pool), tenant: self.tenant.clone(), counted, amount }
    }

    /// Takes so much out of it, or all that is left.
    pub(crate) fn split(&mut self, amount: u64) -> Self {
        self.split_off(amount.min(self.counted), amount.min(self.amount))
    }

    /// Gives back one of so many equal parts.
    pub fn release_one_of(&mut self, parts: usize) {
        self.split_off(self.counted / parts as u64, self.amount / parts as u64);
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if let Some((account, purpose)) = &self.pool.account {
            account.change(*purpose, self.amount, 0);
        }
        if self.counted == 0 {
            return;
        }
        let mut state = self.pool.state.lock();
        state.free += self.counted;
        if let Some(tenant) = &self.tenant
            && let Some(used) = state.used.get_mut(tenant)
        {
            *used -= self.counted;
            if *used == 0 {
                state.used.remove(tenant);
            }
        }
        self.pool.wake_next(&state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn each_tenant_leaves_a_quarter_of_what_it_finds() {
        let pool = Pool::new(64);
        for _ in 0..2 {
            let all = [Some("a".into()), Some("b".into()), None]
                .map(|tenant| Vec::from_iter(std::iter::from_fn(|| pool.try_take(&tenant, 1))));
            assert_eq!(all.each_ref().map(Vec::len), [48, 12, 4]);
        }
        assert!(pool.state.lock().used.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_is_passed_only_while_its_tenant_has_its_share() {
        let pool = Pool::with(64, Oversize::Waits, None);
        let [a, b, c] = ["a", "b", "c"].map(|name| Some(name.into()));
        let first = pool.take(&a, 32).await;
        let (mut second, mut large) = (Box::pin(pool.take(&a, 32)), Box::pin(pool.take(&b, 60)));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(pool.try_take(&c, 1).is_some());
        assert!(large.as_mut().now_or_never().is_none());
        assert!(pool.try_take(&c, 1).is_none());
        drop((second, first));
        assert_eq!(large.await.amount(), 60);
        assert_eq!((pool.room(&None), pool.state.lock().waiting.len()), (64, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn pools_together_stay_within_the_account() {
        const MIB: u64 = 1 << 20;
        let account = Arc::new(MemoryAccount::new(128 * MIB));
        let pools = [0; 6].map(|_| account.pool(Use::Publishes, 32 * MIB, Oversize::Waits));
        let taken = Vec::from_iter(pools.iter().filter_map(|pool| pool.try_take(&None, 16 * MIB)));
        assert_eq!(taken.len(), 3);
        let mut waiting = Box::pin(pools[5].take(&None, 16 * MIB));
        assert!(timeout(Duration::from_secs(1), &mut waiting).await.is_err());
        drop(taken);
        drop(waiting.await);
        assert_eq!(account.charged(Use::Publishes), 0);
    }
}
