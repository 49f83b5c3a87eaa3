//! Messages that leave their queue out of turn: dead ones, those that move to another queue, and those that are cancelled.

mod arrivals;
mod by_id;
mod messages;
mod pages;
mod redrive;
mod transfer;

pub(crate) use arrivals::Arrivals;
pub(super) use by_id::seek;
pub(super) use messages::{list, peek_dead, purge_dead, redrive, trim_dead};
pub(crate) use transfer::expect_again;

use super::command::Command;
use super::deliver::Deliveries;
use super::publish::{self, Publishes};
use super::shard::{Shard, Wanted};
use crate::api::{QueueId, Seq};
use arrivals::Written;
use by_id::{Sought, finish_seek};
use pages::PagesRead;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What this part's work gives.
pub(super) enum Done {
    Arrival(Box<Written>),
    Sought(Box<Sought>),
    /// Dead messages that cannot be read for good.
    Unmovable(QueueId, Vec<Wanted>),
    /// A redrive has waited for unique keys.
    Again(Box<Command>),
    Pages(Box<PagesRead>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: publish::Sink + From<Done> {}

impl<D: publish::Sink + From<Done>> Sink for D {}

#[derive(Debug)]
pub(super) struct DeadLetters {
    arrivals: Arrivals,
    /// Dead messages that cannot be read, and so not be moved.
    unmovable: BTreeMap<QueueId, BTreeSet<Seq>>,
    /// When the next page may be read for work in the background. None while one is being read.
    reads_at: Option<Duration>,
}

impl DeadLetters {
    pub(super) fn new(arrivals: Arrivals) -> Self {
        Self { arrivals, unmovable: BTreeMap::new(), reads_at: Some(Duration::ZERO) }
    }

    /// After the shard was loaded again. Nothing here depends on its events, so all of it stays.
    pub(super) const fn reset(&mut self) {
        let Self { arrivals: _, unmovable: _, reads_at: _ } = self;
    }

    /// Gives a command that is to be taken again.
    #[must_use]
    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        publishes: &mut Publishes,
        deliveries: &mut Deliveries,
        done: Done,
    ) -> Option<Command> {
        match done {
            Done::Arrival(written) => self.arrival_written(shard, *written),
            Done::Sought(sought) if sought.was_paged_out(shard) => return Some(sought.again()),
            Done::Sought(sought) => finish_seek(shard, publishes, deliveries, *sought),
            Done::Unmovable(queue, lost) => self.unread(shard, queue, &lost),
            Done::Again(command) => return Some(*command),
            Done::Pages(read) => return self.pages_read(shard, publishes, deliveries, *read),
        }
        None
    }
}
