//! When a lease begins, and what happens when it ends.

use super::prefetch::adapts;
use super::running::end_cancelled;
use super::{Deliveries, FollowUp, Sink};
use crate::api::{QueueId, SETTLE_MAX, Settled};
use crate::event::{DeadReason, DeliveryId, End, Event, Note, ThrottleEvent};
use crate::name::ConsumerName;
use crate::owner::command::{Credit, HandoffOutcome, Leased};
use crate::owner::shard::{Shard, Then};
use crate::state::{Expired, HANDOFF_MS, LEASE_RAN_OUT, Later, Queue, Standing};
use plimsoll_cluster::mirror::Lead;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The lease of an open AMQP channel goes on in steps of this length. A channel on another node gets as long to renew its leases, after a
/// takeover or a stall.
const PROLONG_MS: u64 = 10_000;
/// The same for a last attempt while a node is away.
const REPRIEVE_MS: u64 = 1_000;
/// No working owner leaves so long between two ticks.
const STALL_MS: u64 = 4_000;
/// After a start or a stall, a worker gets the length of its lease to reach the broker again, but no more than this.
const RECONNECT_MS: u64 = 30_000;

impl Deliveries {
    /// Notices a start or a stall, during which nobody could extend a lease.
    pub(crate) fn note_tick(&mut self, now_ms: u64) {
        if self.has_stalled(now_ms) {
            self.resumed_ms = now_ms;
        }
        self.ticked_ms = Some(now_ms);
    }

    fn has_stalled(&self, now_ms: u64) -> bool {
        self.ticked_ms.is_none_or(|last| now_ms >= last + STALL_MS)
    }

    /// Deliveries reached their receiver, or did not.
    pub(crate) fn end_handoff(
        &mut self,
        shard: &mut Shard<impl Sink>,
        handed: HandoffOutcome,
    ) -> FollowUp {
        let (Leased { queue, mut items, .. }, lease_ms, leased_ms) = match handed {
            HandoffOutcome::Done { of, lease_ms, leased_ms } => (of, lease_ms, leased_ms),
            HandoffOutcome::Undone(leased) => return self.undo(shard, leased),
            HandoffOutcome::InDoubt(_) => return FollowUp::Nothing,
        };
        let at = shard.time.stamp();
        let Some(state) = shard.state.queue(queue) else { return FollowUp::Nothing };
        let is_late = at.boot_ms.saturating_sub(leased_ms) >= HANDOFF_MS;
        if is_late {
            items.retain(|id| state.check(id) == Standing::InFlight);
        }
        let until_ms = at.boot_ms.saturating_add(lease_ms);
        if is_late && !items.is_empty() {
            // The lease as it was written ends before the one that was handed out: a restart would deliver too early.
            let items = items.clone();
            shard.event(Event::Extended { queue, at, lease_ms, items }, None);
        }
        if let Some(mut state) = shard.state.queue_mut(queue) {
            items.iter().for_each(|id| state.handed_over(id, until_ms));
        }
        shard.watched.insert(queue);
        FollowUp::Nothing
    }

    /// Undoes deliveries of a stream that its client has not looked at.
    pub(crate) fn take_back(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        credit: &Arc<Credit>,
        numbers: &Range<u64>,
    ) -> FollowUp {
        let items = self.receivers(queue).map(|of| of.of_stream(credit, numbers));
        let term = shard.store.lead().map(Lead::term);
        self.take_back_from(shard, Leased { queue, items: items.unwrap_or_default(), term }, true)
    }

    /// Undoes a consumer's deliveries, except those with these receipts.
    pub(crate) fn undo_others(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        consumer: &ConsumerName,
        receipts: &[String],
    ) -> FollowUp {
        let known = shard.read_receipts(queue, receipts).into_iter().flatten();
        let known = BTreeSet::from_iter(known.map(|id| (id.seq, id.attempt)));
        let leased =
            shard.state.queue(queue).into_iter().flat_map(|state| state.leased_to(consumer));
        let items = leased.filter(|id| !known.contains(&(id.seq, id.attempt))).collect();
        let term = shard.store.lead().map(Lead::term);
        self.undo(shard, Leased { queue, items, term })
    }

    /// Takes deliveries back, with their attempts.
    pub(crate) fn undo(&mut self, shard: &mut Shard<impl Sink>, leased: Leased) -> FollowUp {
        self.take_back_from(shard, leased, false)
    }

