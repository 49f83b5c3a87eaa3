//! Deliveries that are given back, and when their messages are ready again.

use super::{FollowUp, Sink};
use crate::api::{QueueId, Verb};
use crate::event::{DeliveryId, End, Event, Note};
use crate::owner::shard::Shard;
use crate::state;
use siphasher::sip::SipHasher24;
use std::hash::{Hash, Hasher};

/// The events of deliveries that are given back: at once, or after a delay, which comes with the event so that a replay
/// makes the same of it.
pub(super) fn given_back(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    verb: Verb,
    note: &Note,
    items: Vec<DeliveryId>,
) -> Vec<Event> {
    let state = shard.state.queue(queue);
    // As good as chance, and the same in each run of a test.
    let chance = |id: &DeliveryId| {
        let mut hasher = SipHasher24::new_with_key(&shard.layout.key);
        (queue, id).hash(&mut hasher);
        hasher.finish()
    };
    let delay = |id: &DeliveryId| match (verb, state) {
        (Verb::NackAfter(delay), _) => {
            crate::event::pack_delay(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
        }
        (_, Some(state)) => state::delay_ms(state.settings(), state.counted(id), chance(id)),
        (_, None) => 0,
    };
    let items = items.into_iter().map(|id| (id, delay(&id)));
    let (later, at_once): (Vec<_>, Vec<_>) = items.partition(|(_, delay_ms)| *delay_ms > 0);
    let mut events = Vec::new();
    if !at_once.is_empty() {
        let items = at_once.into_iter().map(|(id, _)| id).collect();
        events.push(Event::Ended { queue, end: End::Nacked, note: note.clone(), items });
    }
    if !later.is_empty() {
        let (at, error) = (shard.time.stamp(), note.error.clone());
        events.push(Event::Returned { queue, at, error, items: later });
    }
    events
}

/// Makes ready what has waited long enough, in one queue.
pub(crate) fn wake(shard: &mut Shard<impl Sink>, queue: QueueId, max: usize) -> FollowUp {
    let now = shard.time.boot_ms();
    let woken = shard.state.queue_mut(queue).map_or(0, |mut state| state.wake(now, max));
    if woken == 0 {
        return FollowUp::Nothing;
    }
    shard.touch(queue);
    FollowUp::Dispatch(queue)
}
