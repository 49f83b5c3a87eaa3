//! Reads the records of a view, and goes on as the log does.

use super::View;
use crate::output::failure::{Exit, Failure};
use plimsoll::Offset;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::ReadError;
use plimsoll::segment::{Found, LogWalker};

/// A place in a view.
#[derive(Debug)]
pub(crate) struct Records {
    walker: LogWalker<View>,
}

impl Records {
    /// Begins at `from`.
    ///
    /// # Errors
    /// If it is above the end.
    pub(crate) fn new(view: View, from: Offset) -> Result<Self, ReadError> {
        let end = view.end();
        if from > end {
            return Err(ReadError::Beyond { wanted: from, end });
        }
        Ok(Self { walker: LogWalker::new(view, from) })
    }

    /// The offset of the next record.
    pub(crate) fn position(&self) -> Offset {
        self.walker.position()
    }

    /// The view that is read.
    pub(crate) fn view(&self) -> &View {
        self.walker.log()
    }

    /// Goes on at `next`, after [`ReadError::Gone`].
    pub(crate) fn skip_to(&mut self, next: Offset) {
        self.walker.go_to(next);
    }

    /// Looks again; more may have become durable.
    ///
    /// # Errors
    /// If the log is not what it was: deleted, made anew, cut.
    pub(crate) fn refresh(&mut self, unconfirmed: bool) -> Result<(), Failure> {
        let view = self.view();
        let again = super::look(view.dir(), unconfirmed)?;
        let known = view.found().id;
        if known == again.found().id {
            again.check_continues(view, self.position())?;
        }
        if known.is_some() && again.found().id != known || again.end() < self.position() {
            let sentence =
                format!("{}: the log was deleted or repaired meanwhile", view.dir().display());
            return Err(Failure::new(Exit::Io, sentence));
        }
        *self.walker.log_mut() = again;
        Ok(())
    }

    /// Gives `take` the next record; `None` at the end of the view.
    ///
    /// # Errors
    /// [`ReadError::Gone`] where records are missing for a good reason; damage; the disk.
    pub(crate) fn next_with<T>(
        &mut self,
        take: impl FnOnce(&Found<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        self.walker.next_with(take)
    }
}

/// The first offset whose record was stamped at `millis` or later, or the end.
pub(crate) fn since(view: &View, millis: u64) -> Result<Offset, Failure> {
    match view.offset_for_time(millis, SystemClock.unix_millis()) {
        // Truncated meanwhile; what is left is younger.
        Err(ReadError::Gone { next, .. }) => Ok(next),
        found => Ok(found?),
    }
}
