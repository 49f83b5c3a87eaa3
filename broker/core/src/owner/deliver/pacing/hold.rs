//! Holds: a bucket or a queue is closed for a while, because a third party has refused a worker.

use super::read::{Read, start_read};
use super::throttle_event;
use crate::api::{Fault, HoldScope, QueueId, Settled, Verb};
use crate::event::{BucketId, DeliveryId, Event, Hold, NO_QUEUE, Place, ThrottleEvent};
use crate::owner::command::ReplyTo;
use crate::owner::deliver::running::end_cancelled;
use crate::owner::deliver::settle::settle_results;
use crate::owner::deliver::{Deliveries, FollowUp, Sink};
use crate::owner::shard::{Mode, Shard, Wanted, not_written, read_places, wanted};
use crate::tree::CollectTree;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The ledger and the events read their clocks apart, so one hold may end a little earlier in one of them.
const HOLD_SLACK_MS: u64 = 100;

/// A nack with a hold.
#[derive(Debug)]
pub(crate) struct HeldNack {
    /// None for a foreign receipt.
    ids: Vec<Result<DeliveryId, Settled>>,
    /// What each message closes. One without buckets closes its queue.
    buckets: BTreeMap<Place, Vec<BucketId>>,
    time: Duration,
    /// Only its messages wait, with this error.
    postponed: Option<String>,
    answer: ReplyTo<Vec<Settled>>,
}

impl Deliveries {
    pub(crate) fn nack_and_hold(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        receipts: &[String],
        crate::api::Hold { scope, time }: crate::api::Hold,
        error: String,
        answer: ReplyTo<Vec<Settled>>,
    ) -> FollowUp {
        let ids = shard.read_receipts(queue, receipts);
        let postponed = scope.is_none().then_some(error);
        let mut nack = HeldNack { ids, buckets: BTreeMap::new(), time, postponed, answer };
        let Some(scope) = scope else { return self.finish_nack(shard, queue, nack) };
        self.pace(shard, queue);
        let rules =
            self.pacing(queue).filter(|_| scope == HoldScope::Key).map(|of| Arc::clone(&of.rules));
        let (Some(rules), Some(state), Some(sources)) =
            (rules, shard.state.queue(queue), shard.sources(queue))
        else {
            return self.finish_nack(shard, queue, nack);
        };
        // Only its record knows a message's key.
        let messages: Vec<Wanted> =
            nack.ids.iter().flatten().map(|id| wanted(state, id.seq, id.place)).collect();
        start_read(shard, queue, move || {
            let found = messages.into_iter().flat_map(|one| read_places(&sources, vec![one]).found);
            nack.buckets =
                found.map(|of| (of.place, rules.to_hold(&of.message.content))).collect_tree();
            Read::Hold(nack)
        });
        FollowUp::Nothing
    }

    pub(super) fn finish_nack(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        nack: HeldNack,
    ) -> FollowUp {
        let HeldNack { ids, buckets, time, postponed, answer } = nack;
        let state = match shard.state.queue(queue) {
            Some(state) if shard.mode == Mode::Running => state,
            Some(_) => {
                let _ = answer.send(Err(not_written(&"its shard is being loaded again")));
                return FollowUp::Nothing;
            }
            None => {
                let _ = answer.send(Err(shard.no_queue(queue)));
                return FollowUp::Nothing;
            }
        };
        let known = Vec::from_iter(ids.iter().flatten().copied());
        let mut batch = state.settle_all(Verb::Nack, &known);
        self.note_lateness(shard, state, &known, &mut batch.answers);
        let results = settle_results(&ids, batch.answers);
        let mut items: Vec<_> = batch.ends.into_iter().flat_map(|(_, items)| items).collect();
        let held = Duration::from_millis(state.held_ms(|| shard.time.stamp()));
        let each = items.iter().map(|id| buckets.get(&id.place).map_or(&[][..], Vec::as_slice));
        let mut holds_queue = postponed.is_none() && each.clone().any(<[_]>::is_empty);
        // The holds are written first, so that no crash leaves a message ready without them.
        for bucket in each.flatten().collect::<BTreeSet<_>>() {
            holds_queue |= hold_bucket(shard, *bucket, time, true).is_err();
        }
        if holds_queue && held < time {
            throttle_event(shard, queue, ThrottleEvent::QueueHeld(hold_for(shard, time)));
        }
        if let Some(receivers) = self.receivers(queue) {
            receivers.give_credit_back(&items);
        }
        shard.runs.forget(queue, &items);
        end_cancelled(shard, queue, &mut items);
        if !items.is_empty() {
            shard.count(queue, |totals| totals.nacked += items.len() as u64);
            if let Some(error) = postponed {
                let Hold { at, for_ms } = hold_for(shard, time);
                let error = (!error.is_empty()).then(|| error.into());
                let items = items.iter().map(|id| (*id, for_ms)).collect();
                shard.event(Event::Returned { queue, at, error, items }, None);
            }
            throttle_event(shard, queue, ThrottleEvent::Excused(items));
        }
        shard.answer_when_durable(answer, Ok(results));
        self.after_hold(shard, queue)
    }

