//! Consumers and `basic.get`.

use super::settle::{Claim, Delivery};
use super::source::{Fetched, Source, UNREAD_MAX};
use super::tail::{self, Tail};
use super::{Channel, Done};
use crate::arguments::{Asked, STREAM_OFFSET, THROTTLES, consumer_timeout, throttles};
use crate::celery;
use crate::election::Candidate;
use crate::envelope::Envelope;
use crate::exception::{
    ACCESS_REFUSED, Exception, NOT_ALLOWED, PRECONDITION, RESOURCE_ERROR, is_no_queue, is_passing,
};
use crate::link::CHANNELS_MIN;
use crate::memory::Lent;
use crate::queues::{Place, REPLY_TO, Site};
use crate::wire::{self, Consume, Table, Value};
use plimsoll_broker_core::api::{Declaration, Delivered, NewMessage, NoMessages, Seq};
use plimsoll_broker_core::broker::Received;
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::routing::QueueFlags;
use plimsoll_broker_core::service::Operation;
use plimsoll_broker_core::share::{Charge, Use};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Longer than a consumer that does not read can keep the memory for large messages.
const MEMORY_WAIT: Duration = Duration::from_secs(60);
/// Messages that were asked for below [`UNREAD_MAX`] go back only beyond this, because that costs as much as a delivery.
const UNREAD_CEILING: u64 = 1 << 20;
const CONSUMERS_MAX: usize = 1_000;
/// About the memory of a consumer that waits.
const CONSUMER: u64 = 10 << 10;
/// How long one receive waits. Throttles are renewed by each, and must not lapse in between.
const WAIT: Duration = Duration::from_secs(10);
/// The same without throttles on a single node, where asking again gains nothing and is all that an idle consumer costs.
const LONG_WAIT: Duration = Duration::from_secs(60);

struct Consumer {
    _memory: Charge,
    tag: String,
    source: Source,
    place: Place,
    /// Deliveries that it has not settled.
    holds: usize,
    /// The next delivery tag when it last got messages.
    served: u64,
    /// Its last receive got all that it asked for, or more than could be delivered.
    has_backlog: bool,
    /// It is a single active consumer, and its last receive may have leased messages that it has not got.
    may_have_gap: bool,
    /// How many messages its latest receive asks for.
    asked: usize,
    /// Dropping it ends the receive that is under way.
    fetch: Option<oneshot::Sender<()>>,
}

#[derive(Default)]
pub(super) struct Consumers {
    all: BTreeMap<u64, Consumer>,
    /// Those that are cancelled, until their last receive has ended.
    leaving: BTreeMap<u64, Source>,
    /// Those of auto-delete queues with a dead-letter exchange, until their rejections are written.
    parting: Vec<(QueueName, Place)>,
    count: u64,
    /// The prefetch of each consumer, and of all together. 0 for no limit.
    each: u16,
    together: u16,
    /// Celery means its prefetch for the whole worker. Other users of its library, such as Nameko, would then get no replies.
    is_celery: bool,
    /// Deliveries that consumers have not settled.
    hold: usize,
    /// The consumer of direct replies, and the name of its queue.
    replies: Option<(u64, String)>,
}

