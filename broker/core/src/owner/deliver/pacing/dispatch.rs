//! Receivers get what the scheduler picks. Tokens are taken only for receivers that wait.

use super::{Scheduler, throttle_event};
use crate::api::{NoMessages, QueueId, RECEIVE_BYTES_MAX, Receive};
use crate::bounds;
use crate::event::{NO_QUEUE, Place, Stamp, ThrottleEvent};
use crate::owner::deliver::choose::Chosen;
use crate::owner::deliver::read::may_read;
use crate::owner::deliver::receivers::Waiter;
use crate::owner::deliver::{Deliveries, Sink};
use crate::owner::shard::{Loaded, Shard, until_ms};
use crate::schedule::{Expiry, Pick};
use crate::state::{Phase, Queue};
use crate::throttle::Tokens;
use std::time::Duration;

/// What became of the picks for one receiver.
#[derive(Default)]
struct Batch {
    chosen: Vec<Chosen>,
    tokens: Tokens,
    expired: Vec<(Pick, Loaded)>,
}

impl Scheduler {
    /// Picks messages until there are `max`.
    fn fill(&mut self, state: &Queue, max: usize, can_read: bool, now: u64) {
        while self.picks.len() < max
            && let Some(pick) = self.schedule.pick(state, can_read, now)
        {
            let loaded = self.cache.take(pick.place());
            self.picks.push_back((pick, loaded));
        }
    }

    pub(super) fn put_back(&mut self, state: &Queue) {
        while let Some((pick, loaded)) = self.picks.pop_front() {
            self.schedule.put_back(state, pick, loaded.as_ref().map(|of| &of.message.content));
            if let Some(loaded) = loaded {
                self.note_expiry(&loaded);
                self.cache.put(loaded);
            }
        }
    }

    /// For a message that was put back.
    fn note_expiry(&mut self, loaded: &Loaded) {
        if let Some(life) = &loaded.life {
            let (at_ms, seq) = (until_ms(Some(life), &self.time), loaded.message.seq);
            let bytes = u32::try_from(loaded.bytes()).unwrap_or(u32::MAX);
            self.schedule.expires(loaded.place, Expiry { at_ms, seq, bytes });
        }
    }

    fn has_first(&self) -> bool {
        self.picks.front().is_some_and(|(_, loaded)| loaded.is_some())
    }

    /// Takes the first picks, at most `max`, as far as they are read and fit into one answer.
    fn take(&mut self, state: &Queue, max: usize, stamp: &Stamp, now: u64) -> Batch {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        for _ in 0..max {
            let fits = |of: &Loaded| bytes == 0 || bytes + of.bytes() <= RECEIVE_BYTES_MAX;
            let Some((pick, Some(loaded))) =
                self.picks.pop_front_if(|(_, of)| of.as_ref().is_some_and(fits))
            else {
                break;
            };
            let (attempt, attempts, first_delivered_ms, lasting) = match state.phase(loaded.place) {
                Phase::Fresh => (1, 1, None, false),
                Phase::Ready(of) => (of.id.attempt, of.attempts, of.first_delivered_ms, of.lasting),
                Phase::InFlight | Phase::Delayed | Phase::Over => {
                    self.schedule.discard(state, pick);
                    continue;
                }
            };
            if loaded.is_over(stamp) && !lasting {
                batch.expired.push((pick, loaded));
            } else if let Some(tokens) =
                self.schedule.confirm(state, pick, &loaded.message.content, now)
            {
                bytes += loaded.bytes();
                batch.tokens.add(batch.chosen.len(), tokens);
                batch.chosen.push(Chosen {
                    loaded: loaded.into(),
                    attempt,
                    attempts,
                    first_delivered_ms,
                });
            } else {
                self.note_expiry(&loaded);
            }
        }
        batch
    }
}

