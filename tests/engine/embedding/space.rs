//! Files fit what their logs hold.

use super::*;
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll::types::SizeClass;
use plimsoll::{Level, Retention};
use std::os::unix::fs::FileExt;
use std::time::Duration;

pub(super) const MIB: u64 = 1 << 20;
const TINY: u64 = 64 << 10;

/// 64 MiB: soft begins at 25.6 MiB free and ends at 27.6, and hard begins at 12.8.
pub(super) struct Disk {
    pub(super) fs: SimFileSystem,
    pub(super) clock: Arc<ManualClock>,
    pub(super) node: Node,
}

impl Disk {
    pub(super) fn new(mut options: NodeOptions) -> Self {
        // Its records are alike, and must take their full length.
        options.compress = false;
        let (fs, clock) = (SimFileSystem::new(1), Arc::new(ManualClock::new(DAY)));
        fs.set_capacity(Some(64 * MIB));
        let node = on(&fs).options(options).clock(clock.clone()).without_threads().open().unwrap();
        fs.create("/other".as_ref()).unwrap();
        let disk = Self { fs, clock, node };
        disk.pass(1);
        disk
    }

    /// Another program takes all but so much.
    pub(super) fn leave(&self, bytes: u64) {
        let other = self.fs.open_write("/other".as_ref()).unwrap();
        other.allocate(other.len().unwrap() + 64 * MIB - self.fs.used() - bytes).unwrap();
    }

    pub(super) fn pass(&self, seconds: u64) {
        for _ in 0..seconds {
            self.clock.advance(Duration::from_secs(1));
            while self.node.step() {}
        }
    }

    /// A log whose only file is a main one, and nearly empty.
    pub(super) fn oversized(&self, name: &str) -> Log {
        let log = open(&self.node, name);
        put(&log, 1, &vec![1; 130_000]);
        assert_eq!(log.bytes().on_disk, MIB);
        log
    }
}

#[test]
fn idle_logs_give_back_just_enough_to_end_the_pressure() {
    let disk = Disk::new(options());
    let logs = Vec::from_iter((0..30).map(|nth| disk.oversized(&format!("log{nth}"))));
    disk.pass(20);
    let shrunk = || logs.iter().filter(|log| log.bytes().on_disk < MIB).count();
    assert_eq!(shrunk(), 0);
    disk.leave(12 * MIB);
    disk.pass(3);
    assert_eq!((disk.node.pressure().level, shrunk()), (Level::Ok, 20));
    for log in &logs {
        let before = log.bytes().on_disk;
        disk.node.close_log(log.name()).unwrap();
        let log = open(&disk.node, log.name().as_str());
        assert_eq!(
            (log.bytes().on_disk, log.last().unwrap().unwrap().payload.len()),
            (before, 130_000)
        );
    }
}

#[test]
fn few_logs_at_a_time_keep_a_small_backlog_in_main_files() {
    let disk = Disk::new(options());
    let fill = |name: &str, records| {
        let log = open(&disk.node, name);
        for _ in 0..records {
            put(&log, 1, &vec![1; 40_000]);
            while disk.node.step() {}
        }
        log.segments().last().unwrap().class == SizeClass::Main
    };
    assert_eq!(["a", "b", "c", "d"].map(|name| fill(name, 40)), [true, true, false, false]);
    assert!(fill("c", 200), "it holds eight main files");
    disk.node.delete_log(&"a".parse().unwrap()).unwrap();
    assert!(fill("d", 20));
}

#[test]
fn a_small_log_on_a_short_disk_takes_no_file_ahead() {
    let disk = Disk::new(options());
    disk.leave(18 * MIB);
    disk.pass(20);
    let log = open(&disk.node, "log");
    put(&log, 1, b"first");
    let before = disk.fs.used();
    put(&log, 1, &vec![1; 50_000]);
    while disk.node.step() {}
    assert_eq!((disk.node.pressure().level, disk.fs.used()), (Level::Soft, before));
}

