//! Shared syncs and atomic commits. The fault lab has their crashes and failures.

use super::space::Disk;
use super::*;
use plimsoll::error::{AppendError, OpenError, PublishError, ReadError};
use plimsoll::fs::FileSystem;
use plimsoll::fs::sim::NothingPersisted;
use plimsoll::inspect::{self, LogReader, Outcome};
use plimsoll::permit::Decision;
use plimsoll::{AtomicCommit, Level, Ticket};
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

const MIB: usize = 1 << 20;

fn stage(log: &Log, payload: &[u8]) -> Ticket {
    let Decision::Admit(permit) = log.admit(WriteClass::Publish, payload.len() as u64) else {
        panic!("not admitted")
    };
    log.append(permit, &[NewRecord::new(payload)]).unwrap()
}

/// Gives each log a record at the same time.
fn round(logs: &[Log], payload: &[u8]) {
    let tickets = Vec::from_iter(logs.iter().map(|log| stage(log, payload)));
    tickets.into_iter().for_each(|ticket| _ = ticket.wait().unwrap());
}

fn many(node: &Node, count: usize) -> Vec<Log> {
    Vec::from_iter((0..count).map(|nth| open(node, &format!("part/{nth}"))))
}

fn payloads(log: &Log) -> Vec<Vec<u8>> {
    let mut reader = log.read_from(log.head()).unwrap();
    std::iter::from_fn(|| reader.next().unwrap()).map(|record| record.payload).collect()
}

fn layout(fs: &SimFileSystem) -> u8 {
    let mut line = [0; 17];
    fs.open_read("/data/LAYOUT".as_ref()).unwrap().read_raw(0, &mut line).unwrap();
    line[16] - b'0'
}

#[test]
fn busy_logs_share_one_sync_and_lose_nothing() {
    let (fs, _, node) = simulated();
    let logs = many(&node, 40);
    round(&logs, b"0");
    round(&logs, b"1");
    let before = fs.ops();
    round(&logs, b"2");
    assert!(fs.ops() - before <= 3, "{} calls for 40 logs", fs.ops() - before);
    assert!(logs.iter().all(|log| payloads(log) == [b"0", b"1", b"2"]));

    fs.power_cut(&mut NothingPersisted);
    let files: Arc<dyn FileSystem> = Arc::new(fs.process());
    let report = inspect::verify(Arc::clone(&files), "/data".as_ref(), &|| (), &mut |_| ());
    assert!(report.outcome <= Outcome::TornTail, "{:?}", report.findings);
    let mut reader = LogReader::open(files, "/data/logs/part/39".as_ref(), None).unwrap();
    assert_eq!(reader.next().unwrap().unwrap().payload, b"0");
    let node = on(&fs).without_threads().open().unwrap();
    assert!(many(&node, 40).iter().all(|log| payloads(log) == [b"0", b"1", b"2"]));
}

#[test]
fn a_new_log_of_acks_has_its_file_before_the_disk_fills() {
    let (fs, _, node) = simulated();
    let logs = many(&node, 40);
    round(&logs, b"0");
    open(&node, "acks").publish(WriteClass::Acknowledge, &[NewRecord::new(b"0")]).unwrap();
    assert!(logs[39].segments().is_empty(), "other new logs wait for their files");
    fs.process_death();
    fs.set_capacity(Some(1 << 30));
    fs.set_root_share(1 << 30);
    let node = on(&fs).without_threads().open().unwrap();
    assert!(open(&node, "acks").room() > 32 << 10);
}

#[test]
fn a_reader_is_told_if_damage_to_the_journal_may_have_hit_its_log() {
    let (fs, _, node) = simulated();
    let logs = many(&node, 40);
    (0..4).for_each(|_| round(&logs, b"record"));
    fs.process_death();
    let files: Arc<dyn FileSystem> = Arc::new(fs.process());
    let journal = files.open_write(format!("/data/journal/{:020}.seg", 0).as_ref()).unwrap();
    journal.write_at(12_288, &[0; 512]).unwrap();
    let mut reader = LogReader::open(files, "/data/logs/part/0".as_ref(), None).unwrap();
    let end = std::iter::from_fn(|| reader.next().transpose()).find_map(Result::err);
    assert!(matches!(end, Some(ReadError::Damaged(_))), "{end:?}");
    assert!(matches!(on(&fs).without_threads().open(), Err(OpenError::Damaged(_))));
}

