//! Memory for large messages. It is apart from the [`Budget`](super::Budget), so that they take nothing from small ones and acks.
//!
//! Each purpose has a pool of its own, because their holders wait for each other. A party, such as a tenant, gets half of a pool.

use super::lock;
use crate::api::LARGE_PAYLOAD_MAX;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

/// What one permit stands for: a semaphore counts in 32 bits.
const UNIT: u64 = 1_024;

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
    pools: [Arc<Pool>; Purpose::Queued as usize + 1],
    /// The longest body that the memory limit allows.
    pub(super) longest: u64,
}

#[derive(Debug)]
struct Pool {
    half: u32,
    free: Arc<Semaphore>,
    parties: Mutex<BTreeMap<String, Arc<Semaphore>>>,
    /// When somebody last found no room.
    missed: Mutex<Option<Instant>>,
}

/// Dropping it gives the memory back.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<Pool>,
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Pool {
    /// What so many bytes take of a party's half, and of the whole. Everything fits in the end.
    fn units(&self, bytes: u64) -> [u32; 2] {
        let units = u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX);
        [units.min(self.half), units.min(2 * self.half)]
    }

    fn half_of(&self, party: &str) -> Arc<Semaphore> {
        let mut parties = lock(&self.parties);
        parties.retain(|_, half| Arc::strong_count(half) > 1);
        let new = || Arc::new(Semaphore::new(self.half as usize));
        Arc::clone(parties.entry(party.to_owned()).or_insert_with(new))
    }

    fn note_miss(&self) {
        *lock(&self.missed) = Some(Instant::now());
    }
}

impl LargeMemory {
    /// A pool is as large as the budget, and has room for two of the largest messages.
    pub(super) fn new(budget: u64, memory_limit: u64) -> Self {
        let longest = if memory_limit == 0 { u64::MAX } else { memory_limit / 8 };
        let half = (budget / 2).max(longest.min(LARGE_PAYLOAD_MAX as u64)).div_ceil(UNIT);
        let half = u32::try_from(half).unwrap_or(u32::MAX).min(u32::MAX >> 5);
        let pool = |_| {
            let free = Arc::new(Semaphore::new(2 * half as usize));
            Arc::new(Pool { half, free, parties: Mutex::default(), missed: Mutex::default() })
        };
        Self { pools: std::array::from_fn(pool), longest }
    }

    /// Without a party it may take from the whole pool.
    pub fn try_take(
        &self,
        purpose: Purpose,
        party: Option<&str>,
        bytes: u64,
    ) -> Option<Reservation> {
        let pool = Arc::clone(&self.pools[purpose as usize]);
        let [own, all] = pool.units(bytes);
        let own = party.map(|of| pool.half_of(of).try_acquire_many_owned(own)).transpose();
        let both = own
            .and_then(|own| Ok([own, Some(Arc::clone(&pool.free).try_acquire_many_owned(all)?)]));
        Some(Reservation { _permits: both.inspect_err(|_| pool.note_miss()).ok()?, pool })
    }

    /// Waits in order of arrival, but behind no more than half a pool of each other party.
    pub async fn take(&self, purpose: Purpose, party: &str, bytes: u64) -> Reservation {
        let pool = &self.pools[purpose as usize];
        let [own, all] = pool.units(bytes);
        let mut both = pin!(async {
            let own = pool.half_of(party).acquire_many_owned(own).await.ok();
            [own, Arc::clone(&pool.free).acquire_many_owned(all).await.ok()]
        });
        loop {
            match timeout(Upload::TICK / 2, &mut both).await {
                Ok(permits) => return Reservation { pool: Arc::clone(pool), _permits: permits },
                Err(_) => pool.note_miss(),
            }
        }
    }
}

impl Reservation {
    /// Whether others lack room in its pool.
    pub fn is_wanted(&self) -> bool {
        lock(&self.pool.missed).is_some_and(|at| at.elapsed() < 2 * Upload::TICK)
    }

    /// The same bytes, which keep the reservation until their last clone is dropped.
    pub fn attach_to(self, bytes: Bytes) -> Bytes {
        keeping(bytes, self)
    }
}

pub(super) fn keeping(bytes: Bytes, memory: impl Send + 'static) -> Bytes {
    struct Owner<T>(Bytes, T);
    impl<T> AsRef<[u8]> for Owner<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Owner(bytes, memory))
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
