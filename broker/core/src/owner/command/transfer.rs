//! The steps by which messages move from one queue to another.

use super::{ReplyTo, no};
use crate::api::{Band, Fault, NewMessage, PublishAnswer, QueueId, Seq};
use crate::event::{DeliveredItem, DeliveryId, Place};
use crate::name::QueueName;
use crate::state::Transfer;
use plimsoll::Offset;
use serde::{Deserialize, Serialize};
use std::collections::HashSet;

/// Where the logs of a queue ended, by band. One that is not named had none.
pub(crate) type Ends = Vec<(Band, Offset)>;

/// What is asked of the owner of the queue that a command names.
#[derive(Debug)]
pub(crate) enum Step {
    /// What is to be moved from here?
    Take(ReplyTo<Taken>),
    /// Messages of that queue are about to arrive: what is behind the ends that are answered must not be freed until then.
    Expect(QueueId, ReplyTo<Ends>),
    /// These are on their way. Answered when that is durable.
    Begin(Transfer, ReplyTo<()>),
    /// Which messages of that queue have arrived behind these ends?
    Find(QueueId, Ends, ReplyTo<HashSet<Seq>>),
    /// These have arrived, and nothing else is on its way. Answered when that is durable.
    End(Vec<DeliveryId>, ReplyTo<()>),
    /// These can never be moved.
    Leave(Vec<Seq>, ReplyTo<()>),
    /// No message of that queue is about to arrive any more.
    Forget(QueueId, ReplyTo<()>),
    /// What is on its way from here?
    Current(ReplyTo<Option<Transfer>>),
    /// Which messages can move by a redrive?
    Movable(Which, ReplyTo<Page>),
    /// Copies of these are about to be published to that queue, whose logs end there. Answered with those that were still there,
    /// when that is durable.
    Depart(QueueId, Ends, Vec<DeliveredItem>, ReplyTo<Vec<DeliveryId>>),
    /// As [`Step::Expect`], for a queue of another shard of a cluster. Answered with the number of the arrival.
    Open(QueueId, ReplyTo<(Offset, Expected)>),
    /// The messages of this arrival.
    Arrive(Offset, Vec<NewMessage>, ReplyTo<Vec<PublishAnswer>>),
    /// Nobody will look for the messages of this arrival any more.
    Arrived(Offset, ReplyTo<()>),
}

/// What is to be moved.
#[derive(Debug)]
pub(crate) enum Taken {
    /// First it must be found out what became of these.
    Open(Transfer),
    /// These, with their copies; nothing if there is none.
    Dead(Vec<(DeliveryId, NewMessage)>),
}

impl Step {
    pub(in crate::owner) fn refuse(self, fault: &Fault) {
        match self {
            Self::Take(answer) => no(answer, fault),
            Self::Expect(_, answer) => no(answer, fault),
            Self::Find(_, _, answer) => no(answer, fault),
            Self::Current(answer) => no(answer, fault),
            Self::Movable(_, answer) => no(answer, fault),
            Self::Depart(_, _, _, answer) => no(answer, fault),
            Self::Open(_, answer) => no(answer, fault),
            Self::Arrive(_, _, answer) => no(answer, fault),
            Self::Begin(_, answer)
            | Self::Arrived(_, answer)
            | Self::End(_, answer)
            | Self::Leave(_, answer)
            | Self::Forget(_, answer) => no(answer, fault),
        }
    }
}

/// Which messages are looked at.
#[derive(Clone, Debug)]
pub(crate) enum Which {
    /// All that are not dead, behind this place.
    Letters(Option<Place>),
    /// The dead ones, behind this number.
    Dead(Option<Seq>),
    /// These, at most 1,000. The dead ones of them only if so.
    These(Vec<Seq>, bool),
}

/// A message that can move, or could if it were not in flight.
#[derive(Debug)]
pub(crate) struct Movable {
    pub(crate) item: DeliveredItem,
    pub(crate) copy: NewMessage,
    /// In which other queue it died; none if it is dead here.
    pub(crate) died_in: Option<QueueName>,
    pub(crate) in_flight: bool,
}

/// What was found.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) found: Vec<Movable>,
    /// Where to go on; none at the end.
    pub(crate) next: Option<Which>,
}

/// Messages of one queue are to be looked for behind these ends of another. It is a record as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Expected {
    from: u64,
    to: u64,
    ends: Vec<(u16, u64)>,
}

impl Expected {
    pub(crate) fn new(from: QueueId, to: QueueId, ends: &Ends) -> Self {
        let ends = ends.iter().map(|(band, end)| (band.get(), end.0)).collect();
        Self { from: from.0, to: to.0, ends }
    }

    pub(crate) const fn from(&self) -> QueueId {
        QueueId(self.from)
    }

    pub(crate) const fn to(&self) -> QueueId {
        QueueId(self.to)
    }

    /// A band without a log ends at its beginning.
    pub(in crate::owner) fn end_of(&self, band: Band) -> Offset {
        Offset(self.ends.iter().find(|end| end.0 == band.get()).map_or(0, |end| end.1))
    }

    pub(crate) fn ends(&self) -> Ends {
        let end = |(band, end): &(u16, u64)| Some((Band::stored(*band)?, Offset(*end)));
        self.ends.iter().filter_map(end).collect()
    }
}
