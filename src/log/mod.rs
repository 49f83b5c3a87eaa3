//! A log: stage, commit, read, truncate, heal.

mod ahead;
mod at;
mod atomic;
mod buffer;
mod checkpoint;
mod commit;
mod compress;
mod counts;
mod cut;
mod damaged;
mod fill;
mod follow;
mod gather;
mod heal;
mod index;
mod journal;
mod journal_upkeep;
mod journaled;
mod offer;
mod open;
mod place;
mod publish;
mod read;
mod recent;
mod repair;
mod replace;
mod reserve;
#[cfg(test)]
mod reserve_tests;
mod reserved;
mod retain;
mod scrub;
mod seek;
mod shrink;
mod skip;
mod stage;
mod state;
mod stored;
mod swap;
mod tail_block;
mod ticket;
mod truncate;
mod usage;

pub use atomic::AtomicCommit;
pub(crate) use buffer::BufferPool;
pub(crate) use compress::Compression;
pub(crate) use counts::CommitCounts;
pub use counts::CommitStats;
pub(crate) use fill::Committing;
pub(crate) use index::Indexes;
pub(crate) use journal::{Journal, Sharing};
pub use offer::Commit;
pub(crate) use open::{MakeDir, Parts};
pub use read::Reader;
pub(crate) use recent::RecentBudget;
pub use repair::{DamageStats, DamagedRecord, Replacement};
pub use retain::Retention;
pub(crate) use scrub::Checked;
pub use ticket::{Dependency, Ticket};

use crate::clock::Clock;
use crate::error::{AppendError, ReadError, Stopped, TruncateError};
use crate::format::name::LogName;
use crate::fs::FileSystem;
use crate::permit::{Decision, Gate, Permit};
use crate::recovery::RecoveryReport;
use crate::segment::{Files, Found, SegmentSource};
use crate::signal::Signal;
use crate::types::{Offset, SizeClass, WriteClass};
use place::Ladder;
use recent::Recent;
use stage::Terms;
use state::{State, Status};
use std::fmt::Debug;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

/// A record to append: borrowed, copied once, into the staging buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// Headers: opaque to the log, at most 65,535 bytes; [`crate::headers`] is the usual encoding.
    pub headers: &'a [u8],
    /// The payload; may be empty.
    pub payload: &'a [u8],
}

impl<'a> NewRecord<'a> {
    /// A record without headers.
    #[must_use]
    pub const fn new(payload: &'a [u8]) -> Self {
        Self { headers: &[], payload }
    }
}

/// A record as read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its offset.
    pub offset: Offset,
    /// When it was appended, by the wall clock, Unix milliseconds.
    pub millis: u64,
    /// Its headers.
    pub headers: Vec<u8>,
    /// Its payload.
    pub payload: Vec<u8>,
}

impl From<&Found<'_>> for Record {
    fn from(found: &Found<'_>) -> Self {
        let (offset, millis) = (found.offset, found.header.millis);
        Self { offset, millis, headers: found.headers.to_vec(), payload: found.payload.to_vec() }
    }
}

/// Where a confirmed batch is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub first: Offset,
    /// How many records it has.
    pub count: u64,
}

/// What a truncation did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncated {
    /// The log's head now: the first offset that it holds, at or before the one asked for, since only whole segments go.
    pub head: Offset,
    /// How many segment files were freed.
    pub segments_freed: u64,
    /// The space that came back. It leaves out a file that a reader is still in: see [`NodeStats::pinned_bytes`](crate::NodeStats::pinned_bytes).
    pub bytes_freed: u64,
}

/// The sizes of a log, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogBytes {
    /// What its records take as they are stored, headers and padding included.
    pub held: u64,
    /// The sizes of its files.
    pub on_disk: u64,
}

/// One of a log's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentView {
    /// Offset of its first record.
    pub base: Offset,
    /// Its size class.
    pub class: SizeClass,
    /// Its file's size in bytes. A sealed file may have been shortened to its records.
    pub capacity: u64,
}

