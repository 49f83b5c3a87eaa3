//! How many bytes replication keeps in memory. Pure.

use crate::tuning::Tuning;
use crate::wire::FRAME_MAX;

/// From this memory limit on, speed alone decides the sizes.
const AMPLE: u64 = 2_000_000_000;
/// A lower limit makes no buffer smaller.
const LEAST: u64 = 64 << 20;

/// Sizes in bytes, for each shard unless a field says otherwise. An entry that is larger than a buffer still passes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Buffers {
    /// Records are written to their logs when so much is applied, and not truncated again.
    pub(crate) write_at: u64,
    /// At most so many truncated bytes postpone that. They stay in memory with the other records of their entries.
    pub(crate) skipped: u64,
    /// While more waits for a round of writing, a leader proposes nothing. A follower takes no entries at twice as much. A round that
    /// fails ends the wait too, so acks pass on a full disk.
    pub(crate) untried: u64,
    /// With more not written, a leader refuses publishes.
    pub(crate) unwritten: u64,
    /// With so much not confirmed, appends wait.
    pub(crate) window: u64,
    /// A copy that catches up writes so much at once, while it fetches as much again.
    pub(crate) fetch: u64,
    /// A leader reads on for a follower until so much is not confirmed. Heartbeats may have to wait behind it.
    pub(crate) read_ahead: u64,
    /// A copy is sent a snapshot if it lacks so much beyond the room on its disk. It would keep those entries in memory.
    pub(crate) lag_beyond_room: u64,
    /// What may wait for one connection, or for the member, and the most that one frame counts as there.
    pub(crate) link: u64,
    pub(crate) frame: u64,
    /// The most for these fields of [`Tuning`]. A start reads the entries since the last snapshot into memory.
    snapshot: u64,
    cache: u64,
    pending: u64,
}

impl Buffers {
    /// With eight busy shards they take about an eighth of a low memory limit. 0 stands for no limit.
    pub(crate) fn within(limit: u64) -> Self {
        let share = |divisor: u64, usual: u64| match limit {
            1..AMPLE => usual.min(limit.max(LEAST) / divisor),
            _ => usual,
        };
        Self {
            write_at: share(256, 8 << 20),
            skipped: share(512, 24 << 20),
            untried: share(128, u64::MAX),
            unwritten: share(16, 96 << 20),
            window: share(512, 4 << 20),
            fetch: share(512, 4 << 20),
            read_ahead: share(512, 3 << 20),
            lag_beyond_room: share(128, 8 << 20),
            link: share(32, FRAME_MAX as u64),
            frame: share(64, FRAME_MAX as u64),
            snapshot: share(64, u64::MAX),
            cache: share(1_024, u64::MAX),
            pending: share(128, u64::MAX),
        }
    }

    pub(crate) fn bound(&self, tuning: Tuning) -> Tuning {
        Tuning {
            snapshot_bytes: tuning.snapshot_bytes.min(self.snapshot),
            cache_bytes: tuning.cache_bytes.min(self.cache),
            pending_bytes: tuning.pending_bytes.min(self.pending),
            ..tuning
        }
    }
}

impl Default for Buffers {
    fn default() -> Self {
        Self::within(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_follow_a_low_limit_only() {
        for limit in [LEAST, 128 << 20, 256 << 20, 1 << 30, AMPLE - 1] {
            let sizes = Buffers::within(limit);
            let shard = sizes.untried + sizes.window + sizes.cache;
            assert!(8 * shard + sizes.link + 4 * sizes.fetch <= limit / 8);
            assert!(8 * sizes.bound(Tuning::default()).snapshot_bytes <= limit / 8);
            // A round is due before entries wait for one, and they wait before publishes are refused.
            assert!(sizes.write_at + sizes.skipped < sizes.untried);
            assert!(sizes.untried + sizes.window < sizes.unwritten);
            assert!(sizes.frame < sizes.link);
        }
        assert_eq!(Buffers::within(1), Buffers::within(LEAST));
        assert_eq!(Buffers::within(2 << 30), Buffers::default());
        assert_eq!(Buffers::default().bound(Tuning::default()), Tuning::default());
    }
}
