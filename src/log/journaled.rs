//! One log's records in the journal: when an append goes there, and how its records then get to the log's own files.
//!
//! Only one of the two ways has unconfirmed records at a time. So a crash never leaves a record without those before it.

use super::journal::{Few, Journal, Member, NewEntry};
use super::place::{Fit, certain_room, fit};
use super::stage::{Batch, Caller, Need, Terms, usable};
use super::state::{State, Status};
use super::ticket::Dependency;
use super::{NewRecord, Shared};
use crate::error::{AppendError, CommitError, CommitFailure, DiskError, Stopped};
use crate::format::journal::{Kind, Tag};
use crate::format::record::MILLIS_MAX;
use crate::planted::{self, Fault};
use crate::recovery::journal::{JournalRecord, JournalRecords, Position};
use crate::types::{Offset, SizeClass, WriteClass};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A log whose commits have so many bytes on average writes its own file. It comes back below half of that.
const LARGE_COMMIT: u64 = 64 << 10;
/// A log writes its records out when it has so many bytes of them, and at most so many in one commit.
pub(super) const WRITE_OUT: u64 = 1 << 20;
/// The pause after records could not be written out.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// The records of a log that are in the journal, and not yet durable in its files.
#[derive(Debug, Default)]
pub(super) struct Journaled {
    pub(super) records: JournalRecords,
    /// Records before this offset are confirmed, and can be read.
    pub(super) confirmed: Offset,
    /// What the records take in a file.
    pub(super) bytes: u64,
    /// No record takes more.
    longest: u64,
    /// The newest append, until it is confirmed.
    pub(super) pending: Option<Dependency>,
    /// A commit of its entries has failed. They could come back until the journal has healed, so their offsets are not free yet.
    pub(super) is_in_doubt: bool,
    /// The class of an append that may use the reserve, if there is such a record.
    pub(super) class: Option<WriteClass>,
    /// When it last had no record.
    pub(super) since: Duration,
    /// When to write out again, after a failure.
    pub(super) retry_at: Option<Duration>,
    pub(super) is_scheduled: bool,
    /// An entry that says where it begins waits for its commit. Its records are not moved behind that entry meanwhile.
    pub(super) is_skipping: bool,
    /// See [`Journal::without_file`].
    pub(super) without_file: Option<Arc<()>>,
    /// See [`Journal::begin_waiting`].
    waiting: Option<Arc<()>>,
    /// An append for the journal waits until the file's records are confirmed, and no other passes it.
    pub(super) wants_drain: bool,
    average_commit: u64,
    is_large: bool,
}

impl Journaled {
    /// As a start finds them.
    pub(super) fn recovered(records: JournalRecords, now: Duration) -> Self {
        let bytes = records.list.iter().map(JournalRecord::len).sum();
        let longest = records.list.iter().map(JournalRecord::len).max().unwrap_or(0);
        Self { confirmed: records.end(), bytes, longest, records, since: now, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.list.is_empty()
    }

    /// Where its oldest entry is.
    pub(super) fn oldest(&self) -> Option<Position> {
        self.records.list.front().map(|record| record.at)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.pending.as_ref().is_some_and(Dependency::has_failed)
    }

    /// A confirmed record.
    pub(super) fn get(&self, offset: Offset) -> Option<&JournalRecord> {
        self.records.get(offset).filter(|_| offset < self.confirmed)
    }

    /// Puts a record in the place of a lost one.
    pub(super) fn replace(&mut self, offset: Offset, record: JournalRecord) {
        let nth = self.records.count_before(offset);
        if let Some(lost) = self.records.list.get_mut(nth) {
            (self.bytes, self.longest) =
                (self.bytes + record.len() - lost.len(), self.longest.max(record.len()));
            *lost = record;
        }
    }

    /// The log's files hold all records before this offset.
    pub(super) fn written_up_to(&mut self, end: Offset) {
        self.bytes -= self.records.forget_before(end);
        self.records.list.shrink_to(2 * self.records.list.len());
        (self.without_file, self.retry_at) = (None, None);
        self.class.take_if(|_| self.records.list.is_empty());
    }

    /// Whether an append of so many bytes, with those that wait before it, is small enough to gain from the journal.
    fn is_small(&mut self, commit: u64) -> bool {
        self.average_commit = (self.average_commit * 7 + commit) / 8;
        self.is_large = self.average_commit >= LARGE_COMMIT >> u32::from(self.is_large);
        !self.is_large
    }
}

impl State {
    /// Below this offset all is durable, in the log's files or in the journal.
    pub(super) fn confirmed(&self) -> Offset {
        self.durable.max(self.journaled.confirmed)
    }

