//! Deliveries: who waits, what they get and what is read for them, leases, acks and expiry.
//!
//! A queue that drops its oldest messages must make room before it delivers, and that is `publish`'s job. So whatever may let a receiver
//! have more does not deliver here, but returns a [`FollowUp`].

mod choose;
mod control;
mod damaged;
mod dispatch;
mod expiry;
mod keys;
mod large;
mod lease;
mod pacing;
mod prefetch;
mod promote;
mod read;
mod receivers;
mod retention;
mod retry;
mod running;
mod settle;
mod share;
mod staged;
mod suspects;
mod target;
mod workers;

pub(super) use control::pause;
pub(super) use dispatch::ends_in;
pub(super) use pacing::{end_hold, keep_sets};
pub(super) use retention::SteadyClock;
pub(super) use retry::wake;
pub(super) use running::{cancel_delivery, note_progress, show_running};
pub(super) use staged::Staged;

use super::command::HandoffOutcome;
use super::shard::{self, Lane, ReadDone, Runtime, Shard};
use crate::api::{Band, ByQueue, QueueId};
use expiry::Swept;
use keys::Keys;
use pacing::{Paced, Pacing};
use promote::Promoted;
use receivers::Receivers;
use retention::{Outdated, Round};
use std::collections::{BTreeMap, VecDeque};
use tokio::sync::mpsc;

/// What a read for this part gives.
pub(super) enum Done {
    Read(Box<ReadDone>),
    Completed(Option<Box<large::Incomplete>>),
    Paced(QueueId, Box<pacing::Read>),
    Promoted(QueueId, Option<Box<Promoted>>),
    Swept(QueueId, Swept),
    Outdated(QueueId, Outdated),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: shard::Sink + From<Done> {}

impl<D: shard::Sink + From<Done>> Sink for D {}

/// What the caller must do next.
#[must_use]
#[derive(Clone, Copy, Debug)]
pub(super) enum FollowUp {
    Nothing,
    /// Receivers may get more.
    Dispatch(QueueId),
    /// The same, and those that waited only for a read are answered.
    AfterRead(QueueId),
    /// The same, but first the publishes go on that waited for expired messages to go.
    AfterSweep(QueueId),
}

pub(super) struct Deliveries {
    queues: ByQueue<Delivering>,
    paced: Paced,
    round: Round,
    clock: SteadyClock,
    /// Where handoffs say what became of them.
    hand: mpsc::UnboundedSender<HandoffOutcome>,
    /// The boot time of the last tick.
    ticked_ms: Option<u64>,
    /// The boot time at which the owner started, or went on after a stall.
    resumed_ms: u64,
}

/// What is kept for one queue.
#[derive(Debug, Default)]
struct Delivering {
    receivers: Receivers,
    pacing: Option<Box<Pacing>>,
    cause: Option<Box<target::Cause>>,
    /// Of the bands that take turns by key.
    keys: BTreeMap<Band, Keys>,
    /// Expired messages are being looked for; publishes that found the queue full wait.
    sweeping: bool,
    /// Messages on their way to the disk that may be leased already.
    staged: VecDeque<Staged>,
}

impl Delivering {
    fn is_scheduled(&self) -> bool {
        self.pacing.as_deref().is_some_and(Pacing::is_scheduling)
    }

    /// What is ready may just be on its way into memory.
    fn is_reading(&self, runtime: &Runtime) -> bool {
        let reads = |lane: &Lane| lane.ahead.loading || lane.is_closed();
        self.receivers.reads_redeliveries
            || self.receivers.promoting
            || self.sweeping
            || self.pacing.as_deref().is_some_and(Pacing::is_reading)
            || runtime.lanes.values().any(reads)
    }

    /// Drops all that was read for receivers.
    fn forget_reads(&mut self, runtime: &mut Runtime) {
        self.receivers.redeliveries.clear();
        self.keys.clear();
        runtime.lanes.values_mut().for_each(|lane| lane.ahead.clear());
    }
}

impl Deliveries {
    pub(super) fn new(
        queues: impl Iterator<Item = QueueId>,
        hand: mpsc::UnboundedSender<HandoffOutcome>,
    ) -> Self {
        let queues = queues.map(|queue| (queue, Delivering::default())).collect();
        Self {
            queues,
            paced: Paced::default(),
            round: Round::default(),
            clock: SteadyClock::default(),
            hand,
            ticked_ms: None,
            resumed_ms: 0,
        }
    }

    /// After the shard was loaded again: whoever waited still does. All that was read or scheduled is forgotten.
    pub(super) fn reset(&mut self) {
        let Self { queues, paced, round, clock: _, hand: _, ticked_ms: _, resumed_ms: _ } = self;
        for own in queues.values_mut() {
            let receivers = std::mem::take(own).receivers;
            own.receivers.go_on_from(receivers);
        }
        paced.reset();
        *round = Round::default();
    }

    /// A queue is new, or has other settings.
    pub(super) fn declare(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        self.queues.entry(queue).or_default();
        self.reload_rules(shard, queue);
    }

    pub(super) fn remove_queue(&mut self, queue: QueueId) {
        self.queues.remove(&queue);
    }

    pub(super) fn done(&mut self, shard: &mut Shard<impl Sink>, done: Done) -> FollowUp {
        match done {
            Done::Completed(left) => left.map_or(FollowUp::Nothing, |of| self.give_up(shard, *of)),
            Done::Read(read) => self.read_done(shard, *read),
            Done::Paced(queue, read) => self.paced_read(shard, queue, *read),
            Done::Promoted(queue, read) => self.promoted(shard, queue, read.map(|read| *read)),
            Done::Outdated(queue, found) => self.outdated(shard, queue, found),
            Done::Swept(queue, swept) => self.swept(shard, queue, swept),
        }
    }

    /// A scheduler chooses the queue's deliveries.
    pub(super) fn is_scheduled(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(Delivering::is_scheduled)
    }

    pub(super) fn is_sweeping(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|own| own.sweeping)
    }
}