/// How a log is opened.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LogOptions {
    /// Make the log if there is none.
    pub create: bool,
    /// Stop at small segments; for logs of metadata and acknowledgements.
    pub small: bool,
    /// Compress its records where that gains; true by default. Readers get what was appended either way.
    pub compress: bool,
    /// Which of the node's data directories a new log is made in, from 0.
    pub data_dir: usize,
    /// Fail with [`OpenError::Cut`](crate::error::OpenError::Cut) if the newest file is shorter than it was made. Otherwise the log
    /// goes on behind what is left, unless that shows a loss. For a replica, which must not deny what it has confirmed.
    pub refuse_cut: bool,
    /// If a full disk has no space for a new log's directory, delete reserved files to make some. For a log that takes acknowledgements.
    pub use_reserve: bool,
    /// The records before this offset are known to have been durable. A damaged one among them is then reported, even if it is in the last
    /// batch before a crash. It does not apply to a log that is open already.
    pub known_end: Offset,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            create: true,
            small: false,
            compress: true,
            data_dir: 0,
            refuse_cut: false,
            use_reserve: false,
            known_end: Offset::ZERO,
        }
    }
}

/// Who does for a log what must not block its callers: the node.
pub(crate) trait Helper: Debug + Send + Sync {
    /// Calls [`Shared::commit_staged`] soon. Says whether a thread is there that has nothing else to do.
    fn commit(&self, log: Arc<Shared>) -> bool;

    /// Gives a commit to the program, if that wants them. Called without a lock.
    fn offer(&self, commit: Commit);

    /// Whether a thread would take a commit at once. Advice.
    fn has_idle_committer(&self) -> bool;

    /// Whether commits wait for a thread. Advice.
    fn commits_wait(&self) -> bool;

    /// Wakes a task when the clock shows `at`.
    fn wake_at(&self, at: Duration, waker: &std::task::Waker);
    /// Calls [`Shared::prepare`] soon.
    fn prepare(&self, log: Arc<Shared>);

    /// Calls [`Shared::write_out_scheduled`] when no commit waits.
    fn write_out(&self, log: Arc<Shared>);

    /// Calls [`Journal::keep_up`] soon.
    fn keep_up_journal(&self, journal: Arc<Journal>);

    /// Lets the worker look at a log in its next turn. Called under the log's lock.
    fn look_after(&self, log: &LogName);

    /// Of the bytes that a device lacks, those that unused space in the node's logs will not bring. 0 until that is counted.
    fn missing_on(&self, device: u64, lacking: u64) -> u64;
}

/// What all handles of one log share. Lock order: `pausing`, `rolling` or `truncating`, `state`; no I/O under `state`.
pub(crate) struct Shared {
    name: LogName,
    dir: PathBuf,
    fs: Arc<dyn FileSystem>,
    clock: Arc<dyn Clock>,
    source: Arc<dyn SegmentSource>,
    files: Arc<Files>,
    buffers: Arc<BufferPool>,
    indexes: Arc<Indexes>,
    helper: Arc<dyn Helper>,
    sizes: crate::format::layout::ClassSizes,
    is_small: AtomicBool,
    compresses: AtomicBool,
    compression: Arc<Compression>,
    record_max: u64,
    /// What [`LogOptions::refuse_cut`] would have said when it was opened.
    shortened: Option<Box<crate::error::OpenError>>,
    /// The device that it is on (`st_dev`), which permits must be for.
    device: u64,
    gather_enabled: bool,
    /// Commits go past the page cache where the file system can.
    direct: AtomicBool,
    counts: Arc<CommitCounts>,
    damage_stats: Arc<Mutex<DamageStats>>,
    committing: Arc<Committing>,
    recent: Recent,
    /// That of its data directory, unless the log is on another device or `is_journal`.
    journal: Option<Arc<Journal>>,
    is_journal: bool,
    /// Makes its directory, if that is left until its first file.
    make_dir: Mutex<Option<MakeDir>>,
    state: Mutex<State>,
    /// Held by calls that may hold appends back.
    pausing: Mutex<()>,
    /// Held while files are taken, so that two batches do not take twice as many.
    rolling: Mutex<()>,
    /// Held while segments are given up, which goes in order.
    truncating: Mutex<()>,
    /// For tickets of even and of odd chunks: a commit wakes those that it confirmed, and one of the others.
    committed: [Signal; 2],
    /// The durable end, for who has not got the lock.
    durable_seen: AtomicU64,
    /// It was said that truncated files cannot be given up.
    pub(crate) told_retired: AtomicBool,
    /// See [`Shared::rest`]. It changes under the lock of `state`.
    is_at_rest: AtomicBool,
    room: Condvar,
    readable: Condvar,
}

