//! What an owner is asked, and what it answers.

mod backup;
mod class;
mod credit;
mod handoff;
mod inbox;
mod schedule;
mod search;
mod throttle;
mod transfer;

pub(crate) use backup::{Batch, Bookmark, Cut, Pin, Pins, Records, Saved};
pub(crate) use credit::Credit;
pub(super) use credit::TakenCredit;
pub(super) use handoff::{Deadline, InTransit};
pub use handoff::{Handoff, Received};
pub(crate) use handoff::{Leased, Relay};
pub(super) use inbox::Tally;
pub(crate) use inbox::{Handle, Inbox};
pub(super) use schedule::Replaced;
pub(crate) use schedule::{ScheduleCommand, Shown};
pub(crate) use search::{Position, Scanned, Window, Wish};
pub(crate) use throttle::{Select, Startable, Waiting};
pub(super) use transfer::Page;
pub(crate) use transfer::{Ends, Expected, Movable, Step, Taken, Which};

use crate::api::{
    Cancelled, Counts, DeadMessages, DeadPage, Declaration, Deleted, Exemptions, Fault, FoundState,
    MessageView, Moved, NewMessage, PublishAnswer, Purged, QueueId, Receive, Replayed, Seq,
    Settled, Verb,
};
use crate::catalogue::QueueMeta;
use crate::event::Place;
use crate::reserve::Class;
use crate::state::position::Boundary;
use std::any::Any;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Where an answer goes. Whoever asked may have left.
pub(crate) type ReplyTo<T> = oneshot::Sender<Result<T, Fault>>;
/// What is given back when a publish's messages leave memory.
pub(crate) type Held = Option<Box<dyn fmt::Debug + Send + Sync>>;
/// A receipt, and the progress of its delivery as JSON.
pub(crate) type Report = (String, Option<String>);

/// One command to a shard's owner. Those about a queue name it by its number: a queue that was deleted and declared again is
/// another one.
#[derive(Debug)]
pub(crate) enum Command {
    /// With the hashes of their contents, or none if the owner is to compute them.
    Publish(QueueId, (Vec<NewMessage>, Vec<u64>, Exemptions), Held, ReplyTo<Vec<PublishAnswer>>),
    Receive(QueueId, Receive, Option<Arc<Credit>>, Option<Arc<Declaration>>, ReplyTo<Received>),
    Settle(QueueId, Verb, Vec<String>, Notes, ReplyTo<Vec<Settled>>),
    Search(QueueId, Place, Option<FoundState>, ReplyTo<Option<Window>>),
    Dead(QueueId, Option<Seq>, usize, ReplyTo<DeadPage>),
    PeekDead(QueueId, Option<Seq>, usize, ReplyTo<DeadMessages>),
    Redrive(QueueId, Option<BTreeSet<Seq>>, ReplyTo<Moved>),
    Purge(QueueId, bool, ReplyTo<Purged>),
    /// All dead messages, or those with these sorted numbers.
    PurgeDead(QueueId, Option<Vec<Seq>>, ReplyTo<Purged>),
    /// The same for those that have moved to other queues, which is no purge to tell of.
    RemoveMoved(QueueId, Vec<Seq>, ReplyTo<Purged>),
    One(QueueId, Seq, Deed),
    /// A replay whose position was found.
    Replay(QueueId, crate::api::Position, Boundary, ReplyTo<Replayed>),
    Transfer(QueueId, Step),
    Waiting(QueueId, Select, ReplyTo<Vec<Waiting>>),
    Schedule(QueueId, ScheduleCommand),
    /// Any other operation. `owner::tasks` has them all.
    Task(Task),
}

/// What a consumer says of the deliveries that it ends.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) error: Option<Box<str>>,
    pub(crate) trace: Option<Arc<str>>,
    pub(crate) result: Option<Arc<str>>,
}

/// An operation that no part of the owner has to look into before it runs.
pub(crate) struct Task {
    /// See [`Command::works_on`].
    pub(super) queue: Option<QueueId>,
    pub(super) class: Class,
    /// Gets the owner, whose type is not known this far down, or why it is refused.
    pub(super) run: Box<Run>,
}

type Run = dyn FnOnce(Result<&mut dyn Any, &Fault>) + Send + Sync;

impl fmt::Debug for Task {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Task").field("queue", &self.queue).finish_non_exhaustive()
    }
}

fn no<T>(answer: ReplyTo<T>, fault: &Fault) {
    let _ = answer.send(Err(fault.clone()));
}

