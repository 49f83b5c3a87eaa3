//! Reads a log's records from its directory alone: of a running node, of one that is not running, or of a copy on a disk
//! that cannot be written.
//!
//! Only what is known to have been durable is given out, see [`LogView`]. Records behind that may be cut off by the next
//! start, or be unfinished; they are only counted.

use super::records::FileRecord;
use super::view::LogView;
use crate::error::{DiskContext, DiskError, ReadError};
use crate::format::name::parse_segment_file;
use crate::fs::FileSystem;
use crate::recovery::RecoverError;
use crate::segment::{Found, LogWalker};
use crate::types::Offset;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// How often the directory is read again because a file went away in the middle.
const LOOKS_MAX: usize = 8;

/// Reads a log in order, and can look again for more.
#[derive(Debug)]
pub struct LogReader {
    fs: Arc<dyn FileSystem>,
    /// The bases in the names of the directory when it was last read as a whole.
    names: Vec<Offset>,
    walker: LogWalker<LogView>,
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
        let (names, view) = look(&fs, dir)?;
        let (head, end) = (view.head(), view.end());
        let wanted = from.unwrap_or(head);
        if wanted < head {
            return Err(ReadError::Gone { wanted, next: head });
        }
        if wanted > end {
            return Err(ReadError::Beyond { wanted, end });
        }
        Ok(Self { fs, names, walker: LogWalker::new(view, wanted) })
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
    /// behind that. Damage, at which the log's readable part ends. The disk.
    #[allow(clippy::should_implement_trait, reason = "there may be more after `None`")]
    pub fn next(&mut self) -> Result<Option<FileRecord>, ReadError> {
        for _ in 0..LOOKS_MAX {
            match self.walker.next_with(record) {
                Ok(None) => {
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
    /// reads on from the end. Blocks on reads.
    ///
    /// # Errors
    /// The disk.
    pub fn refresh(&mut self) -> Result<bool, ReadError> {
        let names = names(&*self.fs, self.walker.log().dir())?;
        if names != self.names || !self.walker.log_mut().read_on()? {
            self.look()?;
        }
        Ok(self.position() < self.end())
    }

    /// Reads the directory as a whole.
    fn look(&mut self) -> Result<(), ReadError> {
        let (names, view) = look(&self.fs, self.walker.log().dir())?;
        view.check_continues(self.walker.log(), self.position())?;
        self.names = names;
        *self.walker.log_mut() = view;
        Ok(())
    }
}

fn look(fs: &Arc<dyn FileSystem>, dir: &Path) -> Result<(Vec<Offset>, LogView), ReadError> {
    // Before the look: a file that comes during it is met by the next refresh.
    let names = names(&**fs, dir)?;
    let view = LogView::look(Arc::clone(fs), dir, false).map_err(|error| {
        let source = match error {
            RecoverError::Io { source, .. } => source,
            other => io::Error::other(other),
        };
        DiskError::new("read", dir, source)
    })?;
    Ok((names, view))
}

fn names(fs: &dyn FileSystem, dir: &Path) -> Result<Vec<Offset>, DiskError> {
    let entries = fs.list(dir).disk("list", dir)?;
    Ok(entries.iter().filter_map(|entry| parse_segment_file(&entry.name)).collect())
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
