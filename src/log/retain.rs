//! Retention by size and age.

use super::index::Place;
use super::place::Missing;
use super::state::Segment;
use super::{Log, Shared, Truncated};
use crate::error::{ReadError, TruncateError};
use crate::format::checkpoint::Checkpoint;
use crate::format::{CHECKPOINT_POSITION, RECORDS_POSITION, SECTOR_LEN};
use crate::segment::{Segments, Sought};
use crate::types::{Level, Offset, SizeClass, WriteClass};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// A file is ended when it covers this part of the age, since only whole files are freed.
const PARTS: u32 = 4;

/// What [`Log::retain`] keeps. A record may go once it is beyond any limit. The default keeps all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// Keep the newest records that take so many bytes, with about 32 bytes of overhead each.
    pub bytes: Option<u64>,
    /// Keep the records that are younger than this, as [`Log::offset_for_time`] tells their age.
    pub age: Option<Duration>,
    /// See [`Retention::under_pressure`].
    pub under_pressure: Option<u64>,
}

impl Retention {
    /// With a limit on size.
    #[must_use]
    pub const fn bytes(self, bytes: u64) -> Self {
        Self { bytes: Some(bytes), ..self }
    }

    /// With a limit on age.
    #[must_use]
    pub const fn age(self, age: Duration) -> Self {
        Self { age: Some(age), ..self }
    }

    /// While the log's disk is at level soft or worse for lack of bytes, also frees the oldest files until that level would end. The
    /// newest `bytes` of records are not freed for that. Unused space in the node's files goes first.
    #[must_use]
    pub const fn under_pressure(self, bytes: u64) -> Self {
        Self { under_pressure: Some(bytes), ..self }
    }
}

impl Log {
    /// Frees the files that hold only records beyond a limit. Nothing is stored, so call it regularly, or leave that to
    /// [`Node::set_retention`](crate::Node::set_retention). Blocks on the disk.
    ///
    /// It also begins a new file once the last one covers a quarter of `age`, or all of `bytes`. So a log holds one file more than asked,
    /// and what comes between two calls. It takes no reserved file for that.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub fn retain(&self, retention: Retention) -> Result<Truncated, TruncateError> {
        let log = &self.shared;
        let _one_at_a_time = log.pausing.lock().unwrap_or_else(PoisonError::into_inner);
        log.lock().retained_bytes = retention.bytes;
        let by_size = retention.bytes.map_or(Offset::ZERO, |bytes| log.newest(bytes));
        let by_age = log.younger_than(retention.age);
        let keep_from = by_size.max(*by_age.as_ref().unwrap_or(&by_size));
        // This comes first, as a new file needs space.
        let mut all = log.truncate_before(keep_from)?;
        if by_age.is_ok()
            && let Some((id, class)) = log.roll_due(retention, keep_from)?
        {
            log.paused::<TruncateError>(WriteClass::Replicate, || {
                let last = log.lock().segments.back().filter(|last| last.id == id).cloned();
                Ok(last.map_or(Ok(()), |last| log.roll(&last, class, false).1)?)
            })?;
            all = all.and(log.truncate_before(keep_from)?);
        }
        if let Some(least) = retention.under_pressure.filter(|_| log.level() > Level::Ok) {
            // Empty space goes before records do.
            all.bytes_freed += log.shrink_one();
            all = all.and(log.truncate_before(log.ending_pressure().min(log.newest(least)))?);
        }
        by_age.map(|_| all)
    }
}

impl Truncated {
    fn and(self, later: Self) -> Self {
        Self {
            head: later.head,
            segments_freed: self.segments_freed + later.segments_freed,
            bytes_freed: self.bytes_freed + later.bytes_freed,
        }
    }
}

impl Shared {
    /// The time of the newest record in its oldest file, and where the next file begins. None if the newest `least` bytes need that file.
    pub(crate) fn oldest_file(self: &Arc<Self>, least: u64) -> Option<(u64, Offset)> {
        let next = self
            .peek()
            .segments
            .get(1)
            .filter(|next| next.is_committed())
            .map(|next| (next.previous_millis, next.base))?;
        (next.1 <= self.newest(least)).then_some(next)
    }

