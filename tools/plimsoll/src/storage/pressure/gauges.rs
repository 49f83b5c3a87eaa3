//! The gauges: for each device one, as a node has it, and that of memory. Where a broker runs, it says what they show.

use super::broker::{self, Answers, Reserve, Teller};
use super::usage::{Directory, measure};
use crate::output::failure::Failure;
use crate::storage::inspect::settle;
use parking_lot::Mutex;
use plimsoll::Limits;
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll::inspect::{self as engine, DeviceSpares, Finding, Outcome, PoolReport, Usage};
use plimsoll::pressure::{DiskMonitor, DiskReading, MemoryMonitor, MemoryReading, SystemMemory};
use plimsoll::types::SizeClass;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// How often a device is looked at, as a node does it.
const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// For so long no rate is known.
const NO_RATE_BEFORE: Duration = Duration::from_secs(10);

/// All of them.
#[derive(Debug)]
pub(crate) struct Gauges {
    clock: Arc<dyn Clock>,
    disks: Vec<Arc<Disk>>,
    memory: Arc<MemoryMonitor>,
    /// The directories, and what the brokers that hold them said last.
    dirs: Vec<PathBuf>,
    answers: Arc<Mutex<Answers>>,
    directories: Arc<Mutex<Vec<Directory>>>,
    limits: Limits,
    begun: Duration,
    findings: Vec<Finding>,
    watched: bool,
}

#[derive(Debug)]
struct Disk {
    monitor: DiskMonitor,
    dirs: Vec<PathBuf>,
    limits: Limits,
    /// At the last sample.
    usage: Mutex<Usage>,
    is_read_only: AtomicBool,
}

/// What they show at one moment.
#[derive(Debug)]
pub(crate) struct Look {
    pub(crate) disks: Vec<DiskReading>,
    pub(crate) directories: Vec<Directory>,
    pub(crate) memory: MemoryReading,
    /// For each disk the broker that said it; `None` where it is this command's own look.
    pub(crate) disks_told_by: Vec<Option<Teller>>,
    /// The same for the memory.
    pub(crate) memory_told_by: Option<Teller>,
    /// For each disk. Without a broker to tell, the target is the smallest one, which comes from the limits.
    pub(crate) reserves: Vec<Reserve>,
    /// The devices whose file system is read-only.
    pub(crate) read_only: Vec<u64>,
    /// Addresses of running brokers that do not answer: what is shown in their place is this command's own look.
    pub(crate) silent_brokers: Vec<String>,
    /// For how long they have been looked at, once it is long enough for rates.
    pub(crate) rates_over: Option<Duration>,
    /// Whether this is one of several looks.
    pub(crate) watched: bool,
    /// What is wrong with the directories.
    pub(crate) findings: Vec<Finding>,
    pub(crate) unix_millis: u64,
}

impl Look {
    /// The worst of the findings.
    pub(crate) fn outcome(&self) -> Outcome {
        let outcomes = self.findings.iter().map(|finding| finding.outcome);
        outcomes.max().unwrap_or(Outcome::Clean)
    }
}

impl Disk {
    /// Takes a sample, with the spares as `report` has them.
    fn sample(&self, report: &PoolReport) {
        let found = report.devices.iter().find(|found| found.device == self.monitor.device());
        let usage = found.and_then(|found| usage(found, &self.limits)).unwrap_or_default();
        *self.usage.lock() = usage;
        self.monitor.sample(|| usage.counted_bytes);
        // Nothing is written. The mount's flags would not do: ext4 keeps them when an error has made it read-only.
        let is_read_only = |dir: &PathBuf| {
            let opened = OsFileSystem.open_write(&dir.join("LAYOUT"));
            opened.is_err_and(|error| error.kind() == ErrorKind::ReadOnlyFilesystem)
        };
        self.is_read_only.store(self.dirs.iter().any(is_read_only), Relaxed);
    }

    fn reserve(&self, answers: &Answers) -> Reserve {
        let usage = *self.usage.lock();
        let target = usage.kept_back_bytes;
        let own = Reserve { held: target.saturating_sub(usage.missing_bytes), target };
        broker::reserve(&self.dirs, &answers.told).unwrap_or(own)
    }
}

/// Which spares a node would release, and which it would keep back.
fn usage(device: &DeviceSpares, limits: &Limits) -> Option<Usage> {
    let kept_back = |total| limits.pool.allowance(total).kept_back;
    device.space.map(|space| device.usage(kept_back(space.total)))
}

