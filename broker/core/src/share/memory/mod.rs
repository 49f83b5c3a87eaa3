//! The node's one account of memory. Whatever grows with use is charged to it, and asks it before it grows.
//!
//! Charges are estimates, which reserve memory before it is used. The measured use counts wherever it is higher.

mod balance;

pub(crate) use balance::{Balance, StateBytes};

use super::pool::ASK_EVERY;
use plimsoll::pressure::MemoryReading;
use plimsoll::{Level, LimitReason, Limited, Node, WriteClass};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// What memory is charged for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Messages that are in flight, wait for a retry, or are dead.
    Entries,
    /// Queues with their settings, and what clients add to them: delays, unique keys, groups, schedules and sessions.
    Queues,
    /// The same two for the shards that other nodes lead. A failover can bring all of them here.
    RemoteEntries,
    RemoteQueues,
    IdempotencyKeys,
    WebhookKeys,
    Indexes,
    Throttles,
    Results,
    /// The figures of job names, and the histories of queues.
    History,
    Routing,
    Tokens,
    /// Snapshots on their way to the disk.
    Snapshots,
    Connections,
    /// Bodies of new work.
    Publishes,
    /// Bodies that let work finish: acks, and what workers publish over AMQP.
    Workers,
    /// Bodies on their way to clients.
    Deliveries,
}

/// The labels of the metric, in the order of [`Use`].
const NAMES: [&str; Use::Deliveries as usize + 1] = [
    "entries",
    "queues",
    "remote_entries",
    "remote_queues",
    "idempotency_keys",
    "webhook_keys",
    "indexes",
    "throttles",
    "results",
    "history",
    "routing",
    "tokens",
    "snapshots",
    "connections",
    "publishes",
    "workers",
    "deliveries",
];

/// Shares are taken of at least this much, also if the limit is not known.
const LIMIT_MIN: u64 = 32 << 20;
/// The tree of a shorter body counts as a part of its connection.
const SMALL_JSON: usize = 2 << 10;
/// Sums of shares of this cannot overflow.
const UNLIMITED: u64 = 1 << 56;

/// Gives the last measurement, and the heap's growth since then.
struct Measured(Box<dyn Fn() -> u64 + Send + Sync>);

impl std::fmt::Debug for Measured {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0().fmt(out)
    }
}

/// See the top of the file.
#[derive(Debug)]
pub struct MemoryAccount {
    limit: u64,
    measured: Measured,
    /// The turn of the one request that is parsed and served while no memory is free.
    parsing: Arc<Semaphore>,
    charged: [AtomicU64; NAMES.len()],
    /// The sum of `charged`.
    total: AtomicU64,
    /// What the last measurement found beyond the charges.
    uncharged: AtomicU64,
    /// The most that all uses but bodies have had since then.
    peak: AtomicU64,
    /// The threshold of level hard.
    hard: AtomicU64,
    /// This node's state as the other nodes know it.
    reported: AtomicU64,
}

/// It is given back when it is dropped.
#[derive(Debug)]
pub struct Charge {
    account: Arc<MemoryAccount>,
    purpose: Use,
    bytes: u64,
}

impl Default for MemoryAccount {
    fn default() -> Self {
        Self::new(0)
    }
}

impl MemoryAccount {
    /// A limit of 0 is none.
    pub(crate) fn new(limit: u64) -> Self {
        let limit = if limit == 0 { UNLIMITED } else { limit.clamp(LIMIT_MIN, UNLIMITED) };
        Self {
            limit,
            measured: Measured(Box::new(|| 0)),
            parsing: Arc::new(Semaphore::new(1)),
            charged: Default::default(),
            total: 0.into(),
            uncharged: 0.into(),
            peak: 0.into(),
            hard: (limit / 10 * 9).into(),
            reported: u64::MAX.into(),
        }
    }

    pub(crate) fn of(node: &Node) -> Self {
        match node.pressure().memory.limit {
            0 => Self::default(),
            limit => Self { measured: Measured(Box::new(node.memory_used())), ..Self::new(limit) },
        }
    }

    /// Waits until a body of JSON may be parsed. Its tree can take a hundred times its length. While that much is not free, requests
    /// take turns, so keep the result until the request ends.
    pub async fn admit_json(&self, len: usize) -> Option<OwnedSemaphorePermit> {
        let fits = || len <= SMALL_JSON || 100 * len as u64 <= self.balance().free();
        let mut turn = pin!(Arc::clone(&self.parsing).acquire_owned());
        while !fits() {
            if let Ok(turn) = timeout(ASK_EVERY, &mut turn).await {
                return turn.ok();
            }
        }
        None
    }

