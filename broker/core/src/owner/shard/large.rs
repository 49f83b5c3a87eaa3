//! Which messages are large, and how much of the disk and of memory they may take.

use super::logs::no_space;
use crate::api::{Fault, NewMessage, PAYLOAD_CEILING};
use crate::message::long_envelope;
use crate::share::{Pool, Taken, Tenant};
use plimsoll::Node;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// No message of up to this size is large.
pub(crate) const NEVER_LARGE: usize = 4 << 10;

/// A message may take one of so many shares of a disk. Its copy then fits between the levels hard and reserve.
const DISK_SHARES: u64 = 8;

/// The same for all data directories.
#[derive(Debug)]
pub(crate) struct LargeMessages {
    /// The largest payload that is stored in its message's record.
    inline_max: usize,
    /// The same, but the most that earlier versions store as long as a cluster may have one.
    inline_max_now: AtomicUsize,
    pub(crate) for_deliveries: Memory,
    /// For showing and moving them.
    pub(crate) for_others: Memory,
}

/// Memory for payloads that were read. One always fits.
#[derive(Debug)]
pub(crate) struct Memory {
    pool: Arc<Pool>,
    total: usize,
}

impl Memory {
    fn new(total: usize) -> Self {
        Self { pool: Pool::exact(total as u64), total }
    }

    pub(crate) async fn take(&self, tenant: &Tenant, bytes: usize) -> Arc<Taken> {
        self.pool.take(tenant, bytes.min(self.total) as u64).await.into()
    }

    pub(crate) fn try_take(&self, tenant: &Tenant, bytes: usize) -> Option<Arc<Taken>> {
        self.pool.try_take(tenant, bytes.min(self.total) as u64).map(Arc::new)
    }
}

impl LargeMessages {
    pub(crate) fn new(inline_max: usize, memory: usize, is_cluster: bool) -> Self {
        let inline_max = inline_max.max(NEVER_LARGE);
        Self {
            inline_max,
            inline_max_now: if is_cluster { PAYLOAD_CEILING } else { inline_max }.into(),
            for_deliveries: Memory::new(memory / 8),
            for_others: Memory::new(memory / 16),
        }
    }

    /// All nodes of the cluster read parts.
    pub(crate) fn allow(&self) {
        self.inline_max_now.store(self.inline_max, Relaxed);
    }

    pub(crate) const fn inline_max(&self) -> usize {
        self.inline_max
    }

    pub(crate) fn needs_parts(&self, message: &NewMessage) -> bool {
        message.payload.len() > self.inline_max_now.load(Relaxed)
            || long_envelope(message).is_some()
    }
}

/// Refuses a payload for which this disk is too small.
pub(crate) fn check_size(node: &Node, len: u64) -> Result<(), Fault> {
    match node.pressure().disks.first().map(|disk| disk.total / DISK_SHARES) {
        Some(max) if (1..len).contains(&max) => Err(Fault::LargerThanDisk { len, max }),
        _ => Ok(()),
    }
}

/// Refuses a payload that would be stopped halfway. Its first parts would stay until the messages before it are finished.
pub(crate) fn check_room(node: &Node, len: u64, passes_hard: bool) -> Result<(), Fault> {
    let disks = node.pressure().disks;
    let Some(disk) = disks.first().filter(|disk| disk.total > 0) else { return Ok(()) };
    let stop = if passes_hard { disk.thresholds.reserve } else { disk.thresholds.hard };
    match disk.free.saturating_sub(stop) {
        room if room < len => {
            Err(no_space(&format!("the payload has {len} bytes, and the disk has room for {room}")))
        }
        _ => Ok(()),
    }
}
