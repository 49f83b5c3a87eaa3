//! Where a write with `RWF_DSYNC` is durable when it returns.
//!
//! `pwritev2(2)` promises that for every file system, and not every one keeps the promise. This module names those of which the
//! kernel's source shows it; for all others the caller follows the write with `fdatasync(2)`, which each of them has.
//!
//! - ext2, ext3, ext4 and XFS write through `iomap_dio_rw`, and `iomap_dio_complete` (`fs/iomap/direct-io.c`) calls
//!   `generic_write_sync` for such a write, or had the device keep it at once (FUA).
//! - btrfs calls `generic_write_sync` in `btrfs_do_write_iter` (`fs/btrfs/file.c`).
//! - FUSE does not: `fuse_direct_write_iter` (`fs/fuse/file.c`) hands the bytes to the server and returns.
//! - overlayfs hands the flag to its upper layer (`ovl_write_iter`, `fs/overlayfs/file.c`), which may be any of these.
//!
//! The type that `fstatfs(2)` gives is not enough: over 9p it is what the server says of its own disk (`v9fs_statfs`,
//! `fs/9p/vfs_super.c`). So what only the file system itself has must be there too: a block device as its number, or, for
//! btrfs, which has none, a call that only btrfs answers.

use super::{XFS_SUPER_MAGIC, ioctl};
use nix::sys::stat::fstat;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, fstatfs};
use std::fs::File;

/// What a file tells of its file system.
#[derive(Clone, Copy, Debug)]
struct Signs {
    /// `f_type` of `fstatfs(2)`.
    kind: FsType,
    /// Its device is a block device. The kernel numbers all others with a major number of 0.
    on_block_device: bool,
    /// It answers a call of btrfs.
    answers_as_btrfs: bool,
}

/// Whether a write with `RWF_DSYNC` is known to be durable there.
fn keeps_dsync(signs: Signs) -> bool {
    match signs.kind {
        EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC => signs.on_block_device,
        BTRFS_SUPER_MAGIC => signs.answers_as_btrfs,
        _ => false,
    }
}

/// The same of the file system that `file` is on; `false` where it cannot be told.
pub(in crate::fs::os) fn is_kept_for(file: &File) -> bool {
    let (Ok(system), Ok(stat)) = (fstatfs(file), fstat(file)) else { return false };
    let kind = system.filesystem_type();
    keeps_dsync(Signs {
        kind,
        on_block_device: libc::major(stat.st_dev) != 0,
        answers_as_btrfs: kind == BTRFS_SUPER_MAGIC && ioctl::is_btrfs(file),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::statfs::{
        F2FS_SUPER_MAGIC, FUSE_SUPER_MAGIC, NFS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC,
    };

    const ALL: [(bool, bool); 4] = [(false, false), (false, true), (true, false), (true, true)];

    fn kept(kind: FsType) -> [bool; 4] {
        ALL.map(|(on_block_device, answers_as_btrfs)| {
            keeps_dsync(Signs { kind, on_block_device, answers_as_btrfs })
        })
    }

    #[test]
    fn only_file_systems_known_to_sync_are_trusted() {
        assert_eq!(kept(EXT4_SUPER_MAGIC), [false, false, true, true]);
        assert_eq!(kept(XFS_SUPER_MAGIC), [false, false, true, true]);
        assert_eq!(kept(BTRFS_SUPER_MAGIC), [false, true, false, true]);
        let zfs = FsType(0x2fc1_2fc1);
        let bcachefs = FsType(0xca45_1a4e);
        let others = [
            FUSE_SUPER_MAGIC,
            OVERLAYFS_SUPER_MAGIC,
            TMPFS_MAGIC,
            NFS_SUPER_MAGIC,
            F2FS_SUPER_MAGIC,
            zfs,
            bcachefs,
            FsType(0),
        ];
        for kind in others {
            assert_eq!(kept(kind), [false; 4], "{kind:?}");
        }
    }

    /// A share over 9p has the type of the disk that it is on, and nothing else of it.
    #[test]
    fn a_share_does_not_pass_for_the_disk_below_it() {
        for kind in [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC] {
            let signs = Signs { kind, on_block_device: false, answers_as_btrfs: false };
            assert!(!keeps_dsync(signs), "{kind:?}");
        }
    }
}
