//! The sparse index behind a checkpoint, in the first half of its block: where some of the file's records begin.
//!
//! It has no checksum, and may be torn or left over. So a reader uses an entry only if it finds that record's header there.

use super::compressed::SLOT_AT;
use super::{BLOCK_LEN, RECORDS_POSITION, SECTOR_LEN, put, u32_at};

const ENTRY_LEN: usize = 8;
const ENTRIES: usize = (SLOT_AT - SECTOR_LEN) / ENTRY_LEN;
/// The least distance between two entries.
const STEP_MIN: u64 = 64 << 10;
/// A file up to this size is read quickly enough without an index.
pub(crate) const UNINDEXED_MAX: u64 = 256 << 10;

/// Where a record begins, and its number in the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) position: u64,
    pub(crate) nth: u64,
}

/// The position from which a record gets the next entry, if the last one is at `position`.
pub(crate) fn next_entry_from(position: u64, capacity: u64) -> u64 {
    let step = capacity.div_ceil(ENTRIES as u64).max(STEP_MIN);
    if capacity > UNINDEXED_MAX { position + step } else { u64::MAX }
}

/// The entries in a checkpoint block. Without a dictionary they may fill it.
pub(crate) fn entries(block: &[u8; BLOCK_LEN]) -> impl Iterator<Item = Place> {
    let place = |entry| Place { position: u32_at(entry, 0).into(), nth: u32_at(entry, 4).into() };
    let all = block[SECTOR_LEN..].chunks_exact(ENTRY_LEN).map(place);
    all.take_while(|place| place.position > RECORDS_POSITION)
}

/// The encoded entries of the file that a log writes.
#[derive(Debug, Default)]
pub(crate) struct SparseIndex(Vec<u8>);

impl SparseIndex {
    /// Has all the memory that the index of such a file needs, so that appends ask for none.
    pub(crate) fn for_file(capacity: u64) -> Self {
        Self(Vec::with_capacity(if capacity > UNINDEXED_MAX { ENTRIES * ENTRY_LEN } else { 0 }))
    }

    pub(crate) fn push(&mut self, Place { position, nth }: Place) {
        let room = ENTRIES * ENTRY_LEN - self.0.len();
        if let (Ok(position), Ok(nth), 1..) = (u32::try_from(position), u32::try_from(nth), room) {
            self.0.extend([position, nth].into_iter().flat_map(u32::to_le_bytes));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn put_into(&self, block: &mut [u8; BLOCK_LEN]) {
        put(block, SECTOR_LEN, &self.0);
    }
}
