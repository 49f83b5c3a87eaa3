//! What a node does for all its logs, open or not.

use super::space::{Disk, MIB};
use super::*;
use plimsoll::error::{OpenError, ReadError};
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll::{Level, Retention};
use std::time::Duration;

/// One record fills a main file.
fn put_file(disk: &Disk, log: &Log) {
    put(log, 1, &vec![1; 1_040_000]);
    disk.pass(1);
}

fn restart(disk: Disk) -> Disk {
    disk.node.close().unwrap();
    let node = on(&disk.fs).clock(disk.clock.clone()).without_threads().open().unwrap();
    Disk { node, ..disk }
}

#[test]
fn closed_logs_give_their_unused_space_back() {
    for restarts in [false, true] {
        let mut disk = Disk::new(options());
        let names = Vec::from_iter((0..30).map(|nth| format!("logs/{nth}")));
        names.iter().for_each(|name| disk.node.close_log(disk.oversized(name).name()).unwrap());
        if restarts {
            disk = restart(disk);
        }
        disk.leave(12 * MIB);
        disk.pass(if restarts { 65 } else { 3 });
        assert_eq!((disk.node.pressure().level, disk.node.open_files()), (Level::Ok, 0));
        let logs = Vec::from_iter(names.iter().map(|name| open(&disk.node, name)));
        assert!(logs.iter().all(|log| log.last().unwrap().unwrap().payload.len() == 130_000));
        assert_eq!(logs.iter().filter(|log| log.bytes().on_disk < MIB).count(), 20);
    }
}

#[test]
fn the_owner_of_a_log_still_learns_what_a_crash_or_a_cut_has_left() {
    let disk = Disk::new(options());
    let _logs = ["cut", "killed"].map(|name| disk.oversized(name));
    disk.fs.process_death();
    let node = on(&disk.fs).clock(disk.clock.clone()).without_threads().open().unwrap();
    let disk = Disk { node, fs: disk.fs.process(), ..disk };
    let path = format!("/data/logs/cut/{:020}.seg", 0);
    disk.fs.open_write(path.as_ref()).unwrap().set_len(MIB / 2).unwrap();
    disk.node.set_retention(|_| Retention::default().bytes(MIB));
    disk.pass(5);
    assert_eq!(open(&disk.node, "killed").recovery_report().records_past_vouched, 1);
    let mut options = LogOptions::default();
    options.refuse_cut = true;
    assert!(matches!(
        disk.node.open_log(&"cut".parse().unwrap(), options),
        Err(OpenError::Cut { .. })
    ));
}

#[test]
fn no_record_goes_while_unused_space_can_end_the_pressure() {
    for by_node in [false, true] {
        let disk = Disk::new(options());
        let (events, retention) =
            (open(&disk.node, "events"), Retention::default().under_pressure(0));
        (0..8).for_each(|_| put_file(&disk, &events));
        if by_node {
            disk.node.set_retention(move |_| retention);
        }
        // Half are closed, and the others may fill their new files for some seconds.
        let others = Vec::from_iter((0..24).map(|nth| disk.oversized(&format!("other{nth}"))));
        others[..12].iter().for_each(|log| disk.node.close_log(log.name()).unwrap());
        disk.leave(14 * MIB);
        for _ in 0..15 {
            disk.pass(1);
            if !by_node {
                events.retain(retention).unwrap();
            }
        }
        assert_eq!((disk.node.pressure().level, events.head()), (Level::Ok, Offset(0)));
    }
}

#[test]
fn under_pressure_the_oldest_records_of_all_logs_go_and_no_more() {
    let disk = Disk::new(options());
    let names = ["kept", "old", "twin1", "twin2"];
    let [kept, old, twins @ ..] = names.map(|name| open(&disk.node, name));
    (0..4).for_each(|_| [&kept, &old].into_iter().for_each(|log| put_file(&disk, log)));
    (0..10).for_each(|_| twins.iter().for_each(|log| put_file(&disk, log)));
    disk.node.close_log(twins[1].name()).unwrap();
    disk.node.set_retention(|name| match name.as_str() {
        "kept" => Retention::default(),
        _ => Retention::default().under_pressure(1_000_000),
    });
    disk.pass(3);
    disk.node.release_spares();
    disk.leave(17 * MIB);
    disk.pass(20);
    // Soft ends at 27.6 MiB. Ten files and the unused space make up for the 10.6 that are missing.
    let free = disk.node.pressure().disks[0].free;
    assert!(disk.node.pressure().level == Level::Ok && free < 29 * MIB, "{free}");
    assert_eq!(names.map(|name| open(&disk.node, name).head().0), [0, 3, 4, 3]);
}

