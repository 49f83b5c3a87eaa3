//! Leases for messages that are still on their way to the disk, so that a message and its lease share one sync.
//!
//! The lease is written behind the message: in the engine's journal, or in a cluster's Raft log. So a durable lease proves a durable message,
//! and if the message fails, its lease fails too. Such a message enters the state only with its lease, so it is never ready before it is durable.

use super::choose::{Chosen, Plan};
use super::{Deliveries, Sink};
use crate::api::{Delivery, NoMessages, QueueId, RECEIVE_BYTES_MAX, Receive};
use crate::event::Place;
use crate::owner::shard::{Amount, Loaded, Shard};
use crate::state::Queue;
use plimsoll::Offset;

/// A message that is staged in its log.
#[derive(Debug)]
pub(crate) struct Staged {
    pub(crate) loaded: Loaded,
    /// All bytes of its band, with its own.
    pub(crate) total: u64,
}

/// Where the next message that the state has not counted will be.
fn next_offset(state: &Queue, place: Place) -> Option<Offset> {
    Some(state.band(place.band)?.end())
}

impl Deliveries {
    /// Whether nothing but a receiver decides if a new message is delivered. Keys, groups and throttles need it to be stored first.
    pub(crate) fn leases_staged(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        let is_plain = shard.queues.get(&queue).is_some_and(|runtime| {
            !runtime.has_keys()
                && !runtime.drops()
                && runtime.meta.settings.delivery != Delivery::Fast
        });
        is_plain && !self.paced.queues.contains(&queue)
    }

    /// Whether the queue has nothing ready, and a receiver has just asked or still waits.
    pub(crate) fn is_drained(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|own| own.receivers.are_active(shard.time.elapsed()))
            && shard.state.queue(queue).is_some_and(|state| state.counts().ready == 0)
    }

    /// Whether the queue has nothing ready, and a waiting receiver may take the next message.
    pub(crate) fn is_awaited(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        self.is_drained(shard, queue) && self.is_asked_for_with(shard, queue, 1)
    }

    /// Keeps messages for receivers until [`Self::forget_stored`].
    pub(crate) fn offer_staged(&mut self, queue: QueueId, messages: impl Iterator<Item = Staged>) {
        if let Some(own) = self.queues.get_mut(&queue) {
            own.staged.extend(messages);
        }
    }

    /// Drops the staged messages that have become durable without a lease.
    pub(crate) fn forget_stored(&mut self, shard: &Shard<impl Sink>, queue: QueueId) {
        let (Some(own), Some(state)) = (self.queues.get_mut(&queue), shard.state.queue(queue))
        else {
            return;
        };
        let is_stored = |staged: &mut Staged| {
            let place = staged.loaded.place;
            next_offset(state, place).is_none_or(|next| place.offset < next)
        };
        while own.staged.pop_front_if(is_stored).is_some() {}
    }

    /// Chooses staged messages for a receiver of a queue that has nothing ready. They enter the state, so the caller must lease them.
    pub(super) fn plan_staged(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        ask: &Receive,
    ) -> Plan {
        let count = self.queues.get(&queue).map_or(0, |own| own.staged.len());
        let max = match self.allowed_with(shard, queue, ask, count as u64) {
            Ok(max) if self.leases_staged(shard, queue) => max,
            Ok(_) => 0,
            Err(why) => return Plan::Nothing(why),
        };
        let (now, next_seq) = (shard.time.stamp(), shard.next_seq(queue));
        let (Some(own), Some(runtime), Some(mut state)) = (
            self.queues.get_mut(&queue),
            shard.queues.get_mut(&queue),
            shard.state.queue_mut(queue),
        ) else {
            return Plan::Nothing(NoMessages::Empty);
        };
        let (mut chosen, mut bytes) = (Vec::with_capacity(max.min(count)), 0);
        while chosen.len() < max
            && let Some(Staged { loaded, total }) =
                own.staged.pop_front_if(|Staged { loaded, .. }| {
                    // A message before it may have to be stored first.
                    next_offset(&state, loaded.place) == Some(loaded.place.offset)
                        && !loaded.is_over(&now)
                        && bytes + loaded.bytes() <= RECEIVE_BYTES_MAX
                })
        {
            let (band, end) = (loaded.place.band, loaded.place.offset.plus(1));
            state.confirmed(band, end, total, next_seq);
            if let Some(lane) = runtime.lanes.get_mut(&band) {
                lane.ahead.skip_to(end);
            }
            bytes += loaded.bytes();
            let leased = Amount { messages: 1, bytes: loaded.message.content.size() };
            runtime.leased_staged = runtime.leased_staged.plus(leased);
            chosen.push(Chosen {
                loaded: loaded.into(),
                attempt: 1,
                attempts: 1,
                first_delivered_ms: None,
            });
        }
        match chosen.is_empty() {
            true => Plan::Nothing(NoMessages::Empty),
            false => Plan::Deliver(chosen, false),
        }
    }
}
