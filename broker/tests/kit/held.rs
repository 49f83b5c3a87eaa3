//! A simulated disk whose syncs a test can hold back, and count.

use plimsoll::fs::sim::SimFileSystem;
use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use std::io::Result;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};

#[derive(Debug, Default)]
struct Syncs {
    are_held: Mutex<bool>,
    released: Condvar,
    begun: AtomicU64,
}

#[derive(Clone, Debug)]
pub struct HeldDisk(SimFileSystem, Arc<Syncs>);

/// Syncs wait until this is dropped.
pub struct Hold(Arc<Syncs>);

#[derive(Debug)]
struct HeldFile(Arc<dyn File>, Arc<Syncs>);

impl HeldDisk {
    pub fn new(fs: &SimFileSystem) -> Self {
        Self(fs.process(), Arc::default())
    }

    pub fn hold(&self) -> Hold {
        *self.1.are_held.lock().unwrap() = true;
        Hold(Arc::clone(&self.1))
    }

    /// How many syncs the commit threads have begun. Other threads prepare files meanwhile.
    pub fn syncs(&self) -> u64 {
        self.1.begun.load(Ordering::Relaxed)
    }

    fn file(&self, file: Result<Arc<dyn File>>) -> Result<Arc<dyn File>> {
        Ok(Arc::new(HeldFile(file?, Arc::clone(&self.1))))
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.are_held.lock().unwrap() = false;
        self.0.released.notify_all();
    }
}

macro_rules! unchanged {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $kind),*) -> Result<$result> {
            self.0.$name($($argument),*)
        }
    )*};
}

impl FileSystem for HeldDisk {
    unchanged! {
        open_read(path: &Path) -> Arc<dyn File>;
        create_dir(path: &Path) -> ();
        rename(from: &Path, to: &Path) -> ();
        remove_file(path: &Path) -> ();
        remove_dir(path: &Path) -> ();
        list(dir: &Path) -> Vec<DirEntry>;
        metadata(path: &Path) -> Metadata;
        sync_dir(dir: &Path) -> ();
        space(path: &Path) -> Space;
        lock(path: &Path) -> Box<dyn Lock>;
        random(bytes: &mut [u8]) -> ();
    }

    fn open_write(&self, path: &Path) -> Result<Arc<dyn File>> {
        self.file(self.0.open_write(path))
    }

    fn create(&self, path: &Path) -> Result<Arc<dyn File>> {
        self.file(self.0.create(path))
    }
}

impl File for HeldFile {
    unchanged! {
        len() -> u64;
        read_raw(position: u64, into: &mut [u8]) -> usize;
        write_raw(position: u64, bytes: &[u8]) -> usize;
        allocate(len: u64) -> ();
        set_len(len: u64) -> ();
    }

    fn sync(&self) -> Result<()> {
        let thread = std::thread::current();
        let is_commit = thread.name().is_some_and(|name| name.starts_with("plimsoll-commit"));
        self.1.begun.fetch_add(is_commit.into(), Ordering::Relaxed);
        drop(self.1.released.wait_while(self.1.are_held.lock().unwrap(), |are_held| *are_held));
        self.0.sync()
    }
}
