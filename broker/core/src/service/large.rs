//! Memory for large messages. It is apart from the [`Budget`](super::Budget), so that they take nothing from small ones and acks.
//!
//! Each purpose has a pool of its own, because their holders wait for each other. A party, such as a queue, counts as a tenant.

use crate::api::LARGE_PAYLOAD_MAX;
use crate::share::{MemoryAccount, Oversize, Pool, Taken, Use};
use crate::task::guarded_bytes;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What a message needs memory for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// From a client of this node.
    Publish,
    /// A publish over AMQP that acks, or the rest of another message, wait behind.
    Urgent,
    /// Its sender has proved nothing yet.
    Webhook,
    /// A publish from another node.
    Forwarded,
    /// A copy that its client has not read yet.
    Response,
    /// It waits in a queue in memory.
    Queued,
}

/// See the top of the file.
#[derive(Debug)]
pub struct LargeMemory {
    pools: [(Arc<Pool>, Missed); Purpose::Queued as usize + 1],
    /// The longest body that the memory limit allows.
    pub(super) longest: u64,
}

/// When somebody who could not wait last found no room in a pool.
type Missed = Arc<Mutex<Option<Instant>>>;

/// Dropping it gives the memory back.
#[derive(Debug)]
pub struct Reservation(Taken, Missed);

impl LargeMemory {
    /// A pool is as large as the budget, and has room for two of the largest messages. The account bounds their sum.
    pub(super) fn new(account: &Arc<MemoryAccount>, budget: u64, memory_limit: u64) -> Self {
        let longest = if memory_limit == 0 { u64::MAX } else { memory_limit / 8 };
        let total = budget.max(2 * longest.min(LARGE_PAYLOAD_MAX as u64));
        let mut uses = [Use::Publishes; Purpose::Queued as usize + 1];
        uses[Purpose::Urgent as usize] = Use::Workers;
        uses[Purpose::Response as usize] = Use::Deliveries;
        let pool = |purpose| (account.pool(purpose, total, Oversize::Waits), Missed::default());
        Self { pools: uses.map(pool), longest }
    }

    /// Without a party it may take from the whole pool.
    pub fn try_take(
        &self,
        purpose: Purpose,
        party: Option<&str>,
        bytes: u64,
    ) -> Option<Reservation> {
        let (pool, missed) = &self.pools[purpose as usize];
        let taken = pool.try_take(&party.map(Arc::from), bytes);
        if taken.is_none() {
            *missed.lock() = Some(Instant::now());
        }
        taken.map(|taken| Reservation(taken, Arc::clone(missed)))
    }

    /// Waits in order of arrival, but not behind a party that has its share.
    pub async fn take(&self, purpose: Purpose, party: &str, bytes: u64) -> Reservation {
        let (pool, missed) = &self.pools[purpose as usize];
        Reservation(pool.take(&Some(party.into()), bytes).await, Arc::clone(missed))
    }
}

impl Reservation {
    /// Whether others lack room in its pool.
    pub fn is_wanted(&self) -> bool {
        self.0.is_awaited() || self.1.lock().is_some_and(|at| at.elapsed() < 2 * Upload::TICK)
    }

    /// The same bytes, which keep the reservation until their last clone is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        guarded_bytes(bytes, self)
    }
}

/// A body that has its memory, and is arriving.
#[derive(Debug)]
pub struct Upload {
    /// For all of it.
    pub memory: Reservation,
    /// So many bytes are due within so many ticks.
    pace: (usize, u32),
    /// What had arrived when that was last met, and the ticks since.
    met: (usize, u32),
    last_tick: Instant,
}

impl Upload {
    /// Ticks are counted one by one, so that a stall of the broker counts as one at most.
    pub const TICK: Duration = Duration::from_secs(1);

    /// Begins one of this length.
    pub fn new(memory: Reservation, purpose: Purpose, len: usize) -> Self {
        // The sender of a webhook that waits behind it gives up after seconds.
        let pace = if purpose == Purpose::Webhook { (len / 8, 2) } else { (len / 16, 5) };
        Self { memory, pace, met: (0, 0), last_tick: Instant::now() }
    }

    /// Whether it is too slow to keep memory that others need. Ask at least once in each tick.
    pub fn must_yield(&mut self, arrived: usize) -> bool {
        if arrived >= self.met.0 + self.pace.0 {
            (self.met, self.last_tick) = ((arrived, 0), Instant::now());
        } else if self.last_tick.elapsed() >= Self::TICK {
            (self.met.1, self.last_tick) = (self.met.1 + 1, Instant::now());
        }
        self.met.1 >= self.pace.1 && self.memory.is_wanted()
    }
}
