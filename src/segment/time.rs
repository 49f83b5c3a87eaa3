//! Seeks by time. Headers and indexes hold the running maximum of the stamps, which one stamp from a wrong clock spoils. Behind such
//! a stamp the records are walked.

use super::{RangeWalker, Segment, Segments, Sought};
use crate::error::ReadError;
use crate::format::header::InUse;
use crate::types::Offset;

/// A stamp that is further ahead of the clock is wrong.
const AHEAD_MAX_MS: u64 = 3_600_000;

/// The first offset at which the running maximum of the stamps reaches `millis`, or the end of what may be read. `None` if
/// there is nothing to read.
///
/// # Errors
/// Of reading the segment that holds it.
pub fn offset_for_time<L: Segments>(log: &L, millis: u64) -> Result<Option<Offset>, ReadError> {
    Ok(by_maximum(log, millis)?.map(|(offset, _)| offset))
}

/// The same, with the stamp that decided; 0 at the end.
fn by_maximum<L: Segments>(log: &L, millis: u64) -> Result<Option<(Offset, u64)>, ReadError> {
    let sought = Sought::Time(millis);
    let Some(range) = log.range(sought)? else { return Ok(None) };
    let InUse { base, previous_millis, .. } = range.segment.in_use();
    if !sought.is_reached_from(base, previous_millis) {
        return Ok(Some((base, previous_millis)));
    }
    let (start, end, then) = (log.start(&range, sought)?, range.end, range.then);
    if start.1 < end {
        let mut open = RangeWalker::open(log, range, start, base)?;
        for offset in (start.1.0..end.0).map(Offset) {
            let stamp = open.skip(log, offset)?.millis;
            if stamp >= millis {
                return Ok(Some((offset, stamp)));
            }
        }
    }
    // A repair may have dropped the record with that stamp.
    let next = then.map(|next| log.range(Sought::Offset(next))).transpose()?.flatten();
    Ok(Some((then.unwrap_or(end), next.map_or(0, |next| next.segment.in_use().previous_millis))))
}

/// The stamps of a segment's first records.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamps {
    /// The position and the offset behind these records.
    end: (u64, Offset),
    /// The largest stamp that is right, and the offset behind the last such record.
    right: Option<(u64, Offset)>,
    least_wrong: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeSeek {
    pub(crate) millis: u64,
    pub(crate) now: u64,
    /// The stamps of records that are gone never count.
    pub(crate) ignores_truncated: bool,
}

impl TimeSeek {
    /// The answer among records that begin at `first` and have these stamps.
    pub(crate) fn among(self, first: Offset, stamps: impl Iterator<Item = u64>) -> Offset {
        let right_max = self.now.saturating_add(AHEAD_MAX_MS);
        let is_right = |stamp: &u64| *stamp <= right_max || self.millis > right_max;
        let right = stamps.zip(first.0..).filter(|(stamp, _)| is_right(stamp));
        let older = right.take_while(|(stamp, _)| *stamp < self.millis);
        older.last().map_or(first, |(_, offset)| Offset(offset + 1))
    }

    /// `known` gives what `keep` got for a segment, so that it is walked only once.
    ///
    /// A record with a wrong stamp is passed over only if an old one follows. The clock may be what is wrong, and then retention would
    /// delete the newest records.
    pub(crate) fn find<L: Segments>(
        self,
        log: &L,
        known: impl Fn(&L::Segment) -> Option<Stamps>,
        keep: impl Fn(&L::Segment, Stamps),
    ) -> Result<Option<Offset>, ReadError> {
        let Some((mut found, stamp)) = by_maximum(log, self.millis)? else { return Ok(None) };
        let right_max = self.now.saturating_add(AHEAD_MAX_MS);
        let is_head = || {
            Ok::<_, ReadError>(
                log.range(Sought::Offset(Offset::ZERO))?
                    .is_some_and(|of| of.segment.in_use().base == found),
            )
        };
        if self.millis > right_max || stamp <= right_max && !(self.ignores_truncated && is_head()?)
        {
            return Ok(Some(found));
        }
        let mut next = Some(found);
        while let Some(at) = next
            && let Some(range) = log.range(Sought::Offset(at))?
        {
            let (base, end) = (range.segment.in_use().base, range.end);
            let is_usable = |of: &Stamps| {
                of.end.1 <= end
                    && of.least_wrong > right_max
                    && of.right.is_none_or(|(most, _)| most < self.millis)
            };
            let none = Stamps {
                end: (crate::format::RECORDS_POSITION, base),
                right: None,
                least_wrong: u64::MAX,
            };
            let mut stamps = known(&range.segment).filter(is_usable).unwrap_or(none);
            next = range.then;
            if stamps.end.1 < end {
                let mut open = RangeWalker::open(log, range, stamps.end, base)?;
                while stamps.end.1 < end {
                    let header = open.skip(log, stamps.end.1)?;
                    if (self.millis..=right_max).contains(&header.millis) {
                        next = None;
                        break;
                    }
                    stamps.end = (stamps.end.0 + header.record_len(), stamps.end.1.plus(1));
                    if header.millis > right_max {
                        stamps.least_wrong = stamps.least_wrong.min(header.millis);
                    } else {
                        stamps.right = Some((
                            stamps.right.map_or(0, |(most, _)| most).max(header.millis),
                            stamps.end.1,
                        ));
                    }
                }
                keep(&open.range.segment, stamps);
            }
            found = stamps.right.map_or(found, |(_, behind)| behind.max(found));
        }
        // It may lie in a gap.
        Ok(log.range(Sought::Offset(found))?.map(|range| range.next_from(found)))
    }
}
