//! Records are compressed where that gains, and every promise holds with it.

use super::repairs::{check_goes_on, copies, read};
use super::*;
use plimsoll::fs::sim::{Fault, NothingPersisted, OpKind, What};
use plimsoll::inspect::{self, DiskUsage, FileRecord, Item, LogReader};
use plimsoll::{DamagedRecord, Record, Replacement, Scrub};
use std::time::Duration;

const FIRST: &str = "/data/logs/a/00000000000000000000.seg";
const COPIES: [u64; 2] = [2_048, 6_144];
const WEEK: Duration = Duration::from_millis(7 * DAY);

fn compressing(fs: &SimFileSystem) -> NodeBuilder {
    let mut options = options();
    (options.segment_size, options.compress) = (64 << 20, true);
    on(fs).options(options).without_threads()
}

fn start(fs: &SimFileSystem) -> Node {
    compressing(fs).open().unwrap()
}

fn noise(seed: usize, len: usize) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(seed as u64);
    std::iter::repeat_with(|| random.u8(..)).take(len).collect()
}

/// It gains nothing alone, and much beside another one.
fn job(nth: usize) -> Vec<u8> {
    [noise(0, 300), noise(nth + 1, 20 + nth % 50), noise(usize::MAX, 300)].concat()
}

fn append(log: &Log, payloads: &[Vec<u8>], batch: usize) {
    for some in payloads.chunks(batch) {
        let records = some.iter().map(|payload| NewRecord { headers: b"head", payload });
        log.publish(WriteClass::Publish, &Vec::from_iter(records)).unwrap();
    }
}

fn jobs(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(job).collect()
}

fn plain(payloads: &[Vec<u8>]) -> u64 {
    payloads.iter().map(|payload| (36 + payload.len() as u64).next_multiple_of(8)).sum()
}

fn intact(node: &Node) -> Vec<Record> {
    read(node, |damaged| panic!("{damaged:?}")).unwrap()
}

fn payloads(records: Vec<Record>) -> Vec<Vec<u8>> {
    assert!(records.iter().all(|record| record.headers == b"head"));
    records.into_iter().map(|record| record.payload).collect()
}

/// A closed log of jobs, what a replica has of it, and where its records stand.
fn filled(count: usize) -> (SimFileSystem, Vec<Record>, Vec<FileRecord>) {
    let fs = SimFileSystem::new(1);
    let node = start(&fs);
    append(&open(&node, "a"), &jobs(count), 3);
    let replica = intact(&node);
    node.close().unwrap();
    let stored = inspect::records(&fs, FIRST.as_ref()).unwrap().map_while(|item| match item {
        Ok(Item::Record(record)) => Some(record),
        _ => None,
    });
    let stored = Vec::from_iter(stored);
    assert!(stored[count - 1].len < 200);
    (fs, replica, stored)
}

fn layout(fs: &SimFileSystem) -> u8 {
    fs.durable("/data/LAYOUT").unwrap()[16] - b'0'
}

#[test]
fn similar_records_take_a_fraction_and_every_reader_gets_them_back() {
    for batch in [1, 100, 2_000] {
        let (fs, all) = (SimFileSystem::new(1), jobs(4_000));
        let node = start(&fs);
        append(&open(&node, "a"), &all[..2_000], batch);
        fs.power_cut(&mut NothingPersisted);
        let node = start(&fs);
        let log = open(&node, "a");
        append(&log, &all[2_000..], batch);
        assert!(payloads(intact(&node)) == all);
        for nth in (0..all.len()).step_by(97) {
            let record = log.read_from(Offset(nth as u64)).unwrap().next().unwrap().unwrap();
            assert!(record.payload == all[nth]);
        }
        node.close().unwrap();

        let mut outside =
            LogReader::open(Arc::new(fs.process()), "/data/logs/a".as_ref(), None).unwrap();
        assert!(
            std::iter::from_fn(|| outside.next().unwrap())
                .map(|record| record.payload)
                .eq(all.clone())
        );
        let usage = DiskUsage::read(&fs, "/data".as_ref(), 0).unwrap();
        assert!(usage.live * 4 < plain(&all), "{usage:?}");
        assert!(usage.live_plain.abs_diff(plain(&all)) < plain(&all) / 100, "{usage:?}");
    }
}

#[test]
fn tools_show_plain_and_stored_bytes() {
    let (fs, _, stored) = filled(500);
    let sizes = (stored.iter().map(|record| record.len).sum(), plain(&jobs(500)));
    let records = inspect::segment(&fs, FIRST.as_ref(), &|| ()).records;
    assert_eq!((records.bytes, records.plain_bytes), sizes);
    let node = start(&fs);
    open(&node, "a");
    for usage in [node.disk_usage(0).unwrap(), DiskUsage::read(&fs, "/data".as_ref(), 0).unwrap()] {
        assert_eq!((usage.live, usage.live_plain), sizes);
    }
}

