//! A small disk without a mount, which would need root. What others write to the real disk does not disturb it.

use plimsoll::fs::{DirEntry, File, FileKind, FileSystem, Lock, Metadata, OsFileSystem, Space};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const SIZE: u64 = 64 << 20;

/// The real file system, except that it has [`SIZE`] bytes, and only the files below this directory count.
#[derive(Debug)]
pub(super) struct SmallDisk(pub(super) PathBuf);

impl SmallDisk {
    pub(super) fn free(&self) -> u64 {
        SIZE.saturating_sub(used(&self.0))
    }
}

/// Counts lengths, because a file system that compresses would never fill up. What is renamed or deleted meanwhile is left out.
fn used(dir: &Path) -> u64 {
    let bytes = |entry: DirEntry| match (entry.kind, dir.join(entry.name)) {
        (FileKind::Directory, path) => used(&path),
        (_, path) => OsFileSystem.metadata(&path).map_or(0, |file| file.len),
    };
    OsFileSystem.list(dir).unwrap_or_default().into_iter().map(bytes).sum()
}

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $type),*) -> io::Result<$result> {
            OsFileSystem.$name($($argument),*)
        }
    )*};
}

impl FileSystem for SmallDisk {
    fn space(&self, _: &Path) -> io::Result<Space> {
        Ok(Space { total: SIZE, available: self.free(), ..Space::default() })
    }

    forward! {
        open_read(path: &Path) -> Arc<dyn File>;
        open_write(path: &Path) -> Arc<dyn File>;
        open_direct(path: &Path) -> Option<Arc<dyn File>>;
        create(path: &Path) -> Arc<dyn File>;
        create_dir(path: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        list(path: &Path) -> Vec<DirEntry>;
        metadata(path: &Path) -> Metadata;
        sync_dir(path: &Path) -> ();
        lock(path: &Path) -> Box<dyn Lock>;
        resolve(path: &Path) -> PathBuf;
        rename(from: &Path, to: &Path) -> ();
        random(bytes: &mut [u8]) -> ();
    }
}
