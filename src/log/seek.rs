//! Finds places in a log: by offset, by time, and at its end.

use super::index::Place;
use super::state::Segment;
use super::{Log, Record, Shared};
use crate::error::ReadError;
use crate::format::RECORDS_POSITION;
use crate::format::compressed::Dictionary;
use crate::format::index::SparseIndex;
use crate::segment::{Range, RangeWalker, Segments, Sought, Stamps, TimeSeek};
use crate::types::Offset;
use std::sync::{Arc, MutexGuard, PoisonError};

/// What walks over a segment have found out.
#[derive(Debug, Default)]
pub(super) struct Summary {
    stamps: Option<Box<Stamps>>,
    /// May be an estimate, so only [`Shared::usage`] uses it.
    pub(super) record_bytes: Option<(u64, u64)>,
    /// It never changes once it is set. It is dropped when the next file is durable, and readers then find it in the file.
    pub(super) dictionary: Option<Arc<Dictionary>>,
    /// What compression has saved in its durable records.
    pub(super) saved: u64,
    /// The end of its records was looked for.
    pub(super) is_measured: bool,
    /// It was sealed before the log was opened, and nobody has looked for unused space in it.
    pub(super) may_have_room: bool,
    /// A cut has dropped records that are still in the file.
    pub(super) was_cut: bool,
    /// For its next checkpoint. Empty once it is sealed.
    pub(super) index: SparseIndex,
}

impl Segment {
    pub(super) fn summary(&self) -> MutexGuard<'_, Summary> {
        self.summary.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log {
    /// The offset of the first record that was appended at `millis` (Unix milliseconds) or later, or the durable end. Records after it
    /// may have earlier times, if the clock was set back. Usually reads at most one segment.
    ///
    /// A time that is more than an hour ahead of the clock is taken for wrong, and its record counts as being as old as the next one.
    /// The first seek behind such a record reads the files up to its answer.
    ///
    /// # Errors
    /// Of reading the files.
    pub fn offset_for_time(&self, millis: u64) -> Result<Offset, ReadError> {
        self.shared.between_cuts(|| {
            loop {
                let end = self.shared.peek().durable;
                let (found, state) = (self.shared.seek_time(millis, false)?, self.shared.lock());
                if found < end {
                    return Ok(found);
                }
                // Unless records were written out meanwhile.
                if end == state.durable {
                    let stamps = state
                        .journaled
                        .records
                        .from(end)
                        .take_while(|(offset, _)| *offset < state.confirmed());
                    let seek = TimeSeek {
                        millis,
                        now: self.shared.clock.unix_millis(),
                        ignores_truncated: false,
                    };
                    let found = seek.among(found, stamps.map(|(_, record)| record.millis));
                    return if found < state.confirmed() {
                        Ok(found)
                    } else {
                        state.check_none_hidden().map(|()| found)
                    };
                }
            }
        })
    }

    /// The newest durable record; `None` if the log holds none. Blocks on the disk.
    ///
    /// # Errors
    /// As [`Reader::next`](super::Reader::next).
    pub fn last(&self) -> Result<Option<Record>, ReadError> {
        self.shared.at_end()?;
        self.shared.between_cuts(|| {
            loop {
                let state = self.shared.lock();
                let ends =
                    (0..state.segments.len()).map(|at| (state.segments[at].base, state.end_of(at)));
                let journaled = (state.durable, state.confirmed());
                let found = ends.chain([journaled]).rfind(|(base, end)| base < end);
                let Some((_, end)) = found else { return Ok(None) };
                drop(state);
                match self.read_from(Offset(end.0 - 1)).and_then(|mut reader| reader.next()) {
                    Err(ReadError::Gone { .. }) => {}
                    found => return found,
                }
            }
        })
    }
}

impl Shared {
    /// Reads again if records were dropped from the end meanwhile.
    fn between_cuts<T>(&self, read: impl Fn() -> T) -> T {
        loop {
            let cut = self.lock().readers.watch_cuts();
            let found = read();
            if cut.get().is_none() {
                return found;
            }
        }
    }

    pub(super) fn seek_time(
        self: &Arc<Self>,
        millis: u64,
        ignores_truncated: bool,
    ) -> Result<Offset, ReadError> {
        let seek = TimeSeek { millis, now: self.clock.unix_millis(), ignores_truncated };
        let found = seek.find(
            self,
            |of| of.summary().stamps.as_deref().copied(),
            |of, new| of.summary().stamps = Some(new.into()),
        )?;
        Ok(found.unwrap_or_else(|| self.lock().head()))
    }

    /// A place shortly before what is sought, from the segment's index, which is walked on as far as needed.
    pub(super) fn indexed(
        self: &Arc<Self>,
        range: &Range<Arc<Segment>>,
        sought: Sought,
    ) -> Result<Place, ReadError> {
        let segment = &range.segment;
        let first = Place {
            offset: segment.base,
            position: RECORDS_POSITION,
            millis_before: segment.previous_millis,
        };
        let index = self.indexes.get(segment.id, first);
        let mut index = index.lock().unwrap_or_else(PoisonError::into_inner);
        let lacks = |reached: Place| {
            reached.offset < range.end
                && sought.is_reached_from(reached.offset, reached.millis_before)
        };
        if lacks(index.reached()) {
            let Place { offset, position, .. } = index.reached();
            let mut walker = RangeWalker::open(self, range.clone(), (position, offset), offset)?;
            while lacks(index.reached()) {
                index.push(&walker.skip(self, offset)?);
            }
        }
        Ok(index.before(sought))
    }

    /// Walks from a place to the record `to`, or to the end of the range.
    pub(super) fn walk(
        self: &Arc<Self>,
        range: Range<Arc<Segment>>,
        mut place: Place,
        to: Offset,
    ) -> Result<Place, ReadError> {
        let to = to.min(range.end);
        let mut walker = RangeWalker::open(self, range, (place.position, place.offset), to)?;
        while place.offset < to {
            place = place.after(&walker.skip(self, to)?);
        }
        Ok(place)
    }

    /// Where the records before `offset` end, in the segment that has the last of them.
    pub(super) fn end_before(self: &Arc<Self>, offset: Offset) -> Option<Place> {
        let sought = Sought::Offset(Offset(offset.0.checked_sub(1)?));
        let range = self.range(sought).ok()??;
        let start = self.indexed(&range, sought).ok()?;
        self.walk(range, start, offset).ok()
    }
}
