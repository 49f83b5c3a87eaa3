//! The real file system, through system calls. What only Linux has is in one backend, and `portable` does without it.
//!
//! For buffered files `write_and_sync` stays as the trait provides it: one `pwrite` for each part, then one `fdatasync`.
#![allow(clippy::disallowed_methods, reason = "the room that owns the disk calls")]

mod allocator;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(target_os = "linux")]
mod names;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;

pub use allocator::{allocator_bytes, fit_allocator, trim_allocator};

#[cfg(all(target_os = "linux", not(feature = "portable")))]
use linux as backend;
#[cfg(target_os = "macos")]
use macos::{full_sync as fdatasync, full_sync as fsync};
#[cfg(not(target_os = "macos"))]
use nix::unistd::{fdatasync, fsync};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
use portable as backend;

use super::{DirEntry, File, FileKind, FileSystem, Lock, Metadata, Space};
use nix::dir::{Dir, Type};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg, OFlag, open};
use nix::sys::stat::{Mode, SFlag, fstat};
use nix::unistd::ftruncate;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

/// New files: the owner writes, the group reads, nobody else sees them.
const FILE_MODE: Mode = Mode::from_bits_truncate(0o640);
const DIR_MODE: u32 = 0o750;

/// The file system of the machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFileSystem;

impl OsFileSystem {
    /// Whether a write with `RWF_DSYNC` (`pwritev2(2)`) is known to be durable by itself where `path` is: on ext4, XFS and btrfs.
    /// Elsewhere, and with the portable backend, only a sync makes it so, and the engine calls one.
    ///
    /// # Errors
    /// As `open(2)`.
    pub fn keeps_dsync(&self, path: &Path) -> io::Result<bool> {
        Ok(backend::keeps_dsync(&std::fs::File::open(path)?))
    }
}

#[derive(Debug)]
struct OsFile(std::fs::File);

/// `flock(2)` belongs to the open file description: two nodes in one process keep each other out as two processes do,
/// and the kernel drops it with the process.
#[derive(Debug)]
struct OsLock {
    _flock: Flock<OwnedFd>,
}

impl Lock for OsLock {}

