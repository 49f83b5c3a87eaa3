//! Deliveries that wait for their acks.

use super::{Channel, Done, RETRY, RETRY_MAX};
use crate::exception::{Exception, PRECONDITION, is_passing};
use crate::memory::{Item, Memory, Settlement};
use crate::wire::{Outcome, Tx};
use futures_util::future::join_all;
use plimsoll_broker_core::api::{SETTLE_MAX, Seq, Verb};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::Dropped;
use plimsoll_broker_core::share::Charge;
use std::collections::{BTreeMap, VecDeque, btree_map::Entry};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A stored queue, or one in the memory of this other node.
pub(super) type Origin = (QueueName, Option<u32>);

pub(super) type Outbox = BTreeMap<Origin, Vec<(Settlement, Vec<String>)>>;

pub(super) enum Claim {
    /// With its receipt.
    Leased(Origin, String),
    Memory(QueueName, Arc<Memory>, Box<Item>),
    /// From a stream. To settle it only gives its credit back.
    Read {
        stream: QueueName,
        _memory: Charge,
    },
}

pub(super) struct Delivery {
    pub(super) claim: Claim,
    /// The consumer whose prefetch it counts for.
    pub(super) consumer: Option<u64>,
    pub(super) since: Instant,
    /// Its number, if its queue is stored.
    pub(super) job: Option<Seq>,
    /// From `x-consumer-timeout`.
    pub(super) deadline: Option<Instant>,
    /// It is acknowledged once the socket has taken it.
    pub(super) no_ack: bool,
    /// Where its frames end in the output, if it needs no ack.
    pub(super) end: Option<u64>,
}

impl Delivery {
    const fn queue(&self) -> &QueueName {
        let (Claim::Leased((queue, _), _)
        | Claim::Memory(queue, ..)
        | Claim::Read { stream: queue, .. }) = &self.claim;
        queue
    }

    /// Whether its queue waits for its ack. That makes a worker of its connection.
    const fn is_owed(&self) -> bool {
        !self.no_ack && !matches!(self.claim, Claim::Read { .. })
    }
}

#[derive(Default)]
pub(super) struct Unacked {
    count: u64,
    by_tag: BTreeMap<u64, Delivery>,
    /// Acks and rejections, each with the number of the last publish before it.
    deferred: VecDeque<(u64, Delivery, Outcome)>,
    /// Those of an open transaction, each with its tag, and how many publishes had come when it began.
    uncommitted: Option<Vec<(u64, Delivery, Outcome)>>,
    committed: u64,
    /// Receipts that wait for the request under way, so that many share the next one.
    outbox: Outbox,
    failing_since: Option<Instant>,
    /// Those of the request under way.
    settling: Option<Arc<Outbox>>,
    /// The stored queue of the last rejection, and its first rejected message that no `basic.get` has waited for.
    pub(super) rejected: Option<(QueueName, Seq)>,
}

impl Unacked {
    pub(super) const fn next_tag(&self) -> u64 {
        self.count + 1
    }

    pub(super) fn is_idle(&self) -> bool {
        self.outbox.is_empty() && self.settling.is_none()
    }

    pub(super) fn extend_deadlines(&mut self, by: Duration) {
        self.by_tag
            .values_mut()
            .flat_map(|delivery| &mut delivery.deadline)
            .for_each(|at| *at += by);
    }

    /// The first tag whose time is over.
    pub(super) fn overdue(&self, now: Instant) -> Option<u64> {
        self.by_tag
            .iter()
            .find(|(_, of)| of.deadline.is_some_and(|at| at <= now))
            .map(|(tag, _)| *tag)
    }

