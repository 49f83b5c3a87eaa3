//! The node: the owner of data directories. It opens logs, and owns the threads that work for them.

mod board;
mod builder;
mod data_dir;
mod folders;
mod hub;
mod journal;
mod layout;
mod options;
mod pressure;
mod private;
mod scrub;
mod stats;
mod threads;
mod timer;
mod turn;
mod upkeep;
mod usage;

pub use board::{Attention, PressureChanges};
pub use builder::NodeBuilder;
pub use options::NodeOptions;
pub use pressure::Pressure;
pub use private::PrivateLog;
pub use scrub::Scrub;
pub use stats::NodeStats;

use crate::clock::Clock;
use crate::error::{DiskContext, DiskError, OpenError, Stopped};
use crate::format::name::LogName;
use crate::fs::FileSystem;
use crate::limits::{Limits, LimitsError};
use crate::log::{
    BufferPool, CommitCounts, DamageStats, Indexes, Log, LogOptions, Parts, RecentBudget, Shared,
};
use crate::planted::{self, Fault};
use crate::pool::{Reserve, SparePool, Step};
use crate::recovery::sync_dirs;
use crate::segment::Files;
use crate::segment::SegmentSource;
use crate::types::{SizeClass, WriteClass};
use data_dir::DataDir;
use hub::Hub;
use pressure::{Disk, Watch};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use threads::Guard;

type Slot = Arc<Mutex<Option<Log>>>;
/// A directory, and the directories in it.
type Folder = Result<(LogName, Vec<LogName>), OpenError>;

#[derive(Debug)]
struct Inner {
    dirs: Vec<DataDir>,
    pool: Arc<SparePool>,
    options: NodeOptions,
    fs: Arc<dyn FileSystem>,
    clock: Arc<dyn Clock>,
    files: Arc<Files>,
    buffers: Arc<BufferPool>,
    indexes: Arc<Indexes>,
    counts: Arc<CommitCounts>,
    damage_stats: Arc<Mutex<DamageStats>>,
    recent: Arc<RecentBudget>,
    hub: Arc<Hub>,
    watch: Arc<Watch>,
    /// Open logs by name; a slot is locked while its log is being opened, so that others are not held up.
    slots: Mutex<BTreeMap<LogName, Slot>>,
    /// No other lock is taken under this one.
    upkeep: Mutex<upkeep::Upkeep>,
    closed: AtomicBool,
    /// Whether it has threads, or is moved by steps.
    threads: bool,
    /// Which log the worker looks at next.
    turn: AtomicUsize,
    /// When the last turn ended.
    turned_at: Mutex<Duration>,
}

/// The owner of one or more data directories. Cheap to clone.
///
/// Its threads run until [`Node::close`], or until the last `Node`, [`Log`] and [`Ticket`](crate::Ticket) is dropped. Dropping loses
/// nothing that was confirmed; closing makes the next start faster.
///
/// ```
/// use plimsoll::{LogOptions, Node, NodeOptions};
///
/// # let dir = tempfile::tempdir()?;
/// let node = Node::open(dir.path(), NodeOptions::default())?;
/// node.open_log(&"orders/eu".parse()?, LogOptions::default())?;
/// node.open_log(&"orders/us".parse()?, LogOptions::default())?;
/// node.delete_log(&"orders/us".parse()?)?;
/// assert_eq!(node.logs()?, ["orders/eu".parse()?]);
/// node.close()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
    guard: Arc<Guard>,
}

impl Inner {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<LogName, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on a log's slot while nobody else opens or deletes that log. An empty slot goes when nobody is left
    /// who waits for it.
    fn with_slot<T>(&self, name: &LogName, work: impl FnOnce(&mut Option<Log>) -> T) -> T {
        let slot = Arc::clone(self.slots().entry(name.clone()).or_default());
        let result = work(&mut slot.lock().unwrap_or_else(PoisonError::into_inner));
        let mut slots = self.slots();
        // Two: the map's and this one. Whoever else wants the slot takes it under the map's lock.
        let unused =
            Arc::strong_count(&slot) == 2 && slot.try_lock().is_ok_and(|open| open.is_none());
        if unused {
            slots.remove(name);
        }
        result
    }

