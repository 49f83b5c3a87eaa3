//! The portable backend: writes go through the page cache, and files grow by writing.

use super::{Space, open_regular, retry};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::statfs::statfs;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

pub(super) fn open_direct(path: &Path) -> io::Result<Option<Arc<dyn super::File>>> {
    // It has the errors of any other open.
    open_regular(path, OFlag::O_RDWR).map(|_| None)
}

pub(super) fn keep_ballast(_: &Path) -> bool {
    false
}

pub(super) fn with_ballast(_: &Path, rename: impl Fn() -> io::Result<()>) -> io::Result<()> {
    rename()
}

pub(super) fn keeps_dsync(_: &File) -> bool {
    false
}

pub(super) fn allocate(_: &File, len: u64) -> io::Result<()> {
    if len == 0 { Ok(()) } else { Err(io::ErrorKind::Unsupported.into()) }
}

pub(super) fn begin_write_back(_: &File, _position: u64, _len: usize) {}

pub(super) fn no_copy_on_write(_: &File) -> io::Result<bool> {
    Ok(false)
}

pub(super) fn place(_: &File) -> io::Result<Option<u64>> {
    Ok(None)
}

pub(super) fn owns_blocks(_: &File) -> bool {
    true
}

pub(super) fn first_unwritten(_: &File, _from: u64) -> Option<u64> {
    None
}

pub(super) fn random(bytes: &mut [u8]) -> io::Result<()> {
    // `libc` lacks it for musl.
    unsafe extern "C" {
        fn getentropy(into: *mut libc::c_void, len: usize) -> libc::c_int;
    }
    for part in bytes.chunks_mut(256) {
        // SAFETY: `part` is writable for its length, which is at most what `getentropy(2)` takes.
        Errno::result(unsafe { getentropy(part.as_mut_ptr().cast(), part.len()) })?;
    }
    Ok(())
}

/// By `statfs(2)`, because the counts of `statvfs(3)` have 32 bits on macOS.
#[allow(clippy::useless_conversion, reason = "the C types are narrower on some targets")]
pub(super) fn space(path: &Path) -> io::Result<Space> {
    if std::fs::symlink_metadata(path)?.is_symlink() {
        return Err(Errno::ELOOP.into());
    }
    let found = retry(|| statfs(path))?;
    let unit = u64::from(cfg_select! {
        target_os = "macos" => found.block_size(),
        _ => retry(|| nix::sys::statvfs::statvfs(path))?.fragment_size(),
    });
    let bytes = |blocks| u64::from(blocks).saturating_mul(unit);
    let available = bytes(found.blocks_available());
    Ok(Space {
        total: bytes(found.blocks()),
        available,
        withheld: bytes(found.blocks_free()).saturating_sub(available),
        inodes: found.files().into(),
        inodes_available: found.files_free().into(),
        inodes_from_blocks: false,
    })
}
