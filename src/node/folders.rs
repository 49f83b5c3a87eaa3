//! The folders that logs are in: which of them need no other look, and no other sync, when a log is opened.

use crate::fs::FileSystem;
use crate::planted::{self, Fault};
use crate::recovery::{NotSynced, sync_dirs};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Folders that were found to hold no segment, each with whether its names were synced since they last changed. Else each of a
/// thousand logs would sync, and list, the one folder that they are all in.
#[derive(Debug, Default)]
pub(super) struct Folders {
    known: BTreeMap<PathBuf, bool>,
    /// Paths that a listing has shown in exactly this case.
    spelled: BTreeSet<PathBuf>,
}

impl Folders {
    /// Whether `folder` is one, and no log.
    pub(super) fn knows(&self, folder: &Path) -> bool {
        self.known.contains_key(folder)
    }

    /// To be called before a name in `folder` is made, moved or removed: the next log that is opened in it syncs it again.
    pub(super) fn changes(&mut self, folder: &Path) {
        if !planted::is(Fault::FolderTakenForSynced) {
            self.known.get_mut(folder).into_iter().for_each(|is_synced| *is_synced = false);
        }
    }

    /// Whether `name`, which leads to something in `folder`, is stored in this case. If not, two logs would share their files.
    pub(super) fn is_stored_as(
        &mut self,
        fs: &dyn FileSystem,
        folder: &Path,
        name: &str,
    ) -> io::Result<bool> {
        let path = folder.join(name);
        let other = [name.to_ascii_lowercase(), name.to_ascii_uppercase()]
            .into_iter()
            .find(|other| other != name);
        let is_missing = |other| {
            fs.metadata(&folder.join(other))
                .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        if !fs.may_ignore_case() || self.spelled.contains(&path) || other.is_none_or(is_missing) {
            return Ok(true);
        }
        self.spelled.extend(fs.list(folder)?.into_iter().map(|entry| folder.join(entry.name)));
        Ok(self.spelled.contains(&path))
    }

    /// A log is deleted, and its folders may go with it.
    pub(super) fn forget_spelling(&mut self, log: &Path) {
        log.ancestors().for_each(|path| _ = self.spelled.remove(path));
    }

    /// `folder` may be gone, or become a log.
    pub(super) fn forget(&mut self, folder: &Path) {
        if !planted::is(Fault::FolderTakenForSynced) {
            self.known.remove(folder);
        }
    }

    /// Makes the names in `folders` durable, which hold no segments. Blocks until the device has them.
    ///
    /// # Errors
    /// The first that fails; it is not taken for durable.
    pub(super) fn settle(
        &mut self,
        fs: &dyn FileSystem,
        folders: &[PathBuf],
    ) -> Result<(), NotSynced> {
        for folder in folders {
            if self.known.get(folder) != Some(&true) {
                sync_dirs(fs, [folder.as_path()])?;
                self.known.insert(folder.clone(), true);
            }
        }
        Ok(())
    }
}
