//! Which messages are large, and how much of the disk and of memory they may take.

use super::logs::no_space;
use super::{Shared, VolumeSize};
use crate::api::{Fault, NewMessage};
use crate::message::long_envelope;
use crate::share::{MemoryAccount, Oversize, Pool, Use};
use plimsoll::Node;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// No message of up to this size is large.
pub(crate) const NEVER_LARGE: usize = 4 << 10;

/// A message may take one of so many shares of a disk. Its copy then fits between the levels hard and reserve.
const DISK_SHARES: u64 = 8;

/// For so long after a publish of small messages, more of them are expected.
const SMALL_EXPECTED_MS: u64 = 250;

/// The same for all data directories.
#[derive(Debug)]
pub(crate) struct LargeMessages {
    /// The largest payload that is stored in its message's record.
    inline_max: usize,
    pub(super) volume: VolumeSize,
    /// Memory for payloads that were read.
    pub(crate) for_deliveries: Arc<Pool>,
    /// For showing and moving them.
    pub(crate) for_others: Arc<Pool>,
    /// Until when small messages are expected, in milliseconds since boot.
    small_until: AtomicU64,
}

impl LargeMessages {
    pub(crate) fn new(inline_max: usize, volume: VolumeSize, memory: &Arc<MemoryAccount>) -> Self {
        let pool =
            |parts: u64| memory.pool(Use::Deliveries, memory.limit() / parts, Oversize::Admitted);
        Self {
            inline_max: inline_max.max(NEVER_LARGE),
            volume,
            for_deliveries: pool(8),
            for_others: pool(16),
            small_until: AtomicU64::new(0),
        }
    }

    pub(crate) fn note_small(&self, boot_ms: u64) {
        self.small_until.store(boot_ms + SMALL_EXPECTED_MS, Ordering::Relaxed);
    }

    pub(super) fn expects_small(&self, boot_ms: u64) -> bool {
        boot_ms < self.small_until.load(Ordering::Relaxed)
    }

    pub(crate) const fn inline_max(&self) -> usize {
        self.inline_max
    }
}

impl Shared {
    pub(crate) fn needs_parts(&self, message: &NewMessage) -> bool {
        message.payload.len() > self.large.inline_max || long_envelope(message).is_some()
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
