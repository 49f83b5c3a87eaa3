//! Receives: who waits, what they get, what is read for them, and the handoff.

use super::choose::{Chosen, Plan};
use super::large::complete_first;
use super::read::read_on;
use super::receivers::Waiter;
use super::{Deliveries, Sink};
use crate::api::{Declaration, Delivered, Delivery, Fault, NoMessages, QueueId, Receive};
use crate::event::{DeliveredItem, DeliveryId, Event};
use crate::owner::command::{Credit, Deadline, Handoff, InTransit, Leased, Received, ReplyTo};
use crate::owner::shard::{Loaded, Shard, Then, not_written, until_ms};
use crate::share::Use;
use crate::state::Queue;
use crate::throttle::Tokens;
use plimsoll::Offset;
use plimsoll_cluster::mirror::Lead;
use std::sync::Arc;
use std::time::Duration;

/// How much longer a receive waits whose messages are just being read.
const READ_GRACE: Duration = Duration::from_secs(10);
/// The same if the lender of its throttles is just being asked.
const LEASE_GRACE: Duration = Duration::from_secs(1);
/// How long a receiver that could have some messages waits for others that are being read, so that it gets as many as it asked
/// for. Longer than a disk takes that works.
const FILL_MAX: Duration = Duration::from_secs(1);

impl Deliveries {
    /// Lets a receiver wait behind the others. Gives the time, unless the queue is not there.
    pub(crate) fn join(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
        answer: ReplyTo<Received>,
    ) -> Option<Duration> {
        let now = shard.time.elapsed();
        let Some(receivers) = self.receivers(queue) else {
            let _ = answer.send(Err(shard.no_queue(queue)));
            return None;
        };
        receivers.join(ask, credit, declaration, answer, now);
        shard.watched.insert(queue);
        Some(now)
    }

    /// Gives receivers what there is for them, first come, first served. One that must not have more does not hold up those
    /// behind it. The shard must be running, and the queue within its limits.
    pub(crate) fn serve(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) {
        if let Some(runtime) = shard.queues.get_mut(&queue) {
            runtime.held_back.is_awaited = runtime.held_back.reads_keys;
            if runtime.held_back.reads_keys {
                return;
            }
        }
        if self.pace(shard, queue) {
            return self.serve_paced(shard, queue);
        }
        // The usual case after an ack, when consumers keep up.
        if shard.state.queue(queue).map(Queue::counts).is_some_and(|of| of.ready + of.delayed == 0)
            && self.queues.get(&queue).is_none_or(|own| own.staged.is_empty())
        {
            return;
        }
        let mut at = 0;
        loop {
            let wanted;
            (at, wanted) = self.receivers(queue).map_or((at, 0), |of| of.next_wanting(at));
            self.promote(shard, queue, wanted);
            let Some(receivers) = self.receivers(queue) else { return };
            let Some(waiter) = receivers.get_mut(at) else { return };
            // One that has left must not be leased anything.
            if waiter.answer.is_closed() {
                receivers.remove(at);
                continue;
            }
            let ask = Receive { max: waiter.wanted(), ..waiter.ask.clone() };
            match self.plan(shard, queue, &ask) {
                Plan::Deliver(chosen, more) => {
                    let now = shard.time.elapsed();
                    let Some(receivers) = self.receivers(queue) else { return };
                    let Some(waiter) = receivers.get_mut(at) else { return };
                    if more && *waiter.fill_until.get_or_insert(now + FILL_MAX) > now {
                        return;
                    }
                    if let Some(waiter) = receivers.remove(at) {
                        self.deliver(shard, queue, waiter, chosen, Tokens::default());
                    }
                }
                Plan::Nothing(NoMessages::Concurrency) => at += 1,
                Plan::Reading | Plan::Nothing(_) => return,
            }
        }
    }

