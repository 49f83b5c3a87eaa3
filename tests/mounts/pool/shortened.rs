//! A shortened file gives its blocks back.

use crate::pool::or_skip;
use plimsoll::fs::{FileSystem, OsFileSystem};
use std::process::Command;
use testkit::mounts::{Mount, run};

#[test]
fn the_end_of_an_allocated_file_is_freed_on_each_file_system() {
    for kind in ["ext4", "xfs", "btrfs"] {
        let name = format!("the_end_of_an_allocated_file_is_freed_on_each_file_system/{kind}");
        let Some(mount) = or_skip(&name, Mount::image(kind, 400 << 20, "")) else { continue };
        let free = || {
            run(Command::new("sync").arg("-f").arg(mount.path())).unwrap();
            OsFileSystem.space(mount.path()).unwrap().available
        };
        let file = OsFileSystem.create(&mount.path().join("segment")).unwrap();
        file.no_copy_on_write().unwrap();
        file.allocate(32 << 20).unwrap();
        file.write_at(0, &vec![1; 300_000]).unwrap();
        let before = free();
        file.set_len(300_000).unwrap();
        assert!(free().saturating_sub(before) > 31 << 20, "{kind}");
    }
}
