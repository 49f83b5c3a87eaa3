//! Keeps data directories where they were at the start, whatever becomes of a link or of the working directory. Messages and metrics
//! still show the paths that the user gave.

use super::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use crate::error::{DiskContext, DiskError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Resolved {
    fs: Arc<dyn FileSystem>,
    /// Each as given and as resolved; one that lies in another comes after it.
    dirs: Vec<(PathBuf, PathBuf)>,
}

impl Resolved {
    pub(crate) fn over(
        fs: Arc<dyn FileSystem>,
        dirs: &[PathBuf],
    ) -> Result<Arc<dyn FileSystem>, DiskError> {
        let resolve = |dir: &PathBuf| {
            Ok((dir.clone(), fs.resolve(dir).disk("open the data directory", dir)?))
        };
        let mut dirs = dirs.iter().map(resolve).collect::<Result<Vec<_>, DiskError>>()?;
        dirs.retain(|(given, real)| given != real);
        dirs.sort();
        Ok(if dirs.is_empty() { fs } else { Arc::new(Self { fs, dirs }) })
    }

    fn real(&self, path: &Path) -> PathBuf {
        let found = self.dirs.iter().rev().find_map(|(given, real)| {
            Some(real.iter().chain(path.strip_prefix(given).ok()?).collect())
        });
        found.unwrap_or_else(|| path.to_path_buf())
    }
}

macro_rules! with_real_path {
    ($($call:ident -> $result:ty;)*) => {$(
        fn $call(&self, path: &Path) -> io::Result<$result> {
            self.fs.$call(&self.real(path))
        }
    )*};
}

impl FileSystem for Resolved {
    with_real_path! {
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
        resolve -> PathBuf;
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs.rename(&self.real(from), &self.real(to))
    }

    fn keep_ballast(&self, dir: &Path) -> bool {
        self.fs.keep_ballast(&self.real(dir))
    }

    fn random(&self, bytes: &mut [u8]) -> io::Result<()> {
        self.fs.random(bytes)
    }
}
