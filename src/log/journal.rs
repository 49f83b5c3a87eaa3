//! The journal of a data directory: one log through which the small commits of all others can share a sync.
//!
//! A record in the journal is durable and has its final offset. It stays in its log's memory until it is written to the log's own file,
//! many at a time. Here is what all logs share; `journaled` has one log's side, and `journal_upkeep` frees the space again.

use super::journaled::{Journaled, WRITE_OUT};
use super::stage::{Batch, Caller, Need, Terms};
use super::state::{State, Status};
use super::ticket::Dependency;
use super::{Appended, NewRecord, Shared, Ticket};
use crate::error::{AppendError, DiskError};
use crate::format::WINDOW;
use crate::format::journal::{Entry, Kind, Label, OVERHEAD_MAX, Tag};
use crate::format::record::record_len;
use crate::permit::Permit;
use crate::recovery::journal::{JournalRecord, Position};
use crate::types::{LogName, Offset, WriteClass};
use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// Logs share the journal from this score on, until it is 0 again. A log that begins to wait for the disk scores [`OVERLAP`] if two
/// others wait too, and loses one otherwise.
const SHARES_FROM: u32 = 32;
const SCORE_MAX: u32 = 256;
const OVERLAP: u32 = 4;

/// The largest ordinary append that goes to the journal, in bytes and in records.
const APPEND_MAX: (u64, usize) = (128 << 10, 1024);

/// Small records share blocks of memory of this size.
const BLOCK: usize = 64 << 10;

/// A list with an item for each log or record of a commit.
pub(super) type Few<T> = SmallVec<[T; 2]>;

/// When ordinary appends use the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sharing {
    Never,
    /// While several logs wait for the disk at the same time.
    WhenBusy,
    /// For tests.
    Always,
}

/// A log of which the journal has entries.
#[derive(Debug)]
pub(super) enum Member {
    Open(Weak<Shared>),
    Closed(Box<Journaled>),
}

#[derive(Debug, Default)]
pub(super) struct Members {
    pub(super) logs: BTreeMap<LogName, Member>,
    /// Of each deleted log, its number in the trash and that of its newest entry.
    pub(super) deleted: BTreeMap<u64, u64>,
    /// Entries from here on are needed if a deletion that has failed is undone by a power cut.
    pub(super) kept_from: Option<Position>,
}

/// The part of a log's state that only the journal's own log uses.
#[derive(Debug, Default)]
pub(super) struct Entries {
    /// For each staged append: where it ends in the journal, its log, and where it ends there.
    pub(super) appends: VecDeque<(Offset, Weak<Shared>, Offset)>,
    /// The encoded label of the last entry; empty if that is not known.
    pub(super) last_label: Vec<u8>,
    /// Buffers for the headers and the label of the next entries, kept to save allocations.
    pub(super) buffers: (Vec<u8>, Vec<u8>),
    /// The number of the entry at offset 0. Offsets begin again when the journal is cleared, and numbers do not.
    pub(super) first_number: u64,
    /// Behind all entries that were ever staged.
    pub(super) end: Position,
    /// The logs' files hold what all earlier entries say.
    pub(super) needed_from: Position,
}

impl Entries {
    /// The bytes of entries that may still be needed.
    pub(super) const fn held(&self) -> u64 {
        self.end.bytes - self.needed_from.bytes
    }
}

/// See the module. Lock order: `upkeep`, the states of logs by their names, the state of `log`, `members`.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(super) log: Arc<Shared>,
    pub(super) sharing: Sharing,
    /// The most bytes of needed entries for ordinary appends. Atomic commits may go to twice that.
    pub(super) budget: u64,
    /// A log that had no append for so long writes its records out.
    pub(super) idle: Duration,
    pub(super) members: Mutex<Members>,
    pub(super) upkeep: Mutex<()>,
    /// What was last written to [`END_FILE`](crate::format::journal::END_FILE).
    pub(super) noted_end: AtomicU64,
    /// The unused part of the newest block.
    block: Mutex<BytesMut>,
    score: AtomicU32,
    is_shared: AtomicBool,
    /// It is healthy and within its budget, on a disk at level ok.
    pub(super) has_room: AtomicBool,
    /// Its oldest entries cannot be written to their log now.
    pub(super) is_stuck: AtomicBool,
    pub(super) is_upkeep_asked: AtomicBool,
    /// Logs that wait for a thread to write them out, or have one.
    pub(super) writing_out: AtomicUsize,
    /// Each log with records that are not confirmed holds one.
    busy: Arc<()>,
    /// So does each log whose records have no file yet, and the disk has room for so many of them.
    pub(super) without_file: Arc<()>,
    pub(super) without_file_max: AtomicU64,
}