#[test]
fn a_program_that_takes_all_freed_space_costs_the_reserve_one_file() {
    let disk = Disk::new(NodeOptions::default());
    let logs = Vec::from_iter((0..10).map(|nth| disk.oversized(&format!("log{nth}"))));
    logs[0].publish(WriteClass::Acknowledge, &[NewRecord::new(b"ack")]).unwrap();
    let whole = disk.node.reserve(0).held;
    disk.fs.set_capacity(Some(0));
    disk.fs.set_space(Some(plimsoll::fs::Space { total: 64 * MIB, ..Default::default() }));
    disk.pass(30);
    assert_eq!(disk.node.reserve(0).held, whole - TINY);
    assert!(logs[0].room() > MIB / 2, "acknowledgements have lost their room");
}

#[test]
fn a_smaller_file_is_tried_before_a_publish_is_refused() {
    let disk = Disk::new(options());
    let log = open(&disk.node, "a");
    (0..10).for_each(|_| _ = put(&log, 1, &vec![1; 1_040_000]));
    disk.leave(disk.node.pressure().disks[0].thresholds.hard + MIB / 2);
    disk.pass(1);
    put(&log, 1, &[1; 4_000]);
    assert_eq!(disk.node.pressure().level, Level::Soft);
    assert_eq!(log.segments().pop().unwrap().class, SizeClass::Small);
}

#[test]
fn a_fast_log_takes_no_file_larger_than_it_retains() {
    let disk = Disk::new(options());
    let log = open(&disk.node, "a");
    for _ in 0..400 {
        put(&log, 10, &[1; 992]);
        log.retain(Retention::default().bytes(160 << 10)).unwrap();
        assert!(log.bytes().on_disk <= 6 * TINY, "{:?}", log.segments());
    }
}

#[test]
fn retention_follows_the_disk_as_far_as_it_may() {
    let disk = Disk::new(options());
    let log = open(&disk.node, "a");
    (0..20).for_each(|_| _ = put(&log, 1, &vec![1; 1_040_000]));
    let retain = || log.retain(Retention::default().under_pressure(9 * MIB)).unwrap();
    disk.clock.advance(Duration::from_secs(6));
    assert_eq!(
        (disk.node.pressure().level, retain().bytes_freed),
        (Level::Soft, 0),
        "an old sample"
    );
    disk.leave(24 * MIB);
    disk.pass(1);
    assert_eq!(log.retain(Retention::default()).unwrap().bytes_freed, 0);
    assert_eq!((retain().bytes_freed, retain().bytes_freed), (4 * MIB, 0));
    disk.pass(6);
    assert_eq!(disk.node.pressure().level, Level::Ok);
    disk.leave(0);
    disk.pass(1);
    assert_eq!(retain().head, Offset(10));
}

#[test]
fn a_file_that_a_reader_is_in_is_not_reported_as_freed() {
    let disk = Disk::new(options());
    let log = disk.oversized("a");
    put(&log, 1, b"second");
    let mut reader = log.read_from(Offset(0)).unwrap();
    reader.next().unwrap();
    let done = log.retain(Retention::default().bytes(0)).unwrap();
    assert_eq!((done.head, done.bytes_freed, disk.node.stats().pinned_bytes), (Offset(2), 0, MIB));
}

#[test]
fn a_cut_shortens_the_file_that_it_seals_once_no_reader_is_in_it() {
    let disk = Disk::new(options());
    let logs = ["free", "read"].map(|name| disk.oversized(name));
    logs.iter().for_each(|log| _ = put(log, 50, &[2; 4_000]));
    let mut reader = logs[1].read_from(Offset(0)).unwrap();
    reader.next().unwrap();
    logs.iter().for_each(|log| log.truncate_from(Offset(1)).unwrap());
    let first = || logs.each_ref().map(|log| log.segments()[0].capacity);
    assert_eq!(first(), [136 << 10, MIB]);
    disk.pass(20);
    drop(reader);
    disk.pass(1);
    assert_eq!(first(), [136 << 10; 2]);
}

