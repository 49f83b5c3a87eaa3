//! Purging and pausing a queue.

use super::pacing::end_hold;
use super::{Deliveries, FollowUp, Sink};
use crate::api::{Fault, Paused, Purged, QueueId};
use crate::audit::{Action, counted};
use crate::event::Event;
use crate::owner::command::ReplyTo;
use crate::owner::shard::Shard;

impl Deliveries {
    pub(crate) fn purge(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        dead: bool,
        answer: ReplyTo<Purged>,
    ) {
        let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get(&queue))
        else {
            let _ = answer.send(Err(shard.no_queue(queue)));
            return;
        };
        if let Some(fault) = runtime.unknown() {
            let _ = answer.send(Err(fault));
            return;
        }
        let before = state.counts();
        let mut events = state.plan_purge(queue, dead);
        let purged = Purged {
            purged: before.ready + before.delayed + if dead { before.dead } else { 0 },
            in_flight: before.in_flight,
        };
        let (audited, announced) = (shard.audited(queue), shard.announcing_purge(queue));
        let then = Box::new(move |durable: Result<_, Fault>| {
            if durable.is_ok() {
                announced(purged.purged);
                let what = if dead { "ready or dead message" } else { "ready message" };
                audited(Action::Purge, &counted(purged.purged, what));
            }
            let _ = answer.send(durable.map(|_| purged));
        });
        let last = events.pop();
        for event in events {
            // These give back leases that have ended, which is no consumer's nack.
            shard.write_event(event, shard.frame(), None);
        }
        if let Some(last) = last {
            shard.event(last, Some(then));
        }
        if let Some(runtime) = shard.queues.get_mut(&queue).filter(|of| !of.lacks_a_log()) {
            // What could not be read may be gone.
            runtime.unreadable = None;
        }
        self.forget_all_reads(shard, queue);
        tracing::info!(%queue, purged = purged.purged, "a queue was purged");
        shard.touch(queue);
    }

    /// Forgets all that was read ahead of a queue.
    pub(crate) fn forget_all_reads(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        if let (Some(runtime), Some(own)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue))
        {
            own.forget_reads(runtime);
        }
        self.drop_scheduler(shard, queue);
    }
}

pub(crate) fn pause(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    paused: bool,
    answer: ReplyTo<Paused>,
) -> FollowUp {
    let (Some(state), true) = (shard.state.queue(queue), shard.queues.contains_key(&queue)) else {
        let _ = answer.send(Err(shard.no_queue(queue)));
        return FollowUp::Nothing;
    };
    let changed = state.paused() != paused;
    // Also where nothing changes: it is said only when what made it so is durable.
    let audited = shard.audited(queue);
    let then = Box::new(move |durable: Result<_, Fault>| {
        if durable.is_ok() && changed {
            audited(if paused { Action::Pause } else { Action::Resume }, "");
        }
        let _ = answer.send(durable.map(|_| Paused { paused, changed }));
    });
    end_hold(shard, queue, !paused);
    shard.event(Event::Paused { queue, paused }, Some(then));
    shard.touch(queue);
    FollowUp::Dispatch(queue)
}