    /// The offset of the next record that is appended.
    pub(super) fn tail(&self) -> Offset {
        self.next.max(self.journaled.confirmed).max(match self.journaled.pending {
            Some(_) => self.journaled.records.end(),
            None => Offset::ZERO,
        })
    }

    /// Whether records that only the log's file will have wait for their commit.
    pub(super) fn has_unconfirmed_in_file(&self) -> bool {
        self.next > self.confirmed()
    }

    /// What the records take that are in the journal, and not yet staged for a file.
    pub(super) fn unstaged_bytes(&self) -> u64 {
        let staged = self.journaled.records.count_before(self.next);
        self.journaled.bytes
            - self.journaled.records.list.range(..staged).map(JournalRecord::len).sum::<u64>()
    }

    /// To be called when records were confirmed or refused.
    pub(super) fn note_settled(&mut self) {
        self.journaled.wants_drain &= self.has_unconfirmed_in_file();
        if self.confirmed() == self.tail() {
            self.journaled.waiting = None;
        }
    }
}

impl Shared {
    /// The journal, if this ordinary append is to go there.
    #[inline]
    pub(super) fn journal_for(
        &self,
        state: &mut State,
        batch: &Batch<'_>,
        class: WriteClass,
    ) -> Option<&Arc<Journal>> {
        let journal = self.journal.as_ref().filter(|journal| journal.is_in_use())?;
        // A log of acks begins its file at once, because it needs that room when the disk is full.
        if state.active.is_none() && class.may_use_kept_back() {
            return None;
        }
        if !journal.fits(batch) {
            // Smaller appends follow it, or it would wait for them without end.
            (state.journaled.average_commit, state.journaled.is_large) = (LARGE_COMMIT, true);
            return None;
        }
        let (count, waiting) = (batch.records.len() as u64, state.tail().0 - state.confirmed().0);
        let is_small = state.journaled.is_small(batch.total / count * (count + waiting));
        // If its files take nothing, its own appends are to learn that.
        (is_small && state.journaled.retry_at.is_none()).then_some(journal)
    }

    /// To be called when records are staged.
    #[inline]
    pub(super) fn note_waiting(&self, state: &mut State) {
        if state.journaled.waiting.is_none() {
            state.journaled.waiting = self.journal.as_ref().map(|journal| journal.begin_waiting());
        }
    }

    /// Forgets the records of a commit of the journal that has failed.
    #[inline]
    pub(super) fn forget_failed(&self, state: &mut State) {
        let journaled = &mut state.journaled;
        if journaled.has_failed() {
            let kept = journaled.records.count_before(journaled.confirmed);
            journaled.bytes -=
                journaled.records.list.drain(kept..).map(|record| record.len()).sum::<u64>();
            journaled.pending = None;
            journaled.is_in_doubt = !planted::is(Fault::OffsetsReusedBeforeJournalHeals);
            state.note_settled();
        }
        if state.journaled.is_in_doubt
            && let Some(journal) = &self.journal
        {
            state.journaled.is_in_doubt = !matches!(journal.log.peek().status, Status::Open);
        }
    }

