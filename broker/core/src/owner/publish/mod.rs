//! Publishes, from their admission to their answer, and the limits of their queues.
//!
//! A queue that drops its oldest messages makes room before it delivers, so every delivery begins at [`Publishes::dispatch`].

mod admit;
mod capacity;
mod dead;
mod follow_ups;
mod groups;
mod held_keys;
mod idempotency;
mod job;
mod large;
mod memory;
mod overflow;
mod prefix_bytes;
mod publishing;
mod shares;
mod stored;
mod tenants;
mod topic;
mod unique;
mod upcoming;

pub(super) use admit::full_fault;
pub(super) use capacity::Stop;
pub(super) use dead::too_many_dead;
pub(super) use held_keys::hold_keys;
pub(super) use idempotency::knows_keys;
pub(super) use memory::no_memory;

use super::deliver::{self, Deliveries, FollowUp};
use super::shard::{Mode, Runtime, Shard};
use crate::api::{ByQueue, Fault, QueueId};
use idempotency::KeyWaiters;
use job::Job;
use publishing::Publishing;
use std::collections::BTreeSet;
use stored::PublishDone;

/// What this part's work gives.
pub(super) enum Done {
    Append(Box<PublishDone>),
    /// A publish has waited out its delay, or for events to be durable.
    Delayed(Box<Job>),
    /// The parts of one of its messages are durable, or have failed.
    Parts(Box<Job>),
    Tenants(QueueId, tenants::Looked),
    Unique(QueueId, Box<Result<unique::Found, String>>),
}

/// The loop's completion type, as this part needs it.
pub(super) trait Sink: deliver::Sink + From<Done> {}

impl<D: deliver::Sink + From<Done>> Sink for D {}

#[derive(Debug, Default)]
pub(super) struct Publishes {
    queues: ByQueue<Publishing>,
    key_waiters: KeyWaiters,
    large: large::Line,
    /// Publishes that go on with the next turn.
    woken: Vec<Job>,
    /// Queues with new messages that receivers were not offered yet.
    grown: BTreeSet<QueueId>,
    /// About how many bytes a start would read for the keys of all messages that were stored here.
    stored_bytes: u64,
}

impl Publishes {
    pub(super) fn new(queues: impl Iterator<Item = QueueId>) -> Self {
        let queues = queues.map(|queue| (queue, Publishing::default())).collect();
        Self { queues, ..Self::default() }
    }

    /// After the shard was loaded again: what waited still does. All else was answered before.
    pub(super) fn reset(&mut self) {
        let Self { queues, key_waiters: _, large: _, woken: _, grown: _, stored_bytes: _ } = self;
        queues.values_mut().for_each(Publishing::reset);
    }

    /// Lets all publishes go on that waited for a load.
    pub(super) fn resume(&mut self, shard: &mut Shard<impl Sink>, deliveries: &mut Deliveries) {
        for queue in shard.queues.keys().copied().collect::<Vec<_>>() {
            shard.touch(queue);
            let _ = self.knows_unique(shard, queue);
            self.advance_waiting(shard, deliveries, queue);
        }
        self.woken.extend(self.key_waiters.take_all(None));
    }

    pub(super) fn declare(&mut self, queue: QueueId) {
        self.queues.entry(queue).or_default();
    }

    /// The shard has forgotten a queue. What is stored is confirmed; all who still wait for it are refused.
    pub(super) fn remove_queue(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) {
        let fault = shard.no_queue(queue);
        for job in self.key_waiters.take_all(Some(queue)) {
            job.refuse(&fault);
        }
        let Some(rest) = self.queues.remove(&queue) else { return };
        self.count_landed(shard, deliveries, rest.landed);
        rest.flights
            .into_back()
            .for_each(|(results, chunk)| self.settled(shard, deliveries, results, chunk));
        rest.owed.into_iter().for_each(|job| self.go_on(shard, deliveries, job));
        deliveries.refuse_receivers(queue, &fault);
        rest.waiting.into_iter().for_each(|job| job.refuse(&fault));
    }

    pub(super) fn done(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        done: Done,
    ) {
        match done {
            Done::Append(done) => self.publish_done(shard, deliveries, *done),
            // A job that waits for the log goes before those that come now; a delayed one takes its turn among them.
            Done::Delayed(job) => self.publish(shard, deliveries, *job),
            Done::Parts(job) => self.parts_written(shard, deliveries, *job),
            Done::Tenants(queue, looked) => self.tenants_read(shard, deliveries, queue, looked),
            Done::Unique(queue, found) => self.unique_read(shard, deliveries, queue, *found),
        }
    }