#[test]
fn a_node_applies_size_and_age_by_itself() {
    let disk = Disk::new(options());
    let names = ["unopened", "closed", "open", "kept"];
    names.iter().for_each(|name| _ = put(&open(&disk.node, name), 10, b"old"));
    let disk = restart(disk);
    disk.node.set_retention(|name| match name.as_str() {
        "kept" => Retention::default(),
        _ => Retention::default().bytes(200 << 10).age(Duration::from_secs(160)),
    });
    disk.node.close_log(open(&disk.node, "closed").name()).unwrap();
    let (idle, busy) = (open(&disk.node, "open"), open(&disk.node, "busy"));
    for _ in 0..150 {
        put(&busy, 20, &[1; 992]);
        disk.pass(1);
        assert!(
            busy.bytes().held < 500 << 10
                && busy.durable().0 - busy.head().0 >= busy.durable().0.min(200)
        );
    }
    assert_eq!(idle.head(), Offset(0));
    disk.pass(25);
    assert_eq!(names.map(|name| open(&disk.node, name).head().0), [10, 10, 10, 0]);
}

#[test]
fn a_sync_of_a_directory_closes_cached_files_for_its_descriptor() {
    let (fs, _, node) = simulated();
    let log = open(&node, "a");
    put(&log, 1, &[1; 50_000]);
    fs.inject(Fault::nth(OpKind::SyncDir, 0, What::Errno(libc::EMFILE)));
    assert_eq!(
        (put(&log, 1, &[1; 50_000]), log.segments().len(), fs.faults_waiting()),
        (Offset(1), 2, 0)
    );
}

#[test]
#[cfg(target_os = "linux")]
fn readers_that_are_behind_hold_no_descriptor() {
    let (dir, mut options) = (tempfile::tempdir().unwrap(), options());
    (options.open_files, options.recent_max) = (8, 0);
    let node = Node::builder(dir.path()).options(options).without_threads().open().unwrap();
    let logs = Vec::from_iter((0..40).map(|nth| open(&node, &nth.to_string())));
    logs.iter().for_each(|log| _ = put(log, 50, &[1; 1_000]));
    let mut readers = Vec::from_iter(logs.iter().map(|log| log.read_from(Offset(0)).unwrap()));
    let logs_dir = dir.path().canonicalize().unwrap().join("logs");
    for offset in 0..50 {
        readers
            .iter_mut()
            .for_each(|reader| assert_eq!(reader.next().unwrap().unwrap().offset.0, offset));
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap();
        let files = descriptors.filter_map(|entry| entry.ok()?.path().read_link().ok());
        assert!(files.filter(|file| file.starts_with(&logs_dir)).count() <= 8);
    }
}

#[test]
fn a_reader_in_a_deleted_file_reads_on_until_its_descriptor_is_needed() {
    for other_logs in [0, 10] {
        let (fs, mut options) = (SimFileSystem::new(1), options());
        (options.open_files, options.recent_max) = (8, 0);
        let node = on(&fs).options(options).without_threads().open().unwrap();
        let log = open(&node, "a");
        (0..10).for_each(|_| _ = put(&log, 50, &[1; 1_000]));
        let mut reader = log.read_from(Offset(0)).unwrap();
        reader.next().unwrap();
        let (file_end, head) =
            (log.segments()[1].base, log.truncate_before(log.durable()).unwrap().head);
        (0..other_logs).for_each(|nth| _ = put(&open(&node, &format!("other{nth}")), 1, b"x"));
        let ended = reader.scan(|_| std::ops::ControlFlow::<()>::Continue(()));
        assert!(matches!(ended, Err(ReadError::Gone { next, .. }) if next == head), "{ended:?}");
        assert_eq!(reader.position() == file_end, other_logs == 0);
    }
}

#[test]
fn the_statistics_have_the_bytes_and_times_of_commits() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(dir.path(), options()).unwrap();
    let log = open(&node, "a");
    (0..3).for_each(|_| _ = put(&log, 1, &[1; 5_000]));
    let commits = node.stats().commits;
    // The file's header, and the blocks that each record touches.
    assert_eq!(commits.bytes, (1 + 2 + 2 + 2) * 4096);
    let buckets = Vec::from_iter(commits.sync_times().filter(|(_, count)| *count > 0));
    assert_eq!(buckets.iter().map(|(_, count)| count).sum::<u64>(), 3);
    let most: Duration =
        buckets.iter().map(|(bound, count)| *bound * u32::try_from(*count).unwrap()).sum();
    assert!(!commits.sync_time.is_zero() && commits.sync_time <= most);
}
