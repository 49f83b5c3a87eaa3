//! The native backend: direct writes, reserved blocks, and what else only Linux has.

mod ballast;
mod direct;
mod dsync;
mod ioctl;

pub(super) use ballast::{keep_ballast, with_ballast};
pub(super) use direct::open as open_direct;
pub(super) use dsync::is_kept_for as keeps_dsync;
pub(super) use ioctl::{no_copy_on_write, place};

use super::{OsFile, Space, file_type, open_fd, refuse_irregular, retry};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use nix::sys::stat::SFlag;
use nix::sys::statfs::{EXT4_SUPER_MAGIC, FsType, TMPFS_MAGIC, fstatfs};
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// `nix` lacks it for musl.
const XFS_SUPER_MAGIC: FsType = FsType(0x5846_5342);

const FIRST_EXTENT: libc::off_t = 64 << 10;

pub(super) fn allocate(file: &File, len: u64) -> io::Result<()> {
    if len == 0 {
        return Ok(()); // The kernel answers EINVAL, which stands for "cannot" below.
    }
    let len = libc::off_t::try_from(len).map_err(|_| Errno::EFBIG)?;
    // btrfs frees an extent only as a whole. With extents that double, a shortened file keeps at most twice its length.
    let first = if ioctl::is_btrfs(file) { len.min(FIRST_EXTENT) } else { len };
    let mut ends = std::iter::successors(Some(first), |end| {
        (*end < len).then(|| len.min(end.saturating_mul(2)))
    });
    match ends.try_for_each(|end| retry(|| fallocate(file, FallocateFlags::empty(), 0, end))) {
        // What file systems and kernels without it say; all three get the kind `Unsupported`.
        Err(Errno::EOPNOTSUPP | Errno::ENOSYS | Errno::EINVAL) => Err(Errno::EOPNOTSUPP.into()),
        other => Ok(other?),
    }
}

pub(super) fn owns_blocks(file: &File) -> bool {
    let Ok(found) = file.metadata() else { return true };
    match ioctl::has_own_extents(file, found.len()) {
        Ok(has_own) => has_own && !ioctl::copies_on_write(file),
        // Elsewhere, as on ZFS, compression makes new files smaller than their length too.
        Err(_) => {
            found.blocks() * 512 >= found.len()
                || !fstatfs(file).is_ok_and(|system| system.filesystem_type() == TMPFS_MAGIC)
        }
    }
}

/// A write to an unwritten extent splits it, which may need a block for the file's map. ext4 and XFS hold blocks back for that:
/// `EXT4_GET_BLOCKS_METADATA_NOFAIL` in `ext4_ext_handle_unwritten_extents`, and `XFS_TRANS_RESERVE` in `xfs_iomap_write_unwritten`.
pub(super) fn first_unwritten(file: &File, from: u64) -> Option<u64> {
    let kind = fstatfs(file).ok()?.filesystem_type();
    [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC]
        .contains(&kind)
        .then(|| ioctl::first_unwritten(file, from))?
}

pub(super) fn begin_write_back(file: &File, position: u64, len: usize) {
    let (Ok(position), Ok(len)) = (i64::try_from(position), i64::try_from(len)) else {
        return;
    };
    let fd = file.as_raw_fd();
    // SAFETY: `fd` is open for the whole call, which takes numbers only. What it could not begin the sync does.
    unsafe { libc::sync_file_range(fd, position, len, libc::SYNC_FILE_RANGE_WRITE) };
}

pub(super) fn random(bytes: &mut [u8]) -> io::Result<()> {
    let mut filled = 0;
    while filled < bytes.len() {
        let rest = &mut bytes[filled..];
        filled += retry(|| {
            // SAFETY: `rest` is writable for the length given with it.
            let got = unsafe { libc::getrandom(rest.as_mut_ptr().cast(), rest.len(), 0) };
            Errno::result(got)
        })?
        .unsigned_abs();
    }
    Ok(())
}

