//! A shard's event log as its owner writes it: entries in the order in which they were applied, answered when durable.
//!
//! Many batches may be in flight. Each names the offset behind the one before it, so one that fails takes all later ones along.

use crate::api::Fault;
use crate::bounds;
use crate::event::Entry;
use crate::logs::{Log, Ticket};
use plimsoll::error::{AppendError, CommitError, Outcome};
use plimsoll::permit::{Decision, Permit, PermitError};
use plimsoll::{Appended, AtomicCommit, Dependency, NewRecord, Offset, WriteClass};
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// Room for an event about a few messages, so that it is encoded without growing.
const USUAL_ENTRY: usize = 96;
/// About what a record takes beside its entry.
const RECORD_OVERHEAD: u64 = 32;
/// Bytes of entries that are not staged yet, from which on the owner takes no more commands.
const PENDING_MAX: usize = 4 << 20;

/// What follows when an entry is durable, with its offset, or is not.
pub(crate) type Then = Box<dyn FnOnce(Result<Offset, Fault>) + Send>;
/// The same of all that was queued before.
pub(crate) type WhenDurable = Box<dyn FnOnce(Result<(), Fault>) + Send>;

/// An entry on its way.
pub(crate) struct Pending {
    bytes: Vec<u8>,
    then: Option<Then>,
    index: u64,
}

/// What became of a batch of entries.
pub(crate) enum JournalDone {
    /// An append that had to wait is staged, or not.
    Staged(Result<Ticket, AppendError>, Vec<Pending>),
    /// The batch that was staged at this offset is durable, or not.
    Settled(Result<Appended, CommitError>, Offset),
}

/// A batch's future.
pub(crate) type Flight = Pin<Box<dyn Future<Output = JournalDone> + Send>>;

/// What the owner has to do about the journal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum After {
    /// Nothing.
    Nothing,
    /// Drive it again in a moment: nothing was written, for want of space.
    Retry,
    /// What is in memory is ahead of what is durable for good: load the shard again.
    Lost(String),
}

pub(crate) struct Journal {
    log: Log,
    /// Where the snapshot begins that the shard was loaded from.
    pub(crate) loaded_from: Offset,
    pending: VecDeque<Pending>,
    pending_bytes: usize,
    /// An append waits for the log; nothing may pass it.
    busy: bool,
    /// Batches that are staged and not settled, in order, each with its offset.
    flying: VecDeque<(Offset, Vec<Pending>)>,
    /// The offset behind all that is staged.
    next: Offset,
    /// The offset of the first entry that was queued.
    first: Offset,
    /// Appends that may not be durable yet, each with the number of entries that were queued before it.
    dependencies: VecDeque<(u64, Dependency)>,
    pushed: u64,
    durable: u64,
    written_bytes: u64,
    event_bytes: u64,
    /// Why events wait, since they do.
    waits: Option<Arc<str>>,
    /// That is for lack of space.
    needs_space: bool,
    /// Answers that wait until so many entries are durable.
    answers: VecDeque<(u64, WhenDurable)>,
}

pub(crate) fn not_written(why: &dyn fmt::Display) -> Fault {
    Fault::Unavailable(format!("the event log cannot be written: {why}").into())
}

impl Journal {
    pub(crate) fn new(log: Log, loaded_from: Offset) -> Self {
        let first = log.tail();
        Self {
            loaded_from,
            next: first,
            first,
            dependencies: VecDeque::new(),
            log,
            pending: VecDeque::new(),
            pending_bytes: 0,
            busy: false,
            flying: VecDeque::new(),
            pushed: 0,
            durable: 0,
            written_bytes: 0,
            event_bytes: 0,
            waits: None,
            needs_space: false,
            answers: VecDeque::new(),
        }
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }

    /// The offset that the next append must name.
    pub(crate) const fn next(&self) -> Offset {
        self.next
    }

    /// The offset of the next entry that is queued.
    pub(crate) fn end(&self) -> Offset {
        self.first.plus(self.pushed)
    }

    /// No entry that is queued from now on becomes durable without this append to a queue's log.
    pub(crate) fn depend_on(&mut self, append: Dependency) {
        self.forget_durable();
        self.dependencies.push_back((self.pushed, append));
    }

    /// They are all in the engine's journal, and so become durable in order.
    fn forget_durable(&mut self) {
        while self.dependencies.pop_front_if(|(_, append)| append.is_durable()).is_some() {}
    }

