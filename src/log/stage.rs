//! Staging: offsets are assigned and records encoded into the buffers that commits write.

use super::buffer::Buffer;
use super::compress::len_to_try;
use super::journal::Part;
use super::place::{Fit, Missing, fit};
use super::reserve::Lack;
use super::reserved::Reserved;
use super::state::{Active, Segment, State, Status};
use super::ticket::Dependency;
use super::{Appended, NewRecord, Shared, Ticket};
use crate::error::{AppendError, DiskContext, DiskError, PublishError};
use crate::format::compressed::{self, PLAIN, needs_dictionary};
use crate::format::header::Origin;
use crate::format::index::Place;
use crate::format::name::segment_file;
use crate::format::record::{self, RecordHeader, record_len};
use crate::format::{BLOCK_LEN, RECORDS_POSITION, WINDOW};
use crate::permit::Permit;
use crate::planted::{self, Fault};
use crate::segment::Access;
use crate::types::{Generation, Offset, SizeClass, WriteClass};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

/// An estimate of how many bytes are encoded in the time that a thread needs to wake up.
const LARGE: u64 = 64 << 10;
/// How long a large batch waits for a commit to begin. The program may be holding that commit.
const COMMIT_BEGINS_WITHIN: Duration = Duration::from_millis(1);

/// What stands between a batch and its staging.
#[derive(Debug)]
pub(super) enum Need {
    /// Nothing.
    Nothing,
    /// More bytes are under way than the window allows: commit first.
    Room,
    /// A file.
    File(Missing),
    /// The block that the next record begins in must be read from the file.
    Tail,
    /// Its truncated files must be gone, because the next file does not continue them.
    Removal,
    /// Someone is healing the log, or has paused it.
    Healing,
    /// Healing must be tried again.
    Heal,
    /// Its records in the journal must be confirmed first.
    Confirmation(Dependency),
    /// The journal must heal first.
    HealedJournal,
}

/// What an append does when it needs something.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller<'a> {
    Blocks,
    /// It has the node see to that, and gets [`AppendError::Busy`].
    Polls(Option<&'a Waker>),
}

/// What a caller may decide of a batch in the log's place.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Terms<'a> {
    /// The offset that the first record must get.
    pub(super) first: Option<Offset>,
    /// The time of each record; the clock's if there is none.
    pub(super) millis: &'a [u64],
}

/// A batch that has been checked against what does not change.
#[derive(Debug)]
pub(super) struct Batch<'a> {
    pub(super) terms: Terms<'a>,
    pub(super) records: &'a [NewRecord<'a>],
    /// Bytes of all but the last: where the last one starts.
    before_last: u64,
    pub(super) total: u64,
    /// Its records are entries of the journal for logs that do not compress.
    pub(super) stays_plain: bool,
}

impl<'a> Batch<'a> {
    pub(super) fn check(
        records: &'a [NewRecord<'a>],
        terms: Terms<'a>,
        max: u64,
    ) -> Result<Self, AppendError> {
        let (mut total, mut last) = (0, 0);
        for (index, record) in records.iter().enumerate() {
            let headers = record.headers.len();
            if headers > usize::from(u16::MAX) {
                return Err(AppendError::HeadersTooLarge { index, len: headers });
            }
            last = record_len(headers, record.payload.len());
            if last > max {
                return Err(AppendError::RecordTooLarge { index, len: last, max });
            }
            total += last;
        }
        if records.is_empty() {
            return Err(AppendError::Empty);
        }
        let before_last = total - last;
        if before_last > WINDOW {
            return Err(AppendError::BatchTooLarge { len: before_last, max: WINDOW });
        }
        Ok(Self { terms, records, before_last, total, stays_plain: false })
    }

    /// Length of each record with header and padding.
    pub(super) fn lens(&self) -> impl Iterator<Item = u64> {
        self.records.iter().map(|new| record_len(new.headers.len(), new.payload.len()))
    }

    /// Whether its first record goes into a file that has so much left.
    fn stays(&self, left: Option<(SizeClass, u64)>) -> bool {
        left.is_some_and(|(_, left)| self.lens().next().is_some_and(|len| len <= left))
    }
}

