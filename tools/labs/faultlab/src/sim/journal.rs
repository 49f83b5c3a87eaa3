//! The journal and atomic commits: with a crash at each disk call, with each call failing, on a full disk, and with a flipped bit.

use super::crash::Crash;
use super::explore::Plan;
use super::random::Random;
use super::scripts::{empty, failed_sync};
use super::spares::records_in;
use super::world::{DATA, SIZES, Staged, World, options};
use plimsoll::error::{Outcome, ReadError};
use plimsoll::fs::sim::{Fault, OpKind, Reached, What};
use plimsoll::{AtomicCommit, LogOptions, NewRecord, WriteClass};
use std::path::{Path, PathBuf};

impl World {
    /// Stages one atomic commit, with records of these lengths for each log. It may depend on a batch that was staged before.
    pub fn stage_atomic(
        &mut self,
        class: WriteClass,
        parts: &[(&str, &[usize])],
        after: Option<&Staged>,
    ) -> Option<Staged> {
        if !parts.iter().all(|(log, _)| self.has(log)) {
            return None;
        }
        let mut batches = Vec::new();
        for (log, lens) in parts {
            let batch = self.oracle.appending(log, lens);
            self.oracle.staged_at(batch, self.log(log).durable().0);
            batches.push(batch);
        }
        self.oracle.together(&batches, after.map(|earlier| earlier.batch));
        self.say(format_args!("stage {batches:?} at once: {parts:?}"));
        let owned = Vec::from_iter(batches.iter().map(|batch| self.oracle.batch(*batch)));
        let records = Vec::from_iter(owned.iter().map(|batch| {
            Vec::from_iter(batch.iter().map(|(headers, payload)| NewRecord { headers, payload }))
        }));
        let logs = Vec::from_iter(parts.iter().map(|(log, _)| self.log(log).clone()));
        let earlier = Vec::from_iter(after.map(|earlier| earlier.ticket.dependency()));
        let commit = AtomicCommit::new().after(&earlier);
        let commit = logs.iter().zip(&records).fold(commit, |all, (log, new)| all.append(log, new));
        let staged =
            self.permit(class, parts[0].0, commit.bytes()).map(|permit| commit.stage(permit));
        match staged {
            Some(Ok(ticket)) => {
                let first = |nth: usize| logs[nth].tail().0 - records[nth].len() as u64;
                let others = (1..parts.len()).map(|nth| (batches[nth], first(nth))).collect();
                return Some(Staged { batch: batches[0], ticket, others });
            }
            Some(Err(error)) => batches.iter().for_each(|batch| self.refused(*batch, &error)),
            None => batches.iter().for_each(|batch| self.answered(*batch, Outcome::NotWritten)),
        }
        None
    }

    /// As [`World::stage_atomic`], and waits. Says whether it was confirmed.
    pub fn commit(&mut self, class: WriteClass, parts: &[(&str, &[usize])]) -> bool {
        self.stage_atomic(class, parts, None).is_some_and(|staged| self.settle(staged))
    }

    fn journal_files(&self) -> Vec<PathBuf> {
        let mut files = self.fs.files();
        files.retain(|path| path.starts_with(Path::new(DATA).join("journal")));
        files
    }
}

/// One thing that only nodes with a journal do in their random lives.
pub fn act(world: &mut World, random: &mut Random, staged: &mut Vec<Staged>, logs: &[&str]) {
    let (first, count) = (random.below(4), random.one_of(&[1, 2, 2, 3]).min(logs.len()));
    let logs = logs.iter().cycle().skip(usize::try_from(first).unwrap()).take(count);
    let lens: [&[usize]; 4] = [&[128], &[512], &[128, 1024], &[512, 512, 512]];
    let parts = Vec::from_iter(logs.map(|log| (*log, random.one_of(&lens))));
    parts.iter().for_each(|(log, _)| world.open(log));
    let class = random.one_of(&[WriteClass::Publish, WriteClass::Acknowledge]);
    match random.below(8) {
        0..=3 => drop(world.commit(class, &parts)),
        4..=5 => {
            let commit = world.stage_atomic(class, &parts, staged.last());
            staged.extend(commit);
        }
        _ => {
            for staged in std::mem::take(staged) {
                world.settle(staged);
            }
            let log = parts[0].0;
            if world.is_open(log) {
                let at = world.log(log).durable().0.saturating_sub(random.below(4));
                world.cut(log, at, random.below(4) == 0);
            }
        }
    }
    if random.below(6) == 0 {
        fill_and_truncate(world, parts[0].0);
    }
}

/// Truncates so many records in the journal that the log gives up its files, instead of writing them.
fn fill_and_truncate(world: &mut World, log: &str) {
    for _ in 0..3 {
        world.append(log, &[1024, 1024, 1024]);
    }
    world.truncate_all(log);
}

fn shared(mut world: World) -> World {
    world.shares = true;
    world
}

fn begin(world: &mut World) {
    world.start();
    world.open("a");
    world.open("b");
}

