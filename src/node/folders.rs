//! The folders that logs are in: which of them need no other look, and no other sync, when a log is opened.

use crate::fs::FileSystem;
use crate::planted::{self, Fault};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// Folders that were found to hold no segment, each with the number of its last change unless that was synced. Else each of a
/// thousand logs would sync, and list, the one folder that they are all in.
#[derive(Debug, Default)]
pub(super) struct Folders {
    known: BTreeMap<PathBuf, Option<u64>>,
    changes: u64,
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
            self.changes += 1;
            self.known.get_mut(folder).into_iter().for_each(|last| *last = Some(self.changes));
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

    /// The number of the last change in `folder`, which holds no segments, if it must be synced.
    pub(super) fn unsynced(&mut self, folder: &Path) -> Option<u64> {
        self.changes += 1;
        *self.known.entry(folder.to_path_buf()).or_insert(Some(self.changes))
    }

    /// `folder` was synced after this change.
    pub(super) fn synced(&mut self, folder: &Path, change: u64) {
        self.known.get_mut(folder).and_then(|last| last.take_if(|last| *last == change));
    }
}
