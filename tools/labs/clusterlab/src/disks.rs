//! A node's disk: the engine on the simulated file system, or logs in memory that keep only the engine's promises.

use crate::chance::Chance;
use plimsoll::clock::ManualClock;
use plimsoll::fs::sim::{Fault, OpKind, Reached, Seeded, SimFileSystem, What};
use plimsoll::fs::{FileSystem, Write};
use plimsoll::{Node, NodeOptions, Size};
use plimsoll_cluster::disk::{Disk, DiskFault, Record, Visitor};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// What the disks of a run are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Disks {
    /// Logs in memory: many runs.
    Memory,
    /// The engine on the simulated file system, with power cuts between any two of its calls.
    Engine,
}

#[derive(Debug, Default)]
struct MemoryLog {
    head: u64,
    records: VecDeque<Record>,
    newest_file: u64,
    is_damaged: bool,
    /// Where it ended at its last two notes. A note can only be made after the one before it, so it knows the earlier end.
    ends_at_notes: [u64; 2],
}

impl MemoryLog {
    fn end(&self) -> u64 {
        self.head + self.records.len() as u64
    }
}

/// What happens to a log while its machine is off.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Harm {
    Flipped,
    Cut,
    NewestFileRemoved,
    Removed,
    /// It ends where it did some time ago. On the engine, its newest file is emptied.
    RolledBack,
}

impl Harm {
    pub(crate) const ALL: [Self; 5] =
        [Self::Flipped, Self::Cut, Self::NewestFileRemoved, Self::Removed, Self::RolledBack];
}

#[derive(Debug)]
struct Memory {
    logs: RefCell<BTreeMap<String, MemoryLog>>,
    chance: RefCell<Chance>,
    /// The next append writes only a part, and fails.
    fails: Cell<bool>,
    is_full: Cell<bool>,
    /// The most records of all logs, if that is limited.
    room: Cell<Option<usize>>,
}

impl Memory {
    fn records(&self) -> usize {
        self.logs.borrow().values().map(|log| log.records.len()).sum()
    }

    fn harm(&self, name: &str, harm: Harm, chance: &mut Chance) {
        let mut logs = self.logs.borrow_mut();
        let log = logs.get_mut(name).unwrap();
        let end = match harm {
            Harm::Flipped | Harm::Cut => return log.is_damaged = true,
            Harm::NewestFileRemoved => log.newest_file,
            Harm::Removed => 0,
            Harm::RolledBack if name.contains("ends") => {
                log.end().saturating_sub(1 + chance.below(3) as u64)
            }
            Harm::RolledBack => log.ends_at_notes[0].saturating_sub(1 + chance.below(3) as u64),
        };
        match end.checked_sub(log.head).filter(|kept| *kept > 0) {
            Some(kept) => log.records.truncate(kept as usize),
            None => drop(logs.remove(name)),
        }
    }
}

impl Disk for Memory {
    fn list(&self) -> Result<Vec<String>, DiskFault> {
        Ok(self.logs.borrow().keys().cloned().collect())
    }

    fn open(&self, log: &str) -> Result<Range<u64>, DiskFault> {
        let mut logs = self.logs.borrow_mut();
        let log = logs.entry(log.to_owned()).or_default();
        if log.is_damaged {
            Err(DiskFault::Failed("it is damaged".to_owned()))
        } else {
            Ok(log.head..log.end())
        }
    }

    fn damage(&self, log: &str) -> Option<String> {
        self.logs.borrow().get(log)?.is_damaged.then(|| "it is damaged".to_owned())
    }

    fn newest_file(&self, log: &str) -> Result<u64, DiskFault> {
        Ok(self
            .logs
            .borrow()
            .get(log)
            .map_or(0, |log| log.newest_file.min(log.end().saturating_sub(1))))
    }

    fn append(&self, log: &str, first: u64, records: &[Record]) -> Result<(), DiskFault> {
        if self.is_full.get() || self.room.get().is_some_and(|room| self.records() > room) {
            return Err(DiskFault::NoRoom("the disk is full".to_owned()));
        }
        let mut logs = self.logs.borrow_mut();
        if let Some(of) = log.strip_prefix("cluster/ends/") {
            let noted = logs.get_mut(&if of == "meta" {
                "cluster/meta".to_owned()
            } else {
                format!("cluster/shard/{of}")
            });
            noted.into_iter().for_each(|log| log.ends_at_notes = [log.ends_at_notes[1], log.end()]);
        }
        let log = logs.get_mut(log).expect("a log is written that is not open");
        assert_eq!(first, log.end(), "a write names another offset");
        if self.chance.borrow_mut().one_in(8) {
            log.newest_file = first + self.chance.borrow_mut().below(records.len()) as u64;
        }
        if self.fails.take() {
            let kept = self.chance.borrow_mut().below(records.len() + 1);
            log.records.extend(records[..kept].iter().cloned());
            return Err(DiskFault::Failed("Input/output error".to_owned()));
        }
        log.records.extend(records.iter().cloned());
        Ok(())
    }