/// Two logs with a record in their files, in a directory that has had a journal.
fn two_logs() -> World {
    let mut world = shared(empty());
    begin(&mut world);
    world.append("a", &[512]);
    world.append("b", &[512]);
    world.close();
    world.fork()
}

/// The same after a power cut, with more records that only the journal has.
fn journaled() -> World {
    let mut world = two_logs();
    begin(&mut world);
    world.append("a", &[512, 512]);
    world.commit(WriteClass::Publish, &[("a", &[128]), ("b", &[128, 128])]);
    let world = world.fork();
    Crash::Nothing.strike(&world.fs);
    world
}

/// The same where only the journal knows at which offset a log begins.
fn skipped() -> World {
    let mut world = two_logs();
    begin(&mut world);
    fill_and_truncate(&mut world, "a");
    assert!(world.log("a").segments().is_empty() && world.log("a").head().0 == 9);
    let world = world.fork();
    Crash::Nothing.strike(&world.fs);
    world
}

/// Not one more byte can be had, but for the reserve.
fn full_disk() -> World {
    let mut world = shared(empty().with_pool(options()));
    begin(&mut world);
    world.work();
    world.append("a", &[512]);
    world.append("b", &[512]);
    world.close();
    world.fill_disk(0);
    world.fork()
}

fn both_go_on(world: &mut World) {
    world.open("a");
    world.open("b");
    world.append("a", &[512]);
    world.commit(WriteClass::Publish, &[("b", &[512]), ("a", &[128])]);
}

const fn plan(name: &'static str, prepare: fn() -> World, script: fn(&mut World)) -> Plan {
    Plan { second: 300, exhaustive: 16, after: both_go_on, ..Plan::new(name, prepare, script) }
}

/// A record of so many bytes is too large for the journal of these small files.
const DIRECT: usize = 24_400;

pub const PLANS: &[Plan] = &[
    plan(
        "journal_first",
        || shared(empty()),
        |world| {
            begin(world);
            world.append("a", &[512, 512]);
            world.append("b", &[512]);
            world.close();
        },
    ),
    plan("journal_atomic", two_logs, |world| {
        begin(world);
        world.commit(WriteClass::Publish, &[("a", &[512, 512]), ("b", &[512])]);
        // It goes on in the journal's next file.
        world.commit(WriteClass::Publish, &[("b", &[1024]), ("a", &[1024, 1024])]);
    }),
    plan("journal_freed", two_logs, |world| {
        begin(world);
        world.append("b", &[512]);
        for _ in 0..6 {
            world.append("a", &[2048]);
            world.steps(1);
        }
        world.idle();
        world.work();
    }),
    plan("journal_recovery", journaled, |world| {
        world.recover();
        world.idle();
        world.close();
    }),
    plan("journal_and_file_in_turn", two_logs, |world| {
        begin(world);
        let lens = [512, DIRECT];
        let mut staged =
            Vec::from_iter(lens.into_iter().filter_map(|len| world.stage("a", &[len])));
        staged.extend(world.stage_atomic(WriteClass::Publish, &[("a", &[512])], None));
        for staged in staged.into_iter().rev() {
            world.settle(staged);
        }
    }),
    plan("journal_dependency", two_logs, |world| {
        begin(world);
        let file = world.stage("a", &[DIRECT]);
        let second = world.stage_atomic(WriteClass::Publish, &[("b", &[512])], file.as_ref());
        let third = world.stage_atomic(WriteClass::Publish, &[("a", &[512])], second.as_ref());
        for staged in [third, second, file].into_iter().flatten() {
            world.settle(staged);
        }
    }),
    plan("journal_cut", journaled, |world| {
        begin(world);
        world.cut("a", 2, false);
        world.cut("b", 9, true);
        world.append("b", &[512]);
    }),
    plan("journal_delete", journaled, |world| {
        begin(world);
        world.delete("a");
        world.open("a");
        world.append("b", &[512]);
        world.append("a", &[512]);
        world.delete("a");
    }),
    Plan {
        evicts: true,
        ..plan("journal_heal", two_logs, |world| {
            begin(world);
            world.append("b", &[512]);
            let staged = world.stage("a", &[512, 512]);
            world.inject(Fault::nth(OpKind::Sync, 0, failed_sync(Reached::Everything)));
            // The journal gets no new file, so those records could come back.
            world.inject(
                Fault::nth(OpKind::Rename, 0, What::Errno(libc::EIO)).on("journal/").forever(),
            );
            assert!(!staged.is_some_and(|staged| world.settle(staged)), "the sync has not failed");
            world.append("a", &[DIRECT]);
            world.mend();
            both_go_on(world);
        })
    },
    Plan {
        evicts: true,
        ..plan("journal_heals_a_log", journaled, |world| {
            begin(world);
            world.inject(Fault::nth(OpKind::Sync, 0, failed_sync(Reached::Some(3))).on("logs/a"));
            world.idle();
            both_go_on(world);
            world.idle();
        })
    },
    plan("journal_skip", two_logs, |world| {
        begin(world);
        fill_and_truncate(world, "a");
        fill_and_truncate(world, "a");
        world.work();
    }),
    plan("journal_skip_written_out", skipped, |world| {
        begin(world);
        world.append("a", &[512]);
        world.idle();
    }),
    plan("journal_skip_cut", skipped, |world| {
        begin(world);
        world.cut("a", 2, false);
        world.append("a", &[512; 8]);
    }),
    plan("journal_skip_files_stay", two_logs, |world| {
        begin(world);
        let stays = Fault::nth(OpKind::Rename, 0, What::Errno(libc::EIO));
        world.inject(stays.on("logs/a/00000000000000000000").forever());
        fill_and_truncate(world, "a");
        world.append("a", &[DIRECT]);
        world.mend();
        world.append("a", &[DIRECT]);
    }),
    // The disk is still full in the next life, which only recovers.
    Plan {
        after: |_| {},
        ..plan("journal_on_a_full_disk", full_disk, |world| {
            begin(world);
            for _ in 0..3 {
                let parts: [(_, &[_]); 2] = [("a", &[512]), ("b", &[128])];
                assert!(world.commit(WriteClass::Acknowledge, &parts) || world.dead(), "I9");
            }
            world.idle();
            world.close();
        })
    },
];