/// What an append adds to one log.
#[derive(Debug)]
pub(super) struct Part<'a> {
    pub(super) log: &'a Arc<Shared>,
    pub(super) batch: &'a Batch<'a>,
    /// Its place among the parts, as the caller gave them.
    pub(super) nth: usize,
    /// Where its records are, once they are staged.
    pub(super) appended: Appended,
}

impl<'a> Part<'a> {
    pub(super) fn new(log: &'a Arc<Shared>, batch: &'a Batch<'a>) -> Self {
        let appended = Appended { first: Offset::ZERO, count: batch.records.len() as u64 };
        Self { log, batch, nth: 0, appended }
    }
}

/// An entry that is about to be staged.
pub(super) struct NewEntry<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'a LogName,
    pub(super) tag: Tag,
    pub(super) offset: Offset,
    pub(super) record: JournalRecord,
    /// Whether its log is known to compress.
    pub(super) compresses: bool,
}

impl<'a> NewEntry<'a> {
    /// An entry without a record. It is written twice, so that damage to the journal's last entry does not undo it.
    pub(super) fn marks(kind: Kind, name: &'a LogName, tag: Tag, offset: Offset) -> [Self; 2] {
        let record = JournalRecord::lost(Position::default());
        [record.clone(), record].map(|record| Self {
            kind,
            name,
            tag,
            offset,
            record,
            compresses: false,
        })
    }
}

/// Why an append is not in the journal.
enum Refusal {
    /// It would be refused on its way to the log's file too.
    Log(AppendError),
    Journal(AppendError),
}

impl From<AppendError> for Refusal {
    fn from(error: AppendError) -> Self {
        Self::Log(error)
    }
}

impl Refusal {
    fn of_journal(error: AppendError) -> Self {
        match error {
            AppendError::Busy | AppendError::Permit(_) => Self::Log(error),
            _ => Self::Journal(error),
        }
    }

    fn into_error(self) -> AppendError {
        let (Self::Log(error) | Self::Journal(error)) = self;
        error
    }
}

impl Journal {
    /// `memory` is the most bytes of records that may wait for their logs' files.
    pub(crate) fn new(log: Arc<Shared>, sharing: Sharing, memory: u64, idle: Duration) -> Self {
        Self {
            budget: memory.min(4 * log.sizes.small),
            log,
            sharing,
            idle,
            members: Mutex::default(),
            upkeep: Mutex::default(),
            noted_end: AtomicU64::new(0),
            block: Mutex::default(),
            score: AtomicU32::new(0),
            is_shared: AtomicBool::new(sharing == Sharing::Always),
            has_room: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            is_upkeep_asked: AtomicBool::new(false),
            writing_out: AtomicUsize::new(0),
            busy: Arc::default(),
            without_file: Arc::default(),
            without_file_max: AtomicU64::new(0),
        }
    }

    pub(super) fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The bytes of entries whose records the logs' files may still lack.
    pub(crate) fn held(&self) -> u64 {
        self.log.peek().entries.held()
    }

    /// Copies a record's headers and payload. They stay long, and are freed by another thread. An allocation for each would scatter
    /// the appender's own allocations over memory that has left the processor's cache.
    pub(super) fn keep(&self, &NewRecord { headers, payload }: &NewRecord<'_>) -> Bytes {
        let len = headers.len() + payload.len();
        if len > BLOCK / 8 {
            return [headers, payload].concat().into();
        }
        let mut block = self.block.lock().unwrap_or_else(PoisonError::into_inner);
        if block.capacity() < len {
            *block = BytesMut::with_capacity(BLOCK);
        }
        block.extend_from_slice(headers);
        block.extend_from_slice(payload);
        block.split().freeze()
    }