impl Consumers {
    pub(super) fn limit(&mut self, count: u16, is_global: bool) {
        *if is_global { &mut self.together } else { &mut self.each } = count;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn reply_queue(&self) -> Option<&str> {
        self.replies.as_ref().filter(|(id, _)| self.all.contains_key(id)).map(|(_, name)| &**name)
    }

    /// The prefetch that all share. 0 for no limit.
    const fn shared(&self) -> u16 {
        if self.is_celery && self.together == 0 { self.each } else { self.together }
    }

    /// How many more deliveries a consumer may get.
    fn credit(&self, consumer: &Consumer) -> usize {
        let left = |limit: u16, held| match limit {
            1.. if !consumer.source.no_ack => usize::from(limit).saturating_sub(held),
            _ => usize::MAX,
        };
        // No queue limits what is held of a stream, and a prefetch can be taken back.
        let most = if consumer.source.tail.is_some() { u16::MAX } else { 0 };
        left(self.each, consumer.holds)
            .min(left(self.shared(), self.hold))
            .min(left(most, self.hold))
    }

    /// A delivery to this consumer was settled.
    pub(super) fn release(&mut self, id: u64) {
        self.hold -= 1;
        self.all.entry(id).and_modify(|consumer| consumer.holds -= 1);
    }
}

fn declaration(arguments: &Table, session: &str) -> Result<Option<Declaration>, Exception> {
    let Some(value) = arguments.get(THROTTLES) else { return Ok(None) };
    let declaration = Declaration::new(Some(session), None, throttles(&value.json())?);
    declaration.map(Some).map_err(|why| PRECONDITION.because(format_args!("{THROTTLES}: {why}")))
}

impl Channel {
    async fn source(&mut self, queue: QueueName, no_ack: bool) -> Result<Source, Exception> {
        let (consumer, link) = (Some(self.holder()?), &self.link);
        link.caller.check(Operation::Consume, Some(&queue))?;
        link.check_exists(&queue).await?;
        let flags = link.queues.flags(&queue).unwrap_or_default();
        Ok(Source {
            site: link.queues.site(&queue),
            host: flags.host,
            queue,
            no_ack,
            counts_deliveries: Asked(&flags).counts_deliveries(),
            timeout: Asked(&flags).consumer_timeout(),
            consumer,
            throttles: None,
            candidate: None,
            tail: None,
        })
    }

    /// Checks a consumer of a stream, and finds its first message.
    async fn tail(&mut self, source: &Source, arguments: &Table) -> Result<Tail, Exception> {
        if self.consumers.each == 0 {
            return Err(PRECONDITION.because(format_args!(
                "queue {:?} is a stream, so its consumer needs a prefetch that is not global; send basic.qos first",
                source.queue.as_str()
            )));
        } else if source.no_ack {
            self.refuse_stream(&source.queue, "no-ack")?;
        } else if arguments.get(THROTTLES).is_some() {
            return Err(PRECONDITION.because("x-throttles: a stream cannot have throttles"));
        }
        Tail::start(&self.link.queues, &source.queue, arguments.get(STREAM_OFFSET)).await
    }

    /// Returns the consumer's tag.
    pub(super) async fn consume(
        &mut self,
        Consume { queue, mut tag, no_ack, exclusive, mut arguments }: Consume,
    ) -> Result<String, Exception> {
        let link = Arc::clone(&self.link);
        if tag.is_empty() {
            tag = link.queues.service.random_name("amq.ctag-")?;
        }
        if self.consumers.all.values().any(|other| other.tag == tag) {
            return Err(NOT_ALLOWED
                .because(format_args!("the consumer tag {tag:?} is in use on this channel")));
        } else if self.consumers.all.len() >= CONSUMERS_MAX {
            return Err(NOT_ALLOWED
                .because(format_args!("a channel has at most {CONSUMERS_MAX} consumers")));
        } else if (!self.consumers.all.is_empty()
            || link.channels.load(Relaxed) > CHANNELS_MIN as u64)
            && !self.link.queues.service.memory_account().admits_connection(false)
        {
            return Err(RESOURCE_ERROR.because("the broker has no memory for another consumer"));
        }
        self.consumers.count += 1;
        let id = self.consumers.count;
        let name = if queue == REPLY_TO {
            self.open_replies(id, no_ack)?
        } else {
            self.queue_name(&queue)?
        };
        let mut source = self.source(name, no_ack).await?;
        if link.queues.is_stream(&source.queue) {
            source.tail = Some(self.tail(&source, &arguments).await?);
            arguments.remove(STREAM_OFFSET);
        }
        source.timeout = consumer_timeout(&arguments)?.or(source.timeout);
        source.throttles =
            declaration(&arguments, &format!("amqp {} {} {id}", link.client, self.number))?;
        match (&source.throttles, &source.site) {
            (Some(_), Site::Here(_) | Site::There(_)) => {
                return Err(
                    PRECONDITION.because("x-throttles: a queue in memory cannot have throttles")
                );
            }
            (Some(throttles), Site::Stored) => {
                drop(link.caller.declare_throttles(&source.queue, throttles.clone()).await?)
            }
            (None, _) => {}
        }
        let is_single =
            link.queues.flags(&source.queue).is_some_and(|of| Asked(&of).has_single_consumer());
        if is_single && exclusive {
            return Err(ACCESS_REFUSED.because(
                "a queue with x-single-active-consumer cannot have an exclusive consumer",
            ));
        }
        let place = link.queues.join(&source.queue, exclusive).await?;
        if source.tail.is_none() {
            link.join_workers(&source.queue);
        }
        link.note_celery_name(&queue);
        source.candidate =
            is_single.then(|| Arc::new(link.shared.elections.nominate(&source.queue)));
        self.consumers.all.insert(
            id,
            Consumer {
                _memory: self
                    .link
                    .queues
                    .service
                    .memory_account()
                    .charge(Use::Connections, CONSUMER),
                tag: tag.clone(),
                source,
                place,
                holds: 0,
                served: 0,
                has_backlog: false,
                may_have_gap: false,
                asked: 0,
                fetch: None,
            },
        );
        Ok(tag)
    }

