//! Names in a file system that has another one below it.
//!
//! To sync a directory FUSE asks the server. Where that does not know the call the kernel answers that it is done (`fuse_dir_fsync`,
//! `fs/fuse/dir.c`), and mergerfs does not know it (`src/fuse_fsyncdir.cpp`). The new name of a file would be gone after a power cut,
//! and with it all that was confirmed in the file.
//!
//! `fsync(2)` of the file itself reaches the disk below. It takes the name along: a rename also changes the time in the file's inode,
//! in the same transaction (`ext4_rename`, `xfs_rename`). `fdatasync(2)` leaves such a time out.

use super::open_fd;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::statfs::{FUSE_SUPER_MAGIC, statfs};
use nix::unistd::fsync;
use std::io;
use std::path::Path;

/// Brings the name that a file has just got to the disk, where the sync of its directory may not.
///
/// # Errors
/// `EIO` whatever failed: the rename was done, and no other number says that.
pub(super) fn settle(renamed: &Path) -> io::Result<()> {
    let over_another = statfs(renamed).is_ok_and(|at| at.filesystem_type() == FUSE_SUPER_MAGIC);
    if !over_another {
        return Ok(());
    }
    let synced = open_fd(renamed, OFlag::O_RDONLY | OFlag::O_NONBLOCK).and_then(fsync);
    match synced {
        // What is renamed in the trash may be removed at once.
        Ok(()) | Err(Errno::ENOENT) => Ok(()),
        Err(_) => Err(Errno::EIO.into()),
    }
}
