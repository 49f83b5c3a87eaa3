//! Tools that see only the directory, while its log is cut, reset and shortened.

use super::*;
use plimsoll::error::ReadError;
use plimsoll::format::name::segment_file;
use plimsoll::fs::{DirEntry, File, FileSystem, Lock, Metadata, Space};
use plimsoll::inspect::{self, Depth, LogReader, Outcome};
use plimsoll::{Retention, repair};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};

const DIR: &str = "/data/logs/a";
const FIRST: &str = "/data/logs/a/00000000000000000000.seg";
/// Eleven records of this size fill a file.
const RECORD: usize = 5_000;

/// No file is reused and the clock stands still, so the headers are as alike as they can be.
fn small_files() -> (SimFileSystem, Arc<ManualClock>, Log) {
    let (fs, clock) = (SimFileSystem::new(1), Arc::new(ManualClock::new(DAY)));
    let mut options = options();
    (options.segment_size, options.limits.pool.budget) = (64 << 10, "0%".parse().unwrap());
    let node = on(&fs).options(options).clock(clock.clone()).without_threads().open().unwrap();
    let log = open(&node, "a");
    fill(&log, 30, b'o');
    (fs, clock, log)
}

fn fill(log: &Log, end: u64, byte: u8) {
    (log.durable().0..end).for_each(|_| _ = put(log, 1, &[byte; RECORD - 32]));
}

fn shorten(fs: &SimFileSystem, log: &Log) {
    for pair in log.segments().windows(2) {
        let end = 8_192 + (pair[1].base.0 - pair[0].base.0) * RECORD as u64;
        let file = fs.open_write(&Path::new(DIR).join(segment_file(pair[0].base))).unwrap();
        file.set_len(end.next_multiple_of(4_096)).unwrap();
    }
}

/// Reads on. The log has old records before `cut`, and new ones from there to 32.
fn is_right_or_told(reader: &mut LogReader, cut: u64, mut has_dropped: bool) {
    loop {
        let error = match reader.next() {
            Ok(Some(record)) => {
                let is_old = record.payload[0] == b'o';
                assert!(is_old || !has_dropped, "two histories");
                has_dropped |= is_old && record.offset >= Some(Offset(cut));
                continue;
            }
            Ok(None) if has_dropped => panic!("dropped records, and no error"),
            Ok(None) if reader.refresh().unwrap() => continue,
            Ok(None) => return assert_eq!(reader.position(), Offset(31)),
            Err(error) => error,
        };
        for error in [error, reader.next().unwrap_err(), reader.refresh().unwrap_err()] {
            let is_told = matches!(error, ReadError::Dropped { from, .. } if from.0 == cut);
            assert!(has_dropped && is_told, "cut at {cut}: {error}");
        }
        return;
    }
}

#[test]
fn a_reader_gets_one_history_or_learns_where_it_was_cut() {
    for cut in [0, 5, 11, 15, 22, 25] {
        for (passed, is_shortened) in [(0, true), (1, false), (1, true), (11, false), (29, true)] {
            let (fs, _, log) = small_files();
            let mut reader = LogReader::open(Arc::new(fs.clone()), DIR.as_ref(), None).unwrap();
            (0..passed).for_each(|_| _ = reader.next().unwrap());
            log.truncate_from(Offset(cut)).unwrap();
            fill(&log, 32, b'n');
            if is_shortened {
                shorten(&fs, &log);
            }
            is_right_or_told(&mut reader, cut, passed > cut);
        }
    }
}