impl Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let durable = self.durable_seen.load(Ordering::Acquire);
        f.debug_struct("Log")
            .field("name", &self.name.as_str())
            .field("durable", &durable)
            .finish_non_exhaustive()
    }
}

impl Shared {
    fn ladder(&self) -> Ladder {
        Ladder { sizes: self.sizes, small: self.is_small.load(Ordering::Relaxed) }
    }

    /// The lock is never held over I/O or a callback, so a panic under it is a bug in pure code; going on with what it
    /// left is safe, as every commit is checked against the durable end.
    fn lock(&self) -> MutexGuard<'_, State> {
        let state = self.peek();
        // Any change may give the worker something to do.
        if self.is_at_rest.load(Ordering::Relaxed) {
            self.is_at_rest.store(false, Ordering::Relaxed);
            self.helper.look_after(&self.name);
        }
        state
    }

    /// The lock for a caller that changes nothing, and so lets the log rest.
    fn peek(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets the worker pass the log over until it is used again, if time alone can bring no work. Says whether that is so.
    pub(crate) fn rest(&self) -> bool {
        let state = self.lock();
        let is_free =
            matches!(state.status, Status::Open) && !state.leader && state.chunks.is_empty();
        let has_work = Self::checkpoint_due(&state).is_some()
            || !(state.reserved.is_empty() && state.retired.is_empty())
            || state.prepare_scheduled
            || self.has_excess(&state)
            || self.emptied(&state, Duration::ZERO).is_some();
        let rests = is_free && !has_work;
        self.is_at_rest.store(rests, Ordering::Relaxed);
        rests
    }

    fn wait<'a>(on: &Condvar, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        on.wait(state).unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn has_stopped(&self) -> bool {
        matches!(self.peek().status, Status::Stopped(_))
    }

    /// Bytes of files that it has taken and not begun.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        let state = self.peek();
        let chunks = state.chunks.iter().filter_map(|chunk| chunk.spare.as_ref());
        state.reserved.iter().chain(&state.opening).chain(chunks).map(|spare| spare.capacity).sum()
    }

    /// Says whether a committer comes at once. None while somebody leads, who sees to what is left: it would find nothing to
    /// do and wake all that is polled, which would ask for one again, for as long as a sync takes.
    fn schedule_commit(self: &Arc<Self>, state: &mut State) -> bool {
        Self::claim_commit(state) && self.helper.commit(Arc::clone(self))
    }

    /// Whether the caller has to see to a commit.
    fn claim_commit(state: &mut State) -> bool {
        let is_needed = !state.leader && !state.commit_scheduled && !state.chunks.is_empty();
        state.commit_scheduled |= is_needed;
        is_needed
    }

    fn schedule_prepare(self: &Arc<Self>, state: &mut State) {
        if !state.prepare_scheduled {
            state.prepare_scheduled = true;
            self.helper.prepare(Arc::clone(self));
        }
    }
}

/// Keeps the node's threads running.
type Guard = Option<Arc<dyn std::any::Any + Send + Sync>>;

