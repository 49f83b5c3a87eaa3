//! A replica drops the damaged end of its log while its node is open.

use super::*;
use plimsoll::error::{Stopped, TruncateError};
use plimsoll::fs::sim::{Fault, Seeded, What};
use plimsoll::inspect::{self, Outcome};

const RECORD: u64 = 32 + 8_000;

fn start(fs: &SimFileSystem) -> (Node, Log) {
    let mut options = options();
    (options.always_journal, options.limits.pool.kept_back) = (true, Size(1 << 20));
    let node = on(fs).options(options).without_threads().open().unwrap();
    while node.step() {}
    let log = open(&node, "a");
    (node, log)
}

fn fill(fs: &SimFileSystem, count: u8) -> (Node, Log) {
    let (node, log) = start(fs);
    (0..count).for_each(|nth| _ = put(&log, 1, &[nth; 8_000]));
    (node, log)
}

/// The first byte of each record, up to the end or to damage.
fn contents(log: &Log) -> Vec<u8> {
    let mut reader = log.read_from(log.head()).unwrap();
    std::iter::from_fn(|| reader.next().ok().flatten()).map(|record| record.payload[0]).collect()
}

/// Each way in which a start finds a log damaged, with the offset at which that log ends.
fn damaged_disks() -> Vec<(&'static str, SimFileSystem, u8)> {
    let closed = SimFileSystem::new(1);
    let (node, log) = fill(&closed, 40);
    node.close().unwrap();
    let bases = Vec::from_iter(log.segments().iter().map(|file| file.base.0));
    let path = |base: u64| format!("/data/logs/a/{base:020}.seg");
    let (second, last) = (bases[1], bases[bases.len() - 1]);
    assert!(second < last && last < 39, "{bases:?}");
    let flipped = |base: u64, position: u64| {
        let fs = closed.fork();
        fs.flip(path(base), position, 1).unwrap();
        fs
    };
    let killed = SimFileSystem::new(1);
    let _running = fill(&killed, 5);
    killed.power_cut(&mut Seeded::new(1));
    killed.flip(format!("/data/journal/{:020}.seg", 0), 8_192 + 2 * RECORD + 4_000, 1).unwrap();
    vec![
        ("a record of the last file", flipped(last, 8_192 + RECORD + 100), last as u8 + 1),
        ("the header of a file in the middle", flipped(second, 40), second as u8),
        ("the header of the first file", flipped(0, 40), 0),
        ("an entry of the journal", killed, 2),
    ]
}

fn is_damaged(log: &Log) -> bool {
    matches!(log.stopped(), Some(Stopped::Damaged(_)))
}

fn check_goes_on(fs: &SimFileSystem, log: &Log, kept: &[u8], case: &str) {
    put(log, 1, &[99; 8_000]);
    let expected = [kept, &[99]].concat();
    assert_eq!(contents(log), expected, "{case}");
    fs.power_cut(&mut Seeded::new(2));
    let report = inspect::verify(Arc::new(fs.process()), "/data".as_ref(), &|| (), &mut |_| ());
    assert!(report.outcome <= Outcome::TornTail, "{case}: {:?}", report.findings);
    let (_node, log) = start(fs);
    assert_eq!((contents(&log), log.stopped().is_none()), (expected, true), "{case}");
}

#[test]
fn a_cut_at_or_before_the_damage_lets_the_log_go_on() {
    for (case, disk, end) in damaged_disks() {
        for at in [end, end.saturating_sub(1), 0] {
            let fs = disk.fork();
            let (_node, log) = start(&fs);
            assert!(is_damaged(&log) && log.durable() == Offset(end.into()), "{case}");
            log.truncate_from(Offset(at.into())).unwrap();
            check_goes_on(&fs, &log, &Vec::from_iter(0..at), case);
        }
    }
}

#[test]
fn a_cut_behind_the_damage_is_refused_and_a_reset_is_not() {
    for (case, fs, end) in damaged_disks() {
        let (_node, log) = start(&fs);
        let refused = log.truncate_from(Offset(u64::from(end) + 1));
        assert!(matches!(refused, Err(TruncateError::Stopped(Stopped::Damaged(_)))), "{case}");
        log.reset(Offset(1_000)).unwrap();
        assert_eq!(log.head(), Offset(1_000));
        check_goes_on(&fs, &log, &[], case);
    }
}

#[test]
fn a_full_disk_takes_the_cut() {
    for (case, fs, end) in damaged_disks() {
        fs.set_capacity(Some(1 << 30));
        fs.set_root_share(1 << 30);
        let (_node, log) = start(&fs);
        log.truncate_from(Offset(end.into())).unwrap();
        log.publish(WriteClass::Acknowledge, &[NewRecord::new(&[99])]).unwrap();
        assert_eq!(contents(&log), Vec::from_iter((0..end).chain([99])), "{case}");
    }
}

#[test]
fn after_a_crash_or_a_failed_call_at_any_step_the_cut_can_be_repeated() {
    for (case, disk, end) in damaged_disks() {
        let at = end.saturating_sub(1);
        for (step, is_crash) in (0..).flat_map(|step| [(step, false), (step, true)]) {
            let (fs, case) = (disk.fork(), format!("{case}, step {step}, crash: {is_crash}"));
            let (_node, log) = start(&fs);
            match is_crash {
                true => fs.crash_at(fs.ops() + step),
                false => fs.inject(Fault::at_op(fs.ops() + step, What::Errno(libc::EIO))),
            }
            let result = log.truncate_from(Offset(at.into()));
            if is_crash && !fs.is_dead() {
                assert!(result.is_ok() && step > 10, "{case}");
                break;
            }
            assert!(result.is_ok() || log.stopped().is_some(), "{case}");
            fs.clear_faults();
            fs.power_cut(&mut Seeded::new(step));
            let (_node, log) = start(&fs);
            let found = contents(&log);
            assert!(found == Vec::from_iter(0..at) || found == Vec::from_iter(0..end), "{case}");
            assert!(result.is_err() || is_crash || found.len() == usize::from(at), "{case}");
            log.truncate_from(Offset(at.into())).unwrap();
            check_goes_on(&fs, &log, &Vec::from_iter(0..at), &case);
        }
    }
}
