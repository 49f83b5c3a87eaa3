//! Unused space goes back under pressure, with a crash or a failure at each disk call.

use super::explore::{Plan, next_appends, settle};
use super::random::Random;
use super::spares::space;
use super::world::{DATA, SIZES, World, only_reuse};
use plimsoll::error::PublishError;
use plimsoll::format::layout::ClassSizes;
use plimsoll::format::record::record_len;
use plimsoll::fs::sim::{Fault, What};
use plimsoll::fs::{FileSystem, Space};
use plimsoll::{NewRecord, Offset, Size, WriteClass};
use std::path::Path;
use std::time::Duration;

/// A main file pays for two tiny ones.
const WIDE: ClassSizes = ClassSizes { main: 48 << 10, ..SIZES };

/// A log with little in its main file, on a disk that has so many percent free.
fn oversized(percent: u64) -> World {
    let mut options = only_reuse();
    options.limits.pool.kept_back = Size(2 * SIZES.tiny);
    let mut world = World::new(1, WIDE).with_pool(options);
    world.start();
    world.work();
    world.open("a");
    world.append("a", &[1024; 14]);
    assert_eq!(lengths(&world), [WIDE.tiny, WIDE.small, WIDE.main]);
    world.close();
    world.pressure = true;
    world.fs.set_space(Some(Space { available: space().total / 100 * percent, ..space() }));
    world.fs.set_capacity((percent == 0).then(|| world.fs.used()));
    world.fork()
}

fn lengths(world: &World) -> Vec<u64> {
    world.log("a").segments().iter().map(|file| file.capacity).collect()
}

/// Also the life after each crash: it finishes what was begun.
fn shrink(world: &mut World) {
    // A turn looks at one file of a log.
    (0..4).for_each(|_| world.work());
    if world.has("a") {
        assert_eq!(
            lengths(world),
            [WIDE.tiny, WIDE.small, 12288, WIDE.tiny],
            "I13: unused space stays"
        );
    }
}

fn begin_and_shrink(world: &mut World) {
    world.start();
    world.open("a");
    shrink(world);
    world.read("a");
    world.append_as(WriteClass::Acknowledge, "a", &[512]);
}

pub const PLANS: &[Plan] = &[
    Plan {
        second: 600,
        after: |world| {
            shrink(world);
            next_appends(world);
        },
        ..Plan::new("shrink", || oversized(8), begin_and_shrink)
    },
    Plan {
        second: 600,
        after: World::work,
        ..Plan::new("shrink_on_a_full_disk", || oversized(0), begin_and_shrink)
    },
];

/// Each disk call fails in turn. The log goes on, and has its records after a power cut.
pub fn each_call_fails() {
    let base = oversized(8);
    for what in [What::Errno(libc::EIO), What::Errno(libc::ENOSPC), What::DoneThen(libc::EIO)] {
        for call in 0.. {
            let mut world = base.fork();
            world.start();
            world.open("a");
            world.inject(Fault::at_op(world.fs.ops() + call, what));
            world.work();
            if world.fs.faults_waiting() > 0 {
                assert!(call > 20);
                break;
            }
            world.idle();
            world.read("a");
            world.must_append("a", &[1024; 5]);
            world.abandon();
            super::crash::Crash::Seed(call).strike(&world.fs);
            settle(&mut world);
        }
    }
}

/// I13: when publishes have been refused for a minute, each log's files take at most twice its records and two tiny files, and no
/// reader at the end pins a file.
pub fn files_fit_their_records() {
    let (sizes, mut random) = (ClassSizes::from_main(2 << 20), Random(1));
    let mut world = World::new(1, sizes);
    (world.pressure, world.options) = (true, plimsoll::NodeOptions::default());
    world.options.limits.slow.max_delay = Duration::ZERO;
    world.fs.set_capacity(Some(128 << 20));
    world.start();
    let mut logs = Vec::from_iter((0..200).map(|nth| {
        let name = format!("log{nth}");
        world.open(&name);
        let log = world.log(&name).clone();
        (log.read_from(Offset::ZERO).unwrap(), log, random.one_of(&[1_000, 4_000, 30_000, 70_000]))
    }));
    let mut refused_for = 0;
    while refused_for < 60 {
        refused_for += 1;
        for (nth, (reader, log, len)) in logs.iter_mut().enumerate() {
            // Some work hard once, and then keep their last record. Some have no backlog. The others grow.
            let is_burst = nth % 8 == 0;
            let payload = vec![7; *len];
            let batch =
                vec![NewRecord::new(&payload); (if is_burst { 600_000 } else { 70_000 }) / *len];
            if is_burst && log.durable() > Offset::ZERO {
                continue;
            }
            match log.publish(WriteClass::Publish, &batch) {
                Ok(_) if nth % 8 > 1 => refused_for = 0,
                Ok(_) | Err(PublishError::Limited(_)) => {}
                Err(error) => panic!("{error}"),
            }
            while reader.next().unwrap().is_some() {}
            if nth % 8 <= 1 {
                log.truncate_before(Offset(log.durable().0.saturating_sub(is_burst.into())))
                    .unwrap();
            }
        }
        for _ in 0..4 {
            world.clock.advance(Duration::from_millis(250));
            world.work();
        }
    }
    for (_, log, len) in &logs {
        let dir = Path::new(DATA).join("logs").join(log.name().as_str());
        let files = world.fs.list(&dir).unwrap().into_iter();
        let taken: u64 =
            files.map(|file| world.fs.metadata(&dir.join(file.name)).unwrap().len).sum();
        let records = (log.durable().0 - log.head().0) * record_len(0, *len);
        assert!(
            taken <= 2 * records + 2 * sizes.tiny,
            "I13: {log:?} takes {taken} bytes for {records}"
        );
        assert_eq!(taken, log.bytes().on_disk, "{log:?}");
    }
    assert_eq!(world.node().stats().pinned_bytes, 0, "I13: readers at the end pin files");
}

#[test]
fn shrinking_survives_the_failure_of_any_call() {
    each_call_fails();
}

#[test]
fn i13_hundreds_of_logs_fill_a_disk_with_records() {
    files_fit_their_records();
}