#[test]
fn a_header_stays_the_same_when_the_dictionary_is_written_again() {
    let (fs, ..) = filled(20);
    let before = fs.durable(FIRST).unwrap();
    append(&open(&start(&fs), "a"), &jobs(1), 1);
    assert!(fs.durable(FIRST).unwrap()[..512] == before[..512]);
}

#[test]
fn records_that_do_not_gain_cost_no_byte_and_later_ones_are_compressed() {
    let random = Vec::from_iter((0..2_000).map(|nth| noise(nth + 9_000, 1_000)));
    let written = |compress| {
        let node = start(&SimFileSystem::new(1));
        let mut options = LogOptions::default();
        options.compress = compress;
        let log = node.open_log(&"a".parse().unwrap(), options).unwrap();
        append(&log, &random, 10);
        assert_eq!(log.bytes().held, plain(&random));
        let bytes = node.stats().commits.bytes;
        append(&log, &jobs(3_000), 10);
        assert!(payloads(intact(&node)) == [random.clone(), jobs(3_000)].concat());
        (bytes, log.bytes().held - plain(&random))
    };
    let (with, without) = (written(true), written(false));
    assert_eq!((with.0, without.1), (without.0, plain(&jobs(3_000))));
    assert!(with.1 * 3 < without.1, "{with:?}");
}

#[test]
fn large_commits_get_no_zeros_when_they_are_compressed() {
    let (fs, all) = (SimFileSystem::new(1), jobs(10_000));
    fs.set_unwritten_extents(true);
    let node = start(&fs);
    let log = open(&node, "a");
    append(&log, &all, 500);
    let (written, held) = (node.stats().commits.bytes, log.bytes().held);
    assert!(held * 4 < plain(&all) && written < held + held / 4, "{written} bytes for {held}");
}

#[test]
fn a_directory_keeps_layout_1_until_a_record_is_to_be_compressed() {
    let (fs, clock, node) = simulated();
    let (log, all) = (open(&node, "a"), jobs(200));
    let held_after_a_turn = || {
        let before = log.bytes().held;
        append(&log, &all, 10);
        clock.advance(Duration::from_secs(1));
        while node.step() {}
        (log.bytes().held - before == plain(&all), layout(&fs))
    };
    assert_eq!(held_after_a_turn(), (true, 1));
    node.start_compressing();
    fs.inject(Fault::nth(OpKind::Create, 0, What::Errno(libc::ENOSPC)).on("LAYOUT").forever());
    assert_eq!(held_after_a_turn(), (true, 1));
    fs.clear_faults();
    assert_eq!([held_after_a_turn(), held_after_a_turn()], [(true, 2), (false, 2)]);
}

#[test]
fn a_dictionary_has_no_bytes_of_another_file() {
    let fs = SimFileSystem::new(1);
    let node = start(&fs);
    let log = open(&node, "a");
    let others = Vec::from_iter((0..100).map(|nth| [noise(5_000, 600), noise(nth, 9)].concat()));
    append(&log, &jobs(100), 10);
    log.reset(Offset(100)).unwrap();
    append(&log, &others, 10);
    node.close().unwrap();
    let file = fs.durable("/data/logs/a/00000000000000000100.seg").unwrap();
    let has = |bytes: &[u8]| file[..8_192].windows(20).any(|window| *window == bytes[..20]);
    assert!(has(&others[0]) && !has(&job(0)));
}

#[test]
fn a_flipped_bit_costs_at_most_its_record() {
    let (disk, replica, stored) = filled(12);
    let (sampled, compressed) = (&stored[1], &stored[8]);
    let mark = |DamagedRecord { mut record, is_corrected, .. }| {
        assert!(is_corrected);
        record.headers[0] = b'!';
        Replacement::Substitute(record)
    };
    let slots = COPIES.map(|at| (at..at + 2_048).step_by(97));
    let records = (sampled.position..sampled.position + sampled.len).step_by(31);
    let records = records.chain(compressed.position..compressed.position + compressed.len);
    let mut marked = 0;
    for at in slots.into_iter().flatten().chain(records) {
        let (fs, case) = (disk.fork(), format!("byte {at}"));
        fs.flip(FIRST, at, 1 << (at % 8)).unwrap();
        let node = start(&fs);
        let (found, mut expected) = (read(&node, mark).unwrap(), replica.clone());
        if let Some(hit) = stored.iter().rposition(|record| record.position <= at) {
            expected[hit].headers[0] = found[hit].headers[0];
            marked += usize::from(found[hit].headers[0] == b'!');
        }
        assert!(found == expected, "{case}");
        check_goes_on(&fs, &node, &expected, &case);
    }
    assert!(marked > 50);
}

