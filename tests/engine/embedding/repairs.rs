//! Damaged records are found and repaired in place, while the node is open.

use super::*;
use plimsoll::error::{Damage, ReadError, RecordRepairError, Stopped};
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::{Fault, NothingPersisted, Seeded, What};
use plimsoll::inspect::{self, Outcome};
use plimsoll::{DamagedRecord, Record, Replacement, Scrub};
use std::time::Duration;

const FIRST: &str = "/data/logs/a/00000000000000000000.seg";
const JOURNAL: &str = "/data/journal/00000000000000000000.seg";
const WEEK: Duration = Duration::from_millis(7 * DAY);

fn start(fs: &SimFileSystem) -> Node {
    on(fs).without_threads().open().unwrap()
}

/// A closed log whose records have different lengths, and what a replica has of it.
fn filled(count: usize) -> (SimFileSystem, Vec<Record>) {
    let fs = SimFileSystem::new(1);
    let node = start(&fs);
    let log = open(&node, "a");
    for nth in 0..count {
        let payload = vec![nth as u8 | 1; 21 + nth * 37 % 300];
        log.publish(WriteClass::Publish, &[NewRecord { headers: b"head", payload: &payload }])
            .unwrap();
    }
    let replica = read(&node, |_| unreachable!()).unwrap();
    node.close().unwrap();
    (fs, replica)
}

fn position(records: &[Record]) -> u64 {
    let len =
        |record: &Record| (32 + record.headers.len() + record.payload.len()).next_multiple_of(8);
    8_192 + records.iter().map(len).sum::<usize>() as u64
}

/// Reads the whole log, and repairs what is in the way.
pub(super) fn read(
    node: &Node,
    replace: impl Fn(DamagedRecord) -> Replacement,
) -> Result<Vec<Record>, RecordRepairError> {
    for _ in 0..100 {
        let (log, mut records) = (open(node, "a"), Vec::new());
        let mut reader = log.read_from(Offset::ZERO).unwrap();
        let damage = loop {
            match reader.next() {
                Ok(Some(record)) => records.push(record),
                Ok(None) => return Ok(records),
                Err(ReadError::Damaged(damage)) => break damage,
                Err(error) => panic!("{error}"),
            }
        };
        let replacements = Vec::from_iter(log.repair(&damage, &[])?.into_iter().map(&replace));
        assert_eq!(log.repair(&damage, &replacements)?, []);
    }
    panic!("the repairs do not end");
}

pub(super) fn copies(replica: &[Record]) -> impl Fn(DamagedRecord) -> Replacement {
    |damaged| Replacement::Copy(replica[damaged.record.offset.0 as usize].clone())
}

fn substitute(DamagedRecord { mut record, .. }: DamagedRecord) -> Replacement {
    record.payload.fill(0);
    Replacement::Substitute(record)
}

pub(super) fn check_goes_on(fs: &SimFileSystem, node: &Node, expected: &[Record], case: &str) {
    assert_eq!(put(&open(node, "a"), 1, b"next"), Offset(expected.len() as u64), "{case}");
    fs.power_cut(&mut NothingPersisted);
    let report = inspect::verify(Arc::new(fs.process()), "/data".as_ref(), &|| (), &mut |_| ());
    assert!(report.outcome <= Outcome::TornTail, "{case}: {:?}", report.files_with_findings);
    let found = read(&start(fs), |_| panic!("{case}")).unwrap();
    assert!(found[..found.len() - 1] == *expected, "{case}");
}

#[test]
fn any_flipped_bit_of_a_log_is_corrected_without_a_copy() {
    let (disk, replica) = filled(3);
    let corrected = |damaged: DamagedRecord| {
        assert!(damaged.is_corrected);
        Replacement::Copy(damaged.record)
    };
    let places = (0..96).chain(504..512).chain(8_192..position(&replica)).map(|at| (FIRST, at));
    for (file, at) in places.chain((0..60).map(|at| ("/data/LAYOUT", at))) {
        let (fs, case) = (disk.fork(), format!("{file}, byte {at}"));
        fs.flip(file, at, 1 << (at % 8)).unwrap();
        let node = start(&fs);
        assert_eq!(read(&node, corrected).unwrap(), replica, "{case}");
        assert_eq!(node.damage_stats().restored, u64::from(file == FIRST), "{case}");
        check_goes_on(&fs, &node, &replica, &case);
    }
}

/// Sectors in the midst and at the end of a sealed file, and the same of the last file.
fn lost_sectors(fs: &SimFileSystem, replica: &[Record]) -> Vec<(String, std::ops::Range<u64>)> {
    let second = open(&start(&fs.fork()), "a").segments()[1].base.0 as usize;
    let files = [(0, &replica[..second]), (second, &replica[second..])];
    let ranges = |(base, records): (usize, &[Record])| {
        let (path, last) = (format!("/data/logs/a/{base:020}.seg"), position(records) / 512 * 512);
        [8_192..8_704, 10_240..11_776, last - 512..last + 512].map(|range| (path.clone(), range))
    };
    files.into_iter().flat_map(ranges).collect()
}