#[test]
fn a_follower_tells_a_cut_from_retention_when_all_its_files_are_gone() {
    for is_cut in [false, true] {
        let (fs, clock, log) = small_files();
        log.truncate_from(Offset(29)).unwrap();
        let mut reader = LogReader::open(Arc::new(fs), DIR.as_ref(), Some(Offset(29))).unwrap();
        clock.set_wall(2 * DAY);
        if is_cut {
            log.truncate_from(Offset(25)).unwrap();
        }
        fill(&log, 30, b'n');
        log.truncate_from(Offset(29)).unwrap();
        log.retain(Retention::default().bytes(0)).unwrap();
        match reader.refresh() {
            Err(ReadError::Dropped { from, .. }) => assert!(is_cut && from.0 <= 25),
            other => assert!(!is_cut && other.is_ok(), "{other:?}"),
        }
    }
}

/// Cuts, refills and shortens the log before one of a tool's calls.
#[derive(Debug)]
struct Meanwhile {
    fs: SimFileSystem,
    log: Log,
    cut: u64,
    /// If set, this node writes its journal out and frees the journal's files instead.
    frees: Option<(Node, Arc<ManualClock>)>,
    calls_left: AtomicI64,
}

impl Meanwhile {
    fn call(&self) -> &SimFileSystem {
        let is_due = self.calls_left.fetch_sub(1, Ordering::Relaxed) == 0;
        if let Some((node, clock)) = self.frees.as_ref().filter(|_| is_due) {
            self.log.truncate_before(Offset(self.cut)).unwrap();
            clock.advance(std::time::Duration::from_secs(11));
            while node.step() {}
        } else if is_due {
            self.log.truncate_from(Offset(self.cut)).unwrap();
            // The names of the old files come back.
            for base in [11, 22].into_iter().filter(|base| *base > self.cut) {
                fill(&self.log, base + 1, b'n');
                self.log.truncate_from(Offset(base)).unwrap();
            }
            fill(&self.log, 32, b'n');
            shorten(&self.fs, &self.log);
        }
        &self.fs
    }
}

impl FileSystem for Meanwhile {
    fn open_read(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.call().open_read(path).inspect(|_| _ = self.call())
    }

    forward!();
}

fn with_a_cut_at_each_call(tool: impl Fn(Arc<Meanwhile>)) {
    for cut in [0, 5, 25] {
        for call in 0.. {
            println!("cut at {cut}, before call {call}");
            let (fs, _, log) = small_files();
            let fs = Arc::new(Meanwhile { fs, log, cut, frees: None, calls_left: call.into() });
            tool(fs.clone());
            if fs.calls_left.load(Ordering::Relaxed) >= 0 {
                break;
            }
        }
    }
}

#[test]
fn a_reader_that_opens_during_a_cut_gets_one_history() {
    with_a_cut_at_each_call(|fs| {
        let mut reader = LogReader::open(fs.clone(), DIR.as_ref(), None).unwrap();
        if fs.calls_left.load(Ordering::Relaxed) < 0 {
            is_right_or_told(&mut reader, fs.cut, false);
        }
    });
}

#[test]
fn a_reader_takes_no_freed_file_of_the_journal_for_damage() {
    for cut in [0, 39] {
        for call in 0.. {
            let (fs, clock, node, logs) = super::journal::nearly_written_out();
            let (log, frees) = (logs[0].clone(), Some((node, clock)));
            let fs = Arc::new(Meanwhile { fs, log, cut, frees, calls_left: call.into() });
            let dir = Path::new("/data/logs/part/0");
            let view = inspect::LogView::look(fs.clone(), dir, true).unwrap();
            assert_eq!((view.damage(), view.end()), (None, Offset(41)), "before call {call}");
            if fs.calls_left.load(Ordering::Relaxed) >= 0 {
                break;
            }
        }
    }
}

#[test]
fn verify_takes_no_cut_for_damage() {
    with_a_cut_at_each_call(|fs| {
        let report = inspect::verify(fs, "/data".as_ref(), &|| {}, &mut |_| {});
        assert!(report.outcome <= Outcome::Gone, "{report:?}");
    });
}

