//! Deliveries that wait for their acks. AMQP knows no leases, so the channel renews them for as long as it lives.

use super::{Channel, Done, RETRY, RETRY_MAX};
use crate::exception::{Exception, PRECONDITION, is_passing};
use crate::memory::{Item, LEASE, Memory};
use crate::nodes::Settlement;
use crate::wire::Outcome;
use futures_util::future::join_all;
use plimsoll_broker_core::api::{SETTLE_MAX, Verb};
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often leases of at least this age are renewed.
const RENEW: Duration = Duration::from_secs(3);

/// A stored queue, or one in the memory of this other node.
pub(super) type Origin = (QueueName, Option<u32>);

pub(super) type Outbox = BTreeMap<Origin, Vec<(Settlement, Vec<String>)>>;

pub(super) enum Claim {
    /// With its receipt.
    Leased(Origin, String),
    Memory(Arc<Memory>, Box<Item>),
}

pub(super) struct Delivery {
    pub(super) claim: Claim,
    /// The consumer whose prefetch it counts for.
    pub(super) consumer: Option<u64>,
    pub(super) renewed: Instant,
    /// From the queue's `x-consumer-timeout`.
    pub(super) deadline: Option<Instant>,
    /// It is acknowledged once the socket has taken it.
    pub(super) no_ack: bool,
    /// Where its frames end in the output, if it needs no ack.
    pub(super) end: Option<u64>,
}

#[derive(Default)]
pub(super) struct Unacked {
    count: u64,
    by_tag: BTreeMap<u64, Delivery>,
    /// Receipts that wait for the request under way, so that many share the next one.
    outbox: Outbox,
    failing_since: Option<Instant>,
    is_settling: bool,
    is_ticking: bool,
}

impl Unacked {
    pub(super) const fn next_tag(&self) -> u64 {
        self.count + 1
    }

    pub(super) fn is_idle(&self) -> bool {
        self.outbox.is_empty() && !self.is_settling
    }

    /// What is given up is delivered again when its lease ends.
    pub(super) fn settled(&mut self, again: Outbox) {
        let since = self.failing_since.take().unwrap_or_else(Instant::now);
        self.is_settling = false;
        if !again.is_empty() && since.elapsed() < RETRY_MAX {
            self.failing_since = Some(since);
            again.into_iter().for_each(|(origin, batches)| {
                self.outbox.entry(origin).or_default().extend(batches)
            });
        }
    }

    /// Gives back a delivery that no client has got.
    pub(super) fn unsent(&mut self, origin: Origin, receipt: String) {
        post(&mut self.outbox, origin, Settlement::Unsent, receipt);
    }
}

fn post(outbox: &mut Outbox, queue: Origin, verb: Settlement, receipt: String) {
    let batches = outbox.entry(queue).or_default();
    match batches.iter_mut().find(|(of, receipts)| *of == verb && receipts.len() < SETTLE_MAX) {
        Some((_, receipts)) => receipts.push(receipt),
        None => batches.push((verb, vec![receipt])),
    }
}

impl Channel {
    /// Gives a delivery the next tag.
    pub(super) fn hold(&mut self, delivery: Delivery) {
        self.unacked.count += 1;
        self.unacked.by_tag.insert(self.unacked.count, delivery);
        self.tick_later();
    }

    fn tick_later(&mut self) {
        if !std::mem::replace(&mut self.unacked.is_ticking, true) {
            self.work.push(Box::pin(async {
                sleep(RENEW).await;
                Done::Tick
            }));
        }
    }

    pub(super) fn renew(&mut self) -> Result<(), Exception> {
        let (Unacked { by_tag, outbox, is_ticking, .. }, now) = (&mut self.unacked, Instant::now());
        *is_ticking = false;
        for (tag, delivery) in by_tag.iter_mut() {
            if delivery.deadline.is_some_and(|deadline| deadline <= now) {
                return Err(PRECONDITION.because(format_args!(
                    "delivery {tag} was not acknowledged within x-consumer-timeout"
                )));
            }
            if let Claim::Leased(queue, receipt) = &delivery.claim
                && now - delivery.renewed >= RENEW
            {
                post(outbox, queue.clone(), Settlement::As(Verb::Extend(LEASE)), receipt.clone());
                delivery.renewed = now;
            }
        }
        if !by_tag.is_empty() {
            self.tick_later();
        }
        Ok(())
    }

