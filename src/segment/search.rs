//! Finds a record in a segment without reading those before it.
//!
//! The file's sparse index reaches as far as its last checkpoint. Behind that, and in files without an index, an interpolation search
//! takes over: a record's header has its offset, and a checksum that depends on its position, so a probe anywhere can find the next
//! record. Both only shorten a walk: whatever goes wrong, the walk begins earlier.

use super::{Range, Segment, Segments, Walker};
use crate::format::checkpoint::Checkpoint;
use crate::format::index::{self, Place};
use crate::format::record::{self, HEADER_LEN};
use crate::format::{BLOCK_LEN, CHECKPOINT_POSITION, Key, RECORD_ALIGN, RECORDS_POSITION};
use crate::fs::File;
use crate::types::{Generation, Offset};
use std::io;

const BLOCK: u64 = BLOCK_LEN as u64;
/// A walk of so many bytes costs less than another probe.
const NEAR: u64 = 4 * BLOCK;
/// A probe reads on so far, or further if all records are large.
const PROBE: u64 = 16 << 10;
/// The search gives up after so many bytes, at first and in all.
const FIRST_READ_MAX: u64 = 6 * BLOCK;
const READ_MAX: u64 = 1 << 20;

struct Search<'a> {
    file: &'a dyn File,
    key: Key,
    generation: Generation,
    wanted: u64,
    /// A record that is not behind the wanted one.
    low: Place,
    /// The wanted record begins before this position, and no record from there on has a lower number than this one.
    high: Place,
    /// There may be unused space before `high`, which does not count for the size of records.
    may_end_early: bool,
    probes: u64,
    read: u64,
}

/// The position and offset of a record at or shortly before `wanted`.
pub(crate) fn place_near<L: Segments>(
    log: &L,
    range: &Range<L::Segment>,
    wanted: Offset,
) -> (u64, Offset) {
    let (generation, in_use) = (range.segment.generation(), range.segment.in_use());
    let nth = |offset: Offset| offset.0.saturating_sub(in_use.base.0);
    let low = Place { position: RECORDS_POSITION, nth: 0 };
    let high = Place { position: range.end_position, nth: nth(range.end) };
    let Ok(file) = log.open(&range.segment) else { return (low.position, in_use.base) };
    let key = Key::new(in_use.log, generation, in_use.base);
    let mut search = Search {
        file: &*file,
        key,
        generation,
        wanted: nth(wanted),
        low,
        high,
        may_end_early: false,
        probes: 0,
        read: 0,
    };
    if search.guess().is_none() {
        return (low.position, in_use.base);
    }
    // A place from which a short walk reaches the wanted record.
    let mut near = (high.position <= index::UNINDEXED_MAX).then_some(low);
    let mut block = [0; BLOCK_LEN];
    // A file that was sealed before the log was opened may end long before `high`. Its checkpoint is near that end.
    if near.is_none()
        && file.read_at(CHECKPOINT_POSITION, &mut block).is_ok()
        && let Some(checkpoint) = Checkpoint::parse(&block)
        && checkpoint.is_of(generation, in_use.log, in_use.base, u64::MAX)
    {
        let place = Place { position: checkpoint.position, nth: nth(checkpoint.next) };
        // A cut may have dropped what it vouches for.
        if place.position <= high.position && place.nth <= high.nth {
            search.may_end_early = place.nth <= search.wanted;
            *(if search.may_end_early { &mut search.low } else { &mut search.high }) = place;
        }
        if index::entries(&block).next().is_some() && !search.may_end_early {
            let is_before = |entry: &Place| entry.nth <= search.wanted;
            let before = index::entries(&block).take_while(is_before).last().unwrap_or(low);
            let after = index::entries(&block).find(|entry| !is_before(entry));
            search.narrow(before, after);
            near = Some(before);
        }
    }
    // The reader's walk reports an error if it needs those bytes.
    if let Some(near) = near {
        // Among records of similar sizes, a few probes come nearer than the index.
        let _ = search.run(FIRST_READ_MAX);
        search.walk_from(if near.nth > search.low.nth { near } else { search.low });
    }
    let _ = search.run(READ_MAX);
    (search.low.position, in_use.base.plus(search.low.nth))
}

