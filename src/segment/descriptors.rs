//! A file system whose calls close cached files if the process has no descriptor left. Even the sync of a directory needs one, and
//! its failure would stop a log.

use super::Files;
use crate::fs::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct ClosingCached(pub(crate) Arc<Files>);

macro_rules! with_descriptor {
    ($($call:ident -> $result:ty;)*) => {$(
        fn $call(&self, path: &Path) -> io::Result<$result> {
            self.0.with_descriptor(|fs| fs.$call(path))
        }
    )*};
}

impl FileSystem for ClosingCached {
    with_descriptor! {
        open_read -> Arc<dyn File>;
        open_write -> Arc<dyn File>;
        open_direct -> Option<Arc<dyn File>>;
        create -> Arc<dyn File>;
        create_dir -> ();
        remove_file -> ();
        remove_dir -> ();
        list -> Vec<DirEntry>;
        metadata -> Metadata;
        sync_dir -> ();
        space -> Space;
        lock -> Box<dyn Lock>;
        lock_held -> Option<bool>;
        resolve -> PathBuf;
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.with_descriptor(|fs| fs.rename(from, to))
    }

    fn may_ignore_case(&self) -> bool {
        self.0.fs.may_ignore_case()
    }

    fn keep_ballast(&self, dir: &Path) -> bool {
        self.0.fs.keep_ballast(dir)
    }

    fn random(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.0.fs.random(bytes)
    }
}
