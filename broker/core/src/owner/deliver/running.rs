//! Cancelling a delivery, and its progress.

use super::Sink;
use crate::api::{Cancelled, Fault, QueueId, Running, Seq, Settled, Verb};
use crate::event::{DeliveryId, Event, Place, ThrottleEvent};
use crate::owner::command::{ReplyTo, Report};
use crate::owner::shard::Shard;
use std::time::Duration;

/// Marks a message that a consumer has. A repeat writes nothing.
pub(crate) fn cancel_delivery(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    place: Place,
    answer: ReplyTo<Cancelled>,
) {
    let found = shard.state.queue(queue).and_then(|state| {
        let id = state.last_delivery(place)?;
        Some((id, state.stands(id.seq, place, &shard.frame())?.state, state.is_cancelled(place)))
    });
    let Some((id, was, is_repeat)) = found else {
        return drop(answer.send(Err(shard.no_queue(queue))));
    };
    let mark = Event::Throttle { queue, change: ThrottleEvent::Cancelling(vec![id]) };
    if planted!("cancel_not_stored") {
        let frame = shard.frame();
        shard.state.apply(&mark, &frame);
    } else if !is_repeat {
        shard.event(mark, None);
    }
    shard.answer_when_durable(answer, Ok(Cancelled { seq: id.seq, was }));
}

/// Whatever ends deliveries without an ack calls this first. It finishes the cancelled ones, and takes them out of the list.
pub(super) fn end_cancelled(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    ending: &mut Vec<DeliveryId>,
) {
    let items = shard.state.queue(queue).map(|state| state.split_cancelled(ending));
    let Some(items) = items.filter(|items| !items.is_empty()) else { return };
    let next_seq = shard.next_seq(queue);
    shard.event(Event::Withdrawn { queue, next_seq, to: None, items }, None);
    shard.touch(queue);
}

/// Keeps progress. Says of each receipt what an extend would get, and whether it is cancelled.
pub(crate) fn note_progress(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    reports: Vec<Report>,
) -> Option<Vec<(Settled, bool)>> {
    let (shared, mut state) = (&shard.shared, shard.state.queue_mut(queue)?);
    let tenant = shared.tenant(queue);
    let note = |(receipt, progress): Report| {
        let id = match shared.receipts.read_after(queue, &receipt, state.position().replays) {
            Ok(id) => id,
            Err(answer) => return (answer, false),
        };
        if let Some(json) = progress {
            state.set_progress(&id, json, |json| shared.registry.progress.take(&tenant, json));
        }
        (state.settle(Verb::Extend(Duration::ZERO), &id), state.must_stop(&id))
    };
    Some(reports.into_iter().map(note).collect())
}

pub(crate) fn show_running(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    messages: &[Seq],
) -> Result<Vec<Running>, Fault> {
    let state = shard.state.queue(queue).ok_or_else(|| shard.no_queue(queue))?;
    Ok(messages.iter().map(|seq| state.running(*seq).unwrap_or_default()).collect())
}