    fn read(&self, log: &str, from: u64, each: Visitor<'_>) -> Result<(), DiskFault> {
        let (logs, gone) = (self.logs.borrow(), || DiskFault::Failed("it was freed".to_owned()));
        let log = logs.get(log).ok_or_else(gone)?;
        let records =
            log.records.iter().skip(from.checked_sub(log.head).ok_or_else(gone)? as usize);
        let _ = records.zip(from..).try_for_each(|(of, offset)| each(offset, &of.head, &of.body));
        Ok(())
    }

    fn free(&self, log: &str, before: u64) -> Result<(), DiskFault> {
        let (mut logs, mut chance) = (self.logs.borrow_mut(), self.chance.borrow_mut());
        let log = logs.get_mut(log).expect("a log is freed that is not open");
        // The engine frees whole files, which may end anywhere.
        let most = (before.saturating_sub(log.head) as usize).min(log.records.len());
        let count = if chance.one_in(2) { most } else { chance.below(most + 1) };
        log.records.drain(..count);
        log.head += count as u64;
        Ok(())
    }

    fn delete(&self, log: &str) -> Result<(), DiskFault> {
        self.logs.borrow_mut().remove(log);
        Ok(())
    }
}

#[derive(Debug)]
enum Medium {
    Memory(Memory),
    Engine(SimFileSystem, Option<Node>),
}

/// A disk, and what was done to it.
#[derive(Debug)]
pub(crate) struct Drive {
    medium: Medium,
    /// A call was made to fail since the last start, so errors are no finding.
    pub(crate) has_failed: bool,
    /// A log was harmed, so the loss of entries is no finding.
    pub(crate) is_harmed: bool,
    /// The data of the records that were made durable, and the logs that were deleted, since the oracle last looked.
    pub(crate) written: RefCell<Vec<bytes::Bytes>>,
    pub(crate) deleted: RefCell<Vec<String>>,
    /// The logs of shards that it has ever deleted.
    pub(crate) retired: RefCell<BTreeSet<String>>,
}

impl Drive {
    pub(crate) fn new(disks: Disks, seed: u64) -> Self {
        let medium = match disks {
            Disks::Memory => {
                let (logs, fails, is_full, room) = Default::default();
                Medium::Memory(Memory { logs, chance: Chance(seed).into(), fails, is_full, room })
            }
            Disks::Engine => {
                let fs = SimFileSystem::new(seed);
                fs.prepare_dir("/data").unwrap();
                fs.set_direct(seed.is_multiple_of(2));
                Medium::Engine(fs, None)
            }
        };
        let (written, deleted, retired) = Default::default();
        Self { medium, has_failed: false, is_harmed: false, written, deleted, retired }
    }

    pub(crate) fn start(&mut self) {
        self.has_failed = false;
        match &mut self.medium {
            Medium::Memory(memory) => memory.fails.set(false),
            Medium::Engine(fs, node) => {
                fs.clear_faults();
                // A start of the engine on a full disk is the fault lab's case.
                fs.set_capacity(None);
                let mut options = NodeOptions::default();
                // The smallest files, so that logs roll and free all the time.
                (options.segment_size, options.limits.pool.kept_back) = (64 << 10, Size(128 << 10));
                let builder = Node::builder("/data").options(options).without_threads();
                let builder = builder.clock(Arc::new(ManualClock::new(1_700_000_000_000)));
                let builder = builder.file_system(Arc::new(fs.process())).without_pressure();
                *node = Some(builder.open().expect("the engine does not start"));
            }
        }
    }

    /// The machine dies somewhere in the next job.
    pub(crate) fn doom(&self, chance: &mut Chance) {
        match &self.medium {
            Medium::Memory(memory) => memory.fails.set(true),
            Medium::Engine(fs, _) => {
                fs.crash_in_write(fs.ops() + chance.below(4) as u64, chance.below(8_192));
            }
        }
    }

    /// The power fails, or only the process ends.
    pub(crate) fn cut(&mut self, chance: &mut Chance) {
        if let Medium::Engine(fs, node) = &mut self.medium {
            match chance.one_in(3) {
                true => fs.process_death(),
                false => fs.power_cut(&mut Seeded::new(chance.next())),
            }
            *node = None;
        }
    }