    /// What a batch needs of this log before it can go to the journal.
    pub(super) fn need_for_journal(
        self: &Arc<Self>,
        state: &mut State,
        batch: &Batch<'_>,
        class: WriteClass,
    ) -> Result<Need, AppendError> {
        match self.need_of_log(state, batch)? {
            Need::Nothing => {}
            need => return Ok(need),
        }
        if state.has_unconfirmed_in_file() && !planted::is(Fault::JournalPassesFile) {
            state.journaled.wants_drain = true;
            return Ok(Need::Room);
        }
        // The records get their files now, so that a full disk refuses them and not what is confirmed.
        let (left, bytes) = (state.space_left(), state.journaled.bytes + batch.total);
        if left.is_some_and(|(_, left)| bytes <= left) || self.can_wait_for_file(state, bytes) {
            return Ok(Need::Nothing);
        }
        // Laying out all its records again would make each append slower than the one before.
        let longest = batch.lens().fold(state.journaled.longest, u64::max);
        if bytes <= certain_room(left, usable(&state.reserved, class), longest) {
            return Ok(Need::Nothing);
        }
        let earlier = state.journaled.records.from(state.next).map(|(_, record)| record.len());
        match fit(&self.ladder(), left, usable(&state.reserved, class), earlier.chain(batch.lens()))
        {
            Fit::Begins(_) => Ok(Need::Nothing),
            Fit::Lacks(missing) => Ok(Need::File(missing)),
        }
    }

    /// A new log takes its first file later, if the disk has ample room for those of all such logs.
    fn can_wait_for_file(&self, state: &mut State, bytes: u64) -> bool {
        let Some(journal) = self.journal.as_ref().filter(|_| state.segments.is_empty()) else {
            return false;
        };
        let can_wait = state.reserved.is_empty()
            && bytes <= self.sizes.room(SizeClass::Tiny) / 4
            && journal.has_room_for_a_file();
        state.journaled.without_file = can_wait.then(|| Arc::clone(&journal.without_file));
        can_wait
    }

    /// Adds the entries for a batch, which goes at the end of the log.
    pub(super) fn new_entries<'a>(
        &'a self,
        state: &mut State,
        batch: &Batch<'_>,
        entries: &mut Few<NewEntry<'a>>,
    ) -> Result<(), AppendError> {
        let id = match state.id {
            Some(id) => id,
            None => *state.id.insert(self.new_id()?),
        };
        let (now, mut times) = (self.clock.unix_millis(), batch.terms.millis.iter());
        for (new, offset) in batch.records.iter().zip(state.tail().0..) {
            let record = JournalRecord {
                at: Position::default(),
                millis: times.next().map_or(now, |own| *own).min(MILLIS_MAX),
                headers_len: u16::try_from(new.headers.len()).unwrap_or(u16::MAX),
                body: self.journal.as_ref().map(|journal| journal.keep(new)),
                corrected: None,
            };
            let (name, tag, offset) = (&self.name, Tag::of(id), Offset(offset));
            let compresses = self.compresses.load(Relaxed);
            entries.push(NewEntry { kind: Kind::Record, name, tag, offset, record, compresses });
        }
        Ok(())
    }

    /// Takes records whose entries were just staged in the journal.
    pub(super) fn add_journaled(
        self: &Arc<Self>,
        state: &mut State,
        records: impl Iterator<Item = JournalRecord>,
        staged: &Dependency,
        class: WriteClass,
    ) {
        let Some(journal) = &self.journal else { return };
        let (now, tail, most) = (self.clock.elapsed(), state.tail(), journal.write_out_from(state));
        (state.last_append, state.last_class) = (now, class);
        self.note_waiting(state);
        let journaled = &mut state.journaled;
        if journaled.records.newest.is_none() {
            journal.members().logs.insert(self.name.clone(), Member::Open(Arc::downgrade(self)));
        }
        if journaled.is_empty() {
            (journaled.records.first, journaled.since, journaled.longest) = (tail, now, 0);
            journaled.records.tag = state.id.map(Tag::of).unwrap_or_default();
        }
        for record in records {
            journaled.records.newest = journaled.records.newest.max(Some(record.at.number));
            journaled.bytes += record.len();
            journaled.longest = journaled.longest.max(record.len());
            journaled.records.list.push_back(record);
        }
        journaled.pending = Some(staged.clone());
        journaled.class = journaled.class.or(class.may_use_kept_back().then_some(class));
        if journaled.bytes > most && state.confirmed() > state.next {
            self.schedule_write_out(state);
        }
    }