impl Gauges {
    /// The gauges for `dirs`, each with its first sample. Blocks on the disks.
    pub(crate) fn new(dirs: &[PathBuf], limits: &Limits, with_usage: bool) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let report = engine::pool(&OsFileSystem, dirs, &settle);
        let disk = |device: &DeviceSpares| {
            let dirs: Vec<PathBuf> = device.dirs.iter().map(|dir| dir.dir.clone()).collect();
            let main_file = device.dirs.iter().map(|dir| dir.sizes.of(SizeClass::Main)).max();
            let first = dirs.first().map_or(Path::new(""), PathBuf::as_path);
            let (fs, main_file) = (Arc::new(OsFileSystem), main_file.unwrap_or(0));
            let (id, clock) = (device.device, Arc::clone(&clock));
            let monitor = DiskMonitor::new(fs, first, id, clock, main_file, limits);
            dirs.iter().for_each(|dir| monitor.add_dir(dir));
            let (usage, is_read_only) = Default::default();
            let disk = Disk { monitor, dirs, limits: limits.clone(), usage, is_read_only };
            disk.sample(&report);
            Arc::new(disk)
        };
        let disks = report.devices.iter().map(disk).collect();
        let source = Arc::new(SystemMemory::new(Path::new("/"), Arc::new(OsFileSystem)));
        let memory = Arc::new(MemoryMonitor::new(source, Arc::clone(&clock), limits));
        memory.sample();
        let begun = clock.elapsed();
        let answers = broker::ask(dirs);
        let directories =
            if with_usage { measure(&report, limits, &answers.told) } else { Vec::new() };
        let (answers, directories) = (Arc::new(answers.into()), Arc::new(directories.into()));
        let (dirs, limits, findings) = (dirs.to_vec(), limits.clone(), report.findings);
        Self {
            clock,
            disks,
            memory,
            dirs,
            answers,
            directories,
            limits,
            begun,
            findings,
            watched: false,
        }
    }

    /// Takes samples from now on, each device on a thread of its own: one that hangs keeps neither the others nor whoever
    /// looks, and nobody waits for the threads.
    pub(crate) fn start(&mut self, interval: Duration) -> Result<(), Failure> {
        self.watched = true;
        let every = interval.min(SAMPLE_EVERY);
        for disk in &self.disks {
            let disk = Arc::clone(disk);
            let sample = move || disk.sample(&engine::pool(&OsFileSystem, &disk.dirs, &settle));
            repeat("disk", every, sample)?;
        }
        let memory = Arc::clone(&self.memory);
        repeat("memory", every, move || {
            memory.sample();
        })?;
        let (dirs, limits) = (self.dirs.clone(), self.limits.clone());
        let (answers, last) = (Arc::clone(&self.answers), Arc::clone(&self.directories));
        repeat("usage", interval, move || {
            let begun = SystemClock.elapsed();
            let told = answers.lock().told.clone();
            let directories = measure(&engine::pool(&OsFileSystem, &dirs, &settle), &limits, &told);
            *last.lock() = directories;
            // Reading a large directory must not keep its disk busy.
            std::thread::sleep(SystemClock.elapsed().saturating_sub(begun) * 20);
        })?;
        let (dirs, last) = (self.dirs.clone(), Arc::clone(&self.answers));
        repeat("brokers", every, move || {
            let answers = broker::ask(&dirs);
            *last.lock() = answers;
        })
    }

    /// What they show. Makes no call to a disk.
    pub(crate) fn look(&self) -> Look {
        let now = self.clock.elapsed();
        let since = now.saturating_sub(self.begun);
        let answers = self.answers.lock();
        let mut disks: Vec<DiskReading> =
            self.disks.iter().map(|disk| disk.monitor.reading(now)).collect();
        let mut memory = self.memory.reading(now);
        let disks_told_by = disks.iter_mut().map(|disk| broker::correct_disk(disk, &answers.told));
        let read_only = self.disks.iter().filter(|disk| disk.is_read_only.load(Relaxed));
        Look {
            read_only: read_only.map(|disk| disk.monitor.device()).collect(),
            disks_told_by: disks_told_by.collect(),
            memory_told_by: broker::correct_memory(&mut memory, &answers.told),
            reserves: self.disks.iter().map(|disk| disk.reserve(&answers)).collect(),
            silent_brokers: answers.silent.clone(),
            disks,
            directories: self.directories.lock().clone(),
            memory,
            rates_over: (since >= NO_RATE_BEFORE).then_some(since),
            watched: self.watched,
            findings: self.findings.clone(),
            unix_millis: self.clock.unix_millis(),
        }
    }
}

/// Does some work after each pause, on a thread of its own.
fn repeat(name: &str, every: Duration, work: impl Fn() + Send + 'static) -> Result<(), Failure> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
        loop {
            std::thread::sleep(every);
            work();
        }
    });
    thread.map(drop).map_err(|error| Failure::io("start a thread for", "samples", &error))
}