    pub(crate) const fn limit(&self) -> u64 {
        self.limit
    }

    /// One of so many parts of the limit.
    pub(crate) fn part(&self, parts: u64) -> usize {
        usize::try_from(self.limit / parts).unwrap_or(usize::MAX)
    }

    pub(crate) fn charged(&self, purpose: Use) -> u64 {
        self.charged[purpose as usize].load(Relaxed)
    }

    /// Takes memory without asking.
    pub fn charge(self: &Arc<Self>, purpose: Use, bytes: u64) -> Charge {
        self.change(purpose, 0, bytes);
        Charge { account: Arc::clone(self), purpose, bytes }
    }

    pub(super) fn change(&self, purpose: Use, old: u64, new: u64) {
        if old != new {
            // The sums wrap, so this subtracts too.
            self.charged[purpose as usize].fetch_add(new.wrapping_sub(old), Relaxed);
            self.total.fetch_add(new.wrapping_sub(old), Relaxed);
        }
    }

    /// For a use that is counted as a whole, and has no [`Charge`].
    pub(crate) fn set(&self, purpose: Use, bytes: u64) {
        let old = self.charged[purpose as usize].swap(bytes, Relaxed);
        self.total.fetch_add(bytes.wrapping_sub(old), Relaxed);
    }

    /// The same. Says how much that use may hold for now, of one of so many `parts` of the limit.
    pub(crate) fn set_and_bound(&self, purpose: Use, bytes: usize, parts: u64) -> usize {
        self.set(purpose, bytes as u64);
        let most = self.balance().most_for(bytes as u64, self.limit / parts);
        usize::try_from(most).unwrap_or(usize::MAX)
    }

    pub(crate) fn note_measured(&self, reading: &MemoryReading) {
        self.note_used(if reading.limit > 0 { reading.used } else { 0 });
        if reading.limit > 0 {
            self.hard.store(reading.hard.min(UNLIMITED), Relaxed);
        }
    }

    fn note_used(&self, bytes: u64) {
        self.uncharged.store(bytes.saturating_sub(self.charged_here()), Relaxed);
        self.peak.store(0, Relaxed);
    }

    fn charged_here(&self) -> u64 {
        self.total.load(Relaxed).saturating_sub(self.remote())
    }

    fn remote(&self) -> u64 {
        self.charged(Use::RemoteEntries) + self.charged(Use::RemoteQueues)
    }

    /// A snapshot frees space, so it may take memory above level hard.
    pub(crate) fn room_for_snapshot(&self) -> u64 {
        let used = self.balance_for_new_pages().used.saturating_sub(self.remote());
        balance::ceiling(self.limit).saturating_sub(used)
    }

    /// Takes the state of the shards that other nodes lead, and what those nodes can know of this node's.
    pub(crate) fn note_cluster(&self, remote: StateBytes, reported: StateBytes) {
        self.set(Use::RemoteEntries, remote.entries);
        self.set(Use::RemoteQueues, remote.queues);
        self.reported.store(reported.sum(), Relaxed);
    }

    pub(crate) fn own_state(&self) -> StateBytes {
        StateBytes { entries: self.charged(Use::Entries), queues: self.charged(Use::Queues) }
    }

    #[inline]
    pub(crate) fn balance(&self) -> Balance {
        let own = self.own_state();
        let (entries, queues) = (self.charged(Use::RemoteEntries), self.charged(Use::RemoteQueues));
        let used = self.total.load(Relaxed).saturating_add(self.uncharged.load(Relaxed));
        let lasting = used.saturating_sub(self.bodies());
        let used = used.max(self.measured.0().saturating_add(entries + queues));
        if lasting > self.peak.load(Relaxed) {
            self.peak.store(lasting, Relaxed);
        }
        Balance {
            limit: self.limit,
            hard: self.hard.load(Relaxed),
            used,
            state: own.plus(StateBytes { entries, queues }),
            unreported: own.sum().saturating_sub(self.reported.load(Relaxed)),
        }
    }

    fn bodies(&self) -> u64 {
        self.charged(Use::Publishes) + self.charged(Use::Workers) + self.charged(Use::Deliveries)
    }