#[test]
fn lost_sectors_of_compressed_records_are_replaced_in_place() {
    let (disk, replica, stored) = filled(100);
    let end = stored[99].position / 512 * 512;
    for lost in [8_192..12_288, 12_288..12_800, 13_320..13_330, end..end + 512] {
        for has_copies in [true, false] {
            let (fs, case) = (disk.fork(), format!("{lost:?}, {has_copies}"));
            fs.zero(FIRST, lost.clone()).unwrap();
            let node = start(&fs);
            // With copies of only every other record, their lengths decide what is left for the rest.
            let found =
                read(&node, |damaged| match has_copies || damaged.record.offset.0 % 2 == 0 {
                    true => copies(&replica)(damaged),
                    false => Replacement::marked(damaged.record, b"").unwrap(),
                });
            let found = found.unwrap_or_else(|error| panic!("{case}: {error}"));
            for ((found, whole), stored) in found.iter().zip(&replica).zip(&stored) {
                let is_hit =
                    stored.position < lost.end && lost.start < stored.position + stored.len;
                assert!(found == whole || is_hit && !has_copies, "{case}: {}", whole.offset);
            }
            assert_eq!(found.len(), 100);
            check_goes_on(&fs, &node, &found, &case);
        }
    }
}

#[test]
fn the_scrub_restores_a_copy_of_the_dictionary_so_that_the_other_may_go_too() {
    for [first, second] in [COPIES, [COPIES[1], COPIES[0]]] {
        let (fs, replica, _) = filled(20);
        fs.zero(FIRST, first..first + 512).unwrap();
        let node = start(&fs);
        open(&node, "a");
        let mut scrub = Scrub::new(node.clone(), WEEK, Duration::ZERO);
        while node.damage_stats().scrub_passes < 2 {
            assert!(scrub.step().0.is_none());
        }
        assert_eq!(node.damage_stats().restored, 1);
        fs.power_cut(&mut NothingPersisted);
        fs.zero(FIRST, second..second + 512).unwrap();
        assert!(intact(&start(&fs)) == replica);
    }
}

#[test]
fn without_either_copy_the_records_are_damaged_and_never_wrong() {
    let (fs, replica, stored) = filled(20);
    COPIES.iter().for_each(|at| fs.flip(FIRST, at + 100, 3).unwrap());
    let node = start(&fs);
    let found =
        read(&node, |damaged| Replacement::marked(damaged.record, b"lost").unwrap()).unwrap();
    for ((found, whole), stored) in found.iter().zip(&replica).zip(&stored) {
        assert!(if stored.len < 200 { found.headers == b"lost" } else { found == whole });
    }
    append(&open(&node, "a"), &jobs(40)[20..], 1);
    fs.power_cut(&mut NothingPersisted);
    assert!(payloads(intact(&start(&fs)).split_off(20)) == jobs(40)[20..]);
}

#[test]
fn the_offline_repair_keeps_the_dictionary() {
    for (lost, count) in [(0..4_096, 0), (4_096..8_192, 0), (12_288..12_296, 1)] {
        let (fs, replica, _) = filled(100);
        fs.overwrite(FIRST, lost.start, &noise(1, (lost.end - lost.start) as usize)).unwrap();
        plimsoll::repair::repair(&fs, &ManualClock::new(DAY), "/data".as_ref(), None).unwrap();
        let found = intact(&start(&fs));
        assert_eq!(found.len(), 100 - count, "{lost:?}");
        assert!(found.iter().all(|record| *record == replica[record.offset.0 as usize]));
    }
}

#[test]
fn the_journal_is_compressed_for_the_logs_that_are() {
    for compress in [true, false] {
        let (fs, all) = (SimFileSystem::new(1), jobs(300));
        let (mut options, mut of_log) = (options(), LogOptions::default());
        (options.segment_size, options.compress, options.always_journal) = (64 << 20, true, true);
        of_log.compress = compress;
        let node = on(&fs).options(options).without_threads().open().unwrap();
        append(&node.open_log(&"a".parse().unwrap(), of_log).unwrap(), &all, 1);
        fs.power_cut(&mut NothingPersisted);
        let file = "/data/journal/00000000000000000000.seg";
        let entries = inspect::segment(&fs, file.as_ref(), &|| ()).records;
        assert!(entries.count > 50);
        assert!(if compress {
            entries.bytes * 3 < entries.plain_bytes
        } else {
            entries.bytes == entries.plain_bytes
        });
        assert!(payloads(intact(&start(&fs))) == all);
    }
}