#[test]
fn lost_sectors_are_replaced_before_and_after_a_start_and_on_a_full_disk() {
    let (disk, replica) = filled(400);
    for (file, range) in lost_sectors(&disk, &replica) {
        for (is_open, has_copies) in [(false, false), (false, true), (true, false), (true, true)] {
            let (fs, case) = (disk.fork(), format!("{file}, {range:?}, {is_open}, {has_copies}"));
            let node = start(&fs);
            is_open.then(|| open(&node, "a"));
            fs.zero(&file, range.clone()).unwrap();
            fs.set_capacity(Some(fs.used()));
            let found =
                if has_copies { read(&node, copies(&replica)) } else { read(&node, substitute) };
            let (found, stats) = (found.unwrap(), node.damage_stats());
            let lost =
                found.iter().zip(&replica).filter(|(found, right)| found != right).count() as u64;
            assert_eq!((found.len(), stats.lost, lost == 0), (400, lost, has_copies), "{case}");
            assert!((1..20).contains(&(stats.lost + stats.restored)), "{case}: {stats:?}");
            fs.set_capacity(None);
            while node.step() {}
            let node = {
                drop(node);
                fs.process_death();
                start(&fs)
            };
            check_goes_on(&fs, &node, &found, &case);
        }
    }
}

#[test]
fn a_repair_can_be_repeated_after_a_crash_or_a_failed_call_at_any_step() {
    let (disk, replica) = filled(400);
    for (file, range) in lost_sectors(&disk, &replica) {
        for (step, is_crash) in (0..).flat_map(|step| [(step, false), (step, true)]) {
            let (fs, case) = (disk.fork(), format!("{file}, {range:?}, step {step}, {is_crash}"));
            let node = start(&fs);
            let log = open(&node, "a");
            fs.zero(&file, range.clone()).unwrap();
            let damage = damage_of(&log);
            let all = Vec::from_iter(replica.iter().cloned().map(Replacement::Copy));
            match is_crash {
                true => fs.crash_at(fs.ops() + step),
                false => fs.inject(Fault::at_op(fs.ops() + step, What::Errno(libc::EIO))),
            }
            let result = log.repair(&damage, &all);
            if is_crash && !fs.is_dead() {
                assert!(result.is_ok() && step > 3, "{case}");
                break;
            }
            fs.clear_faults();
            fs.power_cut(&mut Seeded::new(step));
            assert!(read(&start(&fs), copies(&replica)).unwrap() == replica, "{case}");
        }
    }
}

fn damage_of(log: &Log) -> Damage {
    let read =
        log.read_from(Offset::ZERO).unwrap().scan(|_| std::ops::ControlFlow::<()>::Continue(()));
    let Err(ReadError::Damaged(damage)) = read else { panic!("{read:?}") };
    damage
}

#[test]
fn what_does_not_fit_changes_nothing_and_a_substitute_keeps_the_bytes_aside() {
    let (fs, replica) = filled(5);
    let node = start(&fs);
    let (log, at) = (open(&node, "a"), position(&replica[..2]));
    fs.overwrite(FIRST, at + 40, b"broken").unwrap();
    let (damage, before) = (damage_of(&log), fs.cached(FIRST).unwrap());
    let mut other = replica[2].clone();
    other.payload[0] ^= 1;
    let lacking = log.repair(&damage, &[Replacement::Copy(other.clone())]).unwrap();
    assert!(lacking.len() == 1 && !lacking[0].is_corrected);
    other.payload.extend([0; 8]);
    let longer = log.repair(&damage, &[Replacement::Substitute(other)]);
    assert!(matches!(longer, Err(RecordRepairError::WrongLength(_))));
    assert!(fs.cached(FIRST).unwrap() == before);
    let found = read(&node, substitute).unwrap();
    let kept = fs.durable("/data/quarantine/a-2").unwrap();
    assert!(kept == before[at as usize..position(&replica[..3]) as usize]);
    // An old finding is not taken for a place to write to.
    log.truncate_from(Offset(1)).unwrap();
    put(&log, 5, &[7; 1_000]);
    assert_eq!(log.repair(&damage, &[Replacement::Substitute(found[2].clone())]).unwrap(), []);
    assert_eq!(read(&node, |_| panic!()).unwrap()[2].payload, [7; 1_000]);
}

#[test]
fn a_commit_does_not_write_the_damage_of_its_last_block_back() {
    let (fs, replica) = filled(3);
    let node = start(&fs);
    let log = open(&node, "a");
    fs.flip(FIRST, 8_192 + 40, 1).unwrap();
    put(&log, 1, b"it reads the block");
    let found = read(&node, copies(&replica)).unwrap();
    check_goes_on(&fs, &node, &found, "");
}

