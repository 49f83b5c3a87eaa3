//! The calls that only macOS has. No test runs them.

use nix::fcntl::{FcntlArg, fcntl};
use std::os::fd::AsFd;

/// `fsync(2)` leaves the bytes in the drive's cache, so it is no fallback where this fails. `std` would repeat this after `EINTR`.
pub(super) fn full_sync(file: impl AsFd) -> nix::Result<()> {
    fcntl(file, FcntlArg::F_FULLFSYNC).map(drop)
}

/// Here `F_GETLK` also sees the locks of `flock(2)`: `fcntl(2)`.
pub(super) fn is_locked(file: impl AsFd) -> nix::Result<bool> {
    let mut all =
        libc::flock { l_type: libc::F_RDLCK, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
    fcntl(file, FcntlArg::F_GETLK(&mut all))?;
    Ok(all.l_type != libc::F_UNLCK)
}
