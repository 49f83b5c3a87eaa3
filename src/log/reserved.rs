//! A file that a log has taken and not begun.

use super::Shared;
use crate::segment::{Access, FileId, Files, Reuse, Spare};
use crate::types::{Generation, SizeClass, WriteClass};
use std::io;
use std::path::{Path, PathBuf};

/// See the top of the file.
///
/// The cache keeps it open, as it does the log's other files. Each busy log has one: a thousand that stay open whatever the cache
/// may hold would take all descriptors of a process.
#[derive(Debug)]
pub(crate) struct Reserved {
    id: FileId,
    pub(crate) path: PathBuf,
    pub(crate) generation: Generation,
    pub(crate) class: SizeClass,
    pub(crate) capacity: u64,
    pub(crate) kept_back: bool,
    pub(crate) purpose: WriteClass,
}

impl Reserved {
    pub(super) fn new(spare: Spare, files: &Files) -> Self {
        let Spare { path, file, generation, class, capacity, kept_back, purpose } = spare;
        let id = files.new_id();
        files.put(id, file, Access::Write);
        Self { id, path, generation, class, capacity, kept_back, purpose }
    }

    /// The file as it was taken, for who begins it or gives it back. The cache knows it no more.
    ///
    /// # Errors
    /// Of opening it, where the cache has closed it meanwhile.
    pub(super) fn open(&self, files: &Files) -> io::Result<Spare> {
        let file = files.get(self.id, &self.path, Access::Write)?;
        files.forget(self.id);
        let Self { generation, class, capacity, kept_back, purpose, .. } = *self;
        Ok(Spare { path: self.path.clone(), file, generation, class, capacity, kept_back, purpose })
    }
}

impl Shared {
    /// Gives back a file that was not begun. Blocks on the disk.
    pub(super) fn give_back(&self, reserved: &Reserved) {
        match reserved.open(&self.files) {
            Ok(spare) => self.source.give_back(spare),
            Err(error) => {
                tracing::warn!(path = %reserved.path.display(), %error, "deleting a reserved file that cannot be opened");
                self.delete_spare(&reserved.path);
            }
        }
    }

    /// Gives back all files that wait to be begun.
    pub(super) fn give_back_reserved(&self) {
        let mut state = self.lock();
        // Its records in the journal count on them.
        let reserved =
            if state.journaled.is_empty() { std::mem::take(&mut state.reserved) } else { return };
        drop(state);
        reserved.iter().for_each(|reserved| self.give_back(reserved));
    }

    /// Deletes a file that was taken, and is no spare any more.
    pub(super) fn delete_spare(&self, path: &Path) {
        let deleted = self.source.give_up(path, Reuse::Never);
        if let Err(error) = deleted.map(|gone| self.source.given_up(gone)) {
            tracing::debug!(path = %path.display(), %error, "a file cannot be removed; it stays until the next start");
        }
    }
}
