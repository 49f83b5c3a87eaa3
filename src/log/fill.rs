//! Zeros ahead of small commits, in a file that was only allocated.
//!
//! A commit into blocks that were never written also waits for the file system's journal, which takes two or three times as long. Zeros
//! spare the next commits that wait, but then each byte is written twice. So only small commits write them.

use super::state::Chunk;
use crate::fs::{File, ZEROS_PIECE};
use crate::types::SizeClass;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// How many zeros a commit writes behind its records.
const AHEAD: u64 = (ZERO_WRITES * ZEROS_PIECE) as u64;
pub(super) const ZERO_WRITES: usize = 16;
/// From this average size on, zeros would take a device about as long as the journal does.
const LARGE: u64 = 128 << 10;
/// Commits that run together share the journal's writes and the device's bandwidth, so they count as one. But none counts as more than so
/// many times its size: for a few blocks the journal writes more than the zeros would.
const SHARED_MAX: u64 = 4;

/// The average size of a log's commits.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CommitSize(Option<u64>);

impl CommitSize {
    /// Counts a commit of `own` bytes that begins while other logs commit `others`.
    pub(super) fn note(&mut self, own: u64, others: u64) {
        let size = (own + others).min(own * SHARED_MAX);
        self.0 = Some(self.0.map_or(size, |average| (average * 7 + size) / 8));
    }

    pub(super) fn is_small(self) -> bool {
        self.0.is_none_or(|average| average < LARGE)
    }
}

/// The bytes of records that the logs of one data directory are committing now.
#[derive(Debug, Default)]
pub(crate) struct Committing(AtomicU64);

impl Committing {
    /// Gives the bytes of the other commits.
    pub(super) fn begin(&self, bytes: u64) -> u64 {
        self.0.fetch_add(bytes, Ordering::Relaxed)
    }

    pub(super) fn end(&self, bytes: u64) {
        self.0.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// Where a small commit of `chunk`, padded to whole blocks, writes zeros. Nowhere if its own blocks were written before.
pub(super) fn zeros_behind(chunk: &Chunk, file: &dyn File) -> Range<u64> {
    let (segment, end) = (&chunk.segment, chunk.end_position());
    if segment.class == SizeClass::Tiny || end <= segment.written.load(Ordering::Relaxed) {
        return end..end;
    }
    let unwritten = file.first_unwritten(chunk.start).unwrap_or(segment.capacity);
    let zeros = end..if unwritten < end { segment.capacity.min(end + AHEAD) } else { end };
    // If this commit fails, the file is never written again.
    segment.written.store(unwritten.max(zeros.end), Ordering::Relaxed);
    zeros
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each of these commits is small. Sizes are in KiB.
    fn small(commits: impl IntoIterator<Item = u64>, others: u64) -> Vec<bool> {
        let mut size = CommitSize::default();
        let judge = |own: u64| {
            size.note(own << 10, others << 10);
            size.is_small()
        };
        commits.into_iter().map(judge).collect()
    }

    #[test]
    fn one_small_commit_among_large_ones_writes_no_zeros() {
        assert_eq!(small([300, 100, 300, 1, 300], 0), [false; 5]);
    }

    #[test]
    fn a_log_that_turns_to_small_commits_soon_writes_zeros() {
        let judged = small([1024].into_iter().chain([1; 20]), 0);
        assert_eq!(judged.iter().position(|is_small| *is_small), Some(16));
    }

    #[test]
    fn a_busy_device_stops_the_zeros_of_all_but_the_smallest_commits() {
        assert_eq!(small([64], 0), [true]);
        assert_eq!(small([64], 64), [false]);
        assert_eq!(small([16], 2048), [true]);
    }
}