/// A sequence of records. Cheap to clone; all clones are the same log. It keeps working after its [`Node`](crate::Node) is dropped.
///
/// ```
/// use plimsoll::{LogOptions, NewRecord, Node, NodeOptions, Offset, WriteClass};
///
/// # let dir = tempfile::tempdir()?;
/// let log = Node::open(dir.path(), NodeOptions::default())?.open_log(&"orders".parse()?, LogOptions::default())?;
/// log.publish(WriteClass::Publish, &[NewRecord::new(b"kept"), NewRecord::new(b"dropped")])?;
/// log.truncate_from(Offset(1))?;
/// assert_eq!(log.last()?.unwrap().payload, b"kept");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    gate: Arc<dyn Gate>,
    report: Arc<RecoveryReport>,
    guard: Guard,
}

impl Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.shared.fmt(f)
    }
}

impl Log {
    pub(crate) fn keeping(self, guard: Arc<dyn std::any::Any + Send + Sync>) -> Self {
        Self { guard: Some(guard), ..self }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &LogName {
        &self.shared.name
    }

    /// Stages a batch and gives a ticket for it. The batch is contiguous; after a crash a prefix of it may be what
    /// survives.
    ///
    /// Blocks while more than 2 MiB are staged, and leads a commit then if nobody else does; and where a new file is
    /// needed, until it is made.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written.
    pub fn append(&self, permit: Permit, records: &[NewRecord<'_>]) -> Result<Ticket, AppendError> {
        self.counted(self.shared.append(permit, records, Terms::default()))
    }

    /// Refusals are admission's to count, also those of files.
    fn counted(&self, result: Result<Ticket, AppendError>) -> Result<Ticket, AppendError> {
        if let Err(AppendError::Limited(limited)) = &result {
            self.gate.refused(limited);
        }
        result.map(|ticket| ticket.keeping(self.guard.clone()))
    }

    /// As [`Log::append`], but never blocks on the disk or on another commit: gives [`AppendError::Busy`] instead, and
    /// has the node do what is missing.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written.
    pub fn try_append(
        &self,
        permit: &Permit,
        records: &[NewRecord<'_>],
    ) -> Result<Ticket, AppendError> {
        self.counted(self.shared.try_append(permit, records, None, None))
    }

    /// As [`Log::append`], for a task that must not block: ready when the batch is staged. Await the ticket for the
    /// confirmation.
    pub fn append_async<'a>(
        &self,
        permit: Permit,
        records: &'a [NewRecord<'a>],
    ) -> AppendFuture<'a> {
        AppendFuture { log: self.clone(), permit, records, first: None, seen: None }
    }

    /// Asks for the right to append `bytes` of headers and payloads, for [`Log::append`] and its like. Never blocks: the
    /// caller waits out a delay. [`Log::publish`] and [`Log::publish_async`] do that for you.
    pub fn admit(&self, class: WriteClass, bytes: u64) -> Decision {
        self.gate.decide(class, bytes)
    }

    /// A reader that begins at `offset`, which may be the durable end.
    ///
    /// # Errors
    /// [`ReadError::Gone`] with the next offset that is there; [`ReadError::Beyond`]; closed or deleted.
    pub fn read_from(&self, offset: Offset) -> Result<Reader, ReadError> {
        self.shared.reader(offset)
    }

    /// Frees the segments that hold only records before `offset`. Needs no append and no new file. The space of a file that a
    /// reader is in comes back when the reader has left it. A log that is open for reading only, see [`Stopped::ReadOnly`], frees
    /// none until it is opened anew.
    ///
    /// The last segment stays, unless the log goes on in the journal: see [`Log::saves_write_by_truncating`].
    ///
    /// It does not erase: records stay readable in spare files until those are overwritten.
    ///
    /// # Errors
    /// [`TruncateError`].
    pub fn truncate_before(&self, offset: Offset) -> Result<Truncated, TruncateError> {
        self.shared.truncate_before(offset)
    }

    /// The first offset that the log holds.
    #[must_use]
    pub fn head(&self) -> Offset {
        self.shared.peek().head()
    }