impl Command {
    /// The queue, if this does more than to look at what is known of it.
    pub(super) const fn works_on(&self) -> Option<QueueId> {
        match self {
            Self::Waiting(..) => None,
            Self::Schedule(_, ScheduleCommand::List(..) | ScheduleCommand::Show(..)) => None,
            Self::Publish(queue, ..)
            | Self::Schedule(queue, _)
            | Self::Receive(queue, ..)
            | Self::Settle(queue, ..)
            | Self::Search(queue, ..)
            | Self::Dead(queue, ..)
            | Self::PeekDead(queue, ..)
            | Self::Redrive(queue, ..)
            | Self::Purge(queue, ..)
            | Self::PurgeDead(queue, ..)
            | Self::RemoveMoved(queue, ..)
            | Self::One(queue, ..)
            | Self::Replay(queue, ..)
            | Self::Transfer(queue, _) => Some(*queue),
            Self::Task(task) => task.queue,
        }
    }

    /// The queue, if this may look at dead messages one by one.
    pub(super) const fn may_need_pages(&self) -> Option<QueueId> {
        match self {
            Self::Publish(..) | Self::Receive(..) | Self::Settle(..) => None,
            _ => self.works_on(),
        }
    }

    /// Answers that it was not done.
    pub(crate) fn refuse(self, fault: &Fault) {
        match self {
            Self::Publish(.., answer) => no(answer, fault),
            Self::Receive(.., answer) => no(answer, fault),
            Self::Settle(.., answer) => no(answer, fault),
            Self::Search(.., answer) => no(answer, fault),
            Self::Dead(.., answer) => no(answer, fault),
            Self::PeekDead(.., answer) => no(answer, fault),
            Self::Redrive(.., answer) => no(answer, fault),
            Self::Purge(.., answer)
            | Self::PurgeDead(.., answer)
            | Self::RemoveMoved(.., answer) => no(answer, fault),
            Self::One(_, _, deed) => deed.refuse(fault),
            Self::Replay(.., answer) => no(answer, fault),
            Self::Transfer(_, step) => step.refuse(fault),
            Self::Waiting(.., answer) => no(answer, fault),
            Self::Schedule(_, command) => command.refuse(fault.clone()),
            Self::Task(task) => (task.run)(Err(fault)),
        }
    }
}

/// What the catalogue tells a shard's owner, durable already.
#[derive(Debug)]
pub(crate) enum Change {
    /// There is a new queue, or it has other settings.
    Declare(Box<QueueMeta>, ReplyTo<()>),
    /// A queue was deleted; forget it, and give its logs up.
    Delete(QueueId, ReplyTo<Deleted>),
}

/// What became of deliveries on their way to their receiver. Never refused and never waits: a receiver that is gone must
/// not keep its messages.
#[derive(Debug)]
pub(crate) enum HandoffOutcome {
    /// Their lease begins now. It was written at the boot time `leased_ms`.
    Done {
        of: Leased,
        lease_ms: u64,
        leased_ms: u64,
    },
    Undone(Leased),
    /// Nobody has got them, and their event may or may not be committed.
    InDoubt(Leased),
}

/// What a deletion says of a queue that held nothing, or was not there.
pub(super) const NOTHING: Counts =
    Counts { ready: 0, in_flight: 0, delayed: 0, redelivered: 0, dead: 0 };

/// What is to be done with a message.
#[derive(Debug)]
pub(crate) enum Deed {
    /// Also says whether its time to live is over. Such a message is not delivered any more, and goes when it comes first.
    /// At most so many bytes of a large payload are read.
    Look(Option<usize>, ReplyTo<(MessageView, bool)>),
    /// With the flag, also if a consumer has it.
    Cancel(bool, ReplyTo<Cancelled>),
    /// Ends its wait, and says where it stood.
    RunNow(ReplyTo<FoundState>),
    /// None unless it is ready.
    Locate(ReplyTo<Option<Position>>),
}

impl Deed {
    pub(super) fn refuse(self, fault: &Fault) {
        match self {
            Self::Look(_, answer) => no(answer, fault),
            Self::RunNow(answer) => no(answer, fault),
            Self::Locate(answer) => no(answer, fault),
            Self::Cancel(_, answer) => no(answer, fault),
        }
    }
}

pub(crate) fn stopping() -> Fault {
    Fault::Unavailable("the broker is stopping".into())
}

pub(crate) fn elsewhere() -> Fault {
    Fault::Unavailable("the queue's shard is changing its leader".into())
}