#[test]
fn inspect_takes_no_cut_for_damage() {
    with_a_cut_at_each_call(|fs| {
        let report = inspect::log(&*fs, DIR.as_ref(), Depth::Records, &|| {});
        assert!(report.outcome <= Outcome::Gone, "{:?}", report.findings);
    });
    with_a_cut_at_each_call(|fs| {
        let report = inspect::segment(&*fs, FIRST.as_ref(), &|| {});
        assert!(report.outcome <= Outcome::Gone, "{:?}", report.findings);
    });
}

#[test]
fn repair_takes_no_cut_for_damage() {
    with_a_cut_at_each_call(|fs| {
        assert_eq!(repair::plan(&*fs, "/data".as_ref(), None).unwrap().logs, []);
    });
}

#[test]
fn a_shortened_file_is_clean_unless_it_lacks_a_record_or_its_successor() {
    let (base, clock, node) = simulated();
    fill(&open(&node, "a"), 9, b'o');
    // Its checkpoint will lie beyond its end.
    node.close().unwrap();
    let log = open(&on(&base).without_threads().open().unwrap(), "a");
    log.truncate_from(Offset(5)).unwrap();
    shorten(&base, &log);
    base.process_death();
    let check = |fs: SimFileSystem, expected| {
        assert_eq!(inspect::segment(&fs, FIRST.as_ref(), &|| {}).outcome, expected);
        let plan = repair::plan(&fs, "/data".as_ref(), None).unwrap();
        assert_eq!(plan.is_empty(), expected == Outcome::Clean);
        let report = inspect::verify(Arc::new(fs), "/data".as_ref(), &|| {}, &mut |_| {});
        assert_eq!(report.outcome, expected);
        report.records
    };
    let [whole, short, last, headless] = [(); 4].map(|()| base.fork().process());
    assert_eq!(inspect::log(&whole, DIR.as_ref(), Depth::Ends, &|| {}).held.bytes, 28_672);
    assert_eq!(check(whole, Outcome::Clean), 5);
    short.open_write(FIRST.as_ref()).unwrap().set_len(32_768).unwrap();
    check(short, Outcome::Damaged);
    last.remove_file(&Path::new(DIR).join(segment_file(Offset(5)))).unwrap();
    check(last, Outcome::Damaged);
    // The repair gives it a capacity that no size class has.
    headless.zero(FIRST, 0..512).unwrap();
    repair::repair(&headless, &*clock, "/data".as_ref(), None).unwrap();
    assert_eq!(check(headless, Outcome::Clean), 5);
}

#[test]
fn a_file_that_a_reset_has_freed_is_no_copy_of_its_successor() {
    for is_reopened in [false, true] {
        let (fs, _, node) = simulated();
        put(&open(&node, "a"), 5, b"x");
        if is_reopened {
            node.close_log(&"a".parse().unwrap()).unwrap();
        }
        let freed = fs.cached(FIRST).unwrap();
        open(&node, "a").reset(Offset(0)).unwrap();
        // As it is until the pool stamps it.
        fs.create("/data/spares/freed.seg".as_ref()).unwrap().write_at(0, &freed).unwrap();
        let report = inspect::verify(Arc::new(fs), "/data".as_ref(), &|| {}, &mut |_| {});
        assert_eq!(report.outcome, Outcome::Clean, "{report:?}");
    }
}

#[test]
fn a_checkpoint_among_dropped_records_brings_none_back() {
    let (fs, _, node) = simulated();
    put(&open(&node, "a"), 2, &vec![7; 300_000]);
    node.close().unwrap();
    let long = fs.cached(FIRST).unwrap();
    open(&on(&fs).without_threads().open().unwrap(), "a").truncate_from(Offset(1)).unwrap();
    fs.open_write(FIRST.as_ref()).unwrap().write_at(0, &long).unwrap();
    fs.zero(Path::new(DIR).join(segment_file(Offset(1))), 0..512).unwrap();
    assert_eq!(LogReader::open(Arc::new(fs), DIR.as_ref(), None).unwrap().end(), Offset(1));
}