    /// The offset that the next record will have if nothing fails before it.
    #[must_use]
    pub fn tail(&self) -> Offset {
        let mut state = self.shared.lock();
        self.shared.forget_failed(&mut state);
        state.tail()
    }

    /// Below this offset all is durable and can be read.
    #[must_use]
    pub fn durable(&self) -> Offset {
        self.shared.peek().confirmed()
    }

    /// Its sizes. The held bytes of segments that were sealed before the log was opened count as full files.
    #[must_use]
    pub fn bytes(&self) -> LogBytes {
        let state = self.shared.peek();
        LogBytes {
            held: state.held() + state.journaled.bytes,
            on_disk: state.segments.iter().map(|segment| segment.len()).sum(),
        }
    }

    /// Bytes that it can still take without a new file. Under disk pressure the node may free them.
    #[must_use]
    pub fn room(&self) -> u64 {
        let state = self.shared.lock();
        state.space_left().map_or(0, |(_, left)| left.saturating_sub(state.unstaged_bytes()))
    }

    /// Its segments, oldest first.
    #[must_use]
    pub fn segments(&self) -> Vec<SegmentView> {
        let state = self.shared.peek();
        let view = |segment: &Arc<state::Segment>| SegmentView {
            base: segment.base,
            class: segment.class,
            capacity: segment.len(),
        };
        state.segments.iter().map(view).collect()
    }

    /// The newest file that was removed behind the log's back, and the next file's base, if there is one. Reads may not notice: they
    /// work for as long as the file stays open. Blocks.
    #[must_use]
    pub fn missing_file(&self) -> Option<(PathBuf, Option<Offset>)> {
        let segments = self.shared.lock().segments.clone();
        let missing = segments.into_iter().rev().find(|of| {
            of.committed.load(std::sync::atomic::Ordering::Acquire)
                && (self.shared.fs.metadata(&of.path))
                    .is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
        })?;
        // The log itself may have given it up meanwhile.
        let state = self.shared.lock();
        let at = state.segments.iter().position(|of| Arc::ptr_eq(of, &missing))?;
        matches!(state.status, Status::Open)
            .then(|| (missing.path.clone(), state.segments.get(at + 1).map(|next| next.base)))
    }

    /// What recovery saw and did when the log was opened.
    #[must_use]
    pub fn recovery_report(&self) -> &RecoveryReport {
        &self.report
    }

    /// Whether the log is neither stopped nor healing. Otherwise records with an unknown outcome may appear behind its durable end when
    /// it is next opened.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        let mut state = self.shared.lock();
        self.shared.forget_failed(&mut state);
        matches!(state.status, Status::Open) && !state.journaled.is_in_doubt
    }

    /// Says that an [`AtomicCommit`] is likely to depend on the next appends. They then go to the journal if they can.
    pub fn expect_dependent_commit(&self) {
        self.shared.journal.iter().for_each(|journal| journal.prefer());
    }

    /// Why the log takes no appends; `None` while it does.
    #[must_use]
    pub fn stopped(&self) -> Option<Stopped> {
        let state = self.shared.lock();
        match &state.status {
            Status::Stopped(why) => Some(why.clone()),
            _ => state.closing.clone(),
        }
    }
}

/// See [`Log::append_async`].
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct AppendFuture<'a> {
    log: Log,
    permit: Permit,
    records: &'a [NewRecord<'a>],
    first: Option<Offset>,
    /// How often the node had prepared when this last had to wait.
    seen: Option<u64>,
}

impl Future for AppendFuture<'_> {
    type Output = Result<Ticket, AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { log, permit, records, first, seen } = &mut *self;
        let prepared = log.shared.check_prepared(seen, permit.class());
        let waker = Some(context.waker());
        match prepared.and_then(|()| log.shared.try_append(permit, records, *first, waker)) {
            Err(AppendError::Busy) => Poll::Pending,
            other => Poll::Ready(log.counted(other)),
        }
    }
}