    /// With `multiple`, all up to this tag, and for tag 0 all.
    pub(super) fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        outcome: Outcome,
    ) -> Result<(), Exception> {
        let by_tag = &self.unacked.by_tag;
        let tags = match (tag, multiple) {
            (0, true) => 0..=u64::MAX,
            _ if by_tag.get(&tag).is_none_or(|delivery| delivery.no_ack) => {
                return Err(PRECONDITION.because(format_args!("unknown delivery tag {tag}")));
            }
            (_, true) => 0..=tag,
            (_, false) => tag..=tag,
        };
        let tags = by_tag.range(tags).filter(|(_, delivery)| !delivery.no_ack).map(|(tag, _)| *tag);
        Vec::from_iter(tags).into_iter().for_each(|tag| self.finish(tag, outcome));
        Ok(())
    }

    pub(super) fn ack_when_sent(&mut self, tags: Vec<u64>, end: u64) {
        let link = Arc::clone(&self.link);
        self.work.push(Box::pin(async move {
            link.output.reached(end).await;
            Done::Sent(tags)
        }));
    }

    pub(super) fn sent(&mut self, tags: &[u64]) {
        tags.iter().for_each(|tag| self.finish(*tag, Outcome::Ack));
    }

    /// Requeues all, except what needed no ack and has reached the socket.
    pub(super) fn give_back(&mut self) {
        while let Some((&tag, delivery)) = self.unacked.by_tag.first_key_value() {
            let is_sent = delivery.end.is_some_and(|end| self.link.output.has_reached(end));
            self.finish(tag, if is_sent { Outcome::Ack } else { Outcome::Requeue });
        }
    }

    fn finish(&mut self, tag: u64, outcome: Outcome) {
        let Some(Delivery { claim, consumer, .. }) = self.unacked.by_tag.remove(&tag) else {
            return;
        };
        consumer.into_iter().for_each(|id| self.consumers.release(id));
        let verb = match outcome {
            Outcome::Ack => Verb::Ack,
            Outcome::Requeue => Verb::Nack,
            Outcome::Reject => Verb::Reject,
        };
        match claim {
            Claim::Leased(queue, receipt) => {
                post(&mut self.unacked.outbox, queue, Settlement::As(verb), receipt)
            }
            Claim::Memory(queue, item) if outcome == Outcome::Requeue => queue.requeue(*item),
            Claim::Memory(..) => {}
        }
    }

    pub(super) fn start_settles(&mut self) {
        if self.unacked.is_settling || self.unacked.outbox.is_empty() {
            return;
        }
        self.unacked.is_settling = true;
        let (queues, outbox) =
            (Arc::clone(&self.link.queues), std::mem::take(&mut self.unacked.outbox));
        self.work.push(Box::pin(async move {
            let batches = outbox
                .iter()
                .flat_map(|(origin, batches)| batches.iter().map(move |batch| (origin, batch)));
            let batches = Vec::from_iter(batches);
            let requests = batches
                .iter()
                .map(|(origin, (how, receipts))| queues.settle(origin, *how, receipts.clone()));
            let (results, mut again) = (join_all(Vec::from_iter(requests)).await, Outbox::new());
            for ((origin, batch), result) in batches.into_iter().zip(results) {
                let Err(error) = result else { continue };
                tracing::debug!(%error, "deliveries over AMQP were not settled");
                // A receipt counts once, so a repeat is safe. The next renewal comes by itself.
                if is_passing(&error)
                    && !matches!(batch.0, Settlement::As(Verb::Extend(_)))
                    && !*queues.stopping.borrow()
                {
                    again.entry(origin.clone()).or_default().push(batch.clone());
                }
            }
            if !again.is_empty() {
                sleep(RETRY).await;
            }
            Done::Settled(again)
        }));
    }
}
