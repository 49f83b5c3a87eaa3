//! Logs as they can be read without owning them: no lock, nothing opened for writing.

mod settle;
mod store;

pub(crate) use settle::{Unsettled, recover, settled};
pub use store::Store;

use crate::output::failure::{Exit, Failure};
use crate::storage::cost::Cost;
use plimsoll::fs::OsFileSystem;
use plimsoll::inspect::JournalView;
pub use plimsoll::inspect::LogView as View;
use plimsoll::recovery::RecoverError;
use std::path::Path;
use std::sync::Arc;

/// The outcome of what stands in the way of a log and is not the engine's.
pub(crate) const FOREIGN: &str = "foreign";

/// Looks at the log in a directory. With `unconfirmed` it shows also what is not known to be durable.
pub fn look(dir: &Path, unconfirmed: bool) -> Result<View, Failure> {
    Ok(View::look(Arc::new(OsFileSystem), dir, unconfirmed)?)
}

/// The journal of a data directory, read once for a look at many logs. They are shown at least as they were then.
#[derive(Debug)]
pub struct Journal(JournalView);

impl Journal {
    /// Reads it.
    pub fn read(data: &Path) -> Result<Self, Failure> {
        let read = JournalView::read(&OsFileSystem, data);
        read.map(Self).map_err(|error| Failure::io("read", error.path().display(), error.io()))
    }

    /// As [`look`].
    pub fn look(&self, dir: &Path, unconfirmed: bool) -> Result<View, Failure> {
        Ok(View::look_at_files(Arc::new(OsFileSystem), dir, unconfirmed)?.with_journal(&self.0))
    }
}

/// What the files cost against what they hold. A segment that is full counts as its file, as it is not read for this.
pub(crate) fn cost(view: &View) -> Result<Cost, Failure> {
    Cost::of_dir(view.dir(), view.held())
}

impl From<RecoverError> for Failure {
    fn from(error: RecoverError) -> Self {
        let path = match &error {
            RecoverError::Io { path, .. }
            | RecoverError::Link { path }
            | RecoverError::Foreign { path }
            | RecoverError::Newer { path, .. } => path.display().to_string(),
            _ => return Self::new(Exit::Io, error.to_string()),
        };
        let foreign = matches!(error, RecoverError::Link { .. } | RecoverError::Foreign { .. });
        let failure = Self::new(Exit::Io, error.to_string()).with("file", path);
        if foreign { failure.with("outcome", FOREIGN) } else { failure }
    }
}
