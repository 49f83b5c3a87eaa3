//! Commits across logs: all of their records are durable, or none.

use super::journal::{Journal, Part};
use super::publish::size;
use super::stage::{Batch, Caller, Terms};
use super::{Appended, Dependency, Log, NewRecord, Ticket};
use crate::error::{AppendError, PublishError};
use crate::permit::Permit;
use crate::types::{Offset, WriteClass};
use std::sync::Arc;
use std::task::Poll;

/// Appends to several logs of one data directory, with one sync. After any crash, all of its records are there or none.
///
/// It can hold about 2 MiB. A reader of one log may see its records a moment before a reader of another does.
///
/// ```
/// use plimsoll::{AtomicCommit, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
///
/// # let dir = tempfile::tempdir()?;
/// let node = Node::open(dir.path(), NodeOptions::default())?;
/// let invoices = node.open_log(&"invoices".parse()?, LogOptions::default())?;
/// let cursor = node.open_log(&"cursor".parse()?, LogOptions::default())?;
/// let appended = AtomicCommit::new()
///     .append(&invoices, &[NewRecord::new(b"invoice 1"), NewRecord::new(b"invoice 2")])
///     .append(&cursor, &[NewRecord::new(b"2")])
///     .publish(WriteClass::Publish)?;
/// assert_eq!([appended[0].count, appended[1].count], [2, 1]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "nothing is written until it is published or staged"]
pub struct AtomicCommit<'a> {
    parts: Vec<(&'a Log, Option<Offset>, &'a [NewRecord<'a>])>,
    after: &'a [Dependency],
}

/// A staged commit, and where each of its parts is.
type Staged = (Ticket, Vec<Appended>);

impl<'a> AtomicCommit<'a> {
    /// A commit without records.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds records for a log. Name each log once. It may get no records.
    pub fn append(mut self, log: &'a Log, records: &'a [NewRecord<'a>]) -> Self {
        self.parts.push((log, None, records));
        self
    }

    /// As [`Self::append`]. The whole commit is refused unless the first of these records gets the offset `first`.
    pub fn append_at(mut self, log: &'a Log, first: Offset, records: &'a [NewRecord<'a>]) -> Self {
        self.parts.push((log, Some(first), records));
        self
    }

    /// Makes it durable only if these earlier appends are. It can still share a sync with earlier atomic commits. It may have to wait
    /// for other appends.
    pub fn after(self, earlier: &'a [Dependency]) -> Self {
        Self { after: earlier, ..self }
    }

    /// The bytes of all headers and payloads. A permit of any of its logs must allow so many.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|(.., records)| size(records)).sum()
    }

    /// As [`Log::publish`]. Says where the records of each log are, in the order in which the logs were added.
    ///
    /// # Errors
    /// [`PublishError::outcome`] holds for all records alike.
    pub fn publish(&self, class: WriteClass) -> Result<Vec<Appended>, PublishError> {
        let stage = |permit| self.stage_as(&permit, Caller::Blocks).map_err(PublishError::Append);
        let (ticket, appended) = self.first_log()?.with_permit(class, self.bytes(), stage)?;
        Ok(ticket.wait().map(|_| appended)?)
    }

    /// [`Self::publish`] for a task of any runtime, as [`Log::publish_async`].
    ///
    /// # Errors
    /// As [`Self::publish`].
    pub async fn publish_async(&self, class: WriteClass) -> Result<Vec<Appended>, PublishError> {
        let stage = async |permit| self.counted(self.stage_when_ready(permit).await);
        let (ticket, appended) =
            self.first_log()?.with_permit_async(class, self.bytes(), stage).await?;
        ticket.count_as_writer();
        Ok(ticket.await.map(|_| appended)?)
    }

    /// As [`Log::append`]. The ticket tells the offsets in the first log.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written.
    pub fn stage(&self, permit: Permit) -> Result<Ticket, AppendError> {
        Ok(self.counted(self.stage_as(&permit, Caller::Blocks))?.0)
    }

    /// As [`Log::try_append`]. The ticket tells the offsets in the first log.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written.
    pub fn try_stage(&self, permit: &Permit) -> Result<Ticket, AppendError> {
        Ok(self.counted(self.stage_as(permit, Caller::Polls(None)))?.0)
    }

    /// As [`Log::append_async`]. The ticket tells the offsets in the first log.
    ///
    /// # Errors
    /// [`AppendError`]: nothing was written.
    pub async fn stage_async(&self, permit: Permit) -> Result<Ticket, AppendError> {
        Ok(self.counted(self.stage_when_ready(permit).await)?.0)
    }

    fn first_log(&self) -> Result<&'a Log, AppendError> {
        self.parts.first().map(|(log, ..)| *log).ok_or(AppendError::Empty)
    }

    fn counted(&self, staged: Result<Staged, AppendError>) -> Result<Staged, AppendError> {
        let (ticket, appended) = staged.map_or_else(
            |error| (Err(error), Vec::new()),
            |(ticket, appended)| (Ok(ticket), appended),
        );
        Ok((self.first_log()?.counted(ticket)?, appended))
    }

    fn journal(&self) -> Result<&'a Arc<Journal>, AppendError> {
        let journal = self.first_log()?.shared.journal.as_ref().filter(|journal| {
            let has_it = |log: &Log| {
                log.shared.journal.as_ref().is_some_and(|own| Arc::ptr_eq(own, journal))
            };
            self.parts.iter().all(|(log, ..)| has_it(log))
        });
        journal.ok_or(AppendError::NotAtomic(
            "its logs are not all in one data directory and on that directory's device",
        ))
    }

    async fn stage_when_ready(&self, permit: Permit) -> Result<Staged, AppendError> {
        let logs = self.parts.iter().map(|(log, ..)| &log.shared).chain([&self.journal()?.log]);
        let mut logs = Vec::from_iter(logs.map(|log| (log, None)));
        std::future::poll_fn(|context| {
            for (log, seen) in &mut logs {
                log.check_prepared(seen, permit.class())?;
            }
            match self.stage_as(&permit, Caller::Polls(Some(context.waker()))) {
                Err(AppendError::Busy) => Poll::Pending,
                staged => Poll::Ready(staged),
            }
        })
        .await
    }

    fn stage_as(&self, permit: &Permit, caller: Caller<'_>) -> Result<Staged, AppendError> {
        let journal = self.journal()?;
        permit.check(journal.log.clock.elapsed(), self.bytes(), journal.log.device)?;
        let mut batches = Vec::with_capacity(self.parts.len());
        for (nth, &(log, first, records)) in
            self.parts.iter().enumerate().filter(|(_, part)| !part.2.is_empty())
        {
            let batch =
                Batch::check(records, Terms { first, millis: &[] }, log.shared.record_max())?;
            batches.push((nth, &log.shared, batch));
        }
        batches.sort_by_key(|(_, log, _)| (&log.name, Arc::as_ptr(log)));
        if batches.windows(2).any(|pair| Arc::ptr_eq(pair[0].1, pair[1].1)) {
            return Err(AppendError::NotAtomic("it names a log twice"));
        }
        let mut parts = Vec::from_iter(
            batches.iter().map(|(nth, log, batch)| Part { nth: *nth, ..Part::new(log, batch) }),
        );
        if parts.is_empty() {
            return Err(AppendError::Empty);
        }
        let staged = journal.append_atomic(&mut parts, self.after, permit, caller)?;
        let appended = Vec::from_iter(self.parts.iter().enumerate().map(|(nth, (log, ..))| {
            let part = parts.iter().find(|part| part.nth == nth);
            part.map_or_else(|| Appended { first: log.tail(), count: 0 }, |part| part.appended)
        }));
        Ok((Ticket::new(staged, appended[0]), appended))
    }
}