    /// A log and a folder cannot have one name. On disk a log without records is only a directory, so the open ones are
    /// asked: a record in it later would make both unreadable.
    fn check_neighbours(&self, name: &LogName) -> Result<(), OpenError> {
        let taken = |reason: String| OpenError::NameTaken { name: name.clone(), reason };
        // Busy is being opened or deleted by somebody else.
        let is_open = |slot: &Slot| slot.try_lock().map_or(true, |open| open.is_some());
        let slots = self.slots();
        let text = name.as_str();
        for (at, _) in text.match_indices('/') {
            if slots.get(&text[..at]).is_some_and(is_open) {
                return Err(taken(format!("{} is a log", &text[..at])));
            }
        }
        let below = format!("{text}/");
        let from = (std::ops::Bound::Included(below.as_str()), std::ops::Bound::Unbounded);
        let mut inner =
            slots.range::<str, _>(from).take_while(|(other, _)| other.as_str().starts_with(&below));
        match inner.find(|(_, slot)| is_open(slot)) {
            Some((inner, _)) => {
                Err(taken(format!("it is a folder of other logs, {inner} among them")))
            }
            None => Ok(()),
        }
    }

    fn check_open(&self) -> Result<(), OpenError> {
        if self.closed.load(Ordering::Acquire) { Err(OpenError::Closed) } else { Ok(()) }
    }

    /// None unless it is open, and nobody opens or closes it.
    fn open_log(&self, name: &str) -> Option<Log> {
        let slot = self.slots().get(name).cloned()?;
        slot.try_lock().ok()?.clone()
    }

    /// `each` looks into all folders of one depth.
    fn list_logs(
        &self,
        each: impl Fn(&[LogName], &(dyn Fn(&LogName) -> Folder + Sync)) -> Vec<Folder>,
    ) -> Result<Vec<LogName>, OpenError> {
        let fs = &*self.fs;
        let mut names = Vec::new();
        for dir in &self.dirs {
            let _held = dir.hold_names();
            let mut level = dir.names_in(fs, None)?;
            while !level.is_empty() {
                let look = |name: &LogName| Ok((name.clone(), dir.names_in(fs, Some(name))?));
                let looked: Result<Vec<_>, OpenError> = each(&level, &look).into_iter().collect();
                level.clear();
                for (name, inner) in looked? {
                    if inner.is_empty() { names.push(name) } else { level.extend(inner) }
                }
            }
        }
        names.sort();
        Ok(names)
    }

    /// All open logs.
    fn open_logs(&self) -> Vec<Log> {
        let slots: Vec<Slot> = self.slots().values().cloned().collect();
        // A log that is being opened now needs nothing of the worker yet.
        slots.iter().filter_map(|slot| slot.try_lock().ok()?.clone()).collect()
    }

    /// Starts the thread that samples a device. Nobody waits for its end: it may hang in a call for as long as the device
    /// does.
    #[allow(clippy::disallowed_methods, reason = "the room that owns the threads")]
    fn start_sampler(&self, disk: &Arc<Disk>) -> Result<(), OpenError> {
        if !Watch::begins(disk) {
            return Ok(());
        }
        let (watch, disk) = (Arc::clone(&self.watch), Arc::clone(disk));
        let thread = std::thread::Builder::new().name("plimsoll-disk".to_owned());
        let started = thread.spawn(move || watch.run_sampler(&disk));
        let path = self.dirs.first().map_or(Path::new(""), |dir| &dir.path);
        Ok(started.map(drop).disk("start a thread for", path)?)
    }