/// Buffers for the chunks that a batch begins: one at most, unless it goes through several files.
#[derive(Debug, Default)]
struct Buffers {
    one: Option<Buffer>,
    more: Vec<Buffer>,
    /// Space to compress in, if the batch is to be compressed.
    scratch: Option<Buffer>,
}

impl Buffers {
    fn push(&mut self, buffer: Buffer) {
        match &self.one {
            None => self.one = Some(buffer),
            Some(_) => self.more.push(buffer),
        }
    }

    fn pop(&mut self) -> Option<Buffer> {
        self.more.pop().or_else(|| self.one.take())
    }
}

impl Shared {
    /// Stages a batch, waiting for whatever it needs. The caller of a permit has waited out its delay.
    pub(super) fn append(
        self: &Arc<Self>,
        permit: Permit,
        records: &[NewRecord<'_>],
        terms: Terms<'_>,
    ) -> Result<Ticket, AppendError> {
        self.append_as(&permit, records, terms, Caller::Blocks).map(|(ticket, _)| ticket)
    }

    /// The same, and waits until the batch is durable. Takes the lock once where appending and waiting take it twice.
    pub(super) fn append_and_wait(
        self: &Arc<Self>,
        permit: Permit,
        records: &[NewRecord<'_>],
    ) -> Result<Appended, PublishError> {
        let staged = self.append_as(&permit, records, Terms::default(), Caller::Blocks);
        drop(permit);
        Ok(match staged? {
            (ticket, Some(state)) => ticket.wait_locked(self, state)?,
            (ticket, None) => ticket.wait()?,
        })
    }

    /// Gives the log's lock too, unless the batch went to the journal.
    fn append_as(
        self: &Arc<Self>,
        permit: &Permit,
        records: &[NewRecord<'_>],
        terms: Terms<'_>,
        caller: Caller<'_>,
    ) -> Result<(Ticket, Option<MutexGuard<'_, State>>), AppendError> {
        let (batch, class) = (self.admit(permit, records, terms)?, permit.class());
        let mut state = self.lock();
        if let Some(journal) = self.journal_for(&mut state, &batch, class) {
            drop(state);
            if let Some(ticket) = journal.append(Part::new(self, &batch), permit, caller)? {
                return Ok((ticket, None));
            }
            state = self.lock();
        }
        if let Caller::Blocks = caller {
            if batch.total >= LARGE {
                state = self.let_commit_begin(state);
            }
            let State { gather, sync_time, .. } = &mut *state;
            gather.came_back(*sync_time, || self.clock.elapsed());
        }
        loop {
            match self.need_for_file(&mut state, &batch, class)? {
                Need::Nothing => break,
                need => state = self.wait_for(state, need, class, caller)?,
            }
            // What it was given for may be long past.
            permit.check_age(self.clock.elapsed())?;
        }
        let staged = self.stage(&mut state, &batch, class, Some(permit))?;
        (state.last_append, state.last_class) = (self.clock.elapsed(), class);
        self.note_waiting(&mut state);
        let appended = staged.appended;
        Ok((Ticket::new(staged, appended), Some(state)))
    }

    /// Sees to what a batch needs. The caller then looks again.
    pub(super) fn wait_for<'a>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, State>,
        need: Need,
        class: WriteClass,
        caller: Caller<'_>,
    ) -> Result<MutexGuard<'a, State>, AppendError> {
        match (need, caller) {
            (Need::Nothing, _) => return Ok(state),
            (Need::Confirmation(earlier), _) => {
                drop(state);
                earlier.wait(caller)?;
            }
            (Need::HealedJournal, _) => {
                drop(state);
                self.journal.iter().try_for_each(|journal| journal.wait_until_healed(caller))?;
            }
            (need, Caller::Polls(waker)) => {
                state.wakers.extend(waker.cloned());
                self.ask_for(&mut state, need, class);
                return Err(AppendError::Busy);
            }
            (Need::Healing, _) => return Ok(self.wait_for_leader(state)),
            (Need::Room, _) if state.leader => return Ok(self.wait_for_leader(state)),
            // Whoever finds staging full commits, and waits for nobody: all others may be waiting too.
            (Need::Room, _) if planted::is(Fault::AppendWaitsForNobody) => {
                return Err(AppendError::Busy);
            }
            (Need::Room, _) => return Ok(self.lead(state)),
            (Need::Heal, _) => {
                state = self.heal_again(state);
                let is_unhealed = matches!(state.status, Status::Unhealed);
                return if is_unhealed { Err(self.no_file_error(&state)) } else { Ok(state) };
            }
            (Need::File(missing), _) => {
                let lack = Lack::new(missing, class, &state);
                drop(state);
                self.reserve(&lack)?;
            }
            (Need::Tail, _) => return self.load_tail(state),
            (Need::Removal, _) => {
                drop(state);
                self.give_up_retired()?;
            }
        }
        Ok(self.lock())
    }

    /// Has the node's threads see to what a batch needs.
    fn ask_for(self: &Arc<Self>, state: &mut State, need: Need, class: WriteClass) {
        match need {
            Need::Room => _ = self.schedule_commit(state),
            Need::File(missing) => {
                // What pressure refuses first does not push out what it never refuses: it asks again.
                let lack = Lack::new(missing, class, state);
                if state.wanted.as_ref().is_none_or(|asked| asked.purpose <= lack.purpose) {
                    state.wanted = Some(lack);
                }
                self.schedule_prepare(state);
            }
            Need::Tail | Need::Heal | Need::Removal => self.schedule_prepare(state),
            Need::Nothing | Need::Healing | Need::Confirmation(_) | Need::HealedJournal => {}
        }
    }

    /// A writer that encodes one large batch after another holds the lock nearly all the time. The commit that it has started would not
    /// get the lock until the window is full, and then disk and writer would take turns instead of working side by side.
    fn let_commit_begin<'a>(&self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        // An earlier commit would be small, and leave the disk idle while the rest is encoded.
        let is_due = state.commit_scheduled && !state.leader && state.unsynced() >= WINDOW / 3;
        if is_due && !self.helper.commits_wait() {
            state.want_room += 1;
            let waited = self.room.wait_timeout(state, COMMIT_BEGINS_WITHIN);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.want_room -= 1;
        }
        state
    }

