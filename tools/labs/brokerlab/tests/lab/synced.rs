//! A record that was confirmed was synced, counted where syncs arrive: at the server of a file system in user space. Of a write
//! with `RWF_DSYNC` such a server hears nothing but the write.

use brokerlab::hangfs::{HangFs, PageCache};
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll::{CommitStats, LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
use std::path::Path;

const APPENDS: u64 = 10;

/// How many syncs arrived for so many confirmed appends, one after the other, and how these were written.
fn appended(fs: &HangFs, direct_writes: bool) -> (u64, CommitStats) {
    let mut options = NodeOptions::default();
    options.segment_size = 1 << 20;
    options.direct_writes = direct_writes;
    let dir = fs.path().join(if direct_writes { "direct" } else { "buffered" });
    // Without threads nobody else syncs a file meanwhile.
    let node = Node::builder(&dir).options(options).without_threads().open();
    let node = node.unwrap();
    let log = node.open_log(&LogName::new("a").unwrap(), LogOptions::default()).unwrap();
    let publish = || log.publish(WriteClass::Publish, &[NewRecord::new(b"confirmed")]).unwrap();
    // The first one makes the file.
    publish();
    let before = fs.syncs();
    for _ in 0..APPENDS {
        publish();
    }
    let syncs = fs.syncs() - before;
    let stats = node.stats().commits;
    drop(log);
    node.close().unwrap();
    (syncs, stats)
}

/// A server that does not know how to sync a directory is not asked again, and each such sync succeeds. So a new name must get to the
/// disk with its file.
#[test]
fn a_new_name_is_synced_with_its_file_at_the_server_of_a_fuse_mount() {
    let home = tempfile::tempdir().unwrap();
    let (below, at) = (home.path().join("below"), home.path().join("at"));
    for dir in [&below, &at] {
        std::fs::create_dir(dir).unwrap();
    }
    let fs = match HangFs::mount(&below, &at) {
        Ok(fs) => fs,
        Err(reason) => {
            let name = "a_new_name_is_synced_with_its_file_at_the_server_of_a_fuse_mount";
            return testkit::skip(name, &reason);
        }
    };
    let (from, to) = (at.join("from"), at.join("to"));
    std::fs::write(&from, b"bytes").unwrap();
    let before = fs.syncs();
    OsFileSystem.rename(&from, &to).unwrap();
    assert!(fs.syncs() > before, "only the directory's sync would say that the name is durable");
    assert_eq!(std::fs::read(&to).unwrap(), b"bytes");
}

#[test]
fn each_confirmed_append_is_synced_at_the_server_of_a_fuse_mount() {
    let name = "each_confirmed_append_is_synced_at_the_server_of_a_fuse_mount";
    for pages in [PageCache::Bypassed, PageCache::Used] {
        let home = tempfile::tempdir().unwrap();
        let (below, at) = (home.path().join("below"), home.path().join("at"));
        for dir in [&below, &at] {
            std::fs::create_dir(Path::new(dir)).unwrap();
        }
        let fs = match HangFs::mount_with(&below, &at, pages) {
            Ok(fs) => fs,
            Err(reason) => return testkit::skip(name, &reason),
        };
        for direct_writes in [true, false] {
            let (syncs, stats) = appended(&fs, direct_writes);
            println!("{pages:?}, direct_writes {direct_writes}: {syncs} syncs, {stats:?}");
            assert!(syncs >= APPENDS, "{pages:?}, {stats:?}: {syncs} syncs for {APPENDS} appends");
        }
    }
}