    fn parts(&self, name: &LogName, dir: &DataDir, log_dir: PathBuf) -> Result<Parts, OpenError> {
        // A log may be on a mount of its own.
        let main_file = dir.source.sizes().of(SizeClass::Main);
        let disk = self.watch.watch(&log_dir, main_file).disk("look at", &log_dir)?;
        if self.threads {
            self.start_sampler(&disk)?;
        }
        Ok(Parts {
            lock: dir.lock()?,
            journal: dir
                .journal
                .get()
                .filter(|journal| journal.device() == disk.monitor.device())
                .cloned(),
            name: name.clone(),
            dir: log_dir,
            fs: Arc::clone(&self.fs),
            clock: Arc::clone(&self.clock),
            source: Arc::clone(&dir.source) as Arc<dyn SegmentSource>,
            files: Arc::clone(&self.files),
            buffers: Arc::clone(&self.buffers),
            indexes: Arc::clone(&self.indexes),
            helper: Arc::clone(&self.hub) as Arc<dyn crate::log::Helper>,
            gate: Arc::new(self.watch.gate(&disk)),
            record_max: self.options.record_max,
            gather: self.options.gather,
            direct: self.options.direct_writes,
            counts: Arc::clone(&self.counts),
            damage_stats: Arc::clone(&self.damage_stats),
            committing: Arc::clone(&dir.committing),
            compression: Arc::clone(&dir.layout.compression),
            recent: Arc::clone(&self.recent),
        })
    }

    /// Opens a log whose slot the caller holds. `failed` is what is in that.
    fn recover(
        &self,
        name: &LogName,
        failed: Option<&Log>,
        options: LogOptions,
    ) -> Result<Log, OpenError> {
        self.check_neighbours(name)?;
        let (dir, log_dir, parents, is_new) = self.find(name, &options)?;
        if let Some(log) = failed {
            if let Err(error) = log.shared().close(Stopped::Closed) {
                tracing::debug!(log = %name, %error, "a failed log was left as it is");
            }
            // The sync that failed may have been that of the spares' directory, and a rename out of it is durable
            // only with that: else a file that is shown now is gone after a power cut.
            let spares = dir.source.spares_dir();
            if !planted::is(Fault::ReopenedWithoutSpares) {
                self.fs.sync_dir(spares).disk("sync", spares)?;
            }
        }
        if dir.journal.get().is_some_and(|journal| journal.why_read_only().is_some()) {
            self.load_journal(dir)?;
        }
        let sync_names = || {
            sync_dirs(&*self.fs, (!is_new).then_some(log_dir.as_path()))?;
            dir.sync_parents(&*self.fs, &parents)
        };
        Shared::open(self.parts(name, dir, log_dir.clone())?, sync_names, options)
    }

    /// Closes the log in a slot that the caller holds.
    fn close_slot(&self, open: &mut Option<Log>) -> Result<(), DiskError> {
        let Some(log) = open else { return Ok(()) };
        let (was_healthy, end, summary) = (log.is_healthy(), log.tail(), self.summary(log));
        let closed = log.shared().close(Stopped::Closed);
        // The next opening must know of a failure.
        if was_healthy && closed.is_ok() && log.durable() >= end {
            self.note_closed(log.name(), summary);
            *open = None;
        }
        closed
    }