    /// If a client `has_receipts`, the next deliveries get others. In a cluster they always do.
    fn take_back_from(
        &mut self,
        shard: &mut Shard<impl Sink>,
        Leased { queue, mut items, term }: Leased,
        has_receipts: bool,
    ) -> FollowUp {
        let own_term = shard.store.lead().map(Lead::term);
        let state = shard.state.queue(queue).filter(|_| term.is_none() || term == own_term);
        // What was delivered again since, or settled by a receipt that got through, is not this delivery's any more.
        items.retain(|id| match state.map(|state| state.check(id)) {
            Some(Standing::InFlight) => true,
            Some(Standing::Late) => own_term.is_some(),
            _ => false,
        });
        let Some(receivers) = self.receivers(queue).filter(|_| !items.is_empty()) else {
            return FollowUp::Nothing;
        };
        receivers.give_credit_back(&items);
        shard.stats.undone += items.len() as u64;
        // No larger than the event of an ack: a full disk has only small files.
        for mut items in items.chunks(SETTLE_MAX).map(<[_]>::to_vec) {
            end_cancelled(shard, queue, &mut items);
            if items.is_empty() {
                continue;
            }
            if own_term.is_none() && !has_receipts {
                let (end, note) = (End::Undone, Note::default());
                shard.event(Event::Ended { queue, end, note, items }, None);
                continue;
            }
            let (hand, change) = (self.hand.clone(), ThrottleEvent::Excused(items.clone()));
            // If this term ends first, the next leader is told.
            let then: Then = Box::new(move |durable| {
                if durable.is_err() {
                    let _ = hand.send(HandoffOutcome::Undone(Leased { queue, items, term }));
                }
            });
            shard.event(Event::Throttle { queue, change }, Some(then));
        }
        shard.touch(queue);
        FollowUp::Dispatch(queue)
    }

    /// Until when a lease that has run out goes on all the same.
    fn grace<D: Sink>(&self, shard: &Shard<D>, now: u64) -> impl Later + use<D> {
        let (shared, is_in_cluster) = (Arc::clone(&shard.shared), shard.store.lead().is_some());
        let resumed_ms = if self.has_stalled(now) { now } else { self.resumed_ms };
        // A node that is away may know that a last attempt has reached nobody.
        let reprieve = shared.registry.awaits_node.load(Relaxed).then_some(now + REPRIEVE_MS);
        move |name: Option<&ConsumerName>, until, lease_ms: u64, is_last: bool| {
            let grace = |ms: u64| Some(resumed_ms + ms).filter(|end| *end > now);
            let end = match name.filter(|name| name.is_amqp()) {
                Some(channel) if shared.registry.holders.holds(channel, until) => {
                    Some(now + PROLONG_MS)
                }
                Some(_) => grace(PROLONG_MS).filter(|_| is_in_cluster),
                None => grace(lease_ms.min(RECONNECT_MS)).filter(|_| shared.has_system_clock),
            };
            end.or(reprieve.filter(|_| is_last))
        }
    }

    /// A lease is over by the clock, also if the ticks have not come to it yet.
    pub(super) fn note_lateness(
        &self,
        shard: &Shard<impl Sink>,
        state: &Queue,
        ids: &[DeliveryId],
        answers: &mut [Settled],
    ) {
        let now = shard.time.boot_ms();
        if state.overdue(now).next().is_none() {
            return;
        }
        let later = self.grace(shard, now);
        for (id, answer) in ids.iter().zip(answers) {
            if *answer == Settled::Done && state.has_lapsed(id.place, now, &later) {
                *answer = Settled::Late;
            }
        }
    }

    /// Leases that ended, of one queue.
    pub(crate) fn expire(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        max: usize,
    ) -> FollowUp {
        let now = shard.time.boot_ms();
        if shard
            .state
            .queue(queue)
            .and_then(Queue::next_deadline)
            .is_none_or(|deadline| deadline > now)
        {
            return FollowUp::Nothing;
        }
        let later = self.grace(shard, now);
        let max = shard.state.queue_mut(queue).map_or(0, |mut of| of.prolong(now, max, later));
        let Some(state) = shard.state.queue(queue) else { return FollowUp::Nothing };
        let places = Vec::from_iter(state.overdue(now).take(max));
        let mut ending = Vec::from_iter(places.iter().filter_map(|of| state.last_delivery(*of)));
        if adapts(shard, queue) {
            self.adapt(shard, queue, &places, true);
        }
        if let Some(receivers) = self.receivers(queue) {
            receivers.lose_credit(&ending);
        }
        end_cancelled(shard, queue, &mut ending);
        let Some(mut state) = shard.state.queue_mut(queue) else { return FollowUp::Nothing };
        let Expired { ready, exhausted } = state.expire(now, ending.len());
        shard.runs.expire(queue, &ready, false, shard.time.wall_ms());
        shard.runs.expire(queue, &exhausted, true, shard.time.wall_ms());
        let (ended, dead) = (places.len() as u64, exhausted.len() as u64);
        drop(state);
        shard.state.keep_lease_ends(queue, &ready);
        shard.count(queue, |totals| {
            totals.expired += ended;
            totals.dead += dead;
        });
        if !exhausted.is_empty() {
            let end = End::Dead(DeadReason::Attempts);
            let note = Note { at_ms: shard.time.wall_ms(), error: Some(LEASE_RAN_OUT.into()) };
            shard.event(Event::Ended { queue, end, note, items: exhausted }, None);
        }
        shard.touch(queue);
        FollowUp::Dispatch(queue)
    }
}

/// Lets leases run until then, and not as much longer as a restart would have them for a handoff that is not known.
pub(super) fn leased_until(
    shard: &mut Shard<impl Sink>,
    queue: QueueId,
    items: &[DeliveryId],
    until_ms: u64,
) {
    if let Some(mut state) = shard.state.queue_mut(queue) {
        items.iter().for_each(|id| state.begin_lease(id, until_ms));
    }
}
