//! Messages that leave their queue out of turn: dead ones, those that move to another queue, and those that are cancelled.

mod arrivals;
mod by_id;
mod messages;
mod redrive;
mod transfer;

pub(crate) use arrivals::Arrivals;
pub(super) use by_id::seek;
pub(super) use messages::{list, peek_dead, purge_dead, redrive, trim_dead};
pub(crate) use transfer::expect_again;

use super::command::ReplyTo;
use super::deliver::Deliveries;
use super::publish::{self, Publishes};
use super::shard::{Shard, Wanted};
use crate::api::{QueueId, Redriven, Seq};
use arrivals::Written;
use by_id::{Sought, finish_seek};
use std::collections::{BTreeMap, BTreeSet};

/// What this part's work gives.
pub(super) enum Done {
    Arrival(Box<Written>),
    Sought(Box<Sought>),
    /// Dead messages that cannot be read for good.
    Unmovable(QueueId, Vec<Wanted>),
    /// A redrive has waited for unique keys.
    Redrive(QueueId, Option<BTreeSet<Seq>>, ReplyTo<(Redriven, u64)>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: publish::Sink + From<Done> {}

impl<D: publish::Sink + From<Done>> Sink for D {}

#[derive(Debug, Default)]
pub(super) struct DeadLetters {
    arrivals: Arrivals,
    /// Dead messages that cannot be read, and so not be moved.
    unmovable: BTreeMap<QueueId, BTreeSet<Seq>>,
}

impl DeadLetters {
    pub(super) fn new(arrivals: Arrivals) -> Self {
        Self { arrivals, unmovable: BTreeMap::new() }
    }

    /// After the shard was loaded again. Nothing here depends on its events, so all of it stays.
    pub(super) const fn reset(&mut self) {
        let Self { arrivals: _, unmovable: _ } = self;
    }

    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        done: Done,
    ) {
        match done {
            Done::Arrival(written) => self.arrival_written(shard, *written),
            Done::Sought(sought) => finish_seek(shard, publishes, deliveries, *sought),
            Done::Unmovable(queue, lost) => self.unread(shard, queue, &lost),
            Done::Redrive(queue, ids, answer) => {
                redrive(shard, publishes, deliveries, queue, ids, answer)
            }
        }
    }
}