    /// Makes the queue for this channel's direct replies. Nobody can guess its name, and it needs no right `declare`.
    fn open_replies(&mut self, consumer: u64, no_ack: bool) -> Result<QueueName, Exception> {
        if !no_ack || self.consumers.reply_queue().is_some() {
            return Err(PRECONDITION.because(format_args!(
                "{REPLY_TO} allows one consumer for each channel, and that consumer must set no-ack"
            )));
        }
        let short = self.link.queues.service.random_name(&self.link.queues.reply_prefix())?;
        let name = self.link.name(&short)?;
        self.link.caller.check(Operation::Consume, Some(&name))?;
        self.create_memory(&name, &QueueFlags { exclusive: true, ..QueueFlags::default() })?;
        self.consumers.replies = Some((consumer, short));
        Ok(name)
    }

    /// Its deliveries can still be settled.
    pub(super) async fn cancel(&mut self, tag: &str) {
        let id =
            self.consumers.all.iter().find(|(_, consumer)| consumer.tag == tag).map(|(id, _)| *id);
        if let Some(id) = id {
            self.remove(id).await;
        }
    }

    pub(super) async fn cancel_all(&mut self) {
        while let Some(&id) = self.consumers.all.keys().next() {
            self.remove(id).await;
        }
    }

    /// Its queue is gone.
    async fn dismiss(&mut self, id: u64, tag: &str) {
        if self.link.terms.takes_cancel {
            self.method(wire::CANCEL, |to| to.short(tag).bit(true));
        }
        self.remove(id).await;
    }

    /// A consumer without credit asks its queue nothing, so it would not hear of its deletion.
    pub(super) async fn dismiss_stranded(&mut self) {
        let stranded = self
            .consumers
            .all
            .iter()
            .filter(|(_, of)| of.fetch.is_none() && of.source.is_deleted(&self.link));
        for (id, tag) in Vec::from_iter(stranded.map(|(id, of)| (*id, of.tag.clone()))) {
            self.dismiss(id, &tag).await;
        }
    }

    async fn remove(&mut self, id: u64) {
        let Some(Consumer { source, place, fetch, .. }) = self.consumers.all.remove(&id) else {
            return;
        };
        self.consumers.leaving.extend(fetch.map(|_| (id, source.clone())));
        let flags = self.link.queues.flags(&source.queue).unwrap_or_default();
        if flags.auto_delete && Asked(&flags).dead_letters().is_some() {
            return self.consumers.parting.push((source.queue, place));
        }
        self.link.shared.lifetimes.leave(&source.queue, place).await;
        if self.consumers.replies.take_if(|(of, _)| *of == id).is_some() {
            self.link.queues.delete_memory(&source.queue);
        }
        self.disown(&source.queue);
    }