#[test]
fn a_file_that_was_cut_short_is_not_repaired_in_place() {
    let (fs, replica) = filled(400);
    fs.open_write(FIRST.as_ref()).unwrap().set_len(12_000).unwrap();
    let refused = read(&start(&fs), copies(&replica));
    assert!(matches!(refused, Err(RecordRepairError::NotInPlace(_))), "{refused:?}");
}

#[test]
fn a_bit_in_the_last_commit_of_the_journal_costs_no_other_record() {
    let (disk, mut options) = (SimFileSystem::new(1), options());
    options.always_journal = true;
    let node = on(&disk).options(options).without_threads().open().unwrap();
    while node.step() {}
    put(&open(&node, "a"), 3, b"in the journal");
    let replica = read(&node, |_| unreachable!()).unwrap();
    (0..3).for_each(|_| while node.step() {});
    disk.process_death();
    let end = disk.cached(JOURNAL).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64;
    for at in 8_192..=end {
        let (fs, case) = (disk.fork(), format!("byte {at}"));
        fs.flip(JOURNAL, at, 1 << (at % 8)).unwrap();
        let node = start(&fs);
        let found = read(&node, |damaged| Replacement::Copy(damaged.record)).unwrap();
        assert_eq!(found, replica, "{case}");
        check_goes_on(&fs, &node, &replica, &case);
    }
}

fn scrub_once(node: &Node, scrub: &mut Scrub, mut found: impl FnMut(Log, Damage)) -> Duration {
    let (passes, mut rested) = (node.damage_stats().scrub_passes, Duration::ZERO);
    while node.damage_stats().scrub_passes == passes {
        let (damage, rest) = scrub.step();
        damage.into_iter().for_each(|(log, damage)| found(log, damage));
        rested += rest;
    }
    rested
}

#[test]
fn the_scrub_finds_all_damage_and_restores_headers() {
    let (fs, replica) = filled(2_000);
    let node = start(&fs);
    let log = open(&node, "a");
    fs.zero(FIRST, 0..512).unwrap();
    for nth in [10, 11, 200] {
        fs.flip(FIRST, position(&replica[..nth]) + 40, 4).unwrap();
    }
    let (mut scrub, mut offsets) = (Scrub::new(node.clone(), WEEK, Duration::ZERO), Vec::new());
    scrub_once(&node, &mut scrub, |_, damage| offsets.push(damage.offset.unwrap().0));
    assert_eq!(std::mem::take(&mut offsets), [10], "it leaves a file that is not repaired");
    let before = node.damage_stats();
    scrub_once(&node, &mut scrub, |log, damage| {
        offsets.push(damage.offset.unwrap().0);
        let copy = Replacement::Copy(replica[offsets[offsets.len() - 1] as usize].clone());
        assert_eq!(log.repair(&damage, &[copy]).unwrap(), []);
    });
    let stats = node.damage_stats();
    assert_eq!((offsets, stats.restored, stats.scrub_findings), (vec![10, 11, 200], 4, 5));
    let read = stats.scrubbed_bytes - before.scrubbed_bytes;
    assert!((300_000..=position(&replica)).contains(&read) && log.stopped().is_none(), "{read}");
    check_goes_on(&fs, &node, &replica, "");
}

#[test]
fn the_scrub_gives_way_to_commits_but_keeps_its_period() {
    let (fs, _) = filled(2_000);
    let node = start(&fs);
    let log = open(&node, "a");
    let first_rests = |period: Duration| {
        let mut scrub = Scrub::new(node.clone(), period, Duration::ZERO);
        put(&log, 1, b"busy");
        [scrub.step().1, scrub.step().1]
    };
    let [busy, idle] = first_rests(WEEK);
    assert!(busy > 3 * idle && idle > Duration::ZERO, "{busy:?} {idle:?}");
    let period = Duration::from_millis(20);
    let took = scrub_once(&node, &mut Scrub::new(node.clone(), period, WEEK), |_, _| panic!());
    assert!(took < period, "{took:?}");
}

#[test]
fn a_wrong_sparse_index_costs_only_time() {
    let (disk, replica) = filled(6_000);
    let log = open(&start(&disk.fork()), "a");
    let large = log.segments().into_iter().find(|file| file.capacity > 256 << 10).unwrap().base;
    let file = format!("/data/logs/a/{:020}.seg", large.0);
    assert!(disk.cached(&file).unwrap()[4_608..4_624].iter().any(|byte| *byte != 0));
    for at in 4_608..4_640 {
        let fs = disk.fork();
        fs.flip(&file, at, 1 << (at % 8)).unwrap();
        let log = open(&start(&fs), "a");
        for offset in (large.0..6_000).rev().step_by(331) {
            let found = log.read_from(Offset(offset)).unwrap().next().unwrap();
            assert_eq!(found.as_ref(), Some(&replica[offset as usize]), "byte {at}");
        }
        assert!(!matches!(log.stopped(), Some(Stopped::Damaged(_))));
    }
}
