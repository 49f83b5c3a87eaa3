//! What the owners of one node share, and what tells them apart.

use super::registry::Registry;
use crate::activity::Histogram;
use crate::audit::Audit;
use crate::boot::Time;
use crate::feed::Feed;
use crate::outcome::Outcomes;
use crate::receipt::Receipts;
use crate::reserve::Account;
use crate::schedule::Budget;
use crate::throttle::Grantor;
use plimsoll::Node;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Semaphore;

/// Bytes of idempotency keys of all shards of a node.
pub(crate) const DEDUP_BYTES: usize = 64 << 20;

/// What the owners of one node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) node: Node,
    pub(crate) account: Arc<Account>,
    pub(crate) receipts: Receipts,
    pub(crate) time: Time,
    /// A test's clock jumps in order to end leases. Only a jump of the system's clock means that the broker was away.
    pub(crate) has_system_clock: bool,
    /// Blocking work on this device: a device that hangs must not take the threads of the others.
    pub(crate) blocking: Arc<Semaphore>,
    /// The memory of its reads for clients.
    pub(crate) reads: Arc<crate::share::Pool>,
    /// Messages in flight in all shards of all nodes, and the most that are allowed.
    pub(crate) in_flight: Arc<AtomicU64>,
    pub(crate) in_flight_max: u64,
    pub(crate) snapshot_bytes: u64,
    /// Bytes of idempotency keys of all shards of this node.
    pub(crate) dedup_bytes: AtomicU64,
    pub(crate) registry: Arc<Registry>,
    pub(crate) audit: Audit,
    /// These and the following are the same for all nodes.
    pub(crate) feed: Arc<Feed>,
    pub(crate) large: Arc<super::LargeMessages>,
    pub(crate) outcomes: Arc<Outcomes>,
    pub(crate) traces: Arc<Outcomes>,
    /// How long messages were ready before their first delivery.
    pub(crate) waits: Arc<Histogram>,
    pub(crate) limiter: Arc<crate::rates::Limiter>,
    pub(crate) grantor: Arc<Grantor>,
    pub(crate) index_budget: Budget,
}

/// Which shard, of which data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) dir: u16,
    pub(crate) shard: u8,
    /// The key of the hashes of idempotency keys.
    pub(crate) key: [u8; 16],
    /// How long an idempotency key is remembered.
    pub(crate) key_window_ms: u64,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:02}", self.dir, self.shard)
    }
}

/// Brings one's share of a sum from what it was told to what it is now.
pub(crate) fn report_share(sum: &AtomicU64, reported: &mut u64, now: u64) {
    if now >= *reported {
        sum.fetch_add(now - *reported, Ordering::Relaxed);
    } else {
        sum.fetch_sub(*reported - now, Ordering::Relaxed);
    }
    *reported = now;
}
