//! How many bytes the engine writes for a byte of records, where files can be allocated without zeros.

use plimsoll::clock::ManualClock;
use plimsoll::fs::sim::{Op, OpKind, SimFileSystem};
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, Size, WriteClass};
use std::sync::Arc;

const MIB: u64 = 1 << 20;

/// The writes of a new node whose log gets `mib` MiB in commits of `kib` KiB, for each pair in turn. Files are made in advance.
fn writes(has_unwritten_extents: bool, loads: &[(u64, u64)]) -> Vec<Op> {
    let fs = SimFileSystem::new(1);
    fs.prepare_dir("/").unwrap();
    fs.set_unwritten_extents(has_unwritten_extents);
    fs.record(true);
    let mut options = NodeOptions::default();
    // Its records are alike, and must take their full length.
    options.compress = false;
    options.limits.pool.kept_back = Size(0);
    let node = Node::builder("/data")
        .options(options)
        .file_system(Arc::new(fs.process()))
        .clock(Arc::new(ManualClock::new(1_700_000_000_000)))
        .without_threads()
        .without_pressure()
        .open()
        .unwrap();
    let log = node.open_log(&LogName::new("q").unwrap(), LogOptions::default()).unwrap();
    for &(mib, kib) in loads {
        // With its header, a record has 16 KiB.
        let batch = vec![NewRecord::new(&[7; (16 << 10) - 32]); kib as usize / 16];
        for _ in 0..mib * 1024 / kib {
            log.publish(WriteClass::Publish, &batch).unwrap();
            while node.step() {}
        }
    }
    fs.trace().into_iter().filter(|op| op.kind == OpKind::Write).collect()
}

fn mib(writes: &[Op]) -> u64 {
    writes.iter().map(|write| write.len).sum::<u64>() / MIB
}

#[test]
fn large_commits_are_written_once() {
    assert_eq!(mib(&writes(true, &[(24, 256)])), 24);
}

#[test]
fn a_file_system_without_unwritten_extents_gets_filled_files() {
    assert!(mib(&writes(false, &[(1, 256)])) >= 8);
}

#[test]
fn small_commits_write_zeros_only_just_ahead_of_themselves() {
    let written = mib(&writes(true, &[(6, 16)]));
    assert!((12..=13).contains(&written), "{written} MiB");
}

#[test]
fn small_commits_after_large_ones_find_their_blocks_written() {
    let writes = writes(true, &[(3, 256), (4, 16)]);
    let (mut written, mut small, mut first_writes) = (0, 0, 0);
    // Only the log's second file is written that far.
    for write in writes.iter().filter(|write| write.position >= MIB) {
        let (end, is_small) = (write.position + write.len, write.len == 16 << 10);
        small += u32::from(is_small);
        first_writes += u32::from(is_small && end > written);
        written = written.max(end);
    }
    // A few until the average has fallen, and then one in each MiB.
    assert_eq!(small, 256);
    assert!(first_writes <= 10, "{first_writes}");
}
