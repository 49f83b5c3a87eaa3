//! A log of a shard as its owner sees it: the engine's own, or one that a cluster replicates. The calls are those of [`plimsoll::Log`].

use super::Reader;
use plimsoll::error::{AppendError, CommitError, PublishError, ReadError, Stopped};
use plimsoll::permit::{Decision, Permit};
use plimsoll::{Appended, LogBytes, LogName, NewRecord, Offset, Record, SegmentView, WriteClass};
use plimsoll_cluster::mirror;
use std::pin::Pin;
use std::task::{Context, Poll};

#[derive(Clone, Debug)]
pub(crate) enum Log {
    Local(plimsoll::Log),
    /// With a log of this node's engine, which is asked for permits.
    Replicated(mirror::Log, plimsoll::Log),
}

/// Calls that both kinds have alike.
macro_rules! alike {
    ($($name:ident($($argument:ident: $of:ty),*) -> $result:ty;)*) => {$(
        pub(crate) fn $name(&self, $($argument: $of),*) -> $result {
            match self {
                Self::Local(log) => log.$name($($argument),*),
                Self::Replicated(log, _) => log.$name($($argument),*),
            }
        }
    )*};
}

impl Log {
    alike! {
        name() -> &LogName;
        head() -> Offset;
        tail() -> Offset;
        durable() -> Offset;
        bytes() -> LogBytes;
        segments() -> Vec<SegmentView>;
        stopped() -> Option<Stopped>;
        offset_for_time(millis: u64) -> Result<Offset, ReadError>;
    }

    pub(crate) fn is_healthy(&self) -> bool {
        match self {
            Self::Local(log) => log.is_healthy(),
            Self::Replicated(log, _) => log.stopped().is_none(),
        }
    }

    pub(crate) fn expect_dependent_commit(&self) {
        if let Self::Local(log) = self {
            log.expect_dependent_commit();
        }
    }

    /// The replicas of a log each have other files.
    pub(crate) fn room(&self) -> u64 {
        if let Self::Local(log) = self { log.room() } else { 0 }
    }

    /// Whether truncating it now saves writing those records to its files. A cluster must save more than `least` bytes.
    pub(crate) fn saves_write_by_truncating(&self, offset: Offset, least: u64) -> bool {
        match self {
            Self::Local(log) => log.saves_write_by_truncating(offset),
            Self::Replicated(log, _) => log.saved_by_truncating(offset) > least,
        }
    }

    /// A publish needs room on the other copies too.
    pub(crate) fn admit(&self, class: WriteClass, bytes: u64) -> Decision {
        match self {
            Self::Replicated(log, gate) if class == WriteClass::Publish => {
                log.lead().admit(gate.admit(class, bytes))
            }
            Self::Local(log) | Self::Replicated(_, log) => log.admit(class, bytes),
        }
    }

    /// False while the cluster refuses publishes for a reason that running jobs must heed too.
    pub(crate) fn takes_follow_ups(&self) -> bool {
        !self.has_full_follower()
            && !matches!(self, Self::Replicated(log, _) if log.lead().is_overloaded())
    }

    pub(crate) fn has_full_follower(&self) -> bool {
        matches!(self, Self::Replicated(log, _) if log.lead().has_full_follower())
    }