impl Search<'_> {
    /// Where the wanted record would be if all had one size, and that size. None if a walk costs less than a probe.
    fn guess(&self) -> Option<(u64, u64)> {
        let Self { low, high, wanted, .. } = *self;
        let (bytes, records) =
            (high.position.checked_sub(low.position)?, high.nth.checked_sub(low.nth)?);
        let (mut size, between) = (bytes.checked_div(records)?, wanted - low.nth);
        if self.may_end_early {
            size = size.min((low.position - RECORDS_POSITION).checked_div(low.nth).unwrap_or(size));
        }
        // A walk reads a block of each large record, and a probe may read all of one.
        let is_far = bytes > NEAR
            && between * size.min(BLOCK) > NEAR.max(size).max(3 * self.read / self.probes.max(1));
        is_far.then(|| (low.position + between * size, size))
    }

    fn run(&mut self, read_max: u64) -> io::Result<()> {
        // Where a probe has found no record, as inside a large one, and how far before that the next one tries.
        let (mut halves, mut missed) = (false, None::<(u64, u64)>);
        while let Some((guess, size)) = self.guess().filter(|_| self.read < read_max) {
            let (low, high) = (self.low, self.high);
            missed.take_if(|(at, _)| !(low.position..high.position).contains(at));
            let aim = match missed {
                Some((at, _)) if at - low.position <= PROBE => low.position,
                Some((at, back)) => low.position.midpoint(at).max(at.saturating_sub(back)),
                None if halves => low.position.midpoint(high.position),
                None => guess - BLOCK / 2,
            };
            let from =
                aim.min(high.position - BLOCK).max(low.position).next_multiple_of(RECORD_ALIGN);
            let len = PROBE.max(2 * size).min(read_max - self.read);
            self.probes += 1;
            match self.first_in(from..high.position.min(from + len))? {
                Some(found) if found.nth <= self.wanted => self.low = found,
                Some(found) => {
                    (self.high, self.may_end_early) = (Place { position: from, ..found }, false)
                }
                None if from == low.position => break,
                None => {
                    missed = Some((from, missed.map_or(len, |(_, back)| 4 * back.min(READ_MAX))))
                }
            }
            // Sizes differ so much that guesses do not help.
            let left =
                |low: Place, high: Place| (self.wanted - low.nth).min(high.nth - self.wanted);
            let is_slow = left(self.low, self.high) * 8 > 7 * left(low, high);
            halves = is_slow && !halves && missed.is_none() && !self.may_end_early;
        }
        Ok(())
    }

    /// Searches only between two entries of the index, if the first is right. A wrong second one only lengthens the reader's walk.
    fn narrow(&mut self, before: Place, after: Option<Place>) {
        if let Ok(Some(found)) = self.first_in(before.position..before.position + RECORD_ALIGN)
            && found.nth <= self.wanted
            && found.position < self.high.position
        {
            self.low = found;
            let between = found.position + BLOCK..self.high.position;
            self.high =
                after.filter(|after| between.contains(&after.position)).unwrap_or(self.high);
        }
    }

    /// Passes over the records behind a place, if that place is right. An index lacks entries after a crash, so the walk is bounded.
    fn walk_from(&mut self, entry: Place) {
        let (start, end) = ((entry.position, Offset(entry.nth)), self.high.position);
        let walker =
            Walker::with_key(self.file, self.key, self.generation, Offset::ZERO, start, end);
        let (mut walker, mut next) = (walker.read_ahead(32 << 10), entry);
        while next.nth <= self.wanted
            && next.position < entry.position + index::UNINDEXED_MAX
            && let Ok(Ok(_)) = walker.skip()
        {
            self.low = next;
            next = Place { position: walker.position(), nth: next.nth + 1 };
        }
    }

    /// The first record that begins in this range. If that is before the wanted one, the furthest that its block tells of.
    fn first_in(&mut self, range: std::ops::Range<u64>) -> io::Result<Option<Place>> {
        let mut block = [0; BLOCK_LEN + HEADER_LEN];
        for start in range.clone().step_by(BLOCK_LEN) {
            let len = self.file.read_at(start, &mut block)?;
            self.read += BLOCK;
            let (mut found, mut at) = (None, 0);
            while at < BLOCK.min(len as u64).min(range.end - start) {
                let (position, bytes) =
                    (start + at, &block[usize::try_from(at).unwrap_or(len)..len]);
                let Ok(parsed) =
                    record::parse(bytes, u64::MAX, self.key, position, self.generation)
                else {
                    at += RECORD_ALIGN;
                    continue;
                };
                let place = Place { position, nth: parsed.header.relative.into() };
                if place.nth >= self.wanted {
                    return Ok(Some(place));
                }
                at += parsed.header.record_len();
                found = Some(Place { position: start + at, nth: place.nth + 1 });
            }
            if found.is_some() || self.read >= READ_MAX {
                return Ok(found);
            }
        }
        Ok(None)
    }
}
