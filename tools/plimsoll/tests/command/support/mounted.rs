//! Small mounts for tests of full disks; a test that cannot have one is named and counted as skipped.

use std::path::{Path, PathBuf};
use std::process::Command;
use testkit::mounts;
pub(crate) use testkit::mounts::Mount;
pub(crate) use testkit::or_skip;

/// One in memory with few inodes.
pub(crate) fn with_inodes(mount: &Mount, inodes: u64) {
    let options = format!("remount,nr_inodes={inodes}");
    mounts::run(Command::new("mount").args(["-o", &options]).arg(mount.path())).unwrap();
}

/// What another process has on the disk: a file of `bytes`, written.
pub(crate) fn filler(mount: &Path, bytes: usize) -> PathBuf {
    let path = mount.join("filler");
    std::fs::write(&path, vec![b'x'; bytes]).unwrap();
    path
}

/// Makes it read-only from now on.
pub(crate) fn read_only(mount: &Mount) {
    mounts::run(Command::new("mount").args(["-o", "remount,ro"]).arg(mount.path())).unwrap();
}
