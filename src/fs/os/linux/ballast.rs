//! Renames on a full XFS with parent pointers. Each needs about 150 free blocks there, and hardly ever uses one (`xfs_rename`). So a
//! hidden file in the data directory gives up some of its blocks for the call, and takes them back at once.

use super::{ioctl, open_fd};
use crate::error::is_no_space;
use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

const NAME: &str = ".ballast";
/// Far more than a rename needs, because another program may take what is free for a moment.
const LEN: u64 = 8 << 20;
const STEP: u64 = 256 << 10;

/// Makes or refills the file in `dir`, if that needs one. Says whether it does.
pub(in crate::fs::os) fn keep_ballast(dir: &Path) -> bool {
    let is_needed =
        open_fd(dir, OFlag::O_RDONLY | OFlag::O_DIRECTORY).is_ok_and(ioctl::has_parent_pointers);
    if is_needed && let Some(file) = open(dir, OFlag::O_CREAT) {
        // A copy of it has no blocks to give up.
        if !super::owns_blocks(&file) {
            let _ = file.set_len(0);
        }
        fill(&file);
    }
    is_needed
}

/// Runs a rename to `to`, and again with the ballast's blocks if it finds no space.
pub(in crate::fs::os) fn with_ballast(
    to: &Path,
    rename: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let mut result = rename();
    if result.as_ref().is_err_and(is_no_space)
        && let Some(dir) = to.ancestors().find(|dir| dir.join("LAYOUT").is_file())
        && let Some(file) = open(dir, OFlag::empty())
    {
        for steps in (0..len(&file).div_ceil(STEP)).rev() {
            if !result.as_ref().is_err_and(is_no_space) || file.set_len(steps * STEP).is_err() {
                break;
            }
            result = rename();
        }
        fill(&file);
    }
    result
}

/// Locked, so that no thread takes back what another has just freed.
fn open(dir: &Path, flags: OFlag) -> Option<File> {
    let file =
        File::from(open_fd(&dir.join(NAME), flags | OFlag::O_RDWR | OFlag::O_NONBLOCK).ok()?);
    file.lock().ok().map(|()| file)
}

fn len(file: &File) -> u64 {
    file.metadata().map_or(LEN, |found| found.len())
}

fn fill(file: &File) {
    let signed = |bytes: u64| libc::off_t::try_from(bytes).unwrap_or(0);
    for step in [STEP, STEP / 8, STEP / 64] {
        // Only the new range: XFS asks for free blocks for all that the call names.
        while len(file) + step <= LEN
            && fallocate(file, FallocateFlags::empty(), signed(len(file)), signed(step)).is_ok()
        {
        }
    }
    // A write gets a few blocks more.
    while len(file) < LEN && file.write_all_at(&[0; 4_096], len(file)).is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rename_gets_the_blocks_that_it_needs_and_they_come_back() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("LAYOUT")).unwrap();
        let file = File::create(dir.path().join(NAME)).unwrap();
        fill(&file);
        for (needed, works) in [(3 * STEP, true), (LEN + 1, false)] {
            let rename = || {
                if LEN - len(&file) >= needed {
                    Ok(())
                } else {
                    Err(nix::errno::Errno::ENOSPC.into())
                }
            };
            assert_eq!(
                (with_ballast(&dir.path().join("logs/a/0.seg"), rename).is_ok(), len(&file)),
                (works, LEN)
            );
        }
    }
}
