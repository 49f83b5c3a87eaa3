//! Times and sizes.

use std::time::Duration;

/// How often [`Member::tick`](crate::Member::tick) wants to be called. Elections take 10 to 20 ticks.
pub const TICK: Duration = Duration::from_millis(100);

/// Times and sizes that the lab makes small, so that short runs reach them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// A copy is silent if it has not answered for so long, and behind if it lacks what was committed so long ago.
    pub stale_after: Duration,
    /// A copy is out of sync after so long in trouble, and back after so long without.
    pub sync_after: Duration,
    /// Leaders are spread only to nodes that have run for so long.
    pub warm_after: Duration,
    /// A snapshot is written after so many bytes of entries, or as many as the last one had.
    pub snapshot_bytes: u64,
    /// Bytes of applied entries that a copy keeps in memory, for followers that are a little behind.
    pub cache_bytes: u64,
    /// A copy takes no more while so many bytes are not applied. For acks, a leader allows twice as many.
    pub pending_bytes: u64,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            stale_after: Duration::from_secs(3),
            sync_after: Duration::from_secs(30),
            warm_after: Duration::from_secs(60),
            snapshot_bytes: 32 << 20,
            cache_bytes: 2 << 20,
            pending_bytes: 32 << 20,
        }
    }
}
