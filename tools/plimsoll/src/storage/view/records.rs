//! Reads the records of a view, and goes on as the log does.

use super::View;
use crate::output::failure::{Exit, Failure};
use plimsoll::Offset;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::ReadError;
use plimsoll::segment::LogWalker;

/// A place in a view.
pub(crate) type Records = LogWalker<View>;

/// Begins at `from`.
///
/// # Errors
/// If it is above the end.
pub(crate) fn records(view: View, from: Offset) -> Result<Records, ReadError> {
    let end = view.end();
    if from > end {
        return Err(ReadError::Beyond { wanted: from, end });
    }
    Ok(Records::new(view, from))
}

/// Looks again; more may have become durable.
///
/// # Errors
/// If the log is not what it was: deleted, made anew, cut.
pub(crate) fn refresh(records: &mut Records, unconfirmed: bool) -> Result<(), Failure> {
    let view = records.log();
    let again = super::look(view.dir(), unconfirmed)?;
    let known = view.found().id;
    if known == again.found().id {
        again.check_continues(view, records.position())?;
    }
    if known.is_some() && again.found().id != known || again.end() < records.position() {
        let sentence =
            format!("{}: the log was deleted or repaired meanwhile", view.dir().display());
        return Err(Failure::new(Exit::Io, sentence));
    }
    *records.log_mut() = again;
    Ok(())
}

/// The first offset whose record was stamped at `millis` or later, or the end.
pub(crate) fn since(view: &View, millis: u64) -> Result<Offset, Failure> {
    match view.offset_for_time(millis, SystemClock.unix_millis()) {
        // Truncated meanwhile; what is left is younger.
        Err(ReadError::Gone { next, .. }) => Ok(next),
        found => Ok(found?),
    }
}