    /// The journal has made the records before `end` durable.
    pub(super) fn confirm(&self, end: Offset) {
        let mut state = self.lock();
        let journaled = &mut state.journaled;
        journaled.confirmed = end;
        journaled.pending.take_if(|_| end == journaled.records.end());
        state.note_settled();
        state.wake_readers();
        self.tell(&state);
        self.wake_all(state);
    }

    /// Stages the confirmed records of the journal for the log's files, or says what they need first.
    pub(super) fn stage_journaled(
        self: &Arc<Self>,
        state: &mut State,
        class: WriteClass,
    ) -> Result<Need, AppendError> {
        while state.next < state.journaled.confirmed {
            let (mut bytes, end) = (0, state.journaled.confirmed);
            let some = state.journaled.records.from(state.next).take_while(|(offset, record)| {
                let is_room_left = bytes < WRITE_OUT;
                bytes += record.len();
                *offset < end && is_room_left
            });
            let some = Vec::from_iter(some.map(|(offset, record)| (offset, record.clone())));
            let found = some.iter().map(|(offset, record)| record.found(*offset));
            let records = Vec::from_iter(
                found.map(|found| NewRecord { headers: found.headers, payload: found.payload }),
            );
            let millis = Vec::from_iter(some.iter().map(|(_, record)| record.millis));
            let batch = Batch::check(&records, Terms { first: None, millis: &millis }, u64::MAX)?;
            match self.need_to_stage(state, &batch, class) {
                Need::Nothing => {}
                need => return Ok(need),
            }
            // Readers that follow the log are about here, and need not search the file.
            if let Some(active) = &state.active {
                active.segment.bookmark.set(state.next.0 - active.segment.base.0, active.staged);
            }
            self.stage(state, &batch, class, None)?;
        }
        Ok(Need::Nothing)
    }