    /// The queue of each ack that waits for a publish, and the last publish before it. An ack that cannot arrive waits for all.
    pub(super) fn waiting_acks<'a>(
        &'a self,
        blocked: &'a [QueueName],
    ) -> impl Iterator<Item = (&'a QueueName, u64)> {
        let deferred = self.deferred.iter().map(|(after, of, _)| (of.queue(), *after));
        deferred.chain(blocked.iter().map(|of| (of, u64::MAX)))
    }

    pub(super) fn deliveries(&self) -> impl Iterator<Item = &Delivery> {
        let settled = self.deferred.iter().chain(self.uncommitted.iter().flatten());
        self.by_tag.values().chain(settled.map(|(_, delivery, _)| delivery))
    }

    /// The receipts of all deliveries from a stored queue that the channel has got, and that may still be leased.
    pub(super) fn receipts(&self, queue: &QueueName) -> Vec<String> {
        let origin = (queue.clone(), None);
        let held = self.deliveries().filter_map(|delivery| match &delivery.claim {
            Claim::Leased(from, receipt) if *from == origin => Some(receipt),
            _ => None,
        });
        let outboxes = self.settling.as_deref().into_iter().chain([&self.outbox]);
        let batches = outboxes.filter_map(|outbox| outbox.get(&origin)).flatten();
        held.chain(batches.flat_map(|(_, receipts)| receipts)).cloned().collect()
    }

    fn roll_back(&mut self) {
        let settled = self.uncommitted.iter_mut().flat_map(std::mem::take);
        self.by_tag.extend(settled.map(|(tag, delivery, _)| (tag, delivery)));
    }

    /// Gives back a delivery that no client has got.
    pub(super) fn unsent(&mut self, origin: Origin, receipt: String) {
        post(&mut self.outbox, origin, Settlement::Unsent, receipt);
    }
}