    /// Leases messages to a receiver; it gets them when that is durable.
    pub(super) fn deliver(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        waiter: Waiter,
        chosen: Vec<Chosen>,
        tokens: Tokens,
    ) {
        let (Some(runtime), Some(own)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        // A crash must not forget a delivery that counts in a bucket, or that holds back others with its key.
        let mut fast = runtime.meta.settings.delivery == Delivery::Fast
            && tokens.buckets().next().is_none()
            && runtime.meta.settings.max_in_flight_per_key == 0
            && !runtime.meta.settings.debounces()
            && !runtime.is_ordered();
        fast |= runtime.leased_staged.messages > 0 && planted!("staged_delivery_at_once");
        let lease =
            waiter.ask.lease.unwrap_or(Duration::from_millis(runtime.meta.settings.lease_ms));
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let at = shard.time.stamp();
        if runtime.meta.settings.limits_ready() {
            own.receivers.note_served(&waiter.ask, chosen.len(), shard.time.elapsed());
        }
        own.receivers.throughput.add(at.boot_ms, chosen.len() as u64);
        let subscription = runtime.topic.and_then(|_| shard.state.queue(queue));
        let replays = subscription.map_or(0, |state| state.position().replays);
        let mut items = Vec::with_capacity(chosen.len());
        let mut delivered = Vec::with_capacity(chosen.len());
        let mut expiries = Vec::with_capacity(chosen.len());
        let (mut large, mut has_headers) = (Vec::new(), false);
        for Chosen { loaded, attempt, attempts, first_delivered_ms } in chosen {
            let bytes = u32::try_from(loaded.bytes()).unwrap_or(u32::MAX);
            // A first delivery takes it from there; one that was delivered before is not in it.
            if let Some(lane) = runtime.lanes.get_mut(&loaded.place.band)
                && lane.ahead.messages.front().is_some_and(|front| front.place == loaded.place)
            {
                lane.ahead.pop();
            }
            let Loaded { place, message, life, parts } = Arc::unwrap_or_clone(loaded);
            let id = DeliveryId { seq: message.seq, place, attempt };
            has_headers |= !message.content.headers.is_empty();
            if first_delivered_ms.is_none() {
                let ready_since = message.published_ms.saturating_add(message.content.delay_ms);
                shard
                    .shared
                    .waits
                    .add(Duration::from_millis(at.wall_ms.saturating_sub(ready_since)));
            }
            expiries.push((id, until_ms(life.as_ref(), &shard.time)));
            if parts.is_some() {
                large.push(DeliveredItem { id, bytes });
            }
            items.push(DeliveredItem { id, bytes });
            if attempt > 1
                && let Some(state) = shard.state.queue(queue)
            {
                own.receivers.suspects.note(state, &waiter, id);
            }
            if let Some(credit) = waiter.credit.as_ref().filter(|_| !planted!("credit_not_taken")) {
                own.receivers.take_credit(&id, credit);
            }
            own.receivers.redeliveries.remove(&message.seq);

            delivered.push(Delivered {
                receipt: shard.shared.receipts.issue_after(queue, &id, replays),
                attempts,
                first_delivered_ms: first_delivered_ms.unwrap_or(at.wall_ms),
                message,
                lease,
            });
        }
        if runtime.has_groups
            && let Some(state) = shard.state.queue(queue)
        {
            for (one, item) in delivered.iter_mut().zip(&items) {
                state.show_group(&mut one.message, true);
                // Else a crash could bring a member back after its follower has run.
                fast &= !state.is_follower(item.id.seq);
            }
        }
        if has_headers {
            let (registry, worker) = (&shard.shared.registry, waiter.ask.consumer.as_ref());
            shard.runs.begin(registry, (queue, &runtime.meta.name), &delivered, (worker, at));
        }
        let has_last_attempt =
            delivered.iter().any(|of| runtime.meta.settings.is_exhausted(of.attempts));
        shard.note_excerpts(queue, delivered.iter().map(|of| &of.message));
        delivered.iter_mut().for_each(|of| of.message.content.attributes.hide_tenant());
        let count = items.len() as u64;
        shard.count(queue, |totals| totals.delivered += count);
        let ids: Vec<DeliveryId> = items.iter().map(|item| item.id).collect();
        let next_seq = shard.next_seq(queue);
        let event = Event::Delivered {
            queue,
            at,
            lease_ms,
            consumer: waiter.ask.consumer.clone(),
            next_seq,
            items,
        };
        let answer = match large.is_empty() {
            true => waiter.answer,
            false => complete_first(shard, queue, &large, waiter.credit, waiter.answer),
        };
        let (lead, is_throttled) = (shard.store.lead(), tokens.buckets().next().is_some());
        let transit = InTransit {
            owner: self.hand.clone(),
            rest: Leased { queue, items: ids, term: lead.filter(|_| fast).map(Lead::term) },
            handed: 0,
            lease_ms,
            leased_ms: at.boot_ms,
            has_last_attempt,
            tokens,
            deadline: lead.filter(|_| is_throttled).map(|lead| Deadline::new(lead, &shard.time)),
        };
        // They are unread while their leases are written, too.
        let bytes = delivered.iter().map(|one| one.message.content.size()).sum();
        let memory = shard.memory.account().charge(Use::Deliveries, bytes);
        let then: Then = Box::new(move |durable| {
            drop(memory);
            let _ = answer.send(match durable {
                // From here on the guard answers for them, also if nobody is there to take it.
                Ok(_) => Ok(Received {
                    messages: delivered,
                    why: None,
                    ends_in: None,
                    hand_off: transit.begin(),
                }),
                Err(fault @ Fault::Unknown(_)) => {
                    transit.doubt();
                    Err(fault)
                }
                Err(fault) => Err(fault),
            });
        });
        let (at_once, durable) = if fast { (Some(then), None) } else { (None, Some(then)) };
        shard.event(event, durable);
        // No lease runs while nobody has the messages: the handoff, or its failure, is told in any case.
        if let Some(mut state) = shard.state.queue_mut(queue) {
            expiries.iter().for_each(|(id, until)| state.begin_handoff(id, *until));
        }
        if let Some((last, _)) = expiries.last() {
            read_on(shard, queue, last.place.band);
        }
        if let Some(then) = at_once {
            then(Ok(Offset(0)));
        }
        shard.charge(queue);
        shard.touch(queue);
    }

    /// Answers receivers whose time is over, with the reason.
    pub(crate) fn end_waits(&mut self, shard: &Shard<impl Sink>, queue: QueueId, now: Duration) {
        let (Some(runtime), Some(own)) = (shard.queues.get(&queue), self.queues.get_mut(&queue))
        else {
            return;
        };
        // What is there and just being read is worth a moment, but not where it is known to fail.
        let reading = (own.is_reading(runtime) || runtime.held_back.is_awaited)
            && runtime.unreadable.is_none();
        let is_asking = || {
            own.pacing.as_ref().is_some_and(|pacing| pacing.is_leased)
                && shard.shared.grantor.ledger().is_asking(queue)
        };
        let grace = match () {
            () if reading => READ_GRACE,
            () if is_asking() => LEASE_GRACE,
            () => Duration::ZERO,
        };
        let late = own.receivers.take_late(now, grace);
        if late.is_empty() {
            return;
        }
        let (unreadable, lacks_a_log) = (runtime.unreadable.clone(), runtime.lacks_a_log());
        // A bucket may have opened since the messages were looked at.
        let has_throttles = shard.state.queue(queue).is_some_and(Queue::has_throttles);
        let opening = (has_throttles && !reading && unreadable.is_none())
            .then_some((NoMessages::Throttled, Some(Duration::ZERO)));
        let held_back = self.held_back(shard, queue).or(opening);
        for waiter in late {
            let allowed = match waiter.wanted() {
                0 => Err(NoMessages::Concurrency),
                _ => self.allowed(shard, queue, &waiter.ask),
            };
            let held_back = held_back.filter(|_| allowed.is_ok());
            let allowed = held_back.map_or(allowed, |(why, _)| Err(why));
            let why = match allowed {
                Ok(_) if self.holds_suspect(shard, queue, &waiter) => NoMessages::Concurrency,
                Ok(_) => NoMessages::Empty,
                Err(why) => why,
            };
            // If nothing is ready, an unreadable message is not the cause; if a log is closed, we cannot tell.
            let none = allowed.is_err() && matches!(why, NoMessages::Empty | NoMessages::Delayed);
            let unreadable = unreadable.as_ref().filter(|_| !none || lacks_a_log);
            let answer = match (unreadable, shard.cannot_write()) {
                (Some((why, _)), _) => Err(shard.queues.get(&queue).map_or_else(
                    || Fault::Unavailable(why.as_str().into()),
                    |runtime| runtime.refusal(why),
                )),
                (None, Some((_, error))) if why == NoMessages::Storage => Err(not_written(&error)),
                (None, _) if allowed.is_ok() && reading => {
                    Err(Fault::Unavailable("messages are still being read".into()))
                }
                _ => Ok(Received {
                    messages: Vec::new(),
                    why: Some(why),
                    ends_in: held_back
                        .map_or_else(|| ends_in(shard, queue, why), |(_, ends_in)| ends_in),
                    hand_off: Handoff::none(),
                }),
            };
            let _ = waiter.answer.send(answer);
        }
    }
}

/// When the next lease or delay ends, where that would help.
pub(crate) fn ends_in(
    shard: &Shard<impl Sink>,
    queue: QueueId,
    why: NoMessages,
) -> Option<Duration> {
    let state = shard.state.queue(queue)?;
    let at = match why {
        NoMessages::Empty | NoMessages::Delayed => state.next_change()?,
        NoMessages::DelayedCap => state.next_retry()?,
        NoMessages::InFlightCap | NoMessages::Concurrency => state.next_deadline()?,
        NoMessages::Throttled => {
            return Some(Duration::from_millis(state.held_ms(|| shard.time.stamp())));
        }
        NoMessages::Ordered
        | NoMessages::KeyInFlightCap
        | NoMessages::Paused
        | NoMessages::NodeInFlightCap
        | NoMessages::Storage => return None,
    };
    Some(Duration::from_millis(at.saturating_sub(shard.time.boot_ms())))
}
