//! Files that are written past the page cache (`O_DIRECT`).
//!
//! Where the file system is known to keep it (`dsync.rs`), a single write is made durable by the same system call, `pwritev2`
//! with `RWF_DSYNC`: on blocks that were written before it is one write and one flush of the device, or one write with forced
//! unit access, and no commit of a journal. Elsewhere a sync follows the write.

use super::{OsFile, dsync, open_fd, refuse_irregular, retry};
use crate::fs::{DIRECT_ALIGN, DirectBytes, File, Write};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::statfs::{TMPFS_MAGIC, fstatfs};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug)]
struct DirectFile {
    file: OsFile,
    /// A write needs a sync of its own: the file system does not know `RWF_DSYNC`, or is not known to keep it.
    two_calls: AtomicBool,
    /// It knows the flag: from the first such write that it took.
    one_call: AtomicBool,
}

pub(in crate::fs::os) fn open(path: &Path) -> io::Result<Option<Arc<dyn File>>> {
    // O_NONBLOCK as for all other files: a pipe must not hang the start.
    let fd = match open_fd(path, OFlag::O_RDWR | OFlag::O_DIRECT | OFlag::O_NONBLOCK) {
        Ok(fd) => fd,
        // What file systems without direct writes answer.
        Err(Errno::EINVAL | Errno::EOPNOTSUPP) => return Ok(None),
        Err(errno) => return Err(errno.into()),
    };
    refuse_irregular(&fd)?;
    let file = OsFile(fd.into());
    if !takes_blocks(&file) {
        return Ok(None);
    }
    let two_calls = !dsync::is_kept_for(&file.0);
    Ok(Some(Arc::new(DirectFile {
        file,
        two_calls: AtomicBool::new(two_calls),
        one_call: AtomicBool::new(false),
    })))
}

/// Whether blocks of [`DIRECT_ALIGN`] may be written. Some file systems take the flag and write through the page cache all
/// the same, which would cost more than a plain write.
fn takes_blocks(file: &OsFile) -> bool {
    let fits = |align: u32| align > 0 && DIRECT_ALIGN.is_multiple_of(align as usize);
    match alignment(&file.0) {
        Some((memory, position)) => fits(memory) && fits(position),
        // Linux since 6.6 takes the flag on a file system in memory.
        None if fstatfs(&file.0).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC) => false,
        // Neither Linux before 6.1 nor btrfs tells. A block that is read is aligned as one that is written.
        None => {
            let mut block = DirectBytes::new(DIRECT_ALIGN);
            file.read_raw(0, block.get_mut()).is_ok()
        }
    }
}

/// What direct transfers must be aligned to, in memory and in the file (`STATX_DIOALIGN`); 0 where there are none.
fn alignment(file: &std::fs::File) -> Option<(u32, u32)> {
    let mut found = MaybeUninit::<libc::statx>::zeroed();
    let fd = file.as_raw_fd();
    let flags = libc::AT_EMPTY_PATH;
    // SAFETY: the path is an empty C string and `found` has room for what the kernel fills in.
    let done =
        unsafe { libc::statx(fd, c"".as_ptr(), flags, libc::STATX_DIOALIGN, found.as_mut_ptr()) };
    if done != 0 {
        return None;
    }
    // SAFETY: it is plain numbers, all zero before the call, which answered without an error.
    let found = unsafe { found.assume_init() };
    let told = found.stx_mask & libc::STATX_DIOALIGN != 0;
    told.then_some((found.stx_dio_mem_align, found.stx_dio_offset_align))
}

impl DirectFile {
    /// `None` if the file system does not know the flag; then nothing was written.
    ///
    /// Not repeated after `EINTR`, which may stand for a failed flush, as `sync` is not.
    fn write_durably(&self, position: u64, bytes: &[u8]) -> io::Result<Option<usize>> {
        let Ok(position) = libc::off_t::try_from(position) else {
            return Err(Errno::EFBIG.into());
        };
        let part = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        let fd = self.file.0.as_raw_fd();
        // SAFETY: `part` describes `bytes`, which the kernel only reads, and which outlives the call.
        let written = unsafe { libc::pwritev2(fd, &raw const part, 1, position, libc::RWF_DSYNC) };
        match Errno::result(written) {
            Ok(written) => {
                self.one_call.store(true, Ordering::Relaxed);
                Ok(Some(written.unsigned_abs()))
            }
            // From a device it may mean a write that failed.
            Err(Errno::EOPNOTSUPP | Errno::ENOSYS) if !self.one_call.load(Ordering::Relaxed) => {
                Ok(None)
            }
            Err(errno) => Err(errno.into()),
        }
    }

    /// Each part of a write that comes short is durable by itself.
    fn write_all_durably(&self, write: &Write<'_>) -> io::Result<()> {
        let mut done = 0;
        while done < write.bytes.len() {
            match self.write_durably(write.position + done as u64, &write.bytes[done..])? {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(written) => done += written,
                None => {
                    self.two_calls.store(true, Ordering::Relaxed);
                    self.write_at(write.position + done as u64, &write.bytes[done..])?;
                    return self.sync();
                }
            }
        }
        Ok(())
    }

    /// Writes parts that follow each other in the file. In one call the device gets them together.
    fn write_adjacent(&self, parts: &[Write<'_>]) -> io::Result<()> {
        let mut done = 0;
        if let [first, _, ..] = parts {
            // On the stack, because an append asks for no memory. The loop below writes what does not fit.
            let slices: [_; 32] = std::array::from_fn(|nth| {
                io::IoSlice::new(parts.get(nth).map_or(&[], |part| part.bytes))
            });
            let slices = &slices[..parts.len().min(slices.len())];
            let position = libc::off_t::try_from(first.position).map_err(|_| Errno::EFBIG)?;
            let count = libc::c_int::try_from(slices.len()).map_err(|_| Errno::EINVAL)?;
            let fd = self.file.0.as_raw_fd();
            // SAFETY: an `IoSlice` is an `iovec`. The kernel only reads the bytes, which outlive the call.
            let call = || unsafe { libc::pwritev(fd, slices.as_ptr().cast(), count, position) };
            done = retry(|| Errno::result(call()))?.unsigned_abs();
        }
        for part in parts {
            let skipped = done.min(part.bytes.len());
            self.write_at(part.position + skipped as u64, &part.bytes[skipped..])?;
            done -= skipped;
        }
        Ok(())
    }
}

impl File for DirectFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_raw(&self, position: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_raw(position, into)
    }

    fn write_raw(&self, position: u64, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_raw(position, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn first_unwritten(&self, from: u64) -> Option<u64> {
        self.file.first_unwritten(from)
    }

    fn is_direct(&self) -> bool {
        true
    }

    fn write_and_sync(&self, writes: &[Write<'_>]) -> io::Result<()> {
        if let [write] = writes
            && !self.two_calls.load(Ordering::Relaxed)
        {
            return self.write_all_durably(write);
        }
        writes
            .chunk_by(|left, right| left.position + left.bytes.len() as u64 == right.position)
            .try_for_each(|parts| self.write_adjacent(parts))?;
        self.sync()
    }
}