pub(super) fn post(outbox: &mut Outbox, queue: Origin, verb: Settlement, receipt: String) {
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
        if let Some(job) = delivery.job {
            self.link.worker.note_job(delivery.queue(), job, true);
        }
        if delivery.is_owed() {
            *self.link.owed.lock().entry(delivery.queue().clone()).or_default() += 1;
        }
        self.unacked.by_tag.insert(self.unacked.count, delivery);
        self.tick_later();
    }

    /// What is given up is delivered again when its lease ends.
    pub(super) fn settled(&mut self, again: Outbox) {
        let since = self.unacked.failing_since.take().unwrap_or_else(Instant::now);
        self.unacked.settling = None;
        if again.is_empty() {
            return;
        } else if since.elapsed() >= RETRY_MAX {
            if self.transaction.is_some() {
                // Its commit must not say that they are stored.
                self.publishes.fail_rest();
            }
            return self.doubt_leases();
        }
        self.unacked.failing_since = Some(since);
        again.into_iter().for_each(|(origin, batches)| {
            self.unacked.outbox.entry(origin).or_default().extend(batches)
        });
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
        for tag in Vec::from_iter(tags) {
            if let Some(uncommitted) = &mut self.unacked.uncommitted {
                uncommitted.extend(self.unacked.by_tag.remove(&tag).map(|of| (tag, of, outcome)));
            } else if outcome == Outcome::Requeue
                || self.publishes.first_open() > self.publishes.arrived
                    && self.unacked.deferred.is_empty()
                    && !self.publishes.has_lost(u64::MAX)
            {
                self.finish(tag, outcome);
            } else if let Some(delivery) = self.unacked.by_tag.remove(&tag) {
                self.unacked.deferred.push_back((self.publishes.arrived, delivery, outcome));
            }
        }
        Ok(())
    }

    /// Requeues all that are not settled. That is no part of a transaction.
    pub(super) fn recover(&mut self) -> Result<(), Exception> {
        let uncommitted = self.unacked.uncommitted.take();
        let result = self.settle(0, true, Outcome::Requeue);
        self.unacked.uncommitted = uncommitted;
        result
    }

    /// Acks are taken as they arrive, ahead of the commands that wait. So for them a transaction begins and ends on arrival too.
    pub(super) fn transact_acks(&mut self, step: Tx) {
        let (unacked, arrived) = (&mut self.unacked, self.publishes.arrived);
        match (step, &mut unacked.uncommitted) {
            (Tx::Select, None) => {
                (unacked.uncommitted, unacked.committed) = (Some(Vec::new()), arrived)
            }
            (Tx::Commit, Some(settled)) => {
                unacked.deferred.extend(settled.drain(..).map(|(_, of, how)| (arrived, of, how)));
                unacked.committed = arrived;
            }
            (Tx::Rollback, Some(_)) => {
                unacked.roll_back();
                self.publishes.arrived = unacked.committed;
            }
            _ => {}
        }
    }

    /// Lets the acks take effect whose earlier publishes are stored or nacked. If one of those is lost, the message goes back instead.
    pub(super) fn release_acks(&mut self) {
        if self.unacked.deferred.is_empty() {
            return;
        }
        let open = self.publishes.first_open();
        while let Some((after, delivery, outcome)) = self
            .unacked
            .deferred
            .pop_front_if(|(after, ..)| *after < open || self.publishes.has_lost(*after))
        {
            let is_lost = self.publishes.has_lost(after);
            self.end_delivery(delivery, if is_lost { Outcome::Requeue } else { outcome });
        }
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
        self.unacked.roll_back();
        while let Some((&tag, delivery)) = self.unacked.by_tag.first_key_value() {
            let is_sent = delivery.end.is_some_and(|end| self.link.output.has_reached(end));
            self.finish(tag, if is_sent { Outcome::Ack } else { Outcome::Requeue });
        }
    }

    fn finish(&mut self, tag: u64, outcome: Outcome) {
        if let Some(delivery) = self.unacked.by_tag.remove(&tag) {
            self.end_delivery(delivery, outcome);
        }
    }

    fn end_delivery(&mut self, delivery: Delivery, outcome: Outcome) {
        if delivery.is_owed()
            && let Entry::Occupied(mut owed) = self.link.owed.lock().entry(delivery.queue().clone())
        {
            *owed.get_mut() -= 1;
            if *owed.get() == 0 {
                owed.remove();
            }
        }
        if let Some(job) = delivery.job {
            self.link.worker.note_job(delivery.queue(), job, false);
            if outcome == Outcome::Reject {
                let earlier =
                    self.unacked.rejected.take().filter(|(queue, _)| queue == delivery.queue());
                let first = earlier.map_or(job, |(_, first)| first.min(job));
                self.unacked.rejected = Some((delivery.queue().clone(), first));
            }
        }
        let Delivery { claim, consumer, job, .. } = delivery;
        consumer.into_iter().for_each(|id| self.consumers.release(id));
        // A job that could not end before a stop, because it waited for room, has not failed.
        let has_waited =
            || job.is_some() && *self.link.queues.stopping.borrow() && self.link.worker.jobs_wait();
        let settlement = match outcome {
            Outcome::Ack => Settlement::As(Verb::Ack),
            Outcome::Requeue if has_waited() => Settlement::Unsent,
            Outcome::Requeue => Settlement::As(Verb::Nack),
            Outcome::Reject => Settlement::As(Verb::Reject),
        };
        match claim {
            Claim::Read { .. } => {}
            Claim::Leased(queue, receipt) => {
                post(&mut self.unacked.outbox, queue, settlement, receipt)
            }
            Claim::Memory(_, queue, item) if outcome == Outcome::Requeue => queue.requeue(*item),
            Claim::Memory(..) => self
                .link
                .queues
                .service
                .note_dropped(Dropped::Rejected, (outcome == Outcome::Reject).into()),
        }
    }

    pub(super) fn start_settles(&mut self) {
        if self.unacked.settling.is_some() || self.unacked.outbox.is_empty() {
            return;
        }
        let (queues, outbox) =
            (Arc::clone(&self.link.queues), Arc::new(std::mem::take(&mut self.unacked.outbox)));
        self.unacked.settling = Some(Arc::clone(&outbox));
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
                // A receipt counts once, so a repeat is safe.
                if is_passing(&error) && !*queues.stopping.borrow() {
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