    /// Whether the disk has ample room for the first file of one more log that has none yet.
    pub(super) fn has_room_for_a_file(&self) -> bool {
        Arc::strong_count(&self.without_file) as u64 <= self.without_file_max.load(Relaxed)
    }

    /// A log writes its records out when it has more bytes of them than this.
    pub(super) fn write_out_from(&self, log: &State) -> u64 {
        log.space_left().map_or(WRITE_OUT, |(_, left)| left).min(WRITE_OUT).min(self.budget / 4)
    }

    /// A log begins to wait for the disk. It holds the result until all its records are confirmed.
    pub(super) fn begin_waiting(&self) -> Arc<()> {
        let others = Arc::strong_count(&self.busy) - 1;
        let score = self.score.load(Relaxed);
        self.set_score(if others >= 2 { score + OVERLAP } else { score.saturating_sub(1) });
        Arc::clone(&self.busy)
    }

    /// Threads may overwrite each other's scores, which only delays the change.
    fn set_score(&self, score: u32) {
        let score = score.min(SCORE_MAX);
        if self.sharing == Sharing::WhenBusy && score != self.score.load(Relaxed) {
            self.score.store(score, Relaxed);
            if score == 0 || score >= SHARES_FROM {
                self.is_shared.store(score > 0, Relaxed);
            }
        }
    }

    /// Lets the next few hundred small commits use it, even if no other log is busy.
    pub(super) fn prefer(&self) {
        self.set_score(SCORE_MAX);
    }

    /// Whether ordinary appends go to it now, if they are small.
    pub(super) fn is_in_use(&self) -> bool {
        self.is_shared.load(Relaxed) && self.has_room.load(Relaxed)
    }

    pub(super) fn fits(&self, batch: &Batch<'_>) -> bool {
        batch.total <= APPEND_MAX.0.min(self.log.ladder().room_max() - OVERHEAD_MAX)
            && batch.records.len() <= APPEND_MAX.1
    }

    /// Stages an ordinary append. `None` if it has to go to its log's file after all.
    pub(super) fn append(
        self: &Arc<Self>,
        part: Part<'_>,
        permit: &Permit,
        caller: Caller<'_>,
    ) -> Result<Option<Ticket>, AppendError> {
        let mut parts = [part];
        match self.commit(&mut parts, None, permit, caller) {
            Ok(staged) => Ok(Some(Ticket::new(staged, parts[0].appended))),
            Err(Refusal::Log(error)) => Err(error),
            Err(Refusal::Journal(error)) => {
                tracing::debug!(%error, "appends go to their logs' own files for now");
                self.has_room.store(false, Relaxed);
                Ok(None)
            }
        }
    }

