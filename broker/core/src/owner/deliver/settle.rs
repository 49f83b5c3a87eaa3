//! Acks and the like: how consumers settle their deliveries.

use super::lease::leased_until;
use super::prefetch::adapts;
use super::retry::given_back;
use super::running::end_cancelled;
use super::{Deliveries, FollowUp, Sink};
use crate::api::{QueueId, Settled, Verb};
use crate::event::{DeliveryId, End, Event, Note};
use crate::owner::command::ReplyTo;
use crate::owner::shard::Shard;
use crate::state::Batch;

impl Deliveries {
    /// Settles receipts: one event for each way in which they end, all in one append, and an answer for each.
    pub(crate) fn settle(
        &mut self,
        shard: &mut Shard<impl Sink>,
        queue: QueueId,
        verb: Verb,
        receipts: &[String],
        error: Option<Box<str>>,
        answer: ReplyTo<Vec<Settled>>,
    ) -> FollowUp {
        let (Some(state), true) = (shard.state.queue(queue), shard.queues.contains_key(&queue))
        else {
            let _ = answer.send(Err(shard.no_queue(queue)));
            return FollowUp::Nothing;
        };
        let ids = shard.read_receipts(queue, receipts);
        let known: Vec<DeliveryId> = ids.iter().flatten().copied().collect();
        let Batch { mut answers, ends: ended, extended } = state.settle_all(verb, &known);
        if !ended.is_empty() {
            self.note_lateness(shard, state, &known, &mut answers);
        }
        let results = settle_results(&ids, answers);
        let note = Note { at_ms: shard.time.wall_ms(), error };
        let mut events = Vec::new();
        let mut renewed = (Vec::new(), 0);
        let (mut acked, mut nacked, mut dead) = (0, 0, 0);
        let gives_back = matches!(verb, Verb::Nack | Verb::NackAfter(_));
        let ends_some = !ended.is_empty();
        for (end, mut items) in ended {
            if let Some(receivers) = self.receivers(queue) {
                receivers.give_credit_back(&items);
            }
            if end != End::Acked {
                end_cancelled(shard, queue, &mut items);
                if items.is_empty() {
                    continue;
                }
            }
            if (gives_back || end == End::Acked) && adapts(shard, queue) {
                let places: Vec<_> = items.iter().map(|id| id.place).collect();
                self.adapt(shard, queue, &places, gives_back);
            }
            let count = items.len() as u64;
            // The last attempt of a message has failed too, though it dies of that.
            nacked += if gives_back { count } else { 0 };
            match end {
                End::Acked => acked += count,
                End::Dead(_) => dead += count,
                End::Nacked | End::Undone => {}
            }
            if end == End::Nacked {
                events.extend(given_back(shard, queue, verb, &note, items));
            } else {
                events.push(Event::Ended { queue, end, note: note.clone(), items });
            }
        }
        if let (Verb::Extend(lease), false) = (verb, extended.is_empty()) {
            let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
            let at = shard.time.stamp();
            renewed = (extended.clone(), at.boot_ms.saturating_add(lease_ms));
            events.push(Event::Extended { queue, at, lease_ms, items: extended });
        }
        shard.count(queue, |totals| {
            totals.acked += acked;
            totals.nacked += nacked;
            totals.dead += dead;
        });
        let Some(last) = events.pop() else {
            // Nothing more to write: but what the answers go by may not be durable yet.
            shard.answer_when_durable(answer, Ok(results));
            return if ends_some { FollowUp::Dispatch(queue) } else { FollowUp::Nothing };
        };
        for event in events {
            shard.event(event, None);
        }
        // Durable in order: with the last one all are.
        shard.event_with_answer(last, answer, results);
        leased_until(shard, queue, &renewed.0, renewed.1);
        shard.touch(queue);
        FollowUp::Dispatch(queue)
    }
}

/// A result for each receipt, from the answers for those that could be read.
pub(super) fn settle_results(
    ids: &[Result<DeliveryId, Settled>],
    answers: Vec<Settled>,
) -> Vec<Settled> {
    let mut answers = answers.into_iter();
    ids.iter().map(|id| id.err().or_else(|| answers.next()).unwrap_or(Settled::Foreign)).collect()
}