    pub(crate) fn replace_hold(
        &mut self,
        shard: &mut Shard<impl Sink>,
        bucket: BucketId,
        time: Duration,
    ) -> Result<(), Fault> {
        self.put_all_back(shard);
        hold_bucket(shard, bucket, time, false)
    }

    /// Stores that holds were shortened. A shard hears of that at once only if one of its queues still declares the throttle.
    pub(super) fn shorten_stored_holds(&mut self, shard: &mut Shard<impl Sink>) {
        let (now, stamp) = (shard.time.boot_us(), shard.time.stamp());
        let mut stored = shard.state.history.holds(&stamp).peekable();
        if stored.peek().is_none() {
            return;
        }
        let ledger = shard.shared.grantor.ledger();
        if std::mem::replace(&mut self.paced.holds_shortened, ledger.holds_shortened)
            == ledger.holds_shortened
        {
            return;
        }
        // Each shard of a shared throttle is told at once.
        let local = stored.filter(|(bucket, _)| !ledger.is_shared(bucket.throttle));
        let shortened = local.filter_map(|(bucket, stored_ms)| {
            let left_ms = ledger.held_until(bucket).saturating_sub(now).div_ceil(1_000);
            (left_ms + HOLD_SLACK_MS < stored_ms)
                .then_some((bucket, Duration::from_millis(left_ms)))
        });
        let shortened: Vec<_> = shortened.collect();
        drop(ledger);
        for (bucket, left) in shortened {
            throttle_event(
                shard,
                NO_QUEUE,
                ThrottleEvent::BucketHeld(bucket, hold_for(shard, left)),
            );
        }
    }

    /// Messages that have their tokens already must ask again.
    fn after_hold(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId) -> FollowUp {
        if let Some((scheduler, state)) = self.scheduler(shard, queue) {
            scheduler.put_back(&state);
        }
        shard.touch(queue);
        FollowUp::Dispatch(queue)
    }
}

fn hold_for(shard: &Shard<impl Sink>, time: Duration) -> Hold {
    Hold { at: shard.time.stamp(), for_ms: u32::try_from(time.as_millis()).unwrap_or(u32::MAX) }
}

fn hold_bucket(
    shard: &mut Shard<impl Sink>,
    bucket: BucketId,
    time: Duration,
    keeps_longer: bool,
) -> Result<(), Fault> {
    let mut ledger = shard.shared.grantor.ledger();
    let now = shard.time.boot_us();
    // The longer one is written again: its own event may have been lost.
    let left = if keeps_longer { ledger.held_until(bucket).saturating_sub(now) } else { 0 };
    let hold = hold_for(shard, time.max(Duration::from_millis(left.div_ceil(1_000))));
    let until = now + u64::from(hold.for_ms) * 1_000;
    ledger.hold(bucket, until)?;
    ledger.pass_hold_on(shard.layout.shard, bucket, until);
    drop(ledger);
    throttle_event(shard, NO_QUEUE, ThrottleEvent::BucketHeld(bucket, hold));
    Ok(())
}

/// Ends the hold of a whole queue: in any case if `is_early`, or else if it is over.
pub(crate) fn end_hold(shard: &mut Shard<impl Sink>, queue: QueueId, is_early: bool) {
    let hold = shard.state.queue(queue).and_then(|state| state.hold());
    if hold.is_some_and(|hold| is_early || hold.left_ms(&shard.time.stamp()) == 0) {
        throttle_event(shard, queue, ThrottleEvent::QueueHeld(hold_for(shard, Duration::ZERO)));
    }
}