    /// Makes the confirmed records durable in the log's files. They take reserved files only if `class` or one of them may. Blocks.
    pub(super) fn write_out<'a>(
        self: &'a Arc<Self>,
        mut state: std::sync::MutexGuard<'a, State>,
        class: WriteClass,
    ) -> Result<std::sync::MutexGuard<'a, State>, AppendError> {
        let (end, epoch) = (state.confirmed(), Arc::clone(&state.epoch));
        let class = state.journaled.class.unwrap_or(class);
        if !state.journaled.is_empty() {
            self.need_of_files(&state)?;
        }
        while state.durable < end && !state.journaled.is_empty() {
            if let Some(failure) = epoch.failure.get() {
                return Err(self.failure_error(failure.reason.clone()).into());
            }
            let need = match self.need_of_files(&state)? {
                Need::Nothing if state.next < end => self.stage_journaled(&mut state, class)?,
                need => need,
            };
            let need = if let Need::Nothing = need { Need::Room } else { need };
            state = self.wait_for(state, need, class, Caller::Blocks)?;
        }
        Ok(state)
    }

    /// Waits until the newest append to the journal is confirmed or has failed.
    pub(super) fn wait_for_journal(&self) {
        let pending = self.lock().journaled.pending.clone();
        // Its own ticket tells of a failure.
        let _ = pending.map(Dependency::wait_durable);
        self.forget_failed(&mut self.lock());
    }

    pub(super) fn schedule_write_out(self: &Arc<Self>, state: &mut State) {
        let is_waiting = state.journaled.retry_at.is_some_and(|at| self.clock.elapsed() < at);
        if let Some(journal) =
            self.journal.as_ref().filter(|_| !is_waiting && !state.journaled.is_scheduled)
        {
            state.journaled.is_scheduled = true;
            journal.writing_out.fetch_add(1, Relaxed);
            self.helper.write_out(Arc::clone(self));
        }
    }

    /// Does what [`Self::schedule_write_out`] has asked for.
    pub(crate) fn write_out_scheduled(self: &Arc<Self>) {
        self.write_out_now();
        self.lock().journaled.is_scheduled = false;
        if let Some(journal) =
            self.journal.as_ref().filter(|journal| journal.writing_out.fetch_sub(1, Relaxed) == 1)
        {
            journal.ask_for_upkeep();
        }
    }

    /// Writes out what is confirmed. If that fails, the records stay in the journal.
    pub(crate) fn write_out_now(self: &Arc<Self>) {
        let state = self.lock();
        let is_none_confirmed = state.confirmed() == state.durable;
        drop(state);
        if is_none_confirmed {
            self.wait_for_journal();
        }
        let Err(error) = self.write_out(self.lock(), WriteClass::Replicate).map(drop) else {
            return;
        };
        let retry_at = self.clock.elapsed() + RETRY;
        if self.lock().journaled.retry_at.replace(retry_at).is_none() {
            tracing::warn!(log = %self.name, %error, "records cannot be written to the log's files yet; they stay in the journal");
        }
    }

    /// Takes the records that the journal has kept for this log, which was just recovered.
    pub(super) fn take_from_journal(self: &Arc<Self>, state: &mut State) {
        let Some(journal) = &self.journal else { return };
        let is_read_only = journal.why_read_only();
        let mut members = journal.members();
        let Some(member) = members.logs.get_mut(&self.name) else { return };
        if let Some(why) = is_read_only {
            (state.status, state.readers.had_unvouched) =
                (Status::Stopped(Stopped::ReadOnly(why)), true);
            return;
        }
        let Member::Closed(mut journaled) =
            std::mem::replace(member, Member::Open(Arc::downgrade(self)))
        else {
            return;
        };
        let tag = journaled.records.tag;
        if Tag::of(*state.id.get_or_insert(tag.id())) != tag {
            tracing::warn!(log = %self.name, "the journal's records are those of another log of this name, and are ignored");
            journaled.written_up_to(journaled.records.end());
        }
        if planted::is(Fault::WrittenRecordsReplayed) {
            journaled.records.first = journaled.records.first.max(state.durable);
        }
        state.journaled = *journaled;
        if let Some(head) = state.journaled.records.head_beyond(state.durable) {
            match state.status {
                Status::Stopped(Stopped::Damaged(_)) => {}
                // Its files may have more records than it shows.
                Status::Stopped(_) if !state.segments.is_empty() => {
                    (state.journaled.confirmed, state.readers.had_unvouched) =
                        (state.durable, true);
                    return;
                }
                _ => _ = self.begin_at(state, head),
            }
        }
        let journaled = &mut state.journaled;
        journaled.written_up_to(state.durable);
        let (end, damage) = journaled.records.continuing(state.durable, &self.dir);
        journaled.confirmed = end;
        match (&state.status, damage) {
            (Status::Open, Some(damage)) => state.status = Status::Stopped(damage.into()),
            (Status::Stopped(Stopped::Damaged(_)), _) => journaled.confirmed = state.durable,
            _ => {}
        }
    }

    /// Leaves the records of a closed log to the journal.
    pub(super) fn leave_to_journal(&self, state: &mut State) {
        let left = Journaled { confirmed: state.confirmed(), ..Journaled::default() };
        let mut journaled = std::mem::replace(&mut state.journaled, left);
        (journaled.is_scheduled, journaled.is_skipping, journaled.waiting) = (false, false, None);
        if let Some(journal) = self.journal.as_ref().filter(|_| journaled.records.newest.is_some())
        {
            journal.members().logs.insert(self.name.clone(), Member::Closed(journaled.into()));
        }
    }

    /// For callers that can only report the disk.
    pub(super) fn disk_error(&self, error: AppendError) -> DiskError {
        let source = match error {
            AppendError::Disk(error) => return error,
            AppendError::Limited(_) => std::io::Error::from_raw_os_error(libc::ENOSPC),
            other => std::io::Error::other(other.to_string()),
        };
        DiskError::new("write to", &self.dir, source)
    }

    pub(super) fn commit_error(&self, error: CommitError) -> DiskError {
        self.failure_error(error.reason)
    }

    fn failure_error(&self, reason: CommitFailure) -> DiskError {
        match reason {
            CommitFailure::Disk(error) => error,
            CommitFailure::Stopped(why) => self.disk_error(why.into()),
        }
    }
}