impl FileSystem for OsFileSystem {
    fn resolve(&self, path: &Path) -> io::Result<std::path::PathBuf> {
        let path = std::path::absolute(path)?;
        match (path.canonicalize(), path.parent().zip(path.file_name())) {
            (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
                Ok(self.resolve(parent)?.join(name))
            }
            (found, _) => found,
        }
    }

    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        open_regular(path, OFlag::O_RDONLY)
    }

    fn open_write(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        open_regular(path, OFlag::O_RDWR)
    }

    fn open_direct(&self, path: &Path) -> io::Result<Option<Arc<dyn File>>> {
        backend::open_direct(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let fd = open_fd(path, OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL)?;
        Ok(Arc::new(OsFile(fd.into())))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::DirBuilder::new().mode(DIR_MODE).create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        backend::with_ballast(to, || std::fs::rename(from, to))?;
        #[cfg(target_os = "linux")]
        names::settle(to)?;
        Ok(())
    }

    fn keep_ballast(&self, dir: &Path) -> bool {
        backend::keep_ballast(dir)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_dir(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut open = Dir::from_fd(open_fd(dir, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?)?;
        let mut entries = Vec::new();
        for entry in open.iter() {
            let entry = entry?;
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name == "." || name == ".." {
                continue;
            }
            let kind = match entry.file_type() {
                Some(Type::File) => FileKind::File,
                Some(Type::Directory) => FileKind::Directory,
                Some(Type::Symlink) => FileKind::Link,
                Some(_) => FileKind::Other,
                // Some file systems leave d_type empty.
                None => match self.metadata(&dir.join(name)) {
                    Ok(found) => found.kind,
                    // Removed since it was read.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => return Err(error),
                },
            };
            entries.push(DirEntry { name: name.to_os_string(), kind });
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let found = std::fs::symlink_metadata(path)?;
        Ok(Metadata {
            kind: kind_of(found.file_type()),
            len: found.len(),
            disk_bytes: found.blocks().saturating_mul(512),
            device: found.dev(),
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let fd = open_fd(dir, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        Ok(fsync(&fd)?)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        backend::space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let fd = open_fd(path, OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_NONBLOCK)?;
        refuse_irregular(&fd)?;
        match Flock::lock(fd, FlockArg::LockExclusiveNonblock) {
            Ok(flock) => Ok(Box::new(OsLock { _flock: flock })),
            Err((_, errno)) => Err(errno.into()),
        }
    }

    #[cfg(target_os = "macos")]
    fn lock_held(&self, path: &Path) -> io::Result<Option<bool>> {
        Ok(macos::is_locked(open_fd(path, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?).ok())
    }

    #[cfg(target_os = "linux")]
    fn lock_held(&self, path: &Path) -> io::Result<Option<bool>> {
        let found = std::fs::symlink_metadata(path)?;
        // Taking the lock to see whether it is free would make a node fail that starts at this moment.
        let Ok(locks) = std::fs::read_to_string("/proc/locks") else { return Ok(None) };
        let device = (libc::major(found.dev()), libc::minor(found.dev()));
        Ok(flock_held(&locks, device, found.ino()))
    }

    fn random(&self, bytes: &mut [u8]) -> io::Result<()> {
        backend::random(bytes)
    }
}

impl File for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_raw(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(into, position)
    }

    fn write_raw(&self, position: u64, bytes: &[u8]) -> io::Result<usize> {
        self.0.write_at(bytes, position)
    }

    /// Not repeated after `EINTR` either: the kernel may answer that in place of a write-back error that it then
    /// counts as reported (`file_write_and_wait_range`).
    fn sync(&self) -> io::Result<()> {
        Ok(fdatasync(&self.0)?)
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        backend::allocate(&self.0, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = libc::off_t::try_from(len).map_err(|_| Errno::EFBIG)?;
        Ok(retry(|| ftruncate(&self.0, len))?)
    }

    fn begin_write_back(&self, position: u64, len: usize) {
        backend::begin_write_back(&self.0, position, len);
    }

    fn no_copy_on_write(&self) -> io::Result<bool> {
        backend::no_copy_on_write(&self.0)
    }

    fn place(&self) -> io::Result<Option<u64>> {
        backend::place(&self.0)
    }

    fn owns_blocks(&self) -> bool {
        backend::owns_blocks(&self.0)
    }

    fn first_unwritten(&self, from: u64) -> Option<u64> {
        backend::first_unwritten(&self.0, from)
    }
}

/// Repeats a call that a signal interrupted before it did anything.
fn retry<T>(mut call: impl FnMut() -> nix::Result<T>) -> nix::Result<T> {
    loop {
        match call() {
            Err(Errno::EINTR) => {}
            other => return other,
        }
    }
}

fn open_fd(path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
    retry(|| open(path, flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, FILE_MODE))
}

fn open_regular(path: &Path, flags: OFlag) -> io::Result<Arc<dyn File>> {
    // O_NONBLOCK: opening a pipe that nobody writes to would hang the start. Regular files take no notice of it.
    let fd = open_fd(path, flags | OFlag::O_NONBLOCK)?;
    refuse_irregular(&fd)?;
    Ok(Arc::new(OsFile(fd.into())))
}

fn refuse_irregular(fd: &OwnedFd) -> io::Result<()> {
    if file_type(fd)? == SFlag::S_IFREG {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "not a regular file"))
}

fn file_type(fd: &OwnedFd) -> nix::Result<SFlag> {
    let stat = fstat(fd)?;
    Ok(SFlag::from_bits_truncate(stat.st_mode & SFlag::S_IFMT.bits()))
}

fn kind_of(kind: std::fs::FileType) -> FileKind {
    if kind.is_file() {
        FileKind::File
    } else if kind.is_dir() {
        FileKind::Directory
    } else if kind.is_symlink() {
        FileKind::Link
    } else {
        FileKind::Other
    }
}

/// Whether `/proc/locks` lists an exclusive `flock` of the file. `None` if it lists one of a file with this number on
/// another device: some file systems (btrfs) show another device there than `stat` does.
#[cfg(target_os = "linux")]
fn flock_held(locks: &str, device: (u32, u32), inode: u64) -> Option<bool> {
    let mut elsewhere = false;
    for line in locks.lines() {
        // "1: FLOCK  ADVISORY  WRITE 22115 fe:00:5316875 0 EOF"; a waiter's line has "->" behind the number.
        let fields: Vec<&str> = line.split_whitespace().filter(|field| *field != "->").collect();
        let ["FLOCK", _, "WRITE", _, place, ..] = fields.get(1..).unwrap_or_default() else {
            continue;
        };
        let mut parts = place.split(':');
        let mut hex = || parts.next().and_then(|part| u32::from_str_radix(part, 16).ok());
        let found = (hex(), hex());
        if parts.next().and_then(|part| part.parse().ok()) == Some(inode) {
            if found == (Some(device.0), Some(device.1)) {
                return Some(true);
            }
            elsewhere = true;
        }
    }
    if elsewhere { None } else { Some(false) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, non_snake_case)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_lock_is_seen_without_being_taken() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("LOCK");
        let lock = OsFileSystem.lock(&path).unwrap();
        // Where the system does not tell it says so, and never that nobody holds it.
        assert_ne!(OsFileSystem.lock_held(&path).unwrap(), Some(false));
        drop(lock);
        assert_ne!(OsFileSystem.lock_held(&path).unwrap(), Some(true));
        let line = "1: FLOCK  ADVISORY  WRITE 22115 fe:00:5316875 0 EOF\n";
        assert_eq!(flock_held(line, (0xfe, 0), 5_316_875), Some(true));
        assert_eq!(flock_held(line, (0xfd, 0), 5_316_875), None);
        assert_eq!(flock_held(line, (0xfe, 0), 5_316_874), Some(false));
        let shared = "2: FLOCK  ADVISORY  READ 22115 fe:00:7 0 EOF\n1: -> garbage";
        assert_eq!(flock_held(shared, (0xfe, 0), 7), Some(false));
    }

    #[test]
    fn case_A4_space_of_a_real_directory_agrees_with_itself() {
        let dir = tempfile::tempdir().unwrap();
        let space = OsFileSystem.space(dir.path()).unwrap();
        assert!(space.total > 0);
        assert!(space.available <= space.total);
        assert!(space.inodes_available <= space.inodes);
    }
}