#[test]
fn a_journal_that_has_lost_its_end_stops_the_start_until_a_repair() {
    let (dir, file) = (Path::new("/data/journal"), format!("/data/journal/{:020}.seg", 0));
    let file = Path::new(&file);
    type Loss<'a> = &'a dyn Fn(&dyn FileSystem) -> std::io::Result<()>;
    let losses: [Loss<'_>; 5] = [
        &|files| files.remove_file(file),
        &|files| files.remove_file(file).and_then(|()| files.remove_dir(dir)),
        &|files| files.open_write(file)?.set_len(12_288),
        &|files| files.open_write(file)?.write_at(0, &[0; 64 << 10]),
        &|files| files.open_write(file)?.write_at(12_288, &[0; 52 << 10]),
    ];
    for (nth, lose) in losses.into_iter().enumerate() {
        let (fs, clock, node) = simulated();
        let logs = many(&node, 40);
        (0..4).for_each(|_| round(&logs, b"record"));
        clock.advance(Duration::from_secs(1));
        while node.step() {}
        fs.process_death();
        let files: Arc<dyn FileSystem> = Arc::new(fs.process());
        lose(&*files).unwrap();

        let report = inspect::verify(Arc::clone(&files), "/data".as_ref(), &|| (), &mut |_| ());
        assert_eq!(report.outcome, Outcome::Damaged, "{nth}");
        for _ in 0..2 {
            let opened = on(&fs).without_threads().open();
            assert!(matches!(opened, Err(OpenError::Damaged(_))), "{nth}");
        }
        plimsoll::repair::repair(&*files, &*clock, "/data".as_ref(), None).unwrap();
        let node = on(&fs).without_threads().open().unwrap();
        round(&many(&node, 40), b"again");
    }
}

#[test]
fn a_lone_log_keeps_the_layout_that_earlier_versions_open() {
    let (fs, _, node) = simulated();
    let log = open(&node, "lone");
    (0..200).for_each(|_| _ = put(&log, 1, b"record"));
    assert_eq!(layout(&fs), 1);
    round(&many(&node, 40), b"record");
    assert_eq!(layout(&fs), 2);
}

#[test]
fn a_clean_close_leaves_all_records_in_their_logs_files() {
    let (fs, _, node) = simulated();
    round(&many(&node, 40), b"record");
    assert!(node.stats().journal_bytes > 0);
    node.close().unwrap();
    assert_eq!(fs.list("/data/journal".as_ref()).unwrap().len(), 0);
    let node = on(&fs).without_threads().open().unwrap();
    assert!(many(&node, 40).iter().all(|log| payloads(log) == [b"record"]));
}

#[test]
fn the_journal_stays_within_its_bound_and_empties_when_logs_are_idle() {
    let disk = Disk::new(options());
    let (logs, mut most) = (many(&disk.node, 20), 0);
    for _ in 0..300 {
        round(&logs, &[7; 500]);
        most = most.max(disk.node.stats().journal_bytes);
        while disk.node.step() {}
    }
    // Four small files of 128 KiB.
    assert!((100_000..=513 << 10).contains(&most), "{most}");
    disk.pass(12);
    assert_eq!(disk.node.stats().journal_bytes, 0);
    assert!(logs.iter().all(|log| payloads(log).len() == 300));
}

/// Eight logs with files, which have then got 40 more records each through the journal.
pub(super) fn nearly_written_out() -> (SimFileSystem, Arc<ManualClock>, Node, Vec<Log>) {
    let (fs, clock, node) = simulated();
    let logs = many(&node, 8);
    round(&logs, b"first");
    logs[0].expect_dependent_commit();
    clock.advance(Duration::from_secs(11));
    while node.step() {}
    (0..40).for_each(|nth| round(&logs, &[nth; 500]));
    (fs, clock, node, logs)
}

