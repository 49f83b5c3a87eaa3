//! What the fault lab does not see of `truncate_from` and `reset`: readers, tickets, threads and tools.

use super::*;
use plimsoll::error::{OpenError, ReadError};
use plimsoll::fs::FileSystem;
use plimsoll::inspect::{self, Depth, LogReader, Outcome};
use plimsoll::repair;
use std::path::Path;
use std::pin::pin;

#[test]
fn no_reader_mixes_two_histories_and_tickets_keep_their_results() {
    let (fs, clock, node) = simulated();
    let log = open(&node, "a");
    put(&log, 5, b"old");
    clock.set_wall(1_000 * DAY + 9);
    (0..3).for_each(|_| _ = put(&log, 1, b"old"));
    let [mut before, mut beyond] = [4, 5].map(|from| log.read_from(Offset(from)).unwrap());
    let [mut tool_before, mut tool_beyond] = [4, 5].map(|from| {
        LogReader::open(Arc::new(fs.process()), "/data/logs/a".as_ref(), Some(Offset(from)))
            .unwrap()
    });
    assert!(
        [before.next(), beyond.next()].iter().all(Result::is_ok)
            && [tool_before.next(), tool_beyond.next()].iter().all(Result::is_ok)
    );
    let ticket = handles::stage(&log);
    log.truncate_from(Offset(5)).unwrap();
    assert_eq!(
        (ticket.wait().unwrap().first, log.last().unwrap().unwrap().offset),
        (Offset(8), Offset(4))
    );
    assert_eq!(log.bytes().held, 5 * 40);
    clock.set_wall(1_000 * DAY);
    (0..5).for_each(|_| _ = put(&log, 1, b"new"));
    assert_eq!(log.offset_for_time(1_000 * DAY + 9).unwrap(), Offset(10));
    assert!(tool_before.refresh().unwrap());
    assert_eq!(
        [before.next().unwrap().unwrap().payload, tool_before.next().unwrap().unwrap().payload],
        [b"new"; 2]
    );
    for error in [
        beyond.next().err(),
        poll(pin!(beyond.ready())).unwrap().err(),
        tool_beyond.refresh().err(),
    ] {
        assert!(
            matches!(error, Some(ReadError::Dropped { wanted: Offset(6), from: Offset(5) })),
            "{error:?}"
        );
    }
    log.reset(Offset(100)).unwrap();
    assert!(matches!(before.next(), Err(ReadError::Gone { next: Offset(100), .. })));
    assert!(log.last().unwrap().is_none() && log.reset(Offset(u64::MAX)).is_err());
}

#[test]
fn readers_and_writers_in_other_threads_meet_no_damage_and_no_dropped_record() {
    let fs = SimFileSystem::new(1);
    let log = open(&on(&fs).open().unwrap(), "a");
    std::thread::scope(|scope| {
        let cutter = scope.spawn(|| {
            let mut rng = fastrand::Rng::with_seed(1);
            for round in 1..=100 {
                put(&log, 3, &[round; 9_000]);
                log.truncate_from(Offset(log.durable().0.saturating_sub(rng.u64(..12)))).unwrap();
                log.truncate_before(Offset(log.durable().0.saturating_sub(20))).unwrap();
            }
        });
        scope.spawn(|| (0..300).for_each(|_| _ = put(&log, 1, b"")));
        while !cutter.is_finished() {
            let (Ok(mut reader), mut round) = (log.read_from(log.head()), 0) else { continue };
            let read = reader.scan(|found| {
                let now = found.payload.first().map_or(round, |of| *of);
                assert!(now >= std::mem::replace(&mut round, now));
                std::ops::ControlFlow::<()>::Continue(())
            });
            assert!(
                matches!(read, Ok(_) | Err(ReadError::Gone { .. } | ReadError::Dropped { .. })),
                "{read:?}"
            );
            log.last().unwrap();
        }
    });
    let last = log.last().unwrap();
    drop(log);
    assert_eq!(open(&on(&fs).open().unwrap(), "a").last().unwrap(), last);
}

