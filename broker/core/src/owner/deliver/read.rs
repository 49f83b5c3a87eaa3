//! What is read for deliveries and looks: ahead in a band, and single messages wherever they are.

use super::damaged::end_damaged;
use super::running::end_cancelled;
use super::{Deliveries, Done, FollowUp, Sink};
use crate::api::{Band, NewMessage, QueueId, Seq, Turn};
use crate::event::{DeadReason, DeliveredItem, DeliveryId, End, Event, Note, Place, Stamp};
use crate::owner::shard::{
    AHEAD_MIN, Loaded, Read, ReadDone, Shard, Wanted, ahead_messages, read_range, read_up_to,
    wanted,
};
use crate::state::Phase;
use plimsoll::Offset;
use plimsoll::error::ReadError;
use std::time::Duration;

/// How long a read that failed is not tried again.
const READ_AGAIN: Duration = Duration::from_secs(1);

impl Deliveries {
    pub(super) fn read_again(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        places: Vec<(Seq, Place)>,
    ) {
        if !may_read(shard, queue) {
            return;
        }
        let (Some(state), Some(sources)) = (shard.state.queue(queue), shard.sources(queue)) else {
            return;
        };
        let wanted = places.into_iter().map(|(seq, place)| wanted(state, seq, place));
        // Those of a log that is not open yet are read when it is.
        let places: Vec<_> = wanted.filter(|one| sources.has(one)).collect();
        let Some(own) = self.queues.get_mut(&queue) else { return };
        if own.receivers.reads_redeliveries || places.is_empty() {
            return;
        }
        own.receivers.reads_redeliveries = true;
        let fallback = Read::Again(places.clone());
        let work = shard.read(move || read_up_to(&sources, &places));
        shard.spawn(async move { read_or_nothing(work.await, queue, fallback) });
    }

    pub(super) fn read_done(&mut self, shard: &mut Shard<impl Sink>, read: ReadDone) -> FollowUp {
        end_damaged(shard, read.queue, &read.damaged);
        if !read.gaps.is_empty()
            && let Some(mut state) = shard.state.queue_mut(read.queue)
        {
            read.pass_gaps(&mut state);
            shard.touched.insert(read.queue);
        }
        let ReadDone { queue, what, mut found, lost, error, .. } = read;
        if planted!("passes_marked_message")
            && let Some(mut state) = shard.state.queue_mut(queue)
        {
            let is_marked =
                |loaded: &mut Loaded| loaded.message.content.payload == "passed by mistake";
            found.extract_if(.., is_marked).for_each(|loaded| state.pass(loaded.place));
            shard.touched.insert(queue);
        }
        note_read(shard, queue, error);
        let (Some(runtime), Some(own)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue))
        else {
            return FollowUp::Nothing;
        };
        let mut skipped = None;
        match what {
            Read::Ahead { band, from, next } => {
                if let Some(lane) = runtime.lanes.get_mut(&band) {
                    lane.ahead.loading = false;
                    // After a purge it begins elsewhere. If the messages before it were forgotten meanwhile, a delivery would skip them.
                    let is_next =
                        shard.state.queue(queue).is_some_and(|of| from <= of.cursor(band));
                    let fits =
                        lane.ahead.next == Some(from) || lane.ahead.messages.is_empty() && is_next;
                    if fits {
                        let state = shard.state.queue(queue);
                        let taken = |place| state.is_some_and(|state| state.was_taken(place));
                        if planted!("read_skips_ahead")
                            && found.iter().all(|one| taken(one.place))
                            && next > from
                        {
                            skipped = Some((band, next));
                        }
                        for loaded in found.into_iter().filter(|one| !taken(one.place)) {
                            lane.ahead.push(loaded);
                        }
                        lane.ahead.next = Some(lane.ahead.next.map_or(next, |at| at.max(next)));
                    }
                }
            }
            Read::Again(places) => {
                own.receivers.reads_redeliveries = false;
                own.receivers
                    .redeliveries
                    .extend(found.into_iter().map(|loaded| (loaded.message.seq, loaded)));
                // What cannot be read for good is dead, else it would stand before all others for ever. One that was moved
                // meanwhile was looked for where it no longer is.
                let state = shard.state.queue(queue);
                let stayed = |one: &&Wanted| state.is_some_and(|state| one.stayed(state));
                let lost = places.iter().filter(|one| lost.contains(one)).filter(stayed);
                let dead = lost.filter_map(|one| match state?.phase(one.place) {
                    Phase::Ready(ready) => Some(ready.id),
                    _ => None,
                });
                let dead = dead.collect();
                end_unreadable(shard, queue, dead);
            }
        }
        if let (Some((band, to)), Some(mut state)) = (skipped, shard.state.queue_mut(queue)) {
            state.skip(band, to);
        }
        FollowUp::AfterRead(queue)
    }

    /// What is published while somebody receives need not be read from the disk; nor what may soon be dropped.
    pub(crate) fn read_ahead_published<'a>(
        &self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        band: Band,
        messages: impl Iterator<Item = (Place, Seq, &'a NewMessage)>,
        at: Stamp,
        wall: u64,
    ) {
        if band.turn() != Turn::Arrival {
            return;
        }
        let (now, bytes) = (shard.time.elapsed(), shard.ahead_bytes());
        let Some(cursor) = shard.state.queue(queue).map(|state| state.cursor(band)) else {
            return;
        };
        let (Some(runtime), Some(own)) = (shard.queues.get_mut(&queue), self.queues.get(&queue))
        else {
            return;
        };
        let wanted = runtime.drops() || (own.receivers.are_active(now) && !own.is_scheduled());
        let Some(lane) = runtime.lanes.get_mut(&band) else { return };
        if !wanted || lane.ahead.loading {
            return;
        }
        // Those before the cursor were leased while they were staged.
        for (place, seq, content) in messages.skip_while(|(place, ..)| place.offset < cursor) {
            let next = lane.ahead.next.filter(|_| !lane.ahead.messages.is_empty());
            let expected: Offset = next.map_or(cursor, |next| next.max(cursor));
            if lane.ahead.is_full(bytes)
                || place.offset != expected
                || content.payload.len() > bytes
            {
                return;
            }
            lane.ahead.push(Loaded::published(place, seq, content, at, wall));
        }
    }

    /// Drops what was read of messages that have left out of their turn.
    pub(crate) fn forget_read(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        items: &[DeliveredItem],
    ) {
        let (Some(runtime), Some(own)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        for DeliveredItem { id, .. } in items {
            own.receivers.redeliveries.remove(&id.seq);
            if let Some(lane) = runtime.lanes.get_mut(&id.place.band) {
                lane.ahead.forget(id.place);
            }
        }
    }
}

