//! Finds a place in a log by its messages. Their ids, times and sums of bytes rise, so a few records are read. All calls block.

use super::LaneLog;
use crate::api::{Position, Seq};
use crate::message;
use crate::state::position::Boundary;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::ops::{ControlFlow, Range};

type Found = Result<Option<Boundary>, ReadError>;

/// The boundary after the first message of a range that can be read. Where records are damaged, it notes that in `unread`, and goes on
/// with the next file.
pub(crate) fn first_from(
    log: &LaneLog,
    range: Range<Offset>,
    unread: &mut Option<ReadError>,
) -> Found {
    let mut from = range.start;
    while from < range.end {
        let read = log.read_from(from).and_then(|mut reader| {
            reader.next_with(|offset, ms, found| {
                (offset, ms, message::decode_known_head(found.headers))
            })
        });
        from = match read {
            Ok(Some((at, last_ms, Some(head)))) => {
                let (bytes, last_id) = (head.total, head.seq.0);
                return Ok((at < range.end).then_some(Boundary {
                    offset: at.plus(1),
                    bytes,
                    last_id,
                    last_ms,
                }));
            }
            // No message of ours.
            Ok(Some((at, _, None))) => at.plus(1),
            Ok(None) | Err(ReadError::Beyond { .. }) => return Ok(None),
            Err(ReadError::Gone { next, .. }) if next > from => next,
            Err(error @ ReadError::Damaged(_)) => {
                *unread = Some(error);
                let segments = log.own.segments();
                let next = segments.iter().map(|view| view.base).find(|base| *base > from);
                let Some(next) = next else { return Ok(None) };
                next
            }
            Err(error) => return Err(error),
        };
    }
    Ok(None)
}

/// The last boundary of a range that `holds` is true of. It must be true of all before that.
pub(crate) fn last_where(
    log: &LaneLog,
    range: Range<Offset>,
    holds: impl Fn(&Boundary) -> bool,
    unread: &mut Option<ReadError>,
) -> Found {
    let (mut low, mut high, mut last) = (range.start.max(log.head()), range.end, None);
    // It is often the very last one.
    let mut middle = Offset(high.0.saturating_sub(1));
    while low < high {
        match first_from(log, middle..high, unread)?.filter(&holds) {
            Some(found) => (low, last) = (found.offset, Some(found)),
            None => high = middle,
        }
        middle = Offset(low.0.midpoint(high.0));
    }
    Ok(last)
}

/// Messages of a topic.
#[derive(Clone, Debug)]
pub(crate) struct Retained {
    /// None before its first publish.
    pub(crate) log: Option<LaneLog>,
    pub(crate) first: Boundary,
    pub(crate) end: Offset,
}

impl Retained {
    /// Whether messages from a position on are deleted. Does not block.
    pub(crate) const fn lacks(&self, position: Position) -> bool {
        match position {
            _ if self.first.last_id == 0 => false,
            Position::Id(id) => id.0 <= self.first.last_id,
            Position::Time(unix_ms) => unix_ms <= self.first.last_ms,
            Position::Earliest | Position::Latest => false,
        }
    }

    /// The boundary before the first message of a position that is left.
    pub(crate) fn locate(&self, position: Position) -> Result<Boundary, ReadError> {
        match (position, &self.log) {
            (Position::Earliest, _) | (_, None) => Ok(self.first),
            (Position::Latest, _) => self.last_where(|_| true),
            (Position::Id(id), _) => self.before(id),
            (Position::Time(unix_ms), Some(log)) => {
                let end = self.end.min(self.offset_for_time(log, unix_ms)?);
                Self { end, ..self.clone() }.last_where(|_| true)
            }
        }
    }

    /// As [`last_where`]. Damage is an error here, because a wrong boundary would skip messages.
    pub(crate) fn last_where(
        &self,
        holds: impl Fn(&Boundary) -> bool,
    ) -> Result<Boundary, ReadError> {
        let (Some(log), mut unread) = (&self.log, None) else { return Ok(self.first) };
        let found = last_where(log, self.first.offset..self.end, holds, &mut unread)?;
        unread.map_or(Ok(found.unwrap_or(self.first)), Err)
    }

    /// The boundary after the first message from an offset on.
    pub(crate) fn after_first(&self, from: Offset) -> Found {
        self.log.as_ref().map_or(Ok(None), |log| first_from(log, from..self.end, &mut None))
    }

    /// The log's own search also counts deleted messages. Their times are the later ones if the clock was set back since.
    fn offset_for_time(&self, log: &LaneLog, unix_ms: u64) -> Result<Offset, ReadError> {
        let found = log.own.offset_for_time(unix_ms)?;
        if found > self.first.offset {
            return Ok(found);
        }
        let mut after_older = self.first.offset;
        // Damage can only make it an earlier one, which skips nothing.
        let _ = log.read_past_gap(after_older).and_then(|mut reader| {
            reader.scan(|offset, published_ms, _| {
                if published_ms >= unix_ms || offset >= self.end {
                    return ControlFlow::Break(());
                }
                after_older = offset.plus(1);
                ControlFlow::Continue(())
            })
        });
        Ok(after_older)
    }

    /// Ids seldom have gaps, so it first counts from each end.
    fn before(&self, id: Seq) -> Result<Boundary, ReadError> {
        let counted_from = |known: Boundary| -> Found {
            let after = known.offset.0.wrapping_add(id.0.wrapping_sub(known.next_id().0));
            let at = Offset(after.wrapping_sub(1)).max(self.first.offset);
            Ok(self.after_first(at)?.filter(|found| found.next_id() == id))
        };
        if id <= self.first.next_id() {
            return Ok(self.first);
        } else if let Some(found) = counted_from(self.first)? {
            return Ok(found);
        }
        let last = self.last_where(|_| true)?;
        if last.last_id < id.0 {
            return Ok(last);
        }
        counted_from(last)?.map_or_else(|| self.last_where(|found| found.last_id < id.0), Ok)
    }
}