    /// One whose rejections do not wait for a publish, which may take long.
    fn next_parting(&self) -> Option<usize> {
        self.consumers
            .parting
            .iter()
            .position(|(queue, _)| self.unacked.waiting_acks(&[]).all(|(of, _)| of != queue))
    }

    pub(super) fn are_leaving(&self) -> bool {
        !self.consumers.leaving.is_empty() || self.next_parting().is_some()
    }

    pub(super) async fn part(&mut self) {
        self.start_settles();
        while let Some(at) = self.next_parting().filter(|_| self.unacked.is_idle()) {
            let (queue, place) = self.consumers.parting.swap_remove(at);
            self.link.shared.lifetimes.leave(&queue, place).await;
            self.disown(&queue);
        }
    }

    pub(super) fn start_fetches(&mut self) {
        let idle = self.consumers.all.iter().filter(|(_, consumer)| consumer.fetch.is_none());
        let idle = idle.map(|(id, consumer)| (*id, self.consumers.credit(consumer)));
        let mut idle = Vec::from_iter(idle.filter(|(_, credit)| *credit > 0));
        let is_shared = self.consumers.shared() > 0 && self.consumers.all.len() > 1;
        let mut claimed = 0;
        if is_shared {
            // Or the first one would always take the credit that they share.
            idle.sort_by_key(|(id, _)| self.consumers.all.get(id).map(|of| of.served));
            let busy = self
                .consumers
                .all
                .values()
                .filter(|consumer| consumer.has_backlog && consumer.fetch.is_some());
            claimed = busy.map(|consumer| consumer.asked).sum();
        }
        let free = usize::from(self.consumers.shared()).saturating_sub(self.consumers.hold);
        for (id, credit) in idle {
            let Some(consumer) = self.consumers.all.get_mut(&id) else { continue };
            let mut max = credit.min(self.link.queues.service.bounds().receive_max);
            let is_plain = self.link.queues.node.is_none() && consumer.source.throttles.is_none();
            let mut wait = if is_plain { LONG_WAIT } else { WAIT };
            // Queues with a backlog take turns. If all were asked at once, most of their deliveries would have to be undone.
            consumer.has_backlog &= is_shared;
            if consumer.has_backlog {
                (max, wait) = (max.min(free.saturating_sub(claimed)), Duration::ZERO);
                claimed += max;
            }
            if max == 0 {
                continue;
            }
            consumer.asked = max;
            let (link, source) = (Arc::clone(&self.link), consumer.source.clone());
            let (fetch, left) = oneshot::channel();
            consumer.fetch = Some(fetch);
            let known = consumer.may_have_gap.then(|| self.unacked.receipts(&source.queue));
            self.work.push(Box::pin(async move {
                if let Some(known) = known
                    && let Err(error) = Box::pin(source.close_gap(&link, known)).await
                {
                    return Done::Fetched(id, Some(Fetched::Failed(error)));
                }
                Done::Fetched(id, source.next(&link, (max, wait), left).await)
            }));
        }
    }

