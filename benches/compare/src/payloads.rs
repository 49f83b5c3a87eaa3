//! What the benchmarks send. The benchmark of brokers uses this too.
//!
//! Payloads are made beforehand and handed out in turn. They come round again only after more bytes than any system compresses together.

use crate::jobs;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

const SEED: u64 = 1;
/// As much as the engine's largest file holds.
const POOL: usize = 64 << 20;

static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = vec![0; POOL];
    fastrand::Rng::with_seed(SEED).fill(&mut bytes);
    bytes
});
static JOBS: LazyLock<Vec<String>> = LazyLock::new(|| jobs::new(SEED).take(POOL >> 10).collect());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payload {
    /// So many random bytes.
    Noise(usize),
    /// JSON of about 1 KiB.
    Job,
}

impl Payload {
    /// Makes all payloads of this kind, so that no measurement pays for that.
    pub(crate) fn prepare(self) {
        self.next();
    }

    pub(crate) fn next(self) -> &'static [u8] {
        static NEXT_BYTE: AtomicUsize = AtomicUsize::new(0);
        static NEXT_JOB: AtomicUsize = AtomicUsize::new(0);
        match self {
            Self::Noise(len) => {
                &NOISE[NEXT_BYTE.fetch_add(len, Ordering::Relaxed) % (POOL - len)..][..len]
            }
            Self::Job => JOBS[NEXT_JOB.fetch_add(1, Ordering::Relaxed) % JOBS.len()].as_bytes(),
        }
    }

    pub(crate) fn take(self, count: usize) -> Vec<&'static [u8]> {
        (0..count).map(|_| self.next()).collect()
    }
}

/// The name of a row without the ending that its twin with jobs has. The two are always chosen together.
pub(crate) fn pair_of(row: &str) -> &str {
    row.trim_end_matches("-jobs")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn noise_shares_nothing_with_earlier_noise() {
        let payloads = [Payload::Noise(64 << 10).take(1), Payload::Noise(200).take(1_000)].concat();
        let mut seen = HashSet::new();
        assert!(payloads.iter().flat_map(|bytes| bytes.windows(8)).all(|some| seen.insert(some)));
    }
}
