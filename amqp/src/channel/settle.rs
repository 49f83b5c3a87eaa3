//! Deliveries that wait for their acks. AMQP knows no leases, so the channel renews them for as long as it lives.

use super::{Channel, Done};
use crate::exception::{Exception, PRECONDITION};
use crate::memory::{Item, Memory};
use crate::wire::Outcome;
use futures_util::future::join_all;
use plimsoll_broker_core::api::{SETTLE_MAX, Verb};
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After a crash, unacknowledged messages are ready again within this time.
pub(super) const LEASE: Duration = Duration::from_secs(20);
/// How often leases of at least this age are renewed.
const RENEW: Duration = Duration::from_secs(3);

pub(super) enum Claim {
    /// With its receipt.
    Stored(QueueName, String),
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
    outbox: BTreeMap<QueueName, Vec<(Verb, Vec<String>)>>,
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

    pub(super) const fn settled(&mut self) {
        self.is_settling = false;
    }
}

fn post(
    outbox: &mut BTreeMap<QueueName, Vec<(Verb, Vec<String>)>>,
    queue: QueueName,
    verb: Verb,
    receipt: String,
) {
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
            if let Claim::Stored(queue, receipt) = &delivery.claim
                && now - delivery.renewed >= RENEW
            {
                post(outbox, queue.clone(), Verb::Extend(LEASE), receipt.clone());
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
            Claim::Stored(queue, receipt) => post(&mut self.unacked.outbox, queue, verb, receipt),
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
            // The right was checked at delivery, and messages must go back after a token has ended, too.
            let requests = outbox.iter().flat_map(|(queue, batches)| {
                batches
                    .iter()
                    .map(|(verb, receipts)| queues.own.settle(queue, *verb, receipts.clone(), None))
            });
            // After a failure the lease runs out, and the message is delivered again.
            for error in
                join_all(Vec::from_iter(requests)).await.into_iter().filter_map(Result::err)
            {
                tracing::debug!(%error, "deliveries over AMQP were not settled");
            }
            Done::Settled
        }));
    }
}
