//! The sparse index behind a checkpoint, in the first half of its block: where some of the file's records begin.
//!
//! It has no checksum, and may be torn or left over. So a reader uses an entry only if it finds that record's header there.

use super::compressed::SLOT_AT;
use super::{BLOCK_LEN, RECORD_ALIGN, RECORDS_POSITION, SECTOR_LEN, put};

const ROOM: usize = SLOT_AT - SECTOR_LEN;
/// The most bytes of a number.
const NUMBER_MAX: usize = 5;
/// So many entries of the usual 4 bytes fit.
const ENTRIES: u64 = 380;
/// The least distance between two entries.
const STEP_MIN: u64 = 64 << 10;
/// A file up to this size is read quickly enough without an index.
pub(crate) const UNINDEXED_MAX: u64 = 256 << 10;

/// Where a record begins, and its number in the segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) position: u64,
    pub(crate) nth: u64,
}

const FIRST: Place = Place { position: RECORDS_POSITION, nth: 0 };

fn step(capacity: u64) -> u64 {
    capacity.div_ceil(ENTRIES).max(STEP_MIN).next_multiple_of(RECORD_ALIGN)
}

/// The position from which a record gets the next entry, if the last one is at `position`.
pub(crate) fn next_entry_from(position: u64, capacity: u64) -> u64 {
    if capacity > UNINDEXED_MAX { position + step(capacity) } else { u64::MAX }
}

/// Takes a number in LEB128.
fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(NUMBER_MAX).position(|byte| *byte < 0x80)?;
    let own = bytes.split_off(..=last)?;
    Some(own.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

fn push_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

/// The entries in a checkpoint block.
pub(crate) fn entries(block: &[u8; BLOCK_LEN]) -> impl Iterator<Item = Place> {
    let (mut bytes, mut last) = (&block[SECTOR_LEN..SLOT_AT], FIRST);
    let step = take_number(&mut bytes);
    let next = move || {
        last.nth += take_number(&mut bytes).filter(|records| *records > 0)?;
        last.position += (step? + take_number(&mut bytes)?) * RECORD_ALIGN;
        Some(last)
    };
    std::iter::from_fn(next).fuse()
}

/// The encoded entries of the file that a log writes.
#[derive(Debug, Default)]
pub(crate) struct SparseIndex {
    bytes: Vec<u8>,
    step: u64,
    last: Place,
}

impl SparseIndex {
    /// Has all the memory that the index of such a file needs, so that appends ask for none.
    pub(crate) fn for_file(capacity: u64) -> Self {
        let bytes = Vec::with_capacity(if capacity > UNINDEXED_MAX { ROOM } else { 0 });
        Self { bytes, step: step(capacity), last: FIRST }
    }

    /// Leaves out a place that is less than a step behind the last one, or for which there is no room.
    pub(crate) fn push(&mut self, place: Place) {
        let records = place.nth.saturating_sub(self.last.nth);
        let beyond = place.position.checked_sub(self.last.position + self.step);
        let has_room = self.bytes.len() + 2 * NUMBER_MAX <= ROOM;
        let Some(beyond) = beyond.filter(|_| records > 0 && has_room) else { return };
        if self.bytes.is_empty() {
            push_number(&mut self.bytes, self.step / RECORD_ALIGN);
        }
        push_number(&mut self.bytes, records);
        push_number(&mut self.bytes, beyond / RECORD_ALIGN);
        self.last = place;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn put_into(&self, block: &mut [u8; BLOCK_LEN]) {
        put(block, SECTOR_LEN, &self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_reaches_the_end_of_a_file_of_the_default_size() {
        let capacity = 64 << 20;
        for len in [32, 1_000, 100_000, 170_000, 4 << 20] {
            let (mut index, mut block) = (SparseIndex::for_file(capacity), [0; BLOCK_LEN]);
            let after = |last: &Place| {
                let records = step(capacity).div_ceil(len);
                Some(Place { position: last.position + records * len, nth: last.nth + records })
            };
            let places = std::iter::successors(Some(FIRST), after).skip(1);
            let places = Vec::from_iter(places.take_while(|place| place.position < capacity));
            places.iter().for_each(|place| index.push(*place));
            index.put_into(&mut block);
            assert_eq!(Vec::from_iter(entries(&block)), places, "records of {len} bytes");
        }
    }
}