impl Deliveries {
    /// As [`Self::serve`], for a queue with a scheduler.
    pub(in crate::owner::deliver) fn serve_paced(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
    ) {
        let (mut at, mut is_awaited) = (0, false);
        self.follow_memory(shard, queue);
        if self.pacing(queue).is_some_and(|pacing| pacing.is_leased) {
            let receivable = u32::try_from(self.demand(shard, queue, 0)).unwrap_or(u32::MAX);
            self.scheduler(shard, queue)
                .into_iter()
                .for_each(|(of, _)| of.schedule.receivable = receivable);
        }
        let has_suspects = shard.state.queue(queue).is_some_and(Queue::has_several_suspects);
        while let Some(max) = self.next_receiver(shard, queue, &mut at) {
            let room =
                if has_suspects { self.limit_suspects(shard, queue, at) } else { Some(usize::MAX) };
            let Some(batch) = room.and_then(|_| self.next_batch(shard, queue, at, max)) else {
                is_awaited = true;
                if room > Some(0) {
                    break;
                }
                // The next receiver may take the suspects that this one may not.
                at += 1;
                continue;
            };
            if let Some(waiter) = self.receivers(queue).and_then(|of| of.remove(at)) {
                self.deliver_batch(shard, queue, waiter, batch);
                self.follow_memory(shard, queue);
            }
        }
        if let Some((scheduler, state)) = self.scheduler(shard, queue) {
            scheduler.is_awaited = is_awaited;
            scheduler.schedule.allow_suspects(usize::MAX);
            if !scheduler.is_fetching {
                scheduler.put_back(&state);
            }
        }
        let survey = self.survey(shard, queue);
        self.take_break(shard, queue);
        if survey.closed.is_none() {
            self.look(shard, queue);
        }
        if let Some(at) = survey.room_at.filter(|_| is_awaited) {
            // The usual tick would cost a short window much of its rate.
            let wait = Duration::from_micros(at.saturating_sub(shard.time.boot_us()).max(1_000));
            shard.next_tick = shard.next_tick.min(shard.time.elapsed() + wait);
        }
    }

    fn follow_memory(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let (has_room, bytes) = (shard.room_for_entries(queue, 1) > 0, shard.ahead_bytes());
        if let Some((scheduler, _)) = self.scheduler(shard, queue) {
            scheduler.schedule.allow_fresh(has_room);
            scheduler.cache.ahead_bytes = bytes;
        }
    }

    /// Says how many suspects the receiver at this place may get, and tells the scheduler. None if more are picked already.
    fn limit_suspects(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        at: usize,
    ) -> Option<usize> {
        let (own, state) = (self.queues.get_mut(&queue)?, shard.state.queue(queue)?);
        let room = own.receivers.suspects.room(state, own.receivers.get(at)?).unwrap_or(usize::MAX);
        let scheduler = own.pacing.as_mut()?.scheduler.as_mut()?;
        let picked = scheduler.picks.iter().filter(|(of, _)| state.is_suspect(of.place())).count();
        scheduler.schedule.allow_suspects(room.checked_sub(picked)?);
        Some(room)
    }

    /// Whether a receiver waits that may have messages, or is likely to ask again. Otherwise the queue's claims would only delay others.
    pub(super) fn could_use_tokens(&mut self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        let now = shard.time.elapsed();
        let Some(receivers) = self.receivers(queue).filter(|of| of.are_active(now)) else {
            return false;
        };
        match receivers.get_mut(0) {
            Some(_) => self.next_receiver(shard, queue, &mut 0).is_some(),
            None => shard.state.queue(queue).is_some_and(|state| !state.paused()),
        }
    }

    /// Moves `at` to the next receiver that may have messages, and says how many.
    fn next_receiver(
        &mut self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        at: &mut usize,
    ) -> Option<usize> {
        loop {
            let waiter = self.receivers(queue)?.get_mut(*at)?;
            let max = if waiter.answer.is_closed() { 0 } else { waiter.wanted() };
            let ask = Receive { max, ..waiter.ask.clone() };
            match self.allowed(shard, queue, &ask) {
                Ok(0) | Err(NoMessages::Concurrency) => *at += 1,
                allowed => return allowed.ok(),
            }
        }
    }

    /// How many messages the receivers from `at` on can take. One read serves them all.
    fn demand(&mut self, shard: &Shard<impl Sink>, queue: QueueId, mut at: usize) -> usize {
        let all = Receive {
            max: bounds::ahead_messages(),
            wait: Duration::ZERO,
            lease: None,
            consumer: None,
            concurrency: None,
        };
        let (most, mut sum) = (self.allowed(shard, queue, &all).unwrap_or(0), 0);
        while sum < most
            && let Some(max) = self.next_receiver(shard, queue, &mut at)
        {
            (sum, at) = (sum + max, at + 1);
        }
        sum.min(most)
    }