#[test]
fn a_private_log_is_reset_at_0_bytes_again_and_again() {
    let disk = Disk::new(NodeOptions::private());
    let log = disk.oversized("a");
    for round in 1..30 {
        disk.leave(0);
        disk.pass(1);
        disk.leave(0);
        log.reset(Offset(round * 100)).unwrap();
    }
}

#[test]
fn files_with_holes_are_neither_reserve_nor_room() {
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        Node::builder(dir.path()).options(NodeOptions::private()).without_threads().open().unwrap()
    };
    let node = start();
    put(&open(&node, "a"), 1, b"first");
    while node.step() {}
    if node.reserve(0).held == 0 {
        return testkit::skip(
            "files_with_holes_are_neither_reserve_nor_room",
            "this file system keeps no reserve",
        );
    }
    node.close().unwrap();
    for file in
        ["spares", "logs/a"].iter().flat_map(|name| dir.path().join(name).read_dir().unwrap())
    {
        let path = file.unwrap().path();
        let (bytes, sparse) =
            (std::fs::read(&path).unwrap(), std::fs::File::create(&path).unwrap());
        sparse.write_all_at(&bytes[..12288], 0).unwrap();
        sparse.set_len(bytes.len() as u64).unwrap();
    }
    let node = start();
    let log = open(&node, "a");
    assert_eq!((node.reserve(0).held, log.room()), (0, 0));
    while node.step() {}
    assert_eq!((put(&log, 1, b"second"), log.segments().len()), (Offset(1), 2));
    assert_eq!(node.reserve(0).held, MIB);
}

/// A full disk with a reserve of 4 MiB, in files of 64 KiB.
fn full_with_reserve() -> (Disk, Log) {
    let disk = Disk::new(NodeOptions::default());
    let log = open(&disk.node, "a");
    put(&log, 1, b"first");
    disk.node.set_reserve(0, 4 * MIB);
    for _ in 0..3 {
        disk.pass(1);
        disk.node.release_spares();
        disk.leave(0);
    }
    assert_eq!(disk.node.reserve(0).held, 4 * MIB);
    (disk, log)
}

#[test]
fn the_reserve_takes_a_record_that_fits_none_of_its_files() {
    for (len, file) in [(100_000, MIB / 8), (300_000, MIB)] {
        let (disk, log) = full_with_reserve();
        let record = vec![7; len];
        assert!(log.publish(WriteClass::Publish, &[NewRecord::new(&record)]).is_err());
        log.publish(WriteClass::Coordination, &[NewRecord::new(&record)]).unwrap();
        assert!((file..=file + TINY).contains(&(4 * MIB - disk.node.reserve(0).held)));
        disk.node.close_log(log.name()).unwrap();
        assert_eq!(open(&disk.node, "a").last().unwrap().unwrap().payload, record);
    }
}

#[test]
fn a_large_record_costs_the_reserve_little_if_another_program_takes_the_space() {
    let (disk, log) = full_with_reserve();
    disk.fs.set_capacity(Some(0));
    assert!(log.publish(WriteClass::Coordination, &[NewRecord::new(&vec![7; 300_000])]).is_err());
    assert!(disk.node.reserve(0).held >= 4 * MIB - 5 * TINY);
}

#[test]
fn after_a_commit_has_found_no_room_a_log_takes_only_written_files() {
    let mut options = NodeOptions::default();
    options.limits.pool.prepared = 2;
    let disk = Disk::new(options);
    disk.fs.set_unwritten_extents(true);
    let log = disk.oversized("a");
    disk.pass(1);
    let is_written = || {
        let path = format!("/data/logs/a/{:020}.seg", log.segments().last().unwrap().base.0);
        disk.fs.open_read(path.as_ref()).unwrap().first_unwritten(0).is_none()
    };
    disk.fs.inject(Fault::nth(OpKind::Write, 0, What::Errno(libc::ENOSPC)).on("logs/a"));
    assert!(log.publish(WriteClass::Publish, &[NewRecord::new(b"lost")]).is_err());
    for _ in 0..5 {
        assert!(is_written());
        put(&log, 1, &vec![1; 600_000]);
        disk.pass(1);
    }
}