    /// Finds the log's directory, or makes it in the data directory that the options name. Says whether it has made it.
    fn find(
        &self,
        name: &LogName,
        options: &LogOptions,
    ) -> Result<(&DataDir, PathBuf, Vec<PathBuf>, bool), OpenError> {
        for dir in &self.dirs {
            if let Some((log_dir, parents)) = dir.log_dir(&*self.fs, name, false)? {
                return Ok((dir, log_dir, parents, false));
            }
        }
        if !options.create {
            return Err(OpenError::Missing(name.clone()));
        }
        let dir = self.dirs.get(options.data_dir).ok_or_else(|| OpenError::Setting {
            field: "data_dir",
            reason: format!("the node has {} data directories", self.dirs.len()),
        })?;
        let make_room = || options.use_reserve && dir.source.make_room(WriteClass::Acknowledge);
        loop {
            match dir.log_dir(&*self.fs, name, true) {
                Ok(Some((log_dir, parents))) => return Ok((dir, log_dir, parents, true)),
                Ok(None) => return Err(OpenError::Missing(name.clone())),
                Err(OpenError::Disk(error)) if error.is_no_space() && make_room() => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Node {
    /// Opens a node over one data directory with the machine's file system and clock. See [`NodeBuilder::open`].
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(dir: impl Into<PathBuf>, options: NodeOptions) -> Result<Self, OpenError> {
        Self::builder(dir).options(options).open()
    }

    /// A builder over one data directory.
    pub fn builder(dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder::new(dir.into())
    }

    /// Opens a log, recovering it if it is not open yet. A log that has failed, or that was opened for reading only as the disk
    /// took nothing then, is opened anew. Blocks on the disk.
    ///
    /// If it is open already, as after [`Node::open_all`], `small` and `refuse_cut` still apply. A small log stays so until it is closed.
    ///
    /// A log with damage is opened too: it can be read up to there, and takes no appends; see [`Log::stopped`] and [`Log::repair`].
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open_log(&self, name: &LogName, options: LogOptions) -> Result<Log, OpenError> {
        let log = self.inner.with_slot(name, |open| {
            // Looked at under the slot's lock, which closing takes too.
            self.inner.check_open()?;
            // It stays here until it is open again, so that a second try knows that there was a first.
            let failed = match &*open {
                Some(log) => match log.stopped() {
                    Some(Stopped::Failed(_) | Stopped::ReadOnly(_) | Stopped::Closed) => Some(log),
                    _ => return log.shared().apply(&options).map(|()| log.clone()),
                },
                None => None,
            };
            let log = self.inner.recover(name, failed, options)?;
            self.inner.forget_closed(name);
            *open = Some(log.clone());
            Ok(log)
        })?;
        // A counter of its own, so that the tickets of different logs share none.
        Ok(log.keeping(Arc::new(Arc::clone(&self.guard))))
    }

    /// Closes one log, if it is open: commits what is staged, writes a checkpoint, and frees its memory and descriptors. Its handles
    /// answer [`Stopped::Closed`] from then on. It can be opened again. Blocks on the disk.
    ///
    /// The node still frees its unused space under pressure, and applies [retention](Node::set_retention) to it.
    ///
    /// # Errors
    /// If the checkpoint failed. What was confirmed is durable all the same.
    pub fn close_log(&self, name: &LogName) -> Result<(), DiskError> {
        self.inner.with_slot(name, |open| self.inner.close_slot(open))
    }

    /// The names of all logs on disk, sorted.
    ///
    /// # Errors
    /// If a directory cannot be listed, or holds something that is no log.
    pub fn logs(&self) -> Result<Vec<LogName>, OpenError> {
        self.inner.list_logs(|level, look| self.each(level, look))
    }

    /// Opens every log on disk, recovering many at a time. One that cannot be opened does not keep the others.
    ///
    /// # Errors
    /// As [`Node::logs`].
    #[allow(clippy::type_complexity, reason = "a list of names and results")]
    pub fn open_all(&self) -> Result<Vec<(LogName, Result<Log, OpenError>)>, OpenError> {
        let names = self.logs()?;
        let mut opened = self.each(&names, |name| {
            let options = LogOptions { create: false, ..LogOptions::default() };
            (name.clone(), self.open_log(name, options))
        });
        opened.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(opened)
    }

    /// Deletes a log: when this returns, it is gone for good. Its files follow, by the worker or at the next start.
    ///
    /// # Errors
    /// [`OpenError::Missing`]; or of the rename or the syncs, and then it may be there after a restart.
    pub fn delete_log(&self, name: &LogName) -> Result<(), OpenError> {
        self.inner.with_slot(name, |open| {
            // Looked at under the slot's lock, which closing takes too.
            self.inner.check_open()?;
            let options = LogOptions { create: false, ..LogOptions::default() };
            let (dir, log_dir, parents, _) = self.inner.find(name, &options)?;
            dir.check_no_folder(&*self.inner.fs, name, &log_dir)?;
            self.inner.forget_closed(name);
            let mut reusable = Vec::new();
            if let Some(log) = open.take() {
                log.shared().close(Stopped::Deleted)?;
                reusable = log.shared().reusable_files();
            }
            let fs = &*self.inner.fs;
            let mut unique = [0; 8];
            fs.random(&mut unique).disk("generate a name in the trash for", &log_dir)?;
            let delete = |number: Option<u64>| {
                let number = number.unwrap_or(u64::from_le_bytes(unique));
                dir.delete(fs, &log_dir, &parents, number, &reusable)
            };
            let is_gone = || {
                fs.metadata(&log_dir)
                    .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
            };
            Ok(dir.journal().deleting(name, delete, is_gone)?)
        })
    }

    /// The gauges of all disks and of the memory as they are now: levels, what is left, thresholds, forecasts. Reads memory
    /// only.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        self.inner.watch.pressure()
    }

    /// A subscription to changes of level, from now on.
    #[must_use]
    pub fn pressure_changes(&self) -> PressureChanges {
        self.inner.watch.changes()
    }

    /// What an operator should know now: one item for each disk, and for the memory, that is at soft or above or cannot be
    /// watched. The node opens and clears them.
    #[must_use]
    pub fn attention(&self) -> Vec<Attention> {
        [self.inner.watch.board.items(), self.inner.watch.unwatched()].concat()
    }

    /// Descriptors held open for segment files.
    #[must_use]
    pub fn open_files(&self) -> usize {
        self.inner.files.open_count()
    }

    /// What the node holds and has done, in numbers. Reads memory only; looks at each open log.
    #[must_use]
    pub fn stats(&self) -> NodeStats {
        let logs = self.inner.open_logs();
        NodeStats {
            pools: self.inner.pool.stats(),
            admission: self.inner.watch.admission.stats(),
            commits: self.inner.counts.stats(),
            reserved_bytes: logs.iter().map(|log| log.shared().reserved_bytes()).sum(),
            pinned_bytes: logs.iter().map(|log| log.shared().pinned_bytes()).sum(),
            journal_bytes: self.inner.dirs.iter().map(|dir| dir.journal().held()).sum(),
            recent_bytes: self.inner.recent.bytes(),
            open_files: self.open_files(),
        }
    }

    /// A function that gives the memory in use as [`Node::pressure`] does. It takes no lock, and does not keep the node open.
    pub fn memory_used(&self) -> impl Fn() -> u64 + Send + Sync + use<> {
        let memory = Arc::clone(&self.inner.watch.memory);
        move || memory.used_now()
    }

    /// What the node has repaired and scrubbed. Reads memory only.
    #[must_use]
    pub fn damage_stats(&self) -> DamageStats {
        *self.inner.damage_stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The limits as they are now.
    #[must_use]
    pub fn limits(&self) -> Limits {
        self.inner.watch.limits()
    }

    /// Changes the limits, all of them at once. Levels follow at once; spares that are not allowed any more are deleted soon
    /// after.
    ///
    /// # Errors
    /// [`LimitsError`] names the field and what is allowed, the limit of memory that is read only at the start included;
    /// then nothing is changed.
    pub fn set_limits(&self, limits: Limits) -> Result<(), LimitsError> {
        limits.check()?;
        self.limits().changed_live(&limits)?;
        self.inner.watch.set_limits(limits);
        Ok(())
    }

    /// The reserve of a data directory, counted from 0; an empty one if there is no such directory. Reads memory only.
    #[must_use]
    pub fn reserve(&self, data_dir: usize) -> Reserve {
        self.inner.dirs.get(data_dir).map(|dir| dir.source.reserve()).unwrap_or_default()
    }

    /// Sets how many bytes a data directory reserves for a full disk, if that is more than [the limits](crate::PoolLimits) say. Ask for
    /// all that you must write before you can truncate, such as a snapshot of your state. Does nothing if there is no such directory.
    ///
    /// The files are made in the background, and count as used space. While the disk has no room for them, publishes get no new file.
    /// The size is not stored: see [`NodeBuilder::keep_reserve`].
    pub fn set_reserve(&self, data_dir: usize, bytes: u64) {
        if let Some(dir) = self.inner.dirs.get(data_dir) {
            dir.source.set_reserve(bytes);
        }
    }

    /// Deletes every spare that is not kept back, and gives their sizes in bytes. New ones follow as the settings allow: to
    /// have none, set the budget to nothing. Blocks on the disk.
    pub fn release_spares(&self) -> u64 {
        self.inner.pool.release()
    }

    /// Offers `take` each commit for which a [`Ticket`](crate::log::Ticket) is polled. An event loop can then sync between two of its turns,
    /// and saves the way to a committer and back. `take` is called from the poll and must not block. Only the first call counts.
    pub fn offer_commits(&self, take: impl Fn(crate::log::Commit) + Send + Sync + 'static) {
        let _ = self.inner.hub.taker.set(hub::Taker(Box::new(take)));
    }

    /// Does one thing that a thread would do; `false` if there was nothing asked for, and then a turn of the worker was
    /// taken. For nodes built without threads.
    pub fn step(&self) -> bool {
        self.inner.hub.timer.wake_due();
        match self.inner.hub.try_next() {
            Some(job) => job.run(),
            None if self.inner.watch.sample_what_is_due() => {}
            None if self.inner.pool.step() != Step::Idle => {}
            None => {
                self.inner.take_turn();
                return false;
            }
        }
        self.inner.take_overdue_turn();
        true
    }

    /// Closes clean: commits what is staged, gives every log a durable checkpoint, ends the threads. Releases the
    /// locks of the data directories. A log takes no more appends from the moment on at which its closing begins.
    ///
    /// # Errors
    /// The first log that could not be closed clean; what was confirmed is durable all the same.
    pub fn close(self) -> Result<(), DiskError> {
        self.inner.closed.store(true, Ordering::Release);
        let slots: Vec<Slot> = self.inner.slots().values().cloned().collect();
        let results = self.each(&slots, |slot| {
            // Held until the log is closed: who opens it meanwhile would recover a log that is still written.
            let mut open = slot.lock().unwrap_or_else(PoisonError::into_inner);
            open.take().map_or(Ok(()), |log| log.shared().close(Stopped::Closed))
        });
        self.guard.end();
        let journals = Vec::from_iter(self.inner.dirs.iter().map(|dir| dir.journal().close()));
        self.inner.pool.close();
        let emptied = self.inner.dirs.iter().map(|dir| {
            let emptied = dir.empty_trash(&*self.inner.fs);
            dir.unlock();
            emptied
        });
        let emptied: Vec<_> = emptied.collect();
        results.into_iter().chain(journals).chain(emptied).collect()
    }

    /// Calls `work` with each of `items`, many at a time where the node has threads; the results are in no order.
    fn each<T: Sync, R: Send>(&self, items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
        let next = AtomicUsize::new(0);
        let run = || {
            let mut results = Vec::new();
            while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                results.push(work(item));
            }
            results
        };
        let threads = self.inner.options.recovery_threads.min(items.len());
        if threads <= 1 || !self.inner.threads { run() } else { in_threads(threads, &run) }
    }
}

/// Runs `work` in so many threads and gathers what they give.
#[allow(clippy::disallowed_methods, reason = "the room that owns the threads")]
fn in_threads<T: Send>(threads: usize, work: &(impl Fn() -> Vec<T> + Sync)) -> Vec<T> {
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        running.into_iter().filter_map(|thread| thread.join().ok()).flatten().collect()
    })
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let dirs = Vec::from_iter(self.inner.dirs.iter().map(|dir| &dir.path));
        f.debug_struct("Node").field("dirs", &dirs).finish_non_exhaustive()
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.hub.end();
        self.open_logs().iter().for_each(|log| log.shared().abandon());
    }
}
