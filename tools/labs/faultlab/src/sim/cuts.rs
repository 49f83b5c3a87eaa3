//! `truncate_from`, `reset` and retention, with a crash at each disk call.

use super::explore::Plan;
use super::pool::full_disk;
use super::scripts::{empty, failed_sync, three_files};
use super::world::World;
use plimsoll::error::TruncateError;
use plimsoll::fs::sim::{Fault, OpKind, Reached, What};
use plimsoll::{Offset, Retention, WriteClass};

impl World {
    /// Nothing may be staged in the log. Says whether it was done.
    pub fn cut(&mut self, log: &str, at: u64, is_reset: bool) -> bool {
        if !self.has(log) || self.log(log).stopped().is_some() {
            return false;
        }
        let Some(view) = self.view(log) else { return false };
        self.oracle.check(log, &view);
        self.say(format_args!("cut {log} at {at}, reset: {is_reset}"));
        self.oracle.cutting(log, at, is_reset || at <= view.head && at < view.next);
        let open = self.log(log);
        let result = if is_reset { open.reset(Offset(at)) } else { open.truncate_from(Offset(at)) };
        match &result {
            Ok(()) => self.oracle.cut(log, true),
            Err(TruncateError::Disk(_)) if !self.dead() => self.oracle.cut(log, false),
            // Only the next opening tells.
            Err(_) => {
                self.logs.remove(log);
                self.reopened = true;
            }
        }
        result.inspect_err(|error| self.expect_error("a cut fails", error)).is_ok()
    }

    /// Keeps the newest records that take so many bytes, where each takes `len`.
    fn retain(&mut self, log: &str, bytes: u64, len: u64) {
        if !self.has(log) {
            return;
        }
        self.oracle.truncating(log, self.log(log).durable().0 - bytes / len);
        match self.log(log).retain(Retention::default().bytes(bytes)) {
            Ok(done) => self.oracle.truncated(log, done.head.0),
            Err(error) => self.expect_error("retention fails", &error),
        }
    }
}

fn begin(world: &mut World) {
    world.start();
    world.open("a");
}

/// The appends take the offsets of dropped records, and go on into another file.
fn cut_and_append(world: &mut World, at: u64, is_reset: bool) {
    assert!(world.cut("a", at, is_reset) || world.dead(), "the cut is refused");
    world.read("a");
    world.must_append("a", &[1024]);
    world.must_append("a", &[3584]);
}

const fn plan(name: &'static str, prepare: fn() -> World, script: fn(&mut World)) -> Plan {
    Plan { second: 600, ..Plan::new(name, prepare, script) }
}

/// The three files begin at 0, 4 and 12, and end at 14.
pub const PLANS: &[Plan] = &[
    plan("cut", three_files, |world| {
        begin(world);
        cut_and_append(world, 3, false);
    }),
    plan("cut_twice", three_files, |world| {
        begin(world);
        world.cut("a", 12, false);
        world.cut("a", 7, false);
        world.must_append("a", &[1024]);
        cut_and_append(world, 7, false);
    }),
    Plan {
        evicts: true,
        ..plan("cut_after_a_heal", three_files, |world| {
            begin(world);
            world.inject(Fault::nth(OpKind::Sync, 0, failed_sync(Reached::Everything)));
            world.must_fail("a", &[512]);
            world.must_append("a", &[512]);
            cut_and_append(world, 14, false);
        })
    },
    // The disk is still full in the next life, which only recovers.
    Plan {
        after: |_| {},
        ..plan("cut_on_a_full_disk", full_disk, |world| {
            begin(world);
            world.cut("a", 2, false);
            world.append_as(WriteClass::Coordination, "a", &[512]);
            world.cut("a", 9, true);
        })
    },
    plan("reset_forwards", three_files, |world| {
        begin(world);
        cut_and_append(world, 20, true);
    }),
    plan("reset_back", three_files, |world| {
        begin(world);
        world.truncate("a", 4);
        world.cut("a", 6, true);
        cut_and_append(world, 2, false);
    }),
    plan("reset_of_a_new_log", empty, |world| {
        begin(world);
        cut_and_append(world, 5, true);
    }),
    plan("retain", three_files, |world| {
        begin(world);
        world.retain("a", 2048, 1024);
        world.must_append("a", &[1024]);
        world.retain("a", 0, 1024);
    }),
];

/// Each disk call of a cut fails in turn. The log is as its answer says, also after a power cut.
pub fn each_call_fails() {
    let base = three_files();
    let failures = [What::Errno(libc::EIO), What::Errno(libc::ENOSPC), What::DoneThen(libc::EIO)];
    for (what, is_reset) in failures.into_iter().flat_map(|what| [(what, false), (what, true)]) {
        for call in 0.. {
            let mut world = base.fork();
            begin(&mut world);
            world.inject(Fault::at_op(world.fs.ops() + call, what));
            world.cut("a", 3, is_reset);
            if world.fs.faults_waiting() > 0 {
                assert!(call > 20);
                break;
            }
            world.open("a");
            world.read("a");
            world.must_append("a", &[1024; 5]);
            world.abandon();
            super::crash::Crash::Seed(call).strike(&world.fs);
            super::explore::settle(&mut world);
        }
    }
}

#[test]
fn a_cut_survives_the_failure_of_any_call() {
    each_call_fails();
}