#[test]
fn records_that_are_truncated_in_time_are_written_only_once() {
    let bytes_written = |truncates: bool| {
        let (_fs, _, node, logs) = nearly_written_out();
        for _ in 0..400 {
            round(&logs, &[7; 500]);
            for log in
                logs.iter().filter(|log| truncates && log.saves_write_by_truncating(log.durable()))
            {
                log.truncate_before(log.durable()).unwrap();
            }
            while node.step() {}
        }
        assert!(logs.iter().all(|log| log.segments().is_empty() == truncates));
        node.stats().commits.bytes
    };
    let (once, twice, payloads) = (bytes_written(true), bytes_written(false), 400 * 8 * 500);
    // Each truncation is a commit too.
    assert!(once + payloads * 3 / 4 < twice, "{once} and {twice} bytes");
}

#[test]
fn a_log_without_files_keeps_its_head_for_readers_tools_and_the_next_start() {
    let (fs, clock, node, logs) = nearly_written_out();
    let (log, files): (_, Arc<dyn FileSystem>) = (&logs[0], Arc::new(fs.process()));
    let (dir, head) = (Path::new("/data/logs/part/0"), Offset(39));
    let mut reader = log.read_from(Offset(1)).unwrap();
    let mut outside = LogReader::open(Arc::clone(&files), dir, None).unwrap();
    assert_eq!(log.truncate_before(head).unwrap().head, head);
    round(&logs, b"last");
    round(&logs[1..], b"later");
    assert!(fs.list(dir).unwrap().is_empty());

    let is_gone = |error| matches!(error, Some(ReadError::Gone { next, .. }) if next == head);
    assert!(is_gone(reader.next().err()) && is_gone(log.read_from(Offset(38)).err()));
    assert!(outside.refresh().unwrap() && is_gone(outside.next().err()));
    assert_eq!(outside.next().unwrap().unwrap().payload, [38; 500]);
    assert_eq!(log.offset_for_time(0).unwrap(), head);

    fs.power_cut(&mut NothingPersisted);
    drop((reader, logs, node));
    let files: Arc<dyn FileSystem> = Arc::new(fs.process());
    let report = inspect::log(&*files, dir, inspect::Depth::Records, &|| ());
    assert_eq!((report.outcome, report.head, report.tail), (Outcome::Clean, head, Offset(42)));
    let repaired = plimsoll::repair::repair(&*files, &*clock, "/data".as_ref(), None).unwrap();
    assert!(repaired.plan.logs.is_empty(), "{repaired:?}");
    for _ in 0..2 {
        let node = on(&fs).without_threads().open().unwrap();
        let log = open(&node, "part/0");
        assert_eq!(log.head(), head);
        assert_eq!(payloads(&log), [&[38; 500][..], &[39; 500], b"last"]);
        node.close().unwrap();
    }
}

#[test]
fn a_reader_of_the_directory_is_told_of_cuts_and_of_nothing_else() {
    for (cut, truncate) in [(false, false), (false, true), (true, false)] {
        let (fs, clock, node, logs) = nearly_written_out();
        let (log, dir) = (&logs[0], Path::new("/data/logs/part/0"));
        // These do not fit the log's first file.
        (0..3).for_each(|_| round(&logs[..3], &[1; 15_000]));
        let mut reader = LogReader::open(Arc::new(fs.process()), dir, None).unwrap();
        (0..3).for_each(|_| round(&logs[..3], &[2; 15_000]));
        reader.refresh().unwrap();
        while reader.next().unwrap().is_some() {}
        let last = Offset(reader.position().0 - 1);
        if cut {
            log.truncate_from(last).unwrap();
        }
        if truncate {
            assert_eq!(log.truncate_before(last).unwrap().head, last);
        }
        round(&logs, b"more");
        clock.advance(Duration::from_secs(11));
        while node.step() {}
        match reader.refresh() {
            Err(ReadError::Dropped { from, .. }) => assert!(cut && from <= last),
            other => assert!(other.unwrap() && !cut),
        }
    }
}

