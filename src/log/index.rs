//! Where records stand in a segment. Seeks by time use a sparse index, built by one walk on first use and kept in a node-wide cache.
//! Readers that follow one another need only a [`Bookmark`].

use crate::format::record::RecordHeader;
use crate::segment::{FileId, Sought};
use crate::types::Offset;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// One entry for so many bytes of records.
const STEP: u64 = 32 * 1024;

/// A walk begins at a bookmark if it has about so many bytes to go at most.
const NEAR: u64 = 128 * 1024;

/// Where the last reader of a segment has stopped: the record's number in the segment, and its position. Zero for none.
#[derive(Debug, Default)]
pub(crate) struct Bookmark(AtomicU64);

impl Bookmark {
    pub(crate) fn set(&self, nth: u64, position: u64) {
        if let (Ok(nth), Ok(position)) = (u32::try_from(nth), u32::try_from(position)) {
            self.0.store(u64::from(nth) << 32 | u64::from(position), Ordering::Relaxed);
        }
    }

    /// Its number and position, if it is at the record `wanted` or a little before it. Records have `average` bytes.
    pub(crate) fn near(&self, wanted: u64, average: u64) -> Option<(u64, u64)> {
        let word = self.0.load(Ordering::Relaxed);
        let (nth, position) = (word >> 32, word & u64::from(u32::MAX));
        let bytes = wanted.checked_sub(nth)?.saturating_mul(average);
        (word != 0 && bytes <= NEAR).then_some((nth, position))
    }
}

/// A record's place, and the largest stamp before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) offset: Offset,
    pub(crate) position: u64,
    pub(crate) millis_before: u64,
}

impl Place {
    pub(crate) fn after(self, header: &RecordHeader) -> Self {
        Self {
            offset: self.offset.plus(1),
            position: self.position + header.record_len(),
            millis_before: self.millis_before.max(header.millis),
        }
    }
}

/// The index of one segment, as far as it was walked.
#[derive(Debug)]
pub(crate) struct Index {
    places: Vec<Place>,
    /// Where the walk goes on.
    reached: Place,
}

impl Index {
    /// An index of nothing; `start` is the segment's first record.
    pub(crate) fn new(start: Place) -> Self {
        Self { places: vec![start], reached: start }
    }

    /// How far it reaches.
    pub(crate) fn reached(&self) -> Place {
        self.reached
    }

    /// The last entry from which a walk comes to what is sought.
    pub(crate) fn before(&self, sought: Sought) -> Place {
        let at = self
            .places
            .partition_point(|place| sought.is_reached_from(place.offset, place.millis_before));
        self.places[at.saturating_sub(1)]
    }

    /// Takes the record at which the walk goes on.
    pub(crate) fn push(&mut self, header: &RecordHeader) {
        self.reached = self.reached.after(header);
        let last = self.places.last().map_or(0, |place| place.position);
        if self.reached.position >= last + STEP {
            self.places.push(self.reached);
        }
    }
}

/// A count of uses, and each index with the use that was its last.
type Held = (u64, HashMap<FileId, (u64, Arc<Mutex<Index>>)>);

/// The indexes that were used last, at most so many.
#[derive(Debug)]
pub(crate) struct Indexes {
    max: usize,
    held: Mutex<Held>,
}

impl Indexes {
    pub(crate) fn new(max: usize) -> Self {
        Self { max, held: Mutex::default() }
    }

    /// The index of a segment, or a new one from `start`.
    pub(crate) fn get(&self, id: FileId, start: Place) -> Arc<Mutex<Index>> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let (clock, map) = &mut *held;
        *clock += 1;
        if map.len() >= self.max && !map.contains_key(&id) {
            let oldest = map.iter().min_by_key(|(_, (used, _))| *used).map(|(&id, _)| id);
            oldest.map(|oldest| map.remove(&oldest));
        }
        let entry = map.entry(id).or_insert_with(|| (0, Arc::new(Mutex::new(Index::new(start)))));
        entry.0 = *clock;
        Arc::clone(&entry.1)
    }

    pub(crate) fn forget(&self, id: FileId) {
        self.held.lock().unwrap_or_else(PoisonError::into_inner).1.remove(&id);
    }
}