    /// The allocator keeps what state has freed until it is trimmed, while a large body or a snapshot gets new pages. So for those, freed
    /// state counts as used until the next measurement.
    pub(crate) fn balance_for_new_pages(&self) -> Balance {
        let balance = self.balance();
        Balance { used: balance.used.max(self.peak.load(Relaxed) + self.bodies()), ..balance }
    }

    /// Clients that do not read hold so much that no more is delivered.
    pub fn has_too_many_unread(&self) -> bool {
        self.balance().has_too_many_unread(self.charged(Use::Deliveries))
    }

    /// No memory is free, and connections hold so much that idle ones should end.
    pub fn has_too_many_connections(&self) -> bool {
        self.balance().has_too_many_connections(self.charged(Use::Connections))
    }

    /// Whether a connection, a channel or a consumer may begin. An operator needs HTTP, so that is refused last.
    pub fn admits_connection(&self, is_http: bool) -> bool {
        self.balance().admits_connection(self.charged(Use::Connections), is_http)
    }

    /// The bytes of each use, by its label.
    pub(crate) fn figures(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let all = NAMES.into_iter().zip(&self.charged).chain([("other", &self.uncharged)]);
        all.map(|(name, bytes)| (name, bytes.load(Relaxed)))
    }
}

impl Charge {
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub const fn account(&self) -> &Arc<MemoryAccount> {
        &self.account
    }

    pub fn set(&mut self, bytes: u64) {
        self.account.change(self.purpose, std::mem::replace(&mut self.bytes, bytes), bytes);
    }

    /// How far it may grow for now, towards `max`.
    pub(crate) fn bound(&self, max: usize) -> usize {
        usize::try_from(self.account.balance().most_for(self.bytes, max as u64)).unwrap_or(max)
    }

    /// Sets a shard's charge, and says how much that shard may keep if all shards together may keep one of so many `parts` of the
    /// limit. That is what the other shards leave, and at least an eighth.
    pub(crate) fn set_within(&mut self, bytes: usize, parts: u64) -> usize {
        self.set(bytes as u64);
        let others = self.account.charged(self.purpose).saturating_sub(self.bytes);
        let all = self.account.part(parts);
        all.saturating_sub(usize::try_from(others).unwrap_or(usize::MAX)).max(all / 8)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Why a queue has no room although its own messages take no memory. It is the same for all such queues.
pub(crate) const NO_MEMORY_FOR_QUEUES: &str = "the broker has used up its memory for queues, so messages with a delay, a unique key, a group \
    or a new priority are refused; delete unused queues or schedules, drain other queues, or raise the memory limit";

/// The refusal of new work for which there is no memory.
pub(crate) fn short_of_memory(detail: String) -> Limited {
    let (reason, class) = (LimitReason::Memory, WriteClass::Publish);
    Limited::new(reason, class, Level::Hard, Duration::from_secs(1), detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::share::Oversize;

    #[test]
    fn growth_that_nobody_has_charged_counts_at_once_and_wide_json_then_takes_turns() {
        use futures_util::FutureExt;
        static USED: AtomicU64 = AtomicU64::new(0);
        let account = MemoryAccount {
            measured: Measured(Box::new(|| USED.load(Relaxed))),
            ..MemoryAccount::new(128 << 20)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _entered = runtime.enter();
        let admit = |len| account.admit_json(len).now_or_never();
        assert!(matches!(admit(200_000), Some(None)));
        USED.store(100 << 20, Relaxed);
        let turn = admit(200_000).flatten();
        assert!(turn.is_some() && admit(200_000).is_none() && admit(1_000).is_some());
        drop(turn);
        assert!(admit(200_000).is_some());
    }

    #[test]
    fn a_large_body_gets_the_memory_of_freed_state_only_after_a_measurement() {
        let account = Arc::new(MemoryAccount::new(128 << 20));
        let pool = account.pool(Use::Deliveries, 64 << 20, Oversize::Admitted);
        let fits = |bytes| pool.try_take(&None, bytes).is_some();
        let state = account.charge(Use::Queues, 110 << 20);
        assert!(!fits(16 << 20));
        drop(state);
        assert!(!fits(16 << 20) && fits(1 << 20));
        account.note_used(10 << 20);
        assert!(fits(64 << 20) && fits(64 << 20), "a body's memory is free at once");
    }
}
