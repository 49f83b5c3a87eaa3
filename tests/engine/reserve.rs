//! The reserve that an embedder sets, and where the space of freed files goes.

use plimsoll::clock::ManualClock;
use plimsoll::fs::sim::{Fault, OpKind, SimFileSystem, What};
use plimsoll::permit::Decision;
use plimsoll::types::Fraction;
use plimsoll::{
    Log, LogName, LogOptions, NewRecord, Node, NodeBuilder, NodeOptions, Size, WriteClass,
};
use std::sync::Arc;
use std::time::Duration;

const DISK: u64 = 64 << 20;
const MAIN: u64 = 1 << 20;
const TINY: u64 = 64 << 10;
const MINIMUM: u64 = 4 * TINY;

struct Machine {
    fs: SimFileSystem,
    clock: Arc<ManualClock>,
}

impl Machine {
    fn start() -> (Self, Node) {
        let fs = SimFileSystem::new(1);
        fs.prepare_dir("/data").unwrap();
        fs.set_capacity(Some(DISK));
        let machine = Self { fs, clock: Arc::new(ManualClock::new(1_700_000_000_000)) };
        let node = machine.builder().open().unwrap();
        machine.settle(&node);
        (machine, node)
    }

    /// A node without threads, whose only spares are its reserve.
    fn builder(&self) -> NodeBuilder {
        let mut options = NodeOptions::default();
        // Its records are alike, and must take their full length.
        options.compress = false;
        options.segment_size = MAIN;
        let pool = &mut options.limits.pool;
        (pool.kept_back, pool.budget, pool.prepared) = (Size(MINIMUM), Fraction::percent(0), 0);
        Node::builder("/data")
            .options(options)
            .file_system(Arc::new(self.fs.process()))
            .clock(Arc::<ManualClock>::clone(&self.clock))
            .without_threads()
    }

    /// Lets the node sample the disk, and do all its background work.
    fn settle(&self, node: &Node) {
        for _ in 0..2 {
            self.clock.advance(Duration::from_secs(1));
            while node.step() {}
        }
    }

    /// From now on, the node never gets back a block that it frees.
    fn hold_full(&self, node: &Node) {
        self.fs.set_root_share(DISK);
        self.settle(node);
    }
}

fn open(node: &Node, name: &str) -> Log {
    node.open_log(&LogName::new(name).unwrap(), LogOptions::default()).unwrap()
}

fn write(log: &Log) -> bool {
    log.publish(WriteClass::Acknowledge, &[NewRecord::new(&[7; 16_000])]).is_ok()
}

#[test]
fn the_reserve_grows_and_shrinks_in_whole_files_down_to_its_minimum() {
    let (machine, node) = Machine::start();
    let others = machine.fs.used() - MINIMUM;
    for (asked, size) in [(19 * TINY + 1, 20 * TINY), (8 * TINY, 8 * TINY), (0, MINIMUM)] {
        node.set_reserve(0, asked);
        machine.settle(&node);
        let reserve = node.reserve(0);
        assert_eq!((reserve.held, reserve.target, reserve.minimum), (size, size, MINIMUM));
        assert_eq!(machine.fs.used(), others + size);
    }
}

#[test]
fn a_start_on_a_full_disk_keeps_the_reserve_if_asked_to() {
    for (keeps, size) in [(true, MAIN), (false, MINIMUM)] {
        let (machine, node) = Machine::start();
        node.set_reserve(0, MAIN);
        machine.settle(&node);
        machine.hold_full(&node);
        machine.fs.process_death();
        drop(node);
        let builder = if keeps { machine.builder().keep_reserve() } else { machine.builder() };
        let node = builder.open().unwrap();
        machine.settle(&node);
        node.set_reserve(0, MAIN);
        machine.settle(&node);
        assert_eq!(node.reserve(0).held, size, "{:?}", node.reserve(0));
    }
}

