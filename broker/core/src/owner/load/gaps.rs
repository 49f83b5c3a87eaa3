//! The gaps that repairs have declared in a queue's log. One at the end of a file spans as many offsets as the file could hold.

use crate::logs::Log;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::ops::Range;

/// All of them, in order. Each ends where a file begins. Reads no record.
pub(super) fn declared(log: &Log) -> Vec<Range<Offset>> {
    let is_gone = |at: u64| matches!(log.read_from(Offset(at)), Err(ReadError::Gone { .. }));
    let gap_between = |first: Offset, end: Offset| {
        let (mut low, mut high) = (first.0.max(log.head().0), end.0.checked_sub(1)?);
        if low > high || !is_gone(high) {
            return None;
        }
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if is_gone(middle) { (low, middle) } else { (middle + 1, high) };
        }
        Some(Offset(low)..end)
    };
    // A cluster copies no log that has one.
    let files = if matches!(log, Log::Local(_)) { log.segments() } else { Vec::new() };
    files.windows(2).filter_map(|pair| gap_between(pair[0].base, pair[1].base)).collect()
}

/// Where the records before `end` end.
pub(super) fn end_before(gaps: &[Range<Offset>], end: Offset) -> Offset {
    gaps.iter().rev().fold(end, |end, gap| if gap.end == end { gap.start } else { end })
}
