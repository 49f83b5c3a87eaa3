//! Queues that drop their oldest messages to make room.
//!
//! A publish is durable first, then what gives way to it is dropped by an event, then both are counted and the publisher is
//! answered: at no time is more confirmed than the limits allow. A crash in between leaves more than that in the log; so a
//! queue is looked at again whenever something of it is to be delivered, first after a start.
//!
//! A limit on ready messages has another order: the publish is counted, receivers take what they can, and the rest is brought within
//! the limit. Only then is the publisher answered.

use super::capacity::Capacity;
use super::job::{Chunk, Job};
use super::publishing::Publishing;
use super::{Done, Publishes, Sink, groups};
use crate::api::{Band, Fault, QueueId, Turn};
use crate::bounds;
use crate::event::{DeadReason, DeliveredItem, Event};
use crate::owner::deliver::Deliveries;
use crate::owner::shard::{Amount, Mode, Runtime, Shard};
use std::collections::VecDeque;

/// A band's ready messages from the oldest on, as far as memory knows them.
struct Oldest {
    band: Band,
    known: VecDeque<DeliveredItem>,
    /// There are more behind them.
    more: bool,
}

impl Publishes {
    /// A queue as its limits see it.
    pub(crate) fn capacity<'a>(
        &self,
        shard: &'a Shard<impl Sink>,
        queue: QueueId,
    ) -> Option<Capacity<'a>> {
        let (state, runtime) = (shard.state.queue(queue)?, shard.queues.get(&queue)?);
        let (publishing, counts) = (self.queues.get(&queue)?, state.counts());
        Some(Capacity {
            settings: &runtime.meta.settings,
            counts,
            stored: Amount::stored_in(state),
            held: Amount { messages: counts.in_flight + counts.delayed, bytes: state.held_bytes() },
            staged: publishing.staged(runtime),
            delaying: publishing.delaying(),
            stuck: publishing.stuck,
            freeing: runtime.freed.pending(shard.journal.durable()),
            within_share: 0,
            wanted: 0,
            may_exceed: false,
            passes_depth: false,
        })
    }

    /// A chunk is durable: it is counted at once, or when what gives way to it is dropped.
    pub(super) fn landed(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        chunk: Chunk,
    ) {
        let queue = chunk.queue();
        let drops = shard.queues.get(&queue).is_some_and(Runtime::drops);
        let publishing = self.queues.get_mut(&queue).filter(|_| shard.mode == Mode::Running);
        match publishing.filter(|of| drops || of.has_landed()) {
            Some(publishing) => publishing.landed.push_back(chunk),
            None => {
                self.count_landed(shard, deliveries, [chunk]);
                // Receivers get the messages of one commit together.
                self.grown.insert(queue);
                return;
            }
        }
        self.await_room(shard, deliveries, queue);
    }

    /// Makes room for stored publishes. If that fails, each tick tries again: nobody else may ever ask this queue for anything.
    pub(super) fn await_room(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) {
        shard.watched.insert(queue);
        self.dispatch(shard, deliveries, queue);
    }

    /// Counts what is durable without making room for it. Where its queue drops its oldest the shard is about to be loaded again,
    /// and it is confirmed when room was made then.
    pub(super) fn count_landed(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        landed: impl IntoIterator<Item = Chunk>,
    ) {
        for chunk in landed {
            let drops = shard.queues.get(&chunk.queue()).is_some_and(Runtime::drops);
            let job = self.stored(shard, deliveries, chunk);
            self.go_on(shard, deliveries, if drops { job.owe() } else { job });
        }
    }

    /// The same for all queues, before the shard is loaded again.
    pub(crate) fn count_all_landed(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
    ) {
        for queue in shard.queues.keys().copied().collect::<Vec<_>>() {
            let landed = self.queues.get_mut(&queue).map(|of| std::mem::take(&mut of.landed));
            self.count_landed(shard, deliveries, landed.unwrap_or_default());
        }
    }

    /// Stored publishes wait until the queue has room for them.
    pub(crate) fn awaits_room(&self, queue: QueueId) -> bool {
        self.queues.get(&queue).is_some_and(|of| of.has_landed() || of.owes())
    }

    /// Drops what is over the limits, and counts the publishes that waited for that. `false` while something must be read
    /// first: nothing may be delivered then that is to go.
    pub(super) fn make_room(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) -> bool {
        loop {
            let (Some(runtime), Some(publishing)) =
                (shard.queues.get(&queue), self.queues.get(&queue))
            else {
                return true;
            };
            // What is stored already is brought within the limits before anything else is.
            let owes = publishing.owes();
            if !runtime.drops() && !publishing.has_landed() && !owes {
                return true;
            }
            let (drops, drops_ready) = (runtime.drops(), runtime.drops_ready());
            let first = publishing.landed.front().filter(|_| !owes);
            let (has_coming, has_groups) = (first.is_some(), runtime.has_groups);
            self.replace_for_landed(shard, deliveries, queue);
            let coming = first.map_or(Amount::default(), Chunk::amount);
            let Some(capacity) = self.capacity(shard, queue) else { return true };
            // What was delivered since it was let in cannot give way: to drop all else, and it too, would help nobody. It is
            // confirmed when something comes back or is finished.
            let stays = |chunk: &Chunk| !capacity.can_hold(chunk.stays()) && !chunk.is_left();
            let may_exceed = first.is_some_and(|chunk| chunk.job.may_exceed);
            let mut stuck = drops && !may_exceed && first.is_some_and(stays);
            let (mut over, ready) = (capacity.over(coming), capacity.counts.ready);
            if has_groups && !over.is_nothing() && groups::drops_nothing(shard, queue, first) {
                (stuck, over) = (false, Amount::default());
            }
            let too_many = if drops_ready {
                capacity.over_ready(Amount::default())
            } else {
                Amount::default()
            };
            let spared = match drops_ready && is_paused(shard, queue) {
                true if owes => publishing.spared,
                true => too_many,
                false => Amount::default(),
            };
            let is_too_long = !too_many.less(spared).is_nothing();
            let left = publishing.excess.at_most(capacity.over(Amount::default()));
            let excess = if may_exceed { over } else { left }.at_most(capacity.held);
            let over = over.less(excess);
            if let Some(publishing) = self.queues.get_mut(&queue) {
                (publishing.stuck, publishing.excess, publishing.spared) = (stuck, excess, spared);
            }
            if stuck {
                return true;
            }
            if !over.is_nothing() && ready > 0 {
                // After a crash, those over the limit may be replaced ones. Deliveries wait for the keys too.
                if !has_coming && matches!(self.knows_unique(shard, queue), Ok(false)) {
                    return true;
                }
                let oldest = oldest(shard, deliveries, queue, over);
                if oldest.is_empty() {
                    // Where they cannot be read, what is known of the others is delivered, and publishers wait.
                    return shard.queues.get(&queue).is_some_and(|of| of.unreadable.is_some());
                }
                drop_ready(shard, queue, oldest);
                continue;
            }
            let Some(publishing) = self.queues.get_mut(&queue) else { return true };
            if owes && is_too_long {
                return true;
            } else if owes {
                for job in std::mem::take(&mut publishing.owed) {
                    self.confirm(shard, deliveries, queue, job);
                }
                continue;
            }
            let Some(chunk) = publishing.landed.pop_front() else { return true };
            // All others are in flight by now: the first of the new ones are the oldest that can go.
            let own = if ready == 0 { chunk.first(over) } else { Vec::new() };
            let job = self.stored(shard, deliveries, chunk);
            if !own.is_empty() {
                drop_ready(shard, queue, own);
            }
            match self.queues.get_mut(&queue).filter(|_| drops_ready) {
                Some(publishing) => publishing.owed.push(job),
                None => self.confirm(shard, deliveries, queue, job),
            }
        }
    }

    /// Drops what receivers have left above the limits on ready messages. Says whether [`Self::make_room`] has more to do then.
    pub(super) fn trim_ready(
        &self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
    ) -> bool {
        let Some(capacity) = self.capacity(shard, queue) else { return false };
        let spared = self.queues.get(&queue).map(|of| of.spared).unwrap_or_default();
        let over = capacity.over_ready(Amount::default()).less(spared);
        if over.is_nothing() {
            return capacity.over(Amount::default()).is_nothing()
                && self.queues.get(&queue).is_some_and(Publishing::owes);
        }
        shard.watched.insert(queue);
        if !is_paused(shard, queue) && deliveries.is_about_to_deliver(shard, queue) {
            return false;
        }
        let oldest = oldest(shard, deliveries, queue, over);
        let are_known = !oldest.is_empty();
        if are_known {
            drop_ready(shard, queue, oldest);
        }
        are_known
    }

    /// Answers a stored publish when what gave way to it is gone for good.
    fn confirm(
        &mut self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        job: Job,
    ) {
        if shard.is_freeing(queue) {
            go_on_when_durable(shard, job);
        } else {
            self.go_on(shard, deliveries, job);
        }
    }

    /// Why no room can be made for so much more: the oldest messages must be read for that, which has failed. It is tried again.
    pub(super) fn cannot_make_room(
        &self,
        shard: &mut Shard<impl Sink>,
        deliveries: &mut Deliveries,
        queue: QueueId,
        more: Amount,
    ) -> Option<Fault> {
        let (why, _) = shard.queues.get(&queue).filter(|of| of.drops())?.unreadable.as_ref()?;
        let fault = format!("the oldest messages cannot make room: {why}");
        let capacity = self.capacity(shard, queue)?;
        let coming = capacity.staged.plus(more);
        let over = capacity.over(coming).plus(capacity.over_ready(coming));
        let must = capacity.counts.ready > 0 && !over.is_nothing();
        // Nobody else may want them.
        let cannot = must && oldest(shard, deliveries, queue, over).is_empty();
        cannot.then(|| Fault::Unavailable(fault.into()))
    }
}