    /// At least one message for the receiver at this place; none if it has to wait.
    fn next_batch(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        at: usize,
        max: usize,
    ) -> Option<Batch> {
        let can_read = shard.queues.get(&queue)?.unreadable.is_none();
        let (stamp, now) = (shard.time.stamp(), shard.time.boot_us());
        loop {
            let (scheduler, state) =
                self.scheduler(shard, queue).filter(|(of, _)| !of.is_fetching)?;
            let is_new = !scheduler.has_first();
            if is_new {
                scheduler.fill(&state, max, can_read, now);
            }
            let lacks = is_new && scheduler.picks.iter().any(|(_, loaded)| loaded.is_none());
            drop(state);
            if lacks && may_read(shard, queue) {
                let demand = self.demand(shard, queue, at);
                self.scheduler(shard, queue)
                    .map(|(of, state)| of.fill(&state, demand, can_read, now))?;
                self.fetch(shard, queue);
            }
            let max = self.before_replaced(shard, queue, max)?;
            let (scheduler, state) =
                self.scheduler(shard, queue).filter(|(of, _)| !of.is_fetching && of.has_first())?;
            let mut batch = scheduler.take(&state, max, &stamp, now);
            drop(state);
            self.expire_picks(shard, queue, std::mem::take(&mut batch.expired));
            if !batch.chosen.is_empty() {
                return Some(batch);
            }
            // Tokens were given back, and others may wait for them.
            self.wake_freed(shard, queue);
        }
    }

    /// How many of the first `max` picks come before one that is being replaced. None if that is the first.
    fn before_replaced(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        max: usize,
    ) -> Option<usize> {
        let held = &mut shard.queues.get_mut(&queue)?.held_back;
        if held.replaced.is_empty() {
            return Some(max);
        }
        let mut picks = self.pacing(queue)?.scheduler.as_ref()?.picks.iter();
        let first = picks.position(|(pick, _)| held.replaced.contains(&pick.place()));
        held.is_awaited |= first.is_some();
        Some(first.map_or(max, |first| first.min(max))).filter(|max| *max > 0)
    }

    fn wake_freed(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let freed = shard.shared.grantor.ledger().freed(queue);
        if let Some((scheduler, _)) = self.scheduler(shard, queue) {
            scheduler.schedule.wake(&freed, false);
        }
    }

    fn expire_picks(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        expired: Vec<(Pick, Loaded)>,
    ) {
        if expired.is_empty() {
            return;
        }
        allow_passing(shard, queue, expired.iter().map(|(_, of)| of.place));
        let over = expired.iter().map(|(_, of)| {
            (of.message.seq, of.place, u32::try_from(of.bytes()).unwrap_or(u32::MAX))
        });
        shard.note_excerpts(queue, expired.iter().map(|(_, of)| &of.message));
        self.remove_expired(shard, queue, over.collect());
        let Some((scheduler, state)) = self.scheduler(shard, queue) else { return };
        for (pick, loaded) in expired {
            if planted!("expired_takes_token") {
                scheduler
                    .schedule
                    .confirm(&state, pick, &loaded.message.content, 0)
                    .unwrap_or_default()
                    .spend();
            } else {
                scheduler.schedule.discard(&state, pick);
            }
        }
    }

    /// Removes expired messages that wait for a bucket and hold their ordering keys up.
    pub(super) fn expire_held(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        let now_ms = shard.time.boot_ms();
        let expired = self
            .scheduler(shard, queue)
            .map(|(of, state)| of.schedule.expired(&state, now_ms, bounds::ahead_messages()));
        let Some(expired) = expired.filter(|all| !all.is_empty()) else { return };
        allow_passing(shard, queue, expired.iter().map(|(place, _)| *place));
        self.remove_expired(
            shard,
            queue,
            expired.iter().map(|(place, of)| (of.seq, *place, of.bytes)).collect(),
        );
    }

    fn deliver_batch(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        waiter: Waiter,
        batch: Batch,
    ) {
        let Batch { chosen, mut tokens, .. } = batch;
        allow_passing(shard, queue, chosen.iter().map(|one| one.loaded.place));
        if let Some(pacing) = self.pacing(queue) {
            pacing.limited = pacing.limited.saturating_sub(chosen.len() as u64);
        }
        let mut drawn = self.drawn(shard, queue, &mut tokens);
        let misplaced = drawn.take_if(|_| planted!("drawn_after_delivered"));
        if planted!("stamp_at_grant") {
            std::mem::take(&mut tokens).spend();
        }
        drawn.into_iter().for_each(|event| throttle_event(shard, NO_QUEUE, event));
        self.deliver(shard, queue, waiter, chosen, tokens);
        misplaced.into_iter().for_each(|event| throttle_event(shard, NO_QUEUE, event));
    }
}

/// Comes before an event that takes these messages, so that it leaves those in front of them alone.
pub(in crate::owner::deliver) fn allow_passing(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    places: impl Iterator<Item = Place> + Clone,
) {
    if shard.state.queue(queue).is_some_and(|state| state.would_skip(places))
        && !planted!("cursor_skips_held")
    {
        throttle_event(shard, queue, ThrottleEvent::OutOfOrder(true));
    }
}
