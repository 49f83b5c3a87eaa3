//! A message without a good copy dies as soon as a read meets it.

use super::pacing::allow_passing;
use super::read::end_unreadable;
use super::{Deliveries, Sink};
use crate::api::QueueId;
use crate::event::{DeadReason, Event};
use crate::owner::shard::{Damaged, Mode, Shard};
use crate::state::{Phase, Queue};

/// For those that were never taken. One that has an entry dies when it is to be delivered again.
pub(super) fn end_damaged(shard: &mut Shard<impl Sink>, queue: QueueId, damaged: &[Damaged]) {
    if damaged.is_empty() || shard.mode != Mode::Running {
        return;
    }
    let is_delivered = |state: &&Queue| state.settings().topic.is_none();
    let Some(state) = shard.state.queue(queue).filter(is_delivered) else { return };
    let items = damaged.iter().map(|one| one.item).filter(|item| !state.was_taken(item.id.place));
    let items = Vec::from_iter(items);
    for items in items.chunks(crate::bounds::event_messages()) {
        allow_passing(shard, queue, items.iter().map(|item| item.id.place));
        shard.count(queue, |totals| totals.dead += items.len() as u64);
        let (at_ms, next_seq) = (shard.time.wall_ms(), shard.next_seq(queue));
        let (reason, items) = (DeadReason::Unreadable, items.to_vec());
        shard.event(Event::Removed { queue, at_ms, reason, keep: true, next_seq, items }, None);
        shard.touch(queue);
    }
}

impl Deliveries {
    /// Before its turn has come. In an ordered queue it would then hold up earlier messages.
    pub(crate) fn end_early(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        damaged: Damaged,
    ) {
        let (item, place) = (damaged.item, damaged.item.id.place);
        // A relocated message has a good copy.
        let applies = |state: &&Queue| {
            state.settings().ordering_key.is_empty() && state.relocated_at(place).is_none()
        };
        let Some(state) = shard.state.queue(queue).filter(applies) else { return };
        match state.phase(place) {
            Phase::Fresh => end_damaged(shard, queue, &[damaged]),
            Phase::Ready(_) | Phase::Delayed if shard.mode == Mode::Running => {
                let last = Vec::from_iter(state.last_delivery(place));
                end_unreadable(shard, queue, last);
            }
            _ => return,
        }
        self.forget_read(shard, queue, &[item]);
    }
}
