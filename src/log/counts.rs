//! How commits were written, in numbers.

use crate::fs::File;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const BUCKETS: usize = 20;
/// The bound of the first bucket.
const QUICKEST: Duration = Duration::from_micros(16);

/// Commits of all logs of a node.
#[derive(Debug, Default)]
pub(crate) struct CommitCounts {
    direct: AtomicU64,
    buffered: AtomicU64,
    bytes: AtomicU64,
    sync_nanos: AtomicU64,
    sync_times: [AtomicU64; BUCKETS],
}

/// How many commits a node has written since it was opened, and how. One commit confirms all that its log had staged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommitStats {
    /// Past the page cache (`O_DIRECT`).
    pub direct: u64,
    /// Through the page cache: where the file system has no direct writes, or they are switched off, see
    /// [`NodeOptions::direct_writes`](crate::NodeOptions::direct_writes).
    pub buffered: u64,
    /// The bytes that they have written: records, padding to whole blocks, headers of files, and zeros ahead of the records.
    pub bytes: u64,
    /// The time that their writes and syncs took, added up.
    pub sync_time: Duration,
    sync_times: [u64; BUCKETS],
}

impl CommitStats {
    /// A histogram of the time that one commit's write and sync took. Each bucket has its upper bound, and counts the commits above the
    /// bound before. Bounds double from 16 µs on, and the last is [`Duration::MAX`].
    pub fn sync_times(&self) -> impl Iterator<Item = (Duration, u64)> {
        bounds().zip(self.sync_times)
    }
}

fn bounds() -> impl Iterator<Item = Duration> {
    (0..BUCKETS - 1).map(|doublings| QUICKEST * (1 << doublings)).chain([Duration::MAX])
}

impl CommitCounts {
    pub(super) fn count(&self, file: &dyn File, bytes: u64) {
        let counter = if file.is_direct() { &self.direct } else { &self.buffered };
        counter.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn count_time(&self, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(0);
        let multiples = nanos.div_ceil(QUICKEST.subsec_nanos().into());
        let bucket = (multiples.next_power_of_two().ilog2() as usize).min(BUCKETS - 1);
        self.sync_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.sync_times[bucket].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn stats(&self) -> CommitStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CommitStats {
            direct: read(&self.direct),
            buffered: read(&self.buffered),
            bytes: read(&self.bytes),
            sync_time: Duration::from_nanos(read(&self.sync_nanos)),
            sync_times: self.sync_times.each_ref().map(read),
        }
    }
}
