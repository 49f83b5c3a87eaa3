//! A copy of a data directory keeps its promises on a full disk, and so does its original.

use crate::pool::full::fill;
use crate::pool::or_skip;
use plimsoll::{LogOptions, NewRecord, Node, WriteClass};
use std::path::Path;
use std::process::Command;
use testkit::mounts::{Mount, run};

/// Acknowledgements go into the log's last file, and into several reserved ones. Gives how many spares the start has replaced.
fn acknowledge(dir: &Path, count: usize, before: impl FnOnce()) -> u64 {
    let node = Node::builder(dir).without_threads().open().unwrap();
    let mut plain = LogOptions::default();
    plain.compress = false;
    let log = node.open_log(&"acks".parse().unwrap(), plain).unwrap();
    while node.step() {}
    let replaced = node.stats().pools[0].deleted_unfit;
    node.release_spares();
    before();
    for _ in 0..count {
        log.publish(WriteClass::Acknowledge, &[NewRecord::new(&[7; 8_000])]).unwrap();
    }
    node.close().unwrap();
    replaced
}

#[test]
fn a_file_is_space_only_if_it_owns_its_blocks() {
    for (kind, mount, flag, used) in [
        ("xfs", Mount::xfs(320 << 20), "--reflink=always", "data"),
        ("ext4", Mount::ext4(64 << 20), "--sparse=always", "copy"),
        ("tmpfs", Mount::tmpfs(64 << 20), "--sparse=always", "copy"),
        ("btrfs", Mount::btrfs(256 << 20), "--sparse=never", "copy"),
    ] {
        let name = format!("a_file_is_space_only_if_it_owns_its_blocks/{kind}");
        let Some(mount) = or_skip(&name, mount) else { continue };
        for _ in 0..2 {
            assert_eq!(acknowledge(&mount.path().join("data"), 1, || ()), 0, "{kind}");
        }
        run(Command::new("cp").args(["-a", flag, "data", "copy"]).current_dir(mount.path()))
            .unwrap();
        assert!(acknowledge(&mount.path().join(used), 30, || fill(mount.path())) > 0, "{kind}");
    }
}
