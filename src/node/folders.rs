//! The folders that logs are in: which of them need no other look, and no other sync, when a log is opened.

use crate::fs::FileSystem;
use crate::planted::{self, Fault};
use crate::recovery::{NotSynced, sync_dirs};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Folders that were found to hold no segment, each with whether its names were synced since they last changed. Else each of a
/// thousand logs would sync, and list, the one folder that they are all in.
#[derive(Debug, Default)]
pub(super) struct Folders {
    known: BTreeMap<PathBuf, bool>,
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
