//! The node's one account of memory. Whatever grows with use is charged to it, and asks it before it grows.
//!
//! Charges are estimates, which reserve memory before it is used. The measured use counts wherever it is higher.

mod balance;
mod turns;

pub(crate) use balance::{Balance, StateBytes};
pub use turns::{Step, Turn};

use plimsoll::pressure::MemoryReading;
use plimsoll::{Level, LimitReason, Limited, Node, WriteClass};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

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
/// The most that an object and any other value take in a tree of `serde_json`, without their texts.
const JSON_OBJECT: usize = 700;
const JSON_VALUE: usize = 160;
/// Under any limit, so much is left when memory becomes critical. The heap's count errs by some megabytes between two measurements.
const LEFT_MIN: u64 = 10 << 20;
/// Sums of shares of this cannot overflow.
const UNLIMITED: u64 = 1 << 56;

/// Memory is critical from one of so many parts of the limit above level hard.
const CRITICAL_PARTS: u64 = 32;

const fn hard_max(limit: u64) -> u64 {
    limit - limit / CRITICAL_PARTS - LEFT_MIN
}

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
    /// The last periodic reading of `measured`, and the lower of the last two. Growth beyond that may only have been counted.
    last_reading: AtomicU64,
    settled: AtomicU64,
    turns: parking_lot::Mutex<turns::Turns>,
    charged: [AtomicU64; NAMES.len()],
    /// The sum of `charged`.
    total: AtomicU64,
    /// What the last measurement found beyond the charges.
    uncharged: AtomicU64,
    /// The most that all uses but bodies have had since then.
    peak: AtomicU64,
    /// The threshold of level hard, or less under a small limit.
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
            last_reading: UNLIMITED.into(),
            settled: UNLIMITED.into(),
            turns: Default::default(),
            charged: Default::default(),
            total: 0.into(),
            uncharged: 0.into(),
            peak: 0.into(),
            hard: (limit / 10 * 9).min(hard_max(limit)).into(),
            reported: u64::MAX.into(),
        }
    }

    #[cfg(test)]
    pub(crate) fn measured_by(limit: u64, used: &'static AtomicU64) -> Self {
        Self { measured: Measured(Box::new(|| used.load(Relaxed))), ..Self::new(limit) }
    }

    pub(crate) fn of(node: &Node) -> Self {
        match node.pressure().memory.limit {
            0 => Self::default(),
            limit => Self { measured: Measured(Box::new(node.memory_used())), ..Self::new(limit) },
        }
    }

    /// The last measurement, and the heap's growth since then.
    #[inline]
    fn measured(&self) -> u64 {
        self.measured.0()
    }

    /// So little is left that work takes turns.
    #[inline]
    pub fn is_critical(&self) -> bool {
        let used = self.measured();
        // The heap's count lacks the gaps between blocks, which add up in a burst.
        let gaps = used.saturating_sub(self.settled.load(Relaxed)) / 4;
        used + gaps >= self.hard.load(Relaxed) + self.limit / CRITICAL_PARTS
    }

    /// Whether a body of JSON may be parsed into a tree, which can take a hundred times its length.
    pub(crate) fn admits_json(&self, body: &[u8]) -> bool {
        let count = |byte| memchr::memchr_iter(byte, body).count();
        let tree =
            JSON_OBJECT * count(b'{') + JSON_VALUE * (count(b',') + count(b'[')) + body.len();
        // A patch is copied once.
        2 * tree as u64 <= self.balance().free().max(self.limit / 64)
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
            self.hard.store(reading.hard.min(hard_max(self.limit)), Relaxed);
        }
    }

    fn note_used(&self, bytes: u64) {
        self.settled.store(self.last_reading.swap(bytes, Relaxed).min(bytes), Relaxed);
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
        let used = used.max(self.measured().saturating_add(entries + queues));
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
    fn growth_that_nobody_has_charged_counts_at_once_and_wide_json_is_then_refused() {
        static USED: AtomicU64 = AtomicU64::new(0);
        let account = MemoryAccount::measured_by(64 << 20, &USED);
        let [wide, long] = [r#"{"":0},"#, "a script"].map(|item| item.repeat(30_000).into_bytes());
        assert!(!account.admits_json(&wide) && account.admits_json(&wide[..100_000]));
        USED.store(53 << 20, Relaxed);
        assert!(!account.admits_json(&wide[..100_000]) && account.admits_json(&long));
        assert!(!account.is_critical());
        USED.store(54 << 20, Relaxed);
        assert!(account.is_critical());
        USED.store(46 << 20, Relaxed);
        for (reading, is_critical) in [(10, true), (46, true), (46, false)] {
            account.note_used(reading << 20);
            assert_eq!(account.is_critical(), is_critical, "a burst counts for more, for a while");
        }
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
