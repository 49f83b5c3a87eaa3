//! Files that are allocated and not filled take their records on a full disk.

use crate::pool::full::fill;
use crate::pool::lab::{End, Lab, files, options};
use crate::pool::or_skip;
use plimsoll::WriteClass::Acknowledge;
use plimsoll::fs::{FileSystem, OsFileSystem};
use std::io::Write;
use std::path::Path;
use testkit::mounts::Mount;

const MAIN: u64 = 4 << 20;
const LARGE: usize = 600_000;

fn unwritten_bytes(logs: &Path) -> u64 {
    let first = |path: &Path| OsFileSystem.open_read(path).unwrap().first_unwritten(0);
    files(logs).iter().filter_map(|path| first(path)).map(|position| MAIN - position).sum()
}

/// Leaves free space in pieces of 256 KiB, so that a file's map does not fit into its inode, and needs blocks as it grows.
fn fragment(mount: &Path) {
    let piece = |number: u32| mount.join(format!("piece-{number}"));
    let make = |number: &u32| OsFileSystem.create(&piece(*number))?.allocate(256 << 10);
    let made = (0..).find(|number| make(number).is_err()).unwrap();
    (0..made).step_by(2).for_each(|number| std::fs::remove_file(piece(number)).unwrap());
    OsFileSystem.sync_dir(mount).unwrap();
}

fn on_a_full_disk(mount: &Path, is_direct: bool) {
    let mut options = options();
    (options.segment_size, options.direct_writes) = (MAIN, is_direct);
    options.limits.pool.prepared = 0;
    let (dir, other) = (mount.join("data"), std::fs::File::create(mount.join("other")).unwrap());
    let mut lab = Lab::open(&[&dir], options);
    fragment(mount);
    for log in 0..8 {
        lab.add(&format!("log-{log}"), 0).publish(Acknowledge, 1, LARGE).unwrap();
    }
    assert!(unwritten_bytes(&dir.join("logs")) > 8 * MAIN * 3 / 4);
    fill(mount);
    // The first logs go on with large commits, and the others with small ones. Neither reaches the end of its file.
    for round in 0..2 {
        for (nth, journal) in lab.journals.values_mut().enumerate() {
            let (commits, len) = if nth < 4 { (2, LARGE) } else { (100, LARGE / 50) };
            for _ in 0..commits {
                while (&other).write(&[0xa5; 4096]).is_ok() {}
                journal.publish(Acknowledge, 1, len).unwrap();
            }
            assert_eq!(journal.log.segments().len(), 1, "round {round}: it has healed");
        }
        lab.restart(End::Dropped);
    }
}

#[test]
fn i9_unwritten_blocks_take_commits_at_no_free_bytes() {
    let name = "i9_unwritten_blocks_take_commits_at_no_free_bytes";
    for (kind, is_direct) in [("ext4", true), ("ext4", false), ("xfs", true), ("xfs", false)] {
        let mount = Mount::image(kind, 400 << 20, "");
        let Some(mount) = or_skip(&format!("{name}/{kind}"), mount) else { continue };
        on_a_full_disk(mount.path(), is_direct);
    }
}