#[test]
fn tools_show_an_unfinished_cut_as_it_will_be() {
    let (base, _, node) = simulated();
    put(&open(&node, "a"), 30, &[7; 8_000]);
    node.close().unwrap();
    let (data, mut unfinished) = (Path::new("/data"), 0);
    for is_reset in [false, true] {
        for call in 0.. {
            let fs = base.fork();
            let start = || open(&on(&fs).without_threads().open().unwrap(), "a");
            let log = start();
            fs.crash_at(fs.ops() + call);
            let is_done =
                if is_reset { log.reset(Offset(9)) } else { log.truncate_from(Offset(9)) }.is_ok();
            fs.process_death();
            let report = inspect::log(&fs.process(), &data.join("logs/a"), Depth::Records, &|| {});
            let verified = inspect::verify(Arc::new(fs.process()), data, &|| {}, &mut |_| {});
            assert_eq!(report.outcome.max(verified.outcome), Outcome::Clean, "{verified:?}");
            assert!(repair::plan(&fs.process(), data, None).unwrap().is_empty());
            unfinished += report.findings.len();
            let log = start();
            assert_eq!((report.head, report.tail), (log.head(), log.durable()));
            if is_done {
                break;
            }
        }
    }
    assert!(unfinished > 10);
}

#[test]
fn a_name_alone_drops_nothing() {
    let (fs, _, node) = simulated();
    let log = open(&node, "a");
    put(&log, 3, b"x");
    node.close_log(log.name()).unwrap();
    let stray = Path::new("/data/logs/a/00000000000000000001.reset");
    fs.process().create(stray).unwrap();
    assert!(matches!(
        node.open_log(log.name(), LogOptions::default()),
        Err(OpenError::Foreign { .. })
    ));
    fs.process().remove_file(stray).unwrap();
    assert_eq!(open(&node, "a").durable(), Offset(3));
}

#[test]
fn a_repair_brings_no_dropped_record_back_and_its_gap_can_be_cut() {
    let (base, clock, node) = simulated();
    let log = open(&node, "a");
    put(&log, 9, &[7; 96]);
    log.truncate_from(Offset(6)).unwrap();
    node.close().unwrap();
    base.zero("/data/logs/a/00000000000000000000.seg", 8_192 + 256..8_192 + 512).unwrap();
    repair::repair(&base.process(), &*clock, "/data".as_ref(), None).unwrap();
    for at in 1..=6 {
        let fs = base.fork();
        let start = || open(&on(&fs).without_threads().open().unwrap(), "a");
        assert_eq!(start().durable(), Offset(6));
        start().truncate_from(Offset(at)).unwrap();
        let kept = Vec::from_iter([0, 1, 4, 5].into_iter().filter(|offset| *offset < at));
        assert_eq!(start().last().unwrap().unwrap().offset.0, kept[kept.len() - 1]);
        put(&start(), 1, b"new");
        let mut reader = start().read_from(Offset(0)).unwrap();
        assert_eq!(
            Vec::from_iter(std::iter::from_fn(|| Some(reader.next().unwrap()?.offset.0))),
            [kept, vec![at]].concat()
        );
    }
}

#[test]
fn the_lost_header_of_a_cut_is_damage_and_brings_no_record_back() {
    let (fs, clock, node) = simulated();
    let log = open(&node, "a");
    put(&log, 9, b"x");
    log.truncate_from(Offset(6)).unwrap();
    fs.process_death();
    fs.zero("/data/logs/a/00000000000000000006.seg", 0..512).unwrap();
    let start = || open(&on(&fs).without_threads().open().unwrap(), "a");
    assert!(start().stopped().is_some());
    repair::repair(&fs.process(), &*clock, "/data".as_ref(), None).unwrap();
    assert_eq!(start().last().unwrap().unwrap().offset, Offset(5));
}
