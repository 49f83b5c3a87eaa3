//! Why a consumer holds messages: the error of its last nack with a hold. It is only in memory, and the next hold brings it again.

use super::{Deliveries, Sink};
use crate::api::{QueueId, Waits};
use crate::owner::shard::Shard;
use std::time::Duration;

/// So long after its hold a consumer may be probing with the messages that it has.
const PROBES_FOR: Duration = Duration::from_secs(3_600);

#[derive(Debug)]
pub(super) struct Cause {
    error: String,
    /// The end of the hold, on the clock of elapsed time.
    until: Duration,
    finished: Option<u64>,
    /// The error may be that of a message which was deleted since.
    deletions: Option<u64>,
}

fn finished(shard: &Shard<impl Sink>, queue: QueueId) -> Option<u64> {
    shard.queues.get(&queue).map(|of| of.totals.acked + of.totals.dead)
}

fn deletions(shard: &Shard<impl Sink>, queue: QueueId) -> Option<u64> {
    shard.queues.get(&queue).map(|runtime| runtime.deletions)
}

impl Deliveries {
    pub(crate) fn note_hold(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        error: String,
        time: Duration,
    ) {
        let Some(own) = self.queues.get_mut(&queue) else { return };
        let before = own.cause.as_ref().map_or(Duration::ZERO, |of| of.until);
        let until = before.max(shard.time.elapsed() + time);
        let (finished, deletions) = (finished(shard, queue), deletions(shard, queue));
        own.cause = Some(Box::new(Cause { error, until, finished, deletions }));
    }

    /// The reason lasts for the hold, and then while a consumer is at work and finishes nothing. What follows the colon is not for every token.
    pub(crate) fn waits_for_target(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<Waits> {
        let cause = self.queues.get(&queue)?.cause.as_ref()?;
        let (state, now) = (shard.state.queue(queue)?, shard.time.elapsed());
        let (counts, has_hold) = (state.counts(), state.has_throttles() || state.hold().is_some());
        let is_held = now < cause.until && ((has_hold && counts.ready > 0) || counts.delayed > 0);
        let probes = now < cause.until + PROBES_FOR
            && cause.finished == finished(shard, queue)
            && (counts.in_flight > 0 || (counts.ready > 0 && self.waiting_receivers(queue) > 0));
        let is_shown = cause.deletions == deletions(shard, queue);
        let error = if is_shown { format!(": {:?}", cause.error) } else { String::new() };
        (is_held || probes).then(|| Waits {
            reason: "target",
            detail: format!(
                "a consumer cannot handle messages yet, so they wait and use no attempts{error}"
            ),
            ends_in: is_held.then(|| cause.until.saturating_sub(now)),
        })
    }
}