pub(super) fn space(path: &Path) -> io::Result<Space> {
    let fd = open_fd(path, OFlag::O_PATH)?;
    // With O_PATH a link opens as itself; its file system need not be that of what it points to.
    if file_type(&fd)? == SFlag::S_IFLNK {
        return Err(Errno::ELOOP.into());
    }
    let mut raw = MaybeUninit::<libc::statvfs>::uninit();
    retry(|| {
        // SAFETY: `fd` is open for the whole call and `raw` has room for what the kernel fills in.
        Errno::result(unsafe { libc::fstatvfs(fd.as_raw_fd(), raw.as_mut_ptr()) })
    })?;
    // SAFETY: the call above answered without an error, so it filled in the whole of it.
    let space = space_of(unsafe { raw.assume_init_ref() });
    // Advice only: not told, the count is taken for fixed, as it is nearly everywhere.
    let is_xfs = fstatfs(&fd).is_ok_and(|found| found.filesystem_type() == XFS_SUPER_MAGIC);
    Ok(Space { inodes_from_blocks: is_xfs, ..space })
}

/// Counts in fragments, which `f_blocks` and `f_bavail` are in; `f_bsize` is only a hint for transfers and can be much
/// larger. `f_bfree` would count the share kept for root, which this process never gets.
#[allow(clippy::useless_conversion, reason = "the C types are narrower on some targets")]
fn space_of(raw: &libc::statvfs) -> Space {
    let fragment = u64::from(raw.f_frsize);
    let planted = crate::planted::is(crate::planted::Fault::FreeSpaceFromRootsShare);
    let available = if planted { raw.f_bfree } else { raw.f_bavail };
    Space {
        total: u64::from(raw.f_blocks).saturating_mul(fragment),
        available: u64::from(available).saturating_mul(fragment),
        withheld: u64::from(raw.f_bfree)
            .saturating_sub(u64::from(available))
            .saturating_mul(fragment),
        inodes: u64::from(raw.f_files),
        inodes_available: u64::from(raw.f_favail),
        inodes_from_blocks: false,
    }
}

#[cfg(test)]
#[allow(non_snake_case)]
mod tests {
    use super::*;

    fn raw() -> libc::statvfs {
        // SAFETY: a C struct of integers, for which all zeroes is a value.
        unsafe { MaybeUninit::zeroed().assume_init() }
    }

    #[test]
    fn case_A4_space_counts_fragments_not_transfer_blocks() {
        let mut raw = raw();
        raw.f_bsize = 1 << 20; // As NFS and ZFS answer.
        raw.f_frsize = 512;
        raw.f_blocks = 1000;
        raw.f_bfree = 600;
        raw.f_bavail = 400;
        let space = space_of(&raw);
        assert_eq!(space.total, 512_000);
        assert_eq!(space.available, 204_800);
        assert_eq!((space.withheld, space.attainable()), (102_400, 409_600));
    }

    #[test]
    fn case_A4_space_leaves_out_the_share_of_root() {
        let mut raw = raw();
        raw.f_bsize = 4096;
        raw.f_frsize = 4096;
        raw.f_blocks = 100;
        raw.f_bfree = 5;
        raw.f_bavail = 0;
        raw.f_files = 64;
        raw.f_ffree = 9;
        raw.f_favail = 7;
        let space = space_of(&raw);
        assert_eq!((space.available, space.withheld), (0, 5 * 4096));
        assert_eq!((space.inodes, space.inodes_available), (64, 7));
        use crate::planted::{Fault, with};
        let planted = with(Fault::FreeSpaceFromRootsShare, || space_of(&raw));
        assert_eq!(planted.available, 5 * 4096, "the fault must show");
    }

    #[test]
    fn case_A4_space_of_an_absurd_size_does_not_wrap() {
        let mut raw = raw();
        raw.f_frsize = 1 << 16;
        raw.f_blocks = u64::MAX;
        raw.f_bavail = u64::MAX;
        assert_eq!(space_of(&raw).available, u64::MAX);
    }
}