    pub(super) async fn fetched(
        &mut self,
        id: u64,
        fetched: Option<Fetched>,
    ) -> Result<(), Exception> {
        let left = self.consumers.leaving.remove(&id);
        self.consumers.all.entry(id).and_modify(|consumer| consumer.fetch = None);
        let Some(fetched) = fetched else { return Ok(()) };
        if matches!(fetched, Fetched::Failed(_)) {
            self.doubt_leases();
        }
        if let Some(source) = left {
            self.deliver(&source, fetched, 0, To::Consumer(id, ""));
            return Ok(());
        }
        let Some(consumer) = self.consumers.all.get(&id) else { return Ok(()) };
        // Other consumers may have used the room since this one asked.
        let has_room = self.link.output.is_below(UNREAD_CEILING)
            && !self.link.shared.is_draining.load(Relaxed);
        let is_active = consumer.source.candidate.as_deref().is_none_or(Candidate::is_active);
        let credit = if has_room && is_active { self.consumers.credit(consumer) } else { 0 };
        let (tag, source) = (consumer.tag.clone(), consumer.source.clone());
        let has_backlog = !source.no_ack
            && source.candidate.is_none()
            && matches!(&fetched, Fetched::Stored(received) if received.messages.len() >= consumer.asked.min(credit.saturating_add(1)));
        self.consumers.all.entry(id).and_modify(|consumer| consumer.has_backlog = has_backlog);
        let leased = match &fetched {
            Fetched::Stored(received) => Some(received.messages.len()),
            _ => None,
        };
        if let (Fetched::Read(page), Some(consumer)) = (&fetched, self.consumers.all.get_mut(&id)) {
            consumer.source.tail = Some(page.tail_after(credit));
        }
        let count = match fetched {
            Fetched::Failed(error) if is_passing(&error) => 0,
            Fetched::Failed(error) if !is_no_queue(&error) => return Err(error.into()),
            Fetched::Failed(_) | Fetched::Deleted => {
                self.dismiss(id, &tag).await;
                return Ok(());
            }
            fetched => self.deliver(&source, fetched, credit, To::Consumer(id, &tag)),
        };
        if source.candidate.is_some() && matches!(source.site, Site::Stored) {
            let may_have_gap = self.link.queues.node.is_some() && leased != Some(count);
            self.consumers
                .all
                .entry(id)
                .and_modify(|consumer| consumer.may_have_gap = may_have_gap);
        }
        if let Some(consumer) = self.consumers.all.get_mut(&id).filter(|_| count > 0) {
            consumer.served = self.unacked.next_tag();
            let held = if source.no_ack { 0 } else { count };
            consumer.holds += held;
            self.consumers.hold += held;
        }
        Ok(())
    }

    pub(super) async fn get(&mut self, queue: &str, no_ack: bool) -> Result<(), Exception> {
        let source = self.source(self.queue_name(queue)?, no_ack).await?;
        self.refuse_stream(&source.queue, "basic.get")?;
        if !no_ack {
            self.link.join_workers(&source.queue);
        }
        self.link.shared.lifetimes.touch(&source.queue);
        let mut ready = self.ready(&source.queue).await?;
        // Clients look for a dead letter right after their rejection.
        if let Some((queue, first)) =
            self.unacked.rejected.take_if(|(queue, _)| ready == 0 && *queue != source.queue)
            && self.link.shared.dead_letters.await_letters(&queue, first).await
        {
            ready = self.ready(&source.queue).await?;
        }
        let left = ready.saturating_sub(1);
        self.link.output.drained(UNREAD_MAX).await;
        let until = Instant::now() + MEMORY_WAIT;
        let fetched = loop {
            match source.fetch(&self.link, 1, Duration::ZERO).await {
                Fetched::Failed(error) => return Err(error.into()),
                // A large message has waited for memory in vain. The queue is not empty.
                Fetched::Stored(Received {
                    why: Some(NoMessages::NodeInFlightCap),
                    ends_in: Some(_),
                    ..
                }) if Instant::now() < until => {}
                fetched => break fetched,
            }
        };
        if self.deliver(&source, fetched, 1, To::Get { left }) == 0 {
            self.method(wire::GET_EMPTY, |to| to.short(""));
        }
        Ok(())
    }