    pub(crate) fn append(&self, permit: Permit, records: &[NewRecord<'_>]) -> Staged {
        match self {
            Self::Local(log) => log.append(permit, records).map(Ticket::Local),
            Self::Replicated(log, _) => log.append(records).map(Ticket::Replicated),
        }
    }

    pub(crate) fn append_copies(&self, permit: Permit, records: &[Record]) -> Staged {
        match self {
            Self::Local(log) => log.append_copies(permit, records).map(Ticket::Local),
            Self::Replicated(log, _) => log.append_copies(records).map(Ticket::Replicated),
        }
    }

    pub(crate) fn try_append(&self, permit: &Permit, records: &[NewRecord<'_>]) -> Staged {
        match self {
            Self::Local(log) => log.try_append(permit, records).map(Ticket::Local),
            Self::Replicated(log, _) => log.try_append(None, records).map(Ticket::Replicated),
        }
    }

    pub(crate) fn try_append_at(
        &self,
        first: Offset,
        permit: &Permit,
        records: &[NewRecord<'_>],
    ) -> Staged {
        match self {
            Self::Local(log) => log.try_append_at(first, permit, records).map(Ticket::Local),
            Self::Replicated(log, _) => {
                log.try_append(Some(first), records).map(Ticket::Replicated)
            }
        }
    }

    pub(crate) async fn append_async(&self, permit: Permit, records: &[NewRecord<'_>]) -> Staged {
        match self {
            Self::Local(log) => log.append_async(permit, records).await.map(Ticket::Local),
            Self::Replicated(log, _) => {
                log.append_async(None, records).await.map(Ticket::Replicated)
            }
        }
    }

    pub(crate) async fn append_at_async(
        &self,
        first: Offset,
        permit: Permit,
        records: &[NewRecord<'_>],
    ) -> Staged {
        match self {
            Self::Local(log) => {
                log.append_at_async(first, permit, records).await.map(Ticket::Local)
            }
            Self::Replicated(log, _) => {
                log.append_async(Some(first), records).await.map(Ticket::Replicated)
            }
        }
    }

    /// Only for classes that no level refuses.
    pub(crate) fn publish(
        &self,
        class: WriteClass,
        records: &[NewRecord<'_>],
    ) -> Result<Appended, PublishError> {
        match self {
            Self::Local(log) => log.publish(class, records),
            Self::Replicated(log, _) => Ok(log.append(records)?.wait()?),
        }
    }

    pub(crate) fn read_from(&self, offset: Offset) -> Result<Reader, ReadError> {
        match self {
            Self::Local(log) => Reader::local(log, offset, None),
            Self::Replicated(log, _) => log.read_from(offset).map(Reader::Replicated),
        }
    }

    /// Reads from an offset on, or from behind the gap there that a repair has declared.
    pub(crate) fn read_past_gap(&self, from: Offset) -> Result<Reader, ReadError> {
        match self.read_from(from) {
            Err(ReadError::Gone { next, .. }) => self.read_from(next),
            other => other,
        }
    }

    pub(crate) fn truncate_before(&self, offset: Offset) -> Result<(), String> {
        match self {
            Self::Local(log) => {
                log.truncate_before(offset).map(drop).map_err(|why| why.to_string())
            }
            // The next owner frees it.
            Self::Replicated(log, _) => log.truncate_before(offset).or(Ok(())),
        }
    }
}

type Staged = Result<Ticket, AppendError>;

/// As [`plimsoll::Ticket`].
#[derive(Debug)]
#[must_use = "a batch is durable only when its ticket says so"]
pub(crate) enum Ticket {
    Local(plimsoll::Ticket),
    Replicated(mirror::Ticket),
}

impl Ticket {
    pub(crate) fn expected_offset(&self) -> Offset {
        match self {
            Self::Local(ticket) => ticket.expected_offset(),
            Self::Replicated(ticket) => ticket.expected_offset(),
        }
    }

    /// A replicated append fails as a whole, and its shard is loaded again.
    pub(crate) fn durable_before_failure(&self) -> u64 {
        match self {
            Self::Local(ticket) => ticket.durable_before_failure(),
            Self::Replicated(_) => 0,
        }
    }

    /// A replicated append is on its way as soon as it is staged.
    pub(crate) fn start(&self) {
        if let Self::Local(ticket) = self {
            ticket.start();
        }
    }

    /// Lets the next commit wait briefly for whoever this one answers. Without that, a publisher and a worker whose acks go to the same
    /// log would take turns, and each would wait for the other's sync.
    pub(crate) fn count_as_writer(&self) {
        if let Self::Local(ticket) = self {
            ticket.count_as_writer();
        }
    }

    pub(crate) fn wait(self) -> Result<Appended, CommitError> {
        match self {
            Self::Local(ticket) => ticket.wait(),
            Self::Replicated(ticket) => ticket.wait(),
        }
    }
}

impl Future for Ticket {
    type Output = Result<Appended, CommitError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Self::Local(ticket) => Pin::new(ticket).poll(context),
            Self::Replicated(ticket) => Pin::new(ticket).poll(context),
        }
    }
}
