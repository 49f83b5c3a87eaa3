//! Reads a log's records from its directory alone: of a running node, of one that is not running, or of a copy on a disk
//! that cannot be written.
//!
//! Only what is known to have been durable is given out, see [`LogView`]. Records behind that may be cut off by the next
//! start, or be unfinished; they are only counted.

use super::records::FileRecord;
use super::view::{LOOKS_MAX, LogView};
use crate::error::{DiskError, ReadError};
use crate::fs::FileSystem;
use crate::recovery::RecoverError;
use crate::segment::{Found, LogWalker};
use crate::types::Offset;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Reads a log in order, and can look again for more. It keeps a file open only while it has a record to read in it.
///
/// It notices a `truncate_from` or `reset` at the end of its file at the latest, and may give dropped records until then. If it has
/// passed any, it fails with [`ReadError::Dropped`] before it gives a newer record or `None`.
#[derive(Debug)]
pub struct LogReader {
    walker: LogWalker<LogView>,
    /// It has passed dropped records from here on.
    dropped: Option<Offset>,
}

impl LogReader {
    /// Opens the log in `dir` to read from `from`, or from its first record. Blocks on reads.
    ///
    /// # Errors
    /// [`ReadError::Gone`] below the log's head; [`ReadError::Beyond`] above the end of what is vouched for; the disk.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        from: Option<Offset>,
    ) -> Result<Self, ReadError> {
        let view = LogView::look(fs, dir, false).map_err(|error| unreadable(dir, error))?;
        let head = view.head();
        let wanted = from.unwrap_or(head);
        if wanted < head {
            return Err(ReadError::Gone { wanted, next: head });
        }
        Self::in_view(view, wanted)
    }

    /// Begins at `wanted`, which may be gone.
    #[doc(hidden)]
    pub fn in_view(view: LogView, wanted: Offset) -> Result<Self, ReadError> {
        let end = view.end();
        if wanted > end {
            return Err(ReadError::Beyond { wanted, end });
        }
        Ok(Self { walker: LogWalker::new(view, wanted), dropped: None })
    }

    /// The last look.
    #[doc(hidden)]
    #[must_use]
    pub fn view(&self) -> &LogView {
        self.walker.log()
    }

    /// The first offset that the log holds.
    #[must_use]
    pub fn head(&self) -> Offset {
        self.walker.log().head()
    }

    /// All records before this one are vouched for, as of the last look.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.walker.log().end()
    }

    /// How many records stood behind [`Self::end`] at the last look: confirmed or not, nothing in the files says so yet.
    #[must_use]
    pub fn behind(&self) -> u64 {
        self.walker.log().hidden()
    }

    /// The offset of the record that comes next.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.walker.position()
    }

    /// The next record that is vouched for, or `None` at their end; [`Self::refresh`] looks for more. Blocks on reads.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if it was truncated meanwhile, or lies in a gap that a repair declared; the next call goes on
    /// behind that. Damage, at which the log's readable part ends. [`ReadError::Dropped`]. The disk.
    #[allow(clippy::should_implement_trait, reason = "there may be more after `None`")]
    pub fn next(&mut self) -> Result<Option<FileRecord>, ReadError> {
        self.next_with(record)
    }

    /// As [`Self::next`], without copying the record.
    #[doc(hidden)]
    #[inline]
    pub fn next_with<T>(
        &mut self,
        mut take: impl FnMut(&Found<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        self.check_not_dropped()?;
        for _ in 0..LOOKS_MAX {
            match self.walker.next_with(&mut take) {
                Ok(None) if self.position() < self.head() => {
                    let (wanted, next) = (self.position(), self.head());
                    self.walker.go_to(next);
                    return Err(ReadError::Gone { wanted, next });
                }
                Ok(None) => {
                    // Once for the journal's records, which are in memory.
                    let has = |offset: u64| self.view().journaled(Offset(offset)).is_some();
                    let is_in_journal =
                        has(self.position().0) && has(self.position().0.wrapping_sub(1));
                    if !is_in_journal && !self.view().has_same_files() {
                        self.checked_view()?;
                    }
                    if let Some(found) = self.view().journaled(self.position()) {
                        let taken = take(&found);
                        self.walker.go_to(self.position().plus(1));
                        return Ok(Some(taken));
                    }
                    let damage = self.walker.log().damage();
                    return damage.map_or(Ok(None), |damage| Err(damage.clone().into()));
                }
                Err(ReadError::Gone { wanted, .. }) => {
                    // Another file may hold it now.
                    self.look()?;
                    let next = self.walker.log().next_from(wanted);
                    self.walker.go_to(next);
                    if next > wanted {
                        return Err(ReadError::Gone { wanted, next });
                    }
                }
                other => return other,
            }
        }
        let again = io::Error::other("its files change too fast to be read");
        Err(DiskError::new("read", self.walker.log().dir(), again).into())
    }

    /// Looks for more records; says whether there are any. Cheap where no file came or went: it lists the directory and
    /// reads on from the end. But it reads all of a journal again. Blocks on reads.
    ///
    /// # Errors
    /// [`ReadError::Dropped`]; the disk.
    pub fn refresh(&mut self) -> Result<bool, ReadError> {
        self.check_not_dropped()?;
        if self.view().has_journal()
            || !self.view().has_same_files()
            || !self.walker.log_mut().read_on()?
        {
            self.look()?;
        }
        Ok(self.position() < self.end())
    }

    /// Reads the directory as a whole.
    #[doc(hidden)]
    pub fn look(&mut self) -> Result<(), ReadError> {
        *self.walker.log_mut() = self.checked_view()?;
        Ok(())
    }

    /// A new look, if all that the reader has passed is still the log's.
    fn checked_view(&mut self) -> Result<LogView, ReadError> {
        self.walker.leave();
        let view = self.view().again().map_err(|error| unreadable(self.view().dir(), error))?;
        self.dropped = self.dropped.or_else(|| view.dropped_since(self.view(), self.position()));
        self.check_not_dropped().map(|()| view)
    }

    #[inline]
    fn check_not_dropped(&self) -> Result<(), ReadError> {
        self.dropped
            .map_or(Ok(()), |from| Err(ReadError::Dropped { wanted: self.position(), from }))
    }
}

fn unreadable(dir: &Path, error: RecoverError) -> DiskError {
    let source = match error {
        RecoverError::Io { source, .. } => source,
        other => io::Error::other(other),
    };
    DiskError::new("read", dir, source)
}

fn record(found: &Found<'_>) -> FileRecord {
    FileRecord {
        position: found.position,
        len: found.header.record_len(),
        offset: Some(found.offset),
        relative: found.header.relative,
        millis: found.header.millis,
        claim: found.header.claim(found.position),
        generation: found.header.generation,
        headers: found.headers.to_vec(),
        payload: found.payload.to_vec(),
    }
}