#[test]
fn an_atomic_commit_works_on_a_full_disk_for_the_classes_that_free_space() {
    let mut options = options();
    options.limits.pool.kept_back = Size(1 << 20);
    let disk = Disk::new(options);
    let [output, cursor] = ["output", "cursor"].map(|name| open(&disk.node, name));
    disk.pass(2);
    disk.leave(0);
    disk.pass(2);
    assert_eq!(disk.node.pressure().level, Level::Reserve);
    let record = [NewRecord::new(b"done")];
    let commit = AtomicCommit::new().append(&output, &record).append(&cursor, &record);
    assert!(matches!(commit.publish(WriteClass::Publish), Err(PublishError::Limited(_))));
    commit.publish(WriteClass::Acknowledge).unwrap();
    assert_eq!([output.durable(), cursor.durable()], [Offset(1); 2]);
}

#[test]
fn a_task_commits_atomically() {
    let (_fs, _, node) = simulated();
    let [one, two] = ["b", "a"].map(|name| open(&node, name));
    put(&two, 3, b"earlier");
    let records = [NewRecord::new(b"x"); 2];
    let commit =
        AtomicCommit::new().append(&one, &records).append_at(&two, Offset(3), &records[1..]);
    let mut future = pin!(commit.publish_async(WriteClass::Publish));
    let done = (0..100).find_map(|_| {
        node.step();
        poll(future.as_mut())
    });
    let places = done.unwrap().unwrap().into_iter().map(|part| (part.first.0, part.count));
    assert_eq!(Vec::from_iter(places), [(0, 2), (3, 1)]);
}

#[test]
fn a_refused_atomic_commit_writes_to_no_log() {
    let ((_fs, _, node), (_other_fs, _, other)) = (simulated(), simulated());
    let (one, two, foreign) = (open(&node, "a"), open(&node, "b"), open(&other, "b"));
    let (small, large) = ([NewRecord::new(b"x")], vec![0; MIB / 16]);
    let too_many = vec![NewRecord::new(&large); 33];
    let first = || AtomicCommit::new().append(&one, &small);
    let refusal = |commit: AtomicCommit<'_>| match commit.publish(WriteClass::Publish) {
        Err(PublishError::Append(error)) => error,
        other => panic!("{other:?}"),
    };
    assert!(matches!(refusal(AtomicCommit::new()), AppendError::Empty));
    assert!(matches!(refusal(first().append(&one, &small)), AppendError::NotAtomic(_)));
    assert!(matches!(refusal(first().append(&foreign, &small)), AppendError::NotAtomic(_)));
    assert!(matches!(refusal(first().append(&two, &too_many)), AppendError::BatchTooLarge { .. }));
    refusal(first().append_at(&two, Offset(1), &small));
    node.close_log(two.name()).unwrap();
    refusal(first().append(&two, &small));
    assert_eq!([one.tail(), open(&node, "b").tail(), foreign.tail()], [Offset::ZERO; 3]);
}

#[test]
fn threads_that_commit_across_logs_in_any_order_keep_them_in_step() {
    let fs = SimFileSystem::new(1);
    let node = on(&fs).open().unwrap();
    let logs = many(&node, 3);
    std::thread::scope(|scope| {
        for thread in 0..6 {
            let logs = &logs;
            scope.spawn(move || {
                for nth in 0..100_u8 {
                    let payload = [thread as u8, nth].repeat(500);
                    let record = [NewRecord::new(&payload)];
                    let parts = (0..3).map(|at| &logs[(at + thread) % 3]);
                    let commit =
                        parts.fold(AtomicCommit::new(), |all, log| all.append(log, &record));
                    commit.publish(WriteClass::Publish).unwrap();
                }
            });
        }
    });
    fs.power_cut(&mut NothingPersisted);
    let all = Vec::from_iter(many(&on(&fs).open().unwrap(), 3).iter().map(payloads));
    assert!(all[0].len() == 600 && all[0] == all[1] && all[1] == all[2]);
}