    /// One write or sync fails.
    pub(crate) fn fail_once(&mut self, chance: &mut Chance) {
        self.has_failed = true;
        match &self.medium {
            Medium::Memory(memory) => memory.fails.set(true),
            Medium::Engine(fs, _) => {
                let what =
                    What::FailedSync { errno: libc::EIO, reached: Reached::Some(chance.next()) };
                fs.inject(Fault::nth(chance.pick(&[OpKind::Sync, OpKind::Write]), 0, what));
            }
        }
    }

    /// Harms a log, while the machine is off.
    pub(crate) fn harm(&mut self, log: &str, harm: Harm, chance: &mut Chance) {
        self.is_harmed = true;
        let fs = match &self.medium {
            Medium::Memory(memory) => return memory.harm(log, harm, chance),
            Medium::Engine(fs, _) => fs.process(),
        };
        let dir = std::path::Path::new("/data/logs").join(log);
        let is_own = |file: &std::path::PathBuf| {
            file.parent() == Some(&dir) && file.extension() == Some("seg".as_ref())
        };
        let files: Vec<_> = fs.files().into_iter().filter(is_own).collect();
        let Some(newest) = files.iter().max() else { return };
        let file = fs.open_write(newest).unwrap();
        match harm {
            // The first record.
            Harm::Flipped => file.write_and_sync(&[Write { position: 8_192, bytes: &[0x55; 32] }]),
            Harm::Cut => file.set_len(chance.below(20_000) as u64).and_then(|()| file.sync()),
            Harm::RolledBack => file.set_len(0).and_then(|()| file.sync()),
            Harm::NewestFileRemoved => fs.remove_file(newest),
            Harm::Removed => files.iter().try_for_each(|file| fs.remove_file(file)),
        }
        .and_then(|()| fs.sync_dir(&dir))
        .unwrap();
    }

    /// From now on its logs can grow by so many records, and by what they free.
    pub(crate) fn leave_room(&self, records: usize) {
        if let Medium::Memory(memory) = &self.medium {
            memory.room.set(Some(memory.records() + records));
        }
    }

    pub(crate) fn set_full(&mut self, is_full: bool) {
        match &self.medium {
            Medium::Memory(memory) => {
                memory.is_full.set(is_full);
                memory.room.take();
            }
            Medium::Engine(fs, _) => {
                self.has_failed |= is_full;
                fs.set_capacity(is_full.then(|| fs.used()));
            }
        }
    }

    /// What the engine's threads would do.
    pub(crate) fn tidy(&self) {
        if let Medium::Engine(_, Some(node)) = &self.medium {
            node.step();
        }
    }

    fn disk(&self) -> &dyn Disk {
        match &self.medium {
            Medium::Memory(memory) => memory,
            Medium::Engine(_, node) => node.as_ref().expect("the machine is off"),
        }
    }
}

impl Disk for Drive {
    fn list(&self) -> Result<Vec<String>, DiskFault> {
        self.disk().list()
    }

    fn open(&self, log: &str) -> Result<Range<u64>, DiskFault> {
        self.disk().open(log)
    }

    fn append(&self, log: &str, first: u64, records: &[Record]) -> Result<(), DiskFault> {
        let result = self.disk().append(log, first, records);
        // A write that failed may be there all the same.
        if !matches!(result, Err(DiskFault::NoRoom(_))) {
            self.written.borrow_mut().extend(records.iter().map(|record| record.body.clone()));
        }
        result
    }

    fn read(&self, log: &str, from: u64, each: Visitor<'_>) -> Result<(), DiskFault> {
        self.disk().read(log, from, each)
    }

    fn free(&self, log: &str, before: u64) -> Result<(), DiskFault> {
        self.disk().free(log, before)
    }

    fn delete(&self, log: &str) -> Result<(), DiskFault> {
        // Else its copy goes on: in a later part, or with a repair.
        let part = format!("{log}_");
        if !self.is_harmed
            && self.list().is_ok_and(|all| !all.iter().any(|of| of.starts_with(&part)))
        {
            self.deleted.borrow_mut().push(log.to_owned());
            self.retired.borrow_mut().extend(log.contains("/shard/").then(|| log.to_owned()));
        }
        self.disk().delete(log)
    }

    fn newest_file(&self, log: &str) -> Result<u64, DiskFault> {
        self.disk().newest_file(log)
    }

    fn damage(&self, log: &str) -> Option<String> {
        self.disk().damage(log)
    }
}