    /// Stages a batch if that needs no waiting and no disk; else asks for what is missing and says busy.
    pub(super) fn try_append(
        self: &Arc<Self>,
        permit: &Permit,
        records: &[NewRecord<'_>],
        first: Option<Offset>,
        waker: Option<&std::task::Waker>,
    ) -> Result<Ticket, AppendError> {
        let terms = Terms { first, millis: &[] };
        self.append_as(permit, records, terms, Caller::Polls(waker)).map(|(ticket, _)| ticket)
    }

    fn admit<'a>(
        &self,
        permit: &Permit,
        records: &'a [NewRecord<'a>],
        terms: Terms<'a>,
    ) -> Result<Batch<'a>, AppendError> {
        let bytes = |record: &NewRecord<'_>| (record.headers.len() + record.payload.len()) as u64;
        permit.check(self.clock.elapsed(), records.iter().map(bytes).sum(), self.device)?;
        Batch::check(records, terms, self.record_max())
    }

    pub(super) fn record_max(&self) -> u64 {
        self.record_max.min(self.ladder().room_max())
    }

    /// What any append needs of the log, whichever way it takes.
    #[inline]
    pub(super) fn need_of_log(
        &self,
        state: &mut State,
        batch: &Batch<'_>,
    ) -> Result<Need, AppendError> {
        if let Some(why) = &state.closing {
            return Err(why.clone().into());
        }
        match self.need_of_files(state)? {
            Need::Nothing | Need::Heal if state.is_paused => return Ok(Need::Healing),
            Need::Nothing => {}
            need => return Ok(need),
        }
        self.forget_failed(state);
        if let Some(expected) = batch.terms.first.filter(|first| *first != state.tail()) {
            return Err(AppendError::WrongOffset { expected, next: state.tail() });
        }
        Ok(if state.journaled.is_in_doubt { Need::HealedJournal } else { Need::Nothing })
    }

    /// What the log needs before anything is staged for its files.
    #[inline]
    pub(super) fn need_of_files(&self, state: &State) -> Result<Need, AppendError> {
        match &state.status {
            Status::Open => Ok(Need::Nothing),
            Status::Healing => Ok(Need::Healing),
            Status::Unhealed => Ok(Need::Heal),
            Status::Stopped(stopped) => Err(stopped.clone().into()),
        }
    }

    /// What a batch needs to go straight to the log's files. It stages the log's records of the journal first.
    #[inline]
    pub(super) fn need_for_file(
        self: &Arc<Self>,
        state: &mut State,
        batch: &Batch<'_>,
        class: WriteClass,
    ) -> Result<Need, AppendError> {
        let need = match self.need_of_log(state, batch)? {
            Need::Nothing if state.journaled.wants_drain => Need::Room,
            Need::Nothing if let Some(pending) = &state.journaled.pending => {
                Need::Confirmation(pending.clone())
            }
            Need::Nothing if !state.journaled.is_empty() => self.stage_journaled(state, class)?,
            need => need,
        };
        Ok(if let Need::Nothing = need { self.need_to_stage(state, batch, class) } else { need })
    }

    /// What a batch needs behind what is staged for the log's files.
    #[inline]
    pub(super) fn need_to_stage(
        &self,
        state: &State,
        batch: &Batch<'_>,
        purpose: WriteClass,
    ) -> Need {
        // No record starts further than the window past the durable end, or recovery would not find what a crash
        // leaves of it.
        let staged = state.unsynced();
        if staged + batch.before_last > WINDOW || self.buffers.must_wait(staged, batch.total) {
            return Need::Room;
        }
        if state.has_skipped_files() && !planted::is(Fault::SkippedFilesStay) {
            return Need::Removal;
        }
        let left = state.space_left();
        let usable = usable(&state.reserved, purpose);
        if let Fit::Lacks(missing) = fit(&self.ladder(), left, usable, batch.lens()) {
            return Need::File(missing);
        }
        // With a new file for the first record the old one's tail is not needed.
        let stays = batch.stays(left);
        let tail_missing = state.active.as_ref().is_some_and(|active| !active.tail.is_known())
            && state.chunks.back().is_none_or(|chunk| !state.is_open(chunk));
        if stays && tail_missing { Need::Tail } else { Need::Nothing }
    }

    /// Reads the block that the next record begins in, as writes cover whole blocks.
    pub(super) fn load_tail<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
    ) -> Result<MutexGuard<'a, State>, AppendError> {
        let Some(active) = &state.active else { return Ok(state) };
        let (segment, staged) = (Arc::clone(&active.segment), active.staged);
        drop(state);
        let start = staged - staged % BLOCK_LEN as u64;
        #[allow(clippy::cast_possible_truncation, reason = "below 4096")]
        let mut tail = vec![0; (staged - start) as usize];
        let context = "read the last block of";
        let file = self.files.get(segment.id, &segment.path, Access::Write);
        let file = file.disk("open", &segment.path)?;
        let read = file.read_at(start, &mut tail).disk(context, &segment.path)?;
        if read < tail.len() {
            let short = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
            return Err(DiskError::new(context, &segment.path, short).into());
        }
        state = self.lock();
        if let Some(active) = &mut state.active
            && active.segment.id == segment.id
            && active.staged == staged
        {
            active.tail.set(&tail);
        }
        Ok(state)
    }

    pub(super) fn stage(
        self: &Arc<Self>,
        state: &mut State,
        batch: &Batch<'_>,
        class: WriteClass,
        permit: Option<&Permit>,
    ) -> Result<Dependency, AppendError> {
        let now = self.clock.unix_millis().min(record::MILLIS_MAX);
        let first = state.next;
        let mut buffers = self.reserve_buffers(state, batch)?;
        permit.map(Permit::use_up).transpose()?;
        if !batch.stays_plain && !state.compressor.skips(batch.total) {
            buffers.scratch = self.scratch_for(state, batch);
        }
        let mut times = batch.terms.millis.iter();
        for (new, len) in batch.records.iter().zip(batch.lens()) {
            let millis = times.next().map_or(now, |own| record::MILLIS_MAX.min(*own));
            self.stage_one(state, &mut buffers, new, len, (millis, class));
        }
        self.reserve_ahead(state);
        let appended = Appended { first, count: batch.records.len() as u64 };
        let (log, epoch, seq) = (Arc::clone(self), Arc::clone(&state.epoch), state.next_seq - 1);
        Ok(Dependency { log, epoch, appended, seq })
    }

    /// Makes sure of the memory before the first record is encoded, so that a batch is staged whole or not at all.
    /// Gives the buffers for the chunks that it begins.
    fn reserve_buffers(
        &self,
        state: &mut State,
        batch: &Batch<'_>,
    ) -> Result<Buffers, AppendError> {
        let refused = || AppendError::Memory(batch.total);
        // The tail block's image comes before the batch, and a commit pads its last block.
        let more = usize::try_from(batch.total).map_err(|_| refused())? + 2 * BLOCK_LEN;
        let left = state.space_left();
        // All that the batch needs is there, whatever it is for.
        let reserved = usable(&state.reserved, WriteClass::Recovery);
        let begins = match fit(&self.ladder(), left, reserved, batch.lens()) {
            Fit::Begins(begins) => begins,
            Fit::Lacks(missing) => missing.at,
        };
        let stays = batch.stays(left);
        let mut buffers = Buffers::default();
        for _ in 0..begins + usize::from(stays && state.open_chunk().is_none()) {
            let mut buffer = Buffer::new(&self.buffers);
            if !buffer.reserve(more) {
                return Err(refused());
            }
            buffers.push(buffer);
        }
        if let Some(chunk) = state.open_chunk().filter(|_| stays)
            && !chunk.buffer.reserve(more)
        {
            return Err(refused());
        }
        Ok(buffers)
    }

    /// `None` if the batch is to stay plain.
    fn scratch_for(&self, state: &State, batch: &Batch<'_>) -> Option<Buffer> {
        let longest = batch.records.iter().filter_map(len_to_try).max()?;
        // Its files were laid out for plain records. Shorter ones need no more files, unless one meets a file that is too small for it.
        let fits =
            |file: &Reserved| batch.lens().all(|len| len <= file.capacity - RECORDS_POSITION);
        let is_tried = self.compresses.load(Ordering::Relaxed)
            && state.reserved.iter().all(fits)
            && self.compression.admits(batch.total, self.clock.elapsed());
        let (mut scratch, len) = (Buffer::new(&self.buffers), compressed::scratch_len(longest));
        (is_tried && scratch.reserve(len)).then(|| scratch.extend(len))?;
        Some(scratch)
    }

    fn stage_one(
        &self,
        state: &mut State,
        buffers: &mut Buffers,
        new: &NewRecord<'_>,
        len: u64,
        (now, purpose): (u64, WriteClass),
    ) {
        if state.space_left().is_none_or(|(_, left)| left < len) {
            self.begin_file(state, purpose);
        }
        if state.open_chunk().is_none() {
            let buffer = buffers.pop().unwrap_or_else(|| Buffer::new(&self.buffers));
            state.begin_chunk(buffer);
        }
        let offset = state.next;
        let (Some(active), Some(chunk)) = (&mut state.active, state.chunks.back_mut()) else {
            unreachable!("a file and a chunk were begun above")
        };
        let (segment, position) = (&active.segment, active.staged);
        let tried = buffers.scratch.as_mut().and_then(|scratch| {
            state.compressor.enter_file(segment.id, || segment.summary().dictionary.clone());
            state.compressor.compress(new, scratch.bytes_mut())
        });
        let (flags, new) =
            tried.map_or((PLAIN, *new), |(flags, stored)| (flags, NewRecord::new(stored)));
        if needs_dictionary(flags) && !std::mem::replace(&mut active.has_dictionary, true) {
            segment.summary().dictionary.clone_from(&state.compressor.dictionary);
            chunk.brings_dictionary = !planted::is(Fault::DictionaryNotWritten);
        }
        let (plain_len, len) = (len, record_len(new.headers.len(), new.payload.len()));
        #[allow(clippy::cast_possible_truncation, reason = "sizes were checked by Batch::check")]
        let (header, len_in_memory) = (
            RecordHeader {
                payload_len: new.payload.len() as u32,
                headers_len: new.headers.len() as u16,
                generation: segment.generation,
                unsynced: unsynced(position - segment.durable()) as u32,
                relative: (offset.0 - segment.base.0) as u32,
                flags,
                millis: now,
            },
            len as usize,
        );
        let out = chunk.buffer.extend(len_in_memory);
        record::encode(out, segment.key(), position, &header, new.headers, new.payload);
        if position >= active.index_from {
            active.add_to_index(Place { position, nth: header.relative.into() });
        }
        // Once a file: the clock is no work for each record.
        active.begun.get_or_insert_with(|| (self.clock.elapsed(), position));
        active.staged += len;
        chunk.end = offset.plus(1);
        chunk.record_bytes += len;
        chunk.saved += plain_len - len;
        chunk.millis = chunk.millis.max(now);
        state.millis = state.millis.max(now);
        state.next = chunk.end;
    }

    /// Lets staging go on in the next reserved file. Nothing is written into it yet, not even its header.
    fn begin_file(&self, state: &mut State, purpose: WriteClass) {
        let Some(mut reserved) = state.reserved.pop_front() else {
            unreachable!("all files of a batch are reserved before it is staged")
        };
        let file = (reserved.generation, reserved.class, reserved.capacity);
        let segment = self.new_segment(state, file, state.next, state.millis, Origin::Roll);
        state.segments.push_back(Arc::clone(&segment));
        let written_before =
            state.active.as_ref().map_or(0, |last| last.written_lately(self.clock.elapsed()));
        state.active = Some(Active { written_before, ..Active::new(segment) });
        reserved.purpose = purpose;
        state.opening = Some(reserved);
    }

    pub(super) fn new_segment(
        &self,
        state: &State,
        (generation, class, capacity): (Generation, SizeClass, u64),
        base: Offset,
        previous_millis: u64,
        origin: Origin,
    ) -> Arc<Segment> {
        let Some(log) = state.id else {
            unreachable!("the identity is made when the first file is reserved")
        };
        // In the place of an empty file it says of the segment before what that one said: a gap that a repair declared
        // would else be damage at the next start.
        let (previous_end, previous_millis, origin) = match state.segments.back() {
            Some(last) if last.base == base => {
                (last.previous_end, last.previous_millis, last.origin)
            }
            _ => (base, previous_millis, origin),
        };
        // After a cut, only this time tells a reader of the directory that a name has a new file.
        let earliest =
            state.segments.back().map_or(0, |last| last.created_millis.saturating_add(1));
        Arc::new(Segment {
            id: self.files.new_id(),
            path: self.dir.join(segment_file(base)),
            log,
            base,
            previous_end,
            previous_millis,
            generation,
            class,
            capacity,
            len: capacity.into(),
            lacks_blocks: false,
            origin,
            created_millis: self.clock.unix_millis().max(earliest),
            failed: AtomicBool::new(false),
            committed: AtomicBool::new(false),
            durable: AtomicU64::new(RECORDS_POSITION),
            written: AtomicU64::new(0),
            bookmark: Default::default(),
            cached: Default::default(),
            summary: Default::default(),
        })
    }

    pub(super) fn no_file_error(&self, state: &State) -> AppendError {
        match &state.heal_error {
            Some(error) => AppendError::Disk(error.clone()),
            None => AppendError::Busy,
        }
    }
}

/// The reserved files that a write for `purpose` may begin, in order: their classes and the bytes that each has for records.
/// Ends at the first that it may not, as files are begun in order.
pub(super) fn usable(
    reserved: &VecDeque<Reserved>,
    purpose: WriteClass,
) -> impl Iterator<Item = (SizeClass, u64)> {
    reserved
        .iter()
        .take_while(move |file| !file.kept_back || purpose.may_use_kept_back())
        .map(|file| (file.class, file.capacity - RECORDS_POSITION))
}

/// What a record says of the bytes before it: those that no sync has brought to the disk yet, its own batch's among
/// them. A torn batch whose records vouched for each other would be taken for damage.
fn unsynced(bytes: u64) -> u64 {
    if planted::is(Fault::ClaimsStagedAsDurable) { 0 } else { bytes }
}

/// Marks a file that must not be written again.
pub(super) fn mark_failed(segment: &Segment) {
    segment.failed.store(true, Ordering::Release);
}