    /// Stages an atomic commit. Its parts are sorted by the names of their logs.
    pub(super) fn append_atomic(
        self: &Arc<Self>,
        parts: &mut [Part<'_>],
        after: &[Dependency],
        permit: &Permit,
        caller: Caller<'_>,
    ) -> Result<Dependency, AppendError> {
        // Otherwise each commit would wait for the ordinary appends before it.
        self.prefer();
        self.commit(parts, Some(after), permit, caller).map_err(Refusal::into_error)
    }

    /// Stages all parts as one commit, when their logs and the journal are ready. Only an atomic one has `after`.
    fn commit(
        self: &Arc<Self>,
        parts: &mut [Part<'_>],
        after: Option<&[Dependency]>,
        permit: &Permit,
        caller: Caller<'_>,
    ) -> Result<Dependency, Refusal> {
        // An ordinary append has its own file to go to, so it takes nothing from the reserve for the journal.
        let class = if after.is_some() { permit.class() } else { WriteClass::Publish };
        let mut has_waited = false;
        'again: loop {
            if std::mem::replace(&mut has_waited, true) {
                permit.check_age(self.log.clock.elapsed()).map_err(AppendError::from)?;
            }
            for earlier in
                after.unwrap_or_default().iter().filter(|earlier| !earlier.is_in(&self.log))
            {
                earlier.wait(caller)?;
            }
            let mut states = Few::from_iter(parts.iter().map(|part| part.log.lock()));
            for (at, Part { log, batch, .. }) in parts.iter().enumerate() {
                let need = log.need_for_journal(&mut states[at], batch, permit.class())?;
                if !matches!(need, Need::Nothing) {
                    let state = states.swap_remove(at);
                    drop(states);
                    drop(log.wait_for(state, need, permit.class(), caller)?);
                    continue 'again;
                }
            }
            let mut entries =
                Few::with_capacity(parts.iter().map(|part| part.batch.records.len()).sum());
            for (part, state) in parts.iter_mut().zip(&mut states) {
                part.appended.first = state.tail();
                part.log.new_entries(state, part.batch, &mut entries)?;
            }
            let mut journal = self.log.lock();
            // A failure needs this lock, so what has not failed by now shares the fate of this commit.
            if states.iter().any(|state| state.journaled.has_failed()) {
                continue;
            }
            if after.unwrap_or_default().iter().any(Dependency::has_failed) {
                return Err(AppendError::DependencyFailed.into());
            }
            if after.is_some() && journal.entries.held() >= 2 * self.budget {
                drop((journal, states));
                self.make_room(caller)?;
                continue;
            }
            let staged = self.stage(&mut journal, &mut entries, class, Some(permit));
            let staged = match staged.map_err(Refusal::of_journal)? {
                Ok(staged) => staged,
                Err(need) => {
                    drop(states);
                    let is_worker_needed = matches!(need, Need::File(_) | Need::Tail | Need::Heal);
                    let failed = journal
                        .prepare_error
                        .clone()
                        .filter(|_| after.is_none() && is_worker_needed);
                    failed.map_or(Ok(()), |(_, error)| Err(Refusal::Journal(error)))?;
                    drop(
                        self.log
                            .wait_for(journal, need, class, caller)
                            .map_err(Refusal::of_journal)?,
                    );
                    continue;
                }
            };
            if let Caller::Blocks = caller {
                let State { gather, sync_time, .. } = &mut *journal;
                gather.came_back(*sync_time, || self.log.clock.elapsed());
            }
            for Part { log, appended, .. } in parts.iter() {
                let end = appended.first.plus(appended.count);
                journal.entries.appends.push_back((staged.end(), Arc::downgrade(log), end));
            }
            // The upkeep looks under this lock for what is staged, and then for the members.
            let mut records = entries.into_iter().map(|entry| entry.record);
            for (part, state) in parts.iter().zip(&mut states) {
                let records = records.by_ref().take(part.batch.records.len());
                part.log.add_journaled(state, records, &staged, permit.class());
            }
            drop(journal);
            return Ok(staged);
        }
    }

    /// Stages entries as one commit and sets their positions, or says what the journal's log needs first.
    pub(super) fn stage(
        self: &Arc<Self>,
        journal: &mut State,
        entries: &mut [NewEntry<'_>],
        class: WriteClass,
        permit: Option<&Permit>,
    ) -> Result<Result<Dependency, Need>, AppendError> {
        let Entries { first_number, end, needed_from, .. } = journal.entries;
        let mut at = Position { number: first_number + journal.next.0, bytes: end.bytes };
        let (mut headers, mut last_label) = std::mem::take(&mut journal.entries.buffers);
        last_label.clone_from(&journal.entries.last_label);
        let (mut ends, count) = (Few::with_capacity(entries.len()), entries.len());
        for (nth, NewEntry { kind, name, tag, offset, record, .. }) in
            entries.iter_mut().enumerate()
        {
            let (continues, is_continued) = (nth > 0, nth + 1 < count);
            let label = Label {
                kind: *kind,
                continues,
                is_continued,
                offset: *offset,
                tag: *tag,
                name: name.as_str(),
            };
            let needed =
                u32::try_from(at.number.saturating_sub(needed_from.number)).unwrap_or(u32::MAX);
            let start = headers.len();
            Entry::encode_headers(
                &mut headers,
                (needed, record.headers_len),
                &label,
                &mut last_label,
            );
            ends.push(start..headers.len());
            record.at = at;
            at.number += 1;
            at.bytes += record_len(headers.len() - start, record.bytes().len());
        }
        let records = entries.iter().zip(ends);
        let records = records.map(|(entry, range)| NewRecord {
            headers: &headers[range],
            payload: entry.record.bytes(),
        });
        let (records, millis) = (
            Few::from_iter(records),
            Few::from_iter(entries.iter().map(|entry| entry.record.millis)),
        );
        let terms = Terms { first: None, millis: &millis };
        let mut batch = Batch::check(&records, terms, self.log.ladder().room_max())?;
        batch.stays_plain = !entries.iter().all(|entry| entry.compresses);
        if batch.total > WINDOW {
            return Err(AppendError::BatchTooLarge { len: batch.total, max: WINDOW });
        }
        match self.log.need_for_file(journal, &batch, class)? {
            Need::Nothing => {}
            need => return Ok(Err(need)),
        }
        let staged = self.log.stage(journal, &batch, class, permit)?;
        drop(records);
        headers.clear();
        headers.shrink_to(BLOCK);
        std::mem::swap(&mut journal.entries.last_label, &mut last_label);
        journal.entries.buffers = (headers, last_label);
        journal.last_append = self.log.clock.elapsed();
        journal.entries.end = Position { number: at.number.max(end.number), ..at };
        if journal.entries.held() >= self.budget {
            self.has_room.store(false, Relaxed);
        }
        let step = if self.has_room.load(Relaxed) { self.budget / 8 } else { self.log.sizes.tiny };
        if at.bytes / step > end.bytes / step {
            self.ask_for_upkeep();
        }
        Ok(Ok(staged))
    }

    /// Says that a log's earlier entries no longer count. Blocks until that is durable.
    pub(super) fn void(self: &Arc<Self>, name: &LogName, tag: Tag) -> Result<(), DiskError> {
        // A damaged journal takes no entries. It begins anew once no log needs it.
        if matches!(self.log.peek().status, Status::Stopped(_)) {
            self.write_all_out();
        }
        let mut entries = NewEntry::marks(Kind::Cut, name, tag, Offset::ZERO);
        let (class, mut journal) = (WriteClass::Coordination, self.log.lock());
        let fail = |error| self.log.disk_error(error);
        loop {
            match self.stage(&mut journal, &mut entries, class, None).map_err(fail)? {
                Ok(staged) => {
                    drop(journal);
                    return staged.wait_durable().map_err(|error| self.log.commit_error(error));
                }
                Err(need) => {
                    journal =
                        self.log.wait_for(journal, need, class, Caller::Blocks).map_err(fail)?
                }
            }
        }
    }

    /// For a log whose entries may or may not be durable: waits until the journal has gone on without them.
    pub(super) fn wait_until_healed(&self, caller: Caller<'_>) -> Result<(), AppendError> {
        let journal = self.log.lock();
        let need = match &journal.status {
            Status::Open => return Ok(()),
            Status::Healing => Need::Healing,
            Status::Unhealed if matches!(caller, Caller::Blocks) => Need::Heal,
            Status::Unhealed => return Err(self.log.no_file_error(&journal)),
            Status::Stopped(why) => return Err(self.log.disk_error(why.clone().into()).into()),
        };
        self.log.wait_for(journal, need, WriteClass::Recovery, caller).map(drop)
    }

    fn write_all_out(self: &Arc<Self>) {
        self.open_members().iter().for_each(|log| log.write_out_now());
        self.keep_up();
    }

    /// Lets the logs write out their records until an atomic commit fits again.
    fn make_room(self: &Arc<Self>, caller: Caller<'_>) -> Result<(), AppendError> {
        if let Caller::Polls(waker) = caller
            && !self.is_stuck.load(Relaxed)
        {
            self.ask_for_upkeep();
            let soon = self.log.clock.elapsed() + Duration::from_millis(1);
            waker.inspect(|waker| self.log.helper.wake_at(soon, waker));
            return Err(AppendError::Busy);
        }
        if let Caller::Blocks = caller {
            self.write_all_out();
        }
        if self.held() < 2 * self.budget {
            return Ok(());
        }
        let full =
            std::io::Error::other("it is full of records that their logs' files do not take");
        Err(DiskError::new("append to", &self.log.dir, full).into())
    }
}