#[test]
fn files_that_are_freed_before_the_reserve_is_set_return_to_it() {
    let (machine, node) = Machine::start();
    let log = open(&node, "acks");
    node.set_reserve(0, MAIN);
    machine.settle(&node);
    machine.hold_full(&node);
    while node.reserve(0).held > MAIN / 2 {
        assert!(write(&log));
    }
    machine.fs.process_death();
    drop((log, node));
    let node = machine.builder().keep_reserve().open().unwrap();
    let log = open(&node, "acks");
    log.truncate_before(log.durable()).unwrap();
    machine.settle(&node);
    node.set_reserve(0, MAIN);
    assert!(node.reserve(0).held >= MAIN - TINY, "{:?}", node.reserve(0));
}

/// Uses the reserve up, and lets `free` give up a large file.
fn refills_the_reserve(free: impl FnOnce(&Node, &Log)) {
    let (machine, node) = Machine::start();
    let (large, acks) = (open(&node, "large"), open(&node, "acks"));
    while large.segments().iter().filter(|file| file.capacity == MAIN).count() < 2 {
        assert!(write(&large));
    }
    node.set_reserve(0, 3 * MAIN);
    machine.settle(&node);
    machine.hold_full(&node);
    let fill = || (0..1_000).take_while(|_| write(&acks)).count() as u64 * 16_000;
    fill();
    let (before, used) = (node.reserve(0), machine.fs.used());
    assert_eq!((before.held, before.substitutes), (0, 0), "{before:?}");

    free(&node, &large);
    machine.settle(&node);
    let after = node.reserve(0);
    assert!(after.held >= TINY && after.substitutes >= MAIN, "{after:?}");
    assert!(machine.fs.used() + TINY > used, "a file went to the file system: {after:?}");
    assert!(fill() >= MAIN, "acks cannot use {:?}", node.reserve(0));
}

#[test]
fn truncated_files_refill_the_reserve_on_a_full_disk() {
    refills_the_reserve(|_, log| {
        log.truncate_before(log.segments().last().unwrap().base).unwrap();
    });
}

#[test]
fn a_deleted_log_refills_the_reserve_on_a_full_disk() {
    refills_the_reserve(|node, log| node.delete_log(log.name()).unwrap());
}

#[test]
fn a_node_that_always_has_a_request_empties_its_trash() {
    let (machine, node) = Machine::start();
    let (busy, deleted) = (open(&node, "busy"), open(&node, "deleted"));
    assert!(write(&busy) && write(&deleted));
    machine.settle(&node);
    node.delete_log(deleted.name()).unwrap();
    for millis in [100, 200, 300] {
        machine.clock.advance(Duration::from_millis(100));
        let Decision::Admit(permit) = busy.admit(WriteClass::Acknowledge, 1) else {
            panic!("an ack is always admitted");
        };
        // A dropped ticket leaves its commit to the node.
        drop(busy.append(permit, &[NewRecord::new(b"x")]).unwrap());
        assert!(node.step(), "the node was idle");
        let has_trash = machine.fs.files().iter().any(|file| file.starts_with("/data/trash"));
        assert_eq!(has_trash, millis < 250, "after {millis} ms");
    }
}

/// A long log of reserved files is what makes its directory grow.
#[test]
fn a_directory_gets_room_to_grow_when_most_of_the_reserve_is_taken() {
    let (machine, node) = Machine::start();
    let mut limits = node.limits();
    limits.pool.kept_back = Size(20 * TINY);
    node.set_limits(limits).unwrap();
    machine.settle(&node);
    let log = open(&node, "events");
    machine.hold_full(&node);
    while node.reserve(0).held > 8 * TINY {
        assert!(write(&log));
    }
    machine.fs.inject(Fault::nth(OpKind::Rename, 0, What::Errno(libc::ENOSPC)).on(".seg"));
    while machine.fs.faults_waiting() > 0 {
        assert!(write(&log));
    }
    assert_eq!(node.reserve(0).held, 6 * TINY, "one for the log, and one for its name");
}