    /// Stages a batch behind the appends that it depends on, so that they can share a sync. `None` if it depends on none.
    fn stage_dependent(
        &mut self,
        last: u64,
        permit: &Permit,
        records: &[NewRecord<'_>],
    ) -> Option<Result<Ticket, AppendError>> {
        self.forget_durable();
        let earlier = self.dependencies.iter().take_while(|(pushed, _)| *pushed < last);
        let earlier = Vec::from_iter(earlier.map(|(_, append)| append.clone()));
        let Log::Local(log) = &self.log else { return None };
        let commit = || AtomicCommit::new().append_at(log, self.next, records).after(&earlier);
        (!earlier.is_empty()).then(|| commit().try_stage(permit).map(Ticket::Local))
    }

    /// Queues an entry; what it says must be applied to memory in the same step.
    pub(crate) fn push(&mut self, entry: &Entry, then: Option<Then>) {
        let mut bytes = Vec::with_capacity(USUAL_ENTRY);
        entry.encode(&mut bytes);
        if matches!(entry, Entry::Event(_)) {
            self.event_bytes += RECORD_OVERHEAD + bytes.len() as u64;
        }
        self.push_bytes(bytes, then);
    }

    /// Queues an entry of a snapshot.
    pub(crate) fn push_snapshot(&mut self, entry: Entry, then: Option<Then>) {
        self.push_bytes(entry.into_bytes(), then);
    }

    #[inline]
    fn push_bytes(&mut self, bytes: Vec<u8>, then: Option<Then>) {
        self.pending_bytes += bytes.len();
        self.written_bytes += bytes.len() as u64;
        self.pushed += 1;
        self.pending.push_back(Pending { bytes, then, index: self.pushed });
    }

    /// Tells `then` when all that was queued so far is durable; at once if it is.
    pub(crate) fn when_durable(&mut self, then: WhenDurable) {
        if self.is_idle() {
            return then(Ok(()));
        }
        self.answers.push_back((self.pushed, then));
    }

    /// How many entries were queued so far.
    pub(crate) fn pushed(&self) -> u64 {
        self.pushed
    }

    /// How many of them are durable, in order.
    pub(crate) fn durable(&self) -> u64 {
        self.durable
    }

    /// How many are durable once this is handled.
    pub(crate) fn durable_after(&self, done: &JournalDone) -> u64 {
        let JournalDone::Settled(Ok(_), at) = done else { return self.durable };
        let batches = self.flying.iter().take_while(|(first, _)| first <= at);
        batches.filter_map(|(_, batch)| batch.last()).last().map_or(self.durable, |of| of.index)
    }

    /// Why nothing can be written for now: no event gets durable, so nothing may be promised that needs one.
    pub(crate) fn waits(&self) -> Option<&Arc<str>> {
        self.waits.as_ref()
    }

    /// It waits, and free space would not help.
    pub(crate) const fn is_failing(&self) -> bool {
        self.waits.is_some() && !self.needs_space
    }

    /// Bytes queued since this was last asked with `reset`.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// What the events that were queued so far take in the log.
    pub(crate) const fn event_bytes(&self) -> u64 {
        self.event_bytes
    }

    pub(crate) fn reset_written(&mut self) {
        self.written_bytes = 0;
    }

    /// Takes no more for now, so that a log that hangs does not fill the memory.
    pub(crate) fn is_full(&self) -> bool {
        self.pending_bytes > PENDING_MAX
    }

    /// All entries that were queued are durable.
    pub(crate) fn is_idle(&self) -> bool {
        self.durable == self.pushed
    }

    /// Stages what is pending, as far as the log takes it, and gives the futures to wait for.
    pub(crate) fn drive(&mut self, mut fly: impl FnMut(Flight)) -> After {
        while !self.busy && !self.pending.is_empty() {
            let batch = self.next_batch();
            let len = batch.iter().map(|entry| entry.bytes.len() as u64).sum();
            let permit = match self.log.admit(WriteClass::Acknowledge, len) {
                Decision::Admit(permit) | Decision::Delay { permit, .. } => permit,
                Decision::Refuse(limited) => {
                    tracing::warn!(%limited, "a write to the event log was refused");
                    self.put_back(batch);
                    return After::Retry;
                }
            };
            let records: Vec<_> = batch.iter().map(|entry| NewRecord::new(&entry.bytes)).collect();
            let last = batch.last().map_or(0, |entry| entry.index);
            let staged = match self.stage_dependent(last, &permit, &records) {
                None => self.log.try_append_at(self.next, &permit, &records),
                Some(staged @ (Ok(_) | Err(AppendError::DependencyFailed))) => staged,
                // The end of those appends wakes the owner, and the batch then needs no journal.
                Some(Err(_)) => {
                    self.put_back(batch);
                    return After::Nothing;
                }
            };
            drop(records);
            match staged {
                Ok(ticket) => fly(self.staged(ticket, batch)),
                Err(AppendError::Busy) => {
                    self.busy = true;
                    let (log, next) = (self.log.clone(), self.next);
                    fly(Box::pin(async move {
                        let records: Vec<_> =
                            batch.iter().map(|entry| NewRecord::new(&entry.bytes)).collect();
                        let staged = log.append_at_async(next, permit, &records).await;
                        drop(records);
                        JournalDone::Staged(staged, batch)
                    }));
                }
                Err(AppendError::Permit(PermitError::Expired)) => self.put_back(batch),
                Err(error) => return self.refused(error, batch),
            }
        }
        After::Nothing
    }

    /// Takes note of what became of a batch.
    pub(crate) fn handle(&mut self, done: JournalDone, mut fly: impl FnMut(Flight)) -> After {
        match done {
            JournalDone::Staged(staged, batch) => {
                self.busy = false;
                match staged {
                    Ok(ticket) => {
                        fly(self.staged(ticket, batch));
                        After::Nothing
                    }
                    Err(error) => self.refused(error, batch),
                }
            }
            JournalDone::Settled(Ok(_), at) => {
                self.waits = None;
                // All before it are durable too, whichever is heard of first.
                while let Some((first, batch)) = self.flying.pop_front_if(|(first, _)| *first <= at)
                {
                    for (entry, offset) in batch.into_iter().zip(first.0..) {
                        self.durable = entry.index;
                        if let Some(then) = entry.then {
                            then(Ok(Offset(offset)));
                        }
                    }
                }
                while let Some((_, then)) = self.answers.pop_front_if(|(at, _)| *at <= self.durable)
                {
                    then(Ok(()));
                }
                After::Nothing
            }
            JournalDone::Settled(Err(error), at) => {
                let nth = self.flying.iter().position(|(first, _)| *first == at);
                let batch = nth.and_then(|nth| self.flying.remove(nth)).unwrap_or_default().1;
                let fault = match error.outcome {
                    Outcome::NotWritten => not_written(&error),
                    Outcome::Unknown => Fault::Unknown(error.reason.to_string().into()),
                };
                fail(batch, &fault);
                After::Lost(error.to_string())
            }
        }
    }

    fn staged(&mut self, ticket: Ticket, batch: Vec<Pending>) -> Flight {
        let at = self.next;
        self.next = at.plus(batch.len() as u64);
        self.flying.push_back((at, batch));
        Box::pin(async move {
            ticket.count_as_writer();
            JournalDone::Settled(ticket.await, at)
        })
    }

    /// Answers all that is not staged: not written.
    pub(crate) fn drop_pending(&mut self, why: &str) {
        self.pending_bytes = 0;
        fail(self.pending.drain(..).collect(), &not_written(&why));
        for (_, then) in self.answers.drain(..) {
            then(Err(Fault::Unknown(why.into())));
        }
    }

    fn next_batch(&mut self) -> Vec<Pending> {
        let mut batch = Vec::new();
        let mut len = 0;
        while let Some(entry) = self.pending.front() {
            let too_much = len + entry.bytes.len() > bounds::journal_bytes()
                || batch.len() == bounds::journal_entries();
            if too_much && !batch.is_empty() {
                break;
            }
            len += entry.bytes.len();
            batch.extend(self.pending.pop_front());
        }
        self.pending_bytes -= len;
        batch
    }

    fn put_back(&mut self, batch: Vec<Pending>) {
        for entry in batch.into_iter().rev() {
            self.pending_bytes += entry.bytes.len();
            self.pending.push_front(entry);
        }
    }

    /// Nothing of `batch` was written. Space may come back, and a permit is asked for again; what stops the log does not end
    /// by waiting.
    fn refused(&mut self, error: AppendError, batch: Vec<Pending>) -> After {
        match error {
            // The next drive gets a new one, and need not wait for it.
            AppendError::Permit(PermitError::Expired) => {
                self.put_back(batch);
                return After::Nothing;
            }
            AppendError::Busy => {}
            AppendError::Limited(_) | AppendError::Disk(_) | AppendError::Memory(_) => {
                // Once, and not with each of five tries a second.
                if self.waits.is_none() {
                    tracing::warn!(%error, log = %self.log.name(), "the event log cannot be written; retrying");
                }
                self.waits = Some(error.to_string().into());
                self.needs_space = match &error {
                    AppendError::Disk(error) => error.is_no_space(),
                    other => matches!(other, AppendError::Limited(_)),
                };
            }
            error => {
                self.put_back(batch);
                return After::Lost(error.to_string());
            }
        }
        self.put_back(batch);
        After::Retry
    }
}

fn fail(batch: Vec<Pending>, fault: &Fault) {
    for entry in batch {
        if let Some(then) = entry.then {
            then(Err(fault.clone()));
        }
    }
}