/// Reads never delivered messages of a band, unless that is under way.
pub(super) fn read_ahead(shard: &mut Shard<impl Sink>, queue: QueueId, band: Band) {
    if !may_read(shard, queue) {
        return;
    }
    let Some(cursor) = shard.state.queue(queue).map(|state| state.cursor(band)) else { return };
    let bytes = shard.ahead_bytes();
    let Some(lane) = shard.lane(queue, band) else { return };
    if lane.ahead.loading || lane.ahead.is_full(bytes) {
        return;
    }
    let Some(log) = lane.open().cloned() else { return };
    // With nothing in memory, only the cursor says what is left.
    lane.ahead.next.take_if(|_| lane.ahead.messages.is_empty());
    let from = lane.ahead.next.map_or(cursor, |next| next.max(cursor));
    lane.ahead.loading = true;
    let work = shard.read(move || {
        let _ = planted!("slow_read");
        read_range(queue, &log, band, from, (ahead_messages(bytes), bytes))
    });
    shard.spawn(async move {
        read_or_nothing(work.await, queue, Read::Ahead { band, from, next: from })
    });
}

/// Reads more of a backlog before receivers have to wait for it.
pub(super) fn read_on(shard: &mut Shard<impl Sink>, queue: QueueId, band: Band) {
    let end = shard.state.queue(queue).and_then(|of| Some(of.band(band)?.end()));
    let bytes = shard.ahead_bytes();
    let Some(lane) = shard.lane(queue, band) else { return };
    // With the smallest share, a single message may be far more than that.
    let is_wanted = bytes != AHEAD_MIN && lane.ahead.is_half_empty(bytes);
    if is_wanted && lane.ahead.next.is_some() && lane.ahead.next < end {
        read_ahead(shard, queue, band);
    }
}

/// A read that failed is not tried again at once, else a damaged record would keep a thread busy for ever.
pub(super) fn may_read(shard: &Shard<impl Sink>, queue: QueueId) -> bool {
    let Some(runtime) = shard.queues.get(&queue) else { return false };
    runtime.unreadable.as_ref().is_none_or(|(_, again)| shard.time.elapsed() >= *again)
}

/// Notes whether messages could be read.
pub(super) fn note_read(shard: &mut Shard<impl Sink>, queue: QueueId, error: Option<ReadError>) {
    let again = shard.time.elapsed() + READ_AGAIN;
    let Some(runtime) = shard.queues.get_mut(&queue) else { return };
    let failed = error.map(|error| {
        tracing::error!(queue = %runtime.meta.name, %error, "delivery is blocked: a message cannot be read");
        (format!("a message cannot be read: {error}"), again)
    });
    // A log that is closed or missing has said so for itself.
    if failed.is_some() || !runtime.lacks_a_log() {
        runtime.unreadable = failed;
    }
}

/// Messages are dead, named by the deliveries that could not be read.
pub(super) fn end_unreadable(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    mut items: Vec<DeliveryId>,
) {
    end_cancelled(shard, queue, &mut items);
    if items.is_empty() {
        return;
    }
    let count = items.len() as u64;
    shard.count(queue, |totals| totals.dead += count);
    let end = End::Dead(DeadReason::Unreadable);
    let note = Note { at_ms: shard.time.wall_ms(), error: None };
    shard.event(Event::Ended { queue, end, note, items }, None);
    shard.touch(queue);
}

fn read_or_nothing(read: Option<ReadDone>, queue: QueueId, what: Read) -> Done {
    // Without a result the reading thread panicked, which it has said itself.
    Done::Read(Box::new(read.unwrap_or_else(|| ReadDone::new(queue, what))))
}