fn is_paused(shard: &Shard<impl Sink>, queue: QueueId) -> bool {
    matches!(shard.state.queue(queue), Some(state) if state.paused())
}

fn drop_ready(shard: &mut Shard<impl Sink>, queue: QueueId, items: Vec<DeliveredItem>) {
    let next_seq = shard.next_seq(queue);
    let at_ms = shard.time.wall_ms();
    let keep = shard.queues.get(&queue).is_some_and(|runtime| runtime.keeps_dropped());
    let (reason, count) = (DeadReason::Dropped, items.len() as u64);
    shard.count(queue, |totals| {
        totals.dropped += count;
        totals.dead += if keep { count } else { 0 };
    });
    shard.event(Event::Removed { queue, at_ms, reason, keep, next_seq, items }, None);
    shard.touch(queue);
}

/// The ready messages with the lowest numbers over all bands, as many as are over or are known; where none is known for
/// sure, they are being read.
fn oldest(
    shard: &mut Shard<impl Sink>,
    deliveries: &mut Deliveries,
    queue: QueueId,
    mut over: Amount,
) -> Vec<DeliveredItem> {
    let mut bands = oldest_known(shard, queue);
    let mut oldest = Vec::new();
    let mut unread = None;
    while !over.is_nothing() && oldest.len() < bounds::drops_an_event() {
        // What is not known there may be older than all others.
        unread = bands.iter().find(|of| of.known.is_empty() && of.more).map(|of| of.band);
        let first = bands.iter_mut().filter(|of| !of.known.is_empty());
        let first = first.min_by_key(|of| of.known.front().map(|item| item.id.seq));
        let Some(item) = first.filter(|_| unread.is_none()).and_then(|of| of.known.pop_front())
        else {
            break;
        };
        over = over.less(Amount { messages: 1, bytes: u64::from(item.bytes) });
        oldest.push(item);
    }
    if let Some(band) = unread {
        deliveries.read_oldest(shard, queue, band);
    }
    oldest
}