    /// Brings a queue within its limits, and then gives its receivers what there is for them.
    pub(super) fn dispatch(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) {
        // No event gets anywhere while the shard is loaded again: those who wait go on waiting.
        while shard.mode == Mode::Running && self.make_room(shard, deliveries, queue) {
            let runtime = shard.queues.get(&queue);
            let mut trims = runtime.is_some_and(|of| of.drops_ready() && !of.is_restoring());
            let mut has_groups = false;
            if runtime.is_some_and(Runtime::has_keys) {
                has_groups = runtime.is_some_and(|of| of.has_groups);
                // Where keys cannot be read, what there is goes out.
                let known = self.knows_unique(shard, queue);
                has_groups &= matches!(known, Ok(true));
                // After a crash, those over the limit may be replaced ones.
                trims &= !matches!(known, Ok(false));
                self.drop_superseded(shard, deliveries, queue);
            }
            deliveries.serve(shard, queue);
            // A last member may have just expired.
            if has_groups && groups::release(shard, queue) {
                continue;
            }
            if !trims || !self.trim_ready(shard, deliveries, queue) {
                return;
            }
        }
    }

    /// Does what `deliver` has left to its caller.
    pub(super) fn follow_up(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        next: FollowUp,
    ) {
        match next {
            FollowUp::Nothing => {}
            FollowUp::Dispatch(queue) => self.dispatch(shard, deliveries, queue),
            FollowUp::AfterRead(queue) => {
                self.dispatch(shard, deliveries, queue);
                deliveries.end_waits(shard, queue, shard.time.elapsed());
            }
            FollowUp::AfterSweep(queue) => {
                self.advance_waiting(shard, deliveries, queue);
                self.follow_up(shard, deliveries, FollowUp::AfterRead(queue));
            }
        }
    }

    /// Offers new messages to receivers, and then lets the publishes go on that were woken.
    pub(super) fn catch_up(&mut self, shard: &mut Shard<impl Sink>, deliveries: &mut Deliveries) {
        while let Some(queue) = self.grown.pop_first() {
            self.dispatch(shard, deliveries, queue);
        }
        if shard.mode == Mode::Running {
            // A job that waits again waits for its key, not here.
            for job in std::mem::take(&mut self.woken) {
                self.publish(shard, deliveries, job);
            }
        }
    }

    /// Refuses publishes from now on, if the queue is known to be empty and none is on its way to the disk.
    pub(super) fn close_if_empty(
        &self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        ignored: crate::api::Ignored,
        closing: std::sync::Weak<()>,
    ) -> Result<(), Fault> {
        let (Some(state), Some(publishing), Some(runtime)) =
            (shard.state.queue(queue), self.queues.get(&queue), shard.queues.get_mut(&queue))
        else {
            return Err(shard.no_queue(queue));
        };
        if let Some(fault) =
            runtime.unknown().or_else(|| Some(runtime.refusal(&runtime.trouble()?)))
        {
            return Err(fault);
        }
        let held = ignored.count_others(&state.counts()) + publishing.staged(runtime).messages;
        if held > 0 || state.balance().missing > 0 {
            return Err(Fault::NotEmpty(runtime.meta.name.clone()));
        }
        runtime.closing = closing;
        Ok(())
    }

    /// Refuses the publishes that wait for a log of a queue.
    pub(super) fn refuse_waiting(&mut self, queue: QueueId, fault: &Fault) {
        if let Some(publishing) = self.queues.get_mut(&queue) {
            std::mem::take(&mut publishing.waiting).into_iter().for_each(|job| job.refuse(fault));
        }
    }

    /// The owner ends: refuses all receivers, and all publishes that are not on their way to the disk.
    pub(super) fn turn_away(&mut self, deliveries: &mut Deliveries, fault: &Fault) {
        let woken = self.woken.drain(..).chain(self.large.waiting.drain(..));
        for job in self.key_waiters.take_all(None).into_iter().chain(woken) {
            job.refuse(fault);
        }
        for (queue, publishing) in &mut self.queues {
            deliveries.refuse_receivers(*queue, fault);
            std::mem::take(&mut publishing.owed)
                .into_iter()
                .for_each(|job| job.owe().refuse(fault));
            std::mem::take(&mut publishing.waiting).into_iter().for_each(|job| job.refuse(fault));
        }
    }

    pub(super) const fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }
}