    /// Sends at most so many messages, and says how many. The others stay in their queue.
    fn deliver(&mut self, source: &Source, fetched: Fetched, max: usize, to: To<'_>) -> usize {
        let (first, mut end) = (self.unacked.next_tag(), None);
        let consumer =
            if let To::Consumer(id, _) = to { Some(id).filter(|_| !source.no_ack) } else { None };
        let hold = |channel: &mut Self, claim, end: Option<u64>, job| {
            let (since, no_ack) = (Instant::now(), source.no_ack);
            let deadline = source.timeout.map(|timeout| since + timeout);
            channel.hold(Delivery {
                claim,
                consumer,
                since,
                job,
                deadline,
                no_ack,
                end: end.filter(|_| no_ack),
            });
        };
        let origin = (
            source.queue.clone(),
            if let Site::There(node) = source.site { Some(node) } else { None },
        );
        let mut turn = None;
        let leased = match fetched {
            Fetched::Filled(own) => {
                turn = own;
                Vec::new()
            }
            Fetched::Stored(mut received) => {
                // The rest is undone when it is dropped.
                if !received.hand_off.is_final() {
                    let verdict =
                        received.hand_off.poll_allowed(&mut Context::from_waker(Waker::noop()));
                    received.messages.truncate(if verdict == Poll::Ready(true) { max } else { 0 });
                    received.hand_off.done_first(received.messages.len());
                }
                let lent = |one: Delivered| {
                    (
                        Some(one.message.seq),
                        Lent {
                            message: one.message.content,
                            deliveries: one.attempts,
                            receipt: one.receipt,
                        },
                    )
                };
                received.messages.into_iter().map(lent).collect()
            }
            Fetched::Read(page) => {
                for message in page.messages().iter().take(max) {
                    self.write(source, &message.content, (1, Some(message.seq)), to);
                    let account = self.link.queues.service.memory_account();
                    let _memory = account.charge(Use::Connections, tail::DELIVERY);
                    hold(self, Claim::Read { stream: source.queue.clone(), _memory }, None, None);
                }
                Vec::new()
            }
            Fetched::Lent(all) => all.into_iter().map(|lent| (None, lent)).collect(),
            _ => Vec::new(),
        };
        for (nth, (job, Lent { message, deliveries, receipt })) in leased.into_iter().enumerate() {
            if nth < max {
                end = self.write(source, &message, (deliveries, None), to);
                hold(self, Claim::Leased(origin.clone(), receipt), end, job);
            } else {
                self.unacked.unsent(origin.clone(), receipt);
            }
        }
        if let Site::Here(memory) = &source.site {
            for _ in 0..max.min(turn.as_ref().map_or(1, |of| of.max.min(128))) {
                let next = if turn.is_some() { memory.pop() } else { memory.get() };
                let Some(item) = next else { break };
                end = self.write(source, &item.message, (item.deliveries, None), to);
                hold(
                    self,
                    Claim::Memory(source.queue.clone(), Arc::clone(memory), Box::new(item)),
                    end,
                    None,
                );
                if !self.link.output.is_below(UNREAD_MAX) {
                    break;
                }
            }
        }
        let tags = Vec::from_iter(first..self.unacked.next_tag());
        let count = tags.len();
        if let (Some(turn), Site::Here(memory)) = (turn, &source.site) {
            memory.end_turn(turn, count < max);
        }
        if let Some(end) = end.filter(|_| source.no_ack) {
            self.ack_when_sent(tags, end);
        }
        count
    }

    fn write(
        &mut self,
        source: &Source,
        message: &NewMessage,
        (attempts, id_in_stream): (u32, Option<Seq>),
        to: To<'_>,
    ) -> Option<u64> {
        let (terms, name) = (&self.link.terms, source.queue.as_str());
        let mut envelope = Envelope::of(message, name.strip_prefix(&terms.prefix).unwrap_or(name));
        self.consumers.is_celery |= terms.may_be_celery && celery::is_task(&envelope.properties);
        if source.counts_deliveries && attempts > 1 {
            let headers = envelope.properties.headers.get_or_insert_default();
            headers.set("x-delivery-count", Value::integer(i64::from(attempts) - 1));
        }
        if let Some(id) = id_in_stream {
            let headers = envelope.properties.headers.get_or_insert_default();
            headers.set(STREAM_OFFSET, Value::integer(tail::offset(id)));
        }
        self.send_content(&message.payload, |out| {
            let method = match to {
                To::Consumer(_, tag) => wire::method(out, self.number, wire::DELIVER).short(tag),
                To::Get { .. } => wire::method(out, self.number, wire::GET_OK),
            };
            let method = method.u64(self.unacked.next_tag()).bit(attempts > 1);
            let method = method.short(&envelope.exchange).short(&envelope.key);
            drop(if let To::Get { left } = to { method.u32(left) } else { method });
            envelope.write(out, self.number, message.payload.len());
        })
    }
}

/// Who gets a delivery.
#[derive(Clone, Copy)]
enum To<'a> {
    Consumer(u64, &'a str),
    Get { left: u64 },
}