/// A log whose files take nothing keeps neither the other logs from the journal, nor the journal from being freed.
pub fn a_broken_log_stops_no_other() {
    go_on_beside_a_broken_log(journaled(), OpKind::Write);
    go_on_beside_a_broken_log(skipped(), OpKind::Rename);
}

fn go_on_beside_a_broken_log(mut world: World, failing: OpKind) {
    begin(&mut world);
    let broken = Fault::nth(failing, 0, What::Errno(libc::EIO)).on("logs/a");
    world.inject(broken.forever());
    for _ in 0..400 {
        assert!(world.commit(WriteClass::Acknowledge, &[("b", &[1024])]));
        world.work();
        world.truncate_all("b");
        world.clock.advance(std::time::Duration::from_millis(100));
    }
    let files = world.journal_files().len() as u64;
    assert!(files * SIZES.small < 400 * 1024 / 2, "the journal has {files} files");
    world.abandon();
    world.mend();
    Crash::Nothing.strike(&world.fs);
    super::explore::settle(&mut world);
}

/// A flipped bit in an entry is reported, and costs its log that record alone. One in the 32 bytes of its header is corrected.
pub fn a_flipped_bit_costs_one_record() {
    let mut base = journaled();
    begin(&mut base);
    // Each commit says of all before it that it was durable.
    base.append("b", &[128]);
    base.append("b", &[128]);
    let whole = ["a", "b"].map(|log| base.view(log).unwrap().records);
    let base = base.fork();
    Crash::Nothing.strike(&base.fs);
    let mut entries = Vec::new();
    for file in base.journal_files() {
        let found = records_in(&base.fs.durable(&file).unwrap());
        entries.extend(found.into_iter().map(|(at, entry)| (file.clone(), at, entry.len)));
    }
    assert_eq!(entries.len(), 7);
    for (file, start, len) in &entries[..6] {
        for position in (*start..start + len - 8).step_by(13) {
            let mut world = base.fork();
            world.fs.flip(file, position, 4).unwrap();
            world.faulty = true;
            world.start();
            let is_damaged = |log: &&str| {
                let opened = world.node().open_log(&log.parse().unwrap(), LogOptions::default());
                let opened = opened.unwrap();
                let mut reader = opened.read_from(opened.head()).unwrap();
                match std::iter::from_fn(|| reader.next().transpose()).find_map(Result::err) {
                    None => false,
                    Some(ReadError::Damaged(_)) => true,
                    Some(other) => panic!("{other:?}"),
                }
            };
            let reported = ["a", "b"].into_iter().filter(is_damaged).count();
            world.close();
            plimsoll::repair::repair(&world.fs.process(), &*world.clock, Path::new(DATA), None)
                .unwrap();
            begin(&mut world);
            let lost = ["a", "b"].into_iter().zip(&whole).map(|(log, whole)| {
                assert!(world.log(log).stopped().is_none(), "log {log} after its repair");
                assert_eq!(world.log(log).durable().0, whole.len() as u64, "I8: log {log}");
                let is_lost = |record: &&super::oracle::Shown| {
                    let read = world.log(log).read_from(plimsoll::Offset(record.offset));
                    let read = read.and_then(|mut reader| reader.next()).ok().flatten();
                    read.is_none_or(|read| read.payload != record.payload)
                };
                whole.iter().filter(is_lost).count()
            });
            let costs = usize::from(position - start >= 32);
            assert_eq!((reported, lost.sum::<usize>()), (costs, costs), "I4: byte {position}");
        }
    }
}

#[test]
fn a_broken_log_leaves_the_journal_to_the_others() {
    a_broken_log_stops_no_other();
}

#[test]
fn a_flipped_bit_in_the_journal_costs_one_record() {
    a_flipped_bit_costs_one_record();
}