    pub(crate) const fn device(&self) -> u64 {
        self.device
    }

    /// The lowest head that would bring the disk to level ok, or else the base of the last file.
    fn ending_pressure(&self) -> Offset {
        let mut missing = self.helper.missing_on(self.device, self.source.shortage(self.device).1);
        let mut head = Offset::ZERO;
        for segment in &self.lock().segments {
            head = segment.base;
            if missing == 0 {
                break;
            }
            missing = missing.saturating_sub(segment.len());
        }
        head
    }

    fn younger_than(self: &Arc<Self>, age: Option<Duration>) -> Result<Offset, TruncateError> {
        let Some(age) = age else { return Ok(Offset::ZERO) };
        let since = self
            .clock
            .unix_millis()
            .saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
        match self.seek_time(since, true) {
            Ok(next) | Err(ReadError::Gone { next, .. }) => Ok(next),
            Err(error) => Err(TruncateError::Read(error)),
        }
    }

    /// Where the fewest files begin that hold so many bytes of the newest records.
    fn newest(self: &Arc<Self>, mut bytes: u64) -> Offset {
        let (segments, mut from) = {
            let state = self.peek();
            (state.segments.clone(), state.durable)
        };
        if segments.iter().map(|file| file.held()).sum::<u64>() < bytes {
            return Offset::ZERO;
        }
        for segment in segments.iter().rev() {
            if bytes == 0 {
                break;
            }
            // One that cannot be read counts for nothing, so that no good record goes in its place.
            (bytes, from) = (
                bytes.saturating_sub(self.measure(segment, u64::MAX).unwrap_or(0)),
                from.min(segment.base),
            );
        }
        from
    }

    /// What its records take. A segment that was sealed before the log was opened counts as full until it is read from its checkpoint on.
    /// It is not read if that checkpoint has reached the position `enough`.
    pub(super) fn measure(self: &Arc<Self>, segment: &Arc<Segment>, enough: u64) -> Option<u64> {
        if segment.durable() == segment.len() && !segment.summary().is_measured {
            let range = self
                .range(Sought::Offset(segment.base))
                .ok()?
                .filter(|of| of.segment == *segment)?;
            let (mut sector, end) = ([0; SECTOR_LEN], range.end);
            self.open(segment).ok()?.read_at(CHECKPOINT_POSITION, &mut sector).ok()?;
            let checkpoint = Checkpoint::parse(&sector)
                .filter(|of| of.belongs_to(&segment.header()) && of.next <= end);
            let (position, offset) =
                checkpoint.map_or((RECORDS_POSITION, segment.base), |of| (of.position, of.next));
            if position >= enough {
                return Some(segment.held());
            }
            let end = self.walk(range, Place { offset, position, millis_before: 0 }, end).ok()?;
            segment.durable.store(end.position, Ordering::Release);
            segment.summary().is_measured = true;
        }
        Some(segment.held())
    }

    /// The last file, if it is to be ended, and the class of the next one.
    fn roll_due(
        self: &Arc<Self>,
        retention: Retention,
        keep_from: Offset,
    ) -> Result<Option<(crate::segment::FileId, SizeClass)>, TruncateError> {
        let young = self.younger_than(retention.age.map(|age| age / PARTS))?;
        let mut state = self.lock();
        let is_open = matches!(state.status, super::Status::Open);
        let Some(last) = state.segments.back().filter(|last| is_open && last.base < state.durable)
        else {
            return Ok(None);
        };
        let held = last.held();
        let is_due = young > last.base || retention.bytes.is_some_and(|most| held >= most);
        let needed = if keep_from >= state.durable { 0 } else { held };
        let next = Missing::early(self.ladder().next(None, needed));
        let last = last.id;
        Ok(is_due.then(|| (last, self.class_for(next, &mut state))))
    }
}