fn oldest_known(shard: &mut Shard<impl Sink>, queue: QueueId) -> Vec<Oldest> {
    let (Some(state), Some(runtime)) = (shard.state.queue(queue), shard.queues.get_mut(&queue))
    else {
        return Vec::new();
    };
    let mut bands = Vec::new();
    for (band, range) in state.bands() {
        // What was read in its turn may not be the oldest of those that are ready.
        let unread = match band.turn() {
            Turn::Arrival => None,
            Turn::Key | Turn::Due => state.oldest_ready(band, 1).pop(),
        };
        let oldest = |item: &DeliveredItem| unread.is_none_or(|unread| item.id.place < unread);
        let again = state.redeliveries(band).take_while(oldest);
        let mut known: VecDeque<_> = again.take(bounds::drops_an_event()).collect();
        let mut more = state.fresh_ready(band) > 0 || known.len() == bounds::drops_an_event();
        // If messages have passed others, those that come again may be newer than those that were never delivered.
        let is_mixed = band.turn() == Turn::Arrival && state.taken_to(band) > range.cursor();
        let last = known.get(bounds::drops_an_event() - 1).map(|item| item.id.place.offset);
        let in_order = band.turn() == Turn::Arrival && (is_mixed || last.is_none());
        if let Some(lane) = runtime.lanes.get_mut(&band).filter(|_| in_order) {
            lane.ahead.skip_to(range.cursor());
            let fresh = lane.ahead.messages.iter().map(|loaded| loaded.item());
            let fresh = fresh.filter(|item| !is_mixed || !state.was_taken(item.id.place));
            known.extend(fresh.take_while(|item| item.id.place.offset < range.end()));
            more &= lane.ahead.next.is_none_or(|next| next < range.end());
            if is_mixed {
                let read_to = lane.ahead.next.unwrap_or(range.cursor());
                let sure_to = last.map_or(read_to, |last| read_to.min(last.plus(1)));
                known.retain(|item| item.id.place.offset < sure_to);
                known.make_contiguous().sort_unstable_by_key(|item| item.id.place);
                more |= last.is_some();
            }
        }
        bands.push(Oldest { band, known, more });
    }
    bands
}

/// Lets a publish go on when all events until now are durable: what it takes the place of is gone before it is confirmed. If the
/// event log fails, that is there again, and must go once more.
pub(super) fn go_on_when_durable(shard: &mut Shard<impl Sink>, job: Job) {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    shard.journal.when_durable(Box::new(move |durable| {
        let _ = sender.send(durable.is_ok());
    }));
    shard.spawn(async move {
        let is_durable = receiver.await.unwrap_or(false);
        Done::Delayed(Box::new(if is_durable { job } else { job.owe() }))
    });
}
