//! A machine's disk: the engine's simulated file system, with syncs that take time.

use plimsoll::fs::sim::{Charges, SimFileSystem, Snapshot};
use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use std::io::Result;
use std::path::Path;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const CAPACITY: u64 = 64 << 20;
/// What another program writes.
const FILLER: &str = "/filler";

#[derive(Debug)]
pub(crate) struct Device {
    /// Syncs wait while this is not 0.
    pub(crate) hangs: AtomicU32,
    /// What each sync takes on top of its usual time.
    pub(crate) slow_ms: AtomicU64,
    pub(crate) syncs: AtomicU64,
    empty: Snapshot,
    sync_max_us: u64,
    chance: Mutex<fastrand::Rng>,
}

impl Device {
    /// Comes before a sync takes effect, so a power cut meanwhile can tear the write.
    fn wait(&self) {
        self.syncs.fetch_add(1, Relaxed);
        let micros = self.chance.lock().unwrap().u64(self.sync_max_us / 10..self.sync_max_us);
        std::thread::sleep(Duration::from_micros(micros + 1_000 * self.slow_ms.load(Relaxed)));
        while self.hangs.load(Relaxed) > 0 {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) files: SimFileSystem,
    pub(crate) device: Arc<Device>,
}

impl Disk {
    pub(crate) fn new(mut chance: fastrand::Rng) -> Self {
        let files = SimFileSystem::new(chance.u64(..));
        files.set_capacity(Some(CAPACITY));
        files.set_charges(Charges { create: chance.u32(..2), ..Charges::default() });
        files.set_direct(chance.bool());
        let (sync_max_us, (hangs, slow_ms, syncs)) =
            ([500, 5_000][chance.usize(..2)], Default::default());
        let device = Device {
            hangs,
            slow_ms,
            syncs,
            empty: files.snapshot(),
            sync_max_us,
            chance: chance.into(),
        };
        Self { files, device: Arc::new(device) }
    }

    pub(crate) fn is_well(&self) -> bool {
        let is_prompt =
            self.device.hangs.load(Relaxed) == 0 && self.device.slow_ms.load(Relaxed) == 0;
        is_prompt && self.files.metadata(Path::new(FILLER)).is_err()
    }

    pub(crate) fn erase(&self) {
        self.files.restore(&self.device.empty);
    }

    /// Another program takes all but so many bytes.
    pub(crate) fn fill(&self, left: u64) {
        let (path, more) = (Path::new(FILLER), CAPACITY.saturating_sub(self.files.used() + left));
        if more > 0
            && let Ok(file) = self.files.open_write(path).or_else(|_| self.files.create(path))
        {
            // It fails if making the file has taken a block. The next call gets the rest.
            let _ = file.len().and_then(|len| file.allocate(len + more)).and_then(|()| file.sync());
            self.files.sync_dir(Path::new("/")).unwrap();
        }
    }

    pub(crate) fn free(&self) {
        let _ = self.files.remove_file(Path::new(FILLER));
        self.files.sync_dir(Path::new("/")).unwrap();
    }

    fn slow(&self, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(SlowFile { file, device: self.device.clone() })
    }
}

macro_rules! forward {
    ($to:ident: $(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {$(
        fn $name(&self, $($argument: $kind),*) -> $result {
            self.$to.$name($($argument),*)
        }
    )*};
}

impl FileSystem for Disk {
    fn may_ignore_case(&self) -> bool {
        false
    }

    forward! { files:
        fn open_read(path: &Path) -> Result<Arc<dyn File>>;
        fn create_dir(path: &Path) -> Result<()>;
        fn rename(from: &Path, to: &Path) -> Result<()>;
        fn remove_file(path: &Path) -> Result<()>;
        fn remove_dir(path: &Path) -> Result<()>;
        fn list(dir: &Path) -> Result<Vec<DirEntry>>;
        fn metadata(path: &Path) -> Result<Metadata>;
        fn space(path: &Path) -> Result<Space>;
        fn lock(path: &Path) -> Result<Box<dyn Lock>>;
    }

    /// Not the file system's own numbers: those would come again after a disk is restored.
    fn random(&self, bytes: &mut [u8]) -> Result<()> {
        self.device.chance.lock().unwrap().fill(bytes);
        Ok(())
    }

    fn open_write(&self, path: &Path) -> Result<Arc<dyn File>> {
        Ok(self.slow(self.files.open_write(path)?))
    }

    fn open_direct(&self, path: &Path) -> Result<Option<Arc<dyn File>>> {
        Ok(self.files.open_direct(path)?.map(|file| self.slow(file)))
    }

    fn create(&self, path: &Path) -> Result<Arc<dyn File>> {
        Ok(self.slow(self.files.create(path)?))
    }

    fn sync_dir(&self, dir: &Path) -> Result<()> {
        self.device.wait();
        self.files.sync_dir(dir)
    }
}

#[derive(Debug)]
struct SlowFile {
    file: Arc<dyn File>,
    device: Arc<Device>,
}

impl File for SlowFile {
    forward! { file:
        fn len() -> Result<u64>;
        fn read_raw(position: u64, into: &mut [u8]) -> Result<usize>;
        fn write_raw(position: u64, bytes: &[u8]) -> Result<usize>;
        fn allocate(len: u64) -> Result<()>;
        fn set_len(len: u64) -> Result<()>;
        fn no_copy_on_write() -> Result<bool>;
        fn place() -> Result<Option<u64>>;
        fn is_direct() -> bool;
    }

    fn sync(&self) -> Result<()> {
        self.device.wait();
        self.file.sync()
    }
}
