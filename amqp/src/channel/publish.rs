//! Publishes: checked, routed, and confirmed when each queue has its copy.

use super::lines::{FAILOVER_PAUSE, Verdict, copy_size};
use super::{Channel, Content, Done, Held};
use crate::celery;
use crate::envelope::Envelope;
use crate::exception::{ACCESS_REFUSED, Exception, PRECONDITION};
use crate::letter::hidden_headers;
use crate::queues::{REPLY_TO, Target};
use crate::wire::{self, Property, Publish};
use bytes::Bytes;
use plimsoll_broker_core::api::NewMessage;
use plimsoll_broker_core::service::{Dropped, Operation};
use plimsoll_broker_core::share::Taken;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::{Instant, sleep};

/// A publish of which some copies are not stored yet.
struct Pending {
    /// Its number in confirms.
    tag: Option<u64>,
    since: Instant,
    copies_left: usize,
    is_routed: bool,
    is_refused: bool,
    /// What is returned if no queue takes it.
    mandatory: Option<Box<(Envelope, Bytes)>>,
    _held: Held,
    /// The memory of its copies, if it has several.
    copies: Option<Taken>,
}

/// A publish whose copies are yet to be put in line.
pub(super) struct Routed {
    pub(super) message: NewMessage,
    pub(super) targets: Vec<Target>,
}

#[derive(Default)]
pub(super) struct Publishes {
    /// How many have come, how many of them were accepted, and how many have their copies in line. They are numbered from 1.
    pub(super) arrived: u64,
    count: u64,
    distributed: u64,
    /// The first one that is not stored, while its client cannot act on that.
    first_lost: Option<u64>,
    has_logged_drop: bool,
    /// The last number in confirms, once the client has asked for them.
    last_tag: Option<u64>,
    pending: BTreeMap<u64, Pending>,

    /// The numbers of stored publishes whose acks are yet to be sent.
    acks: Vec<u64>,
}

impl Publishes {
    pub(super) fn confirm(&mut self) {
        self.last_tag.get_or_insert(0);
    }

    pub(super) const fn has_confirms(&self) -> bool {
        self.last_tag.is_some()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// The number of the first one that is not decided.
    pub(super) fn first_open(&self) -> u64 {
        self.pending.keys().next().copied().unwrap_or(self.count + 1)
    }

    /// Whether it has a confirm, and since when it waits.
    pub(super) fn waiting(&self, number: u64) -> Option<(bool, Instant)> {
        self.pending.get(&number).map(|of| (of.tag.is_some(), of.since))
    }

    /// Whether no other queue has got this publish, or may still get it.
    pub(super) fn is_only_copy(&self, number: u64) -> bool {
        self.pending.get(&number).is_some_and(|of| of.copies_left == 1 && !of.is_routed)
    }

    pub(super) fn has_lost(&self, up_to: u64) -> bool {
        self.first_lost.is_some_and(|first| first <= up_to)
    }

    pub(super) fn lose(&mut self, number: u64) {
        self.first_lost = Some(self.first_lost.map_or(number, |first| first.min(number)));
    }

    /// No more are accepted.
    pub(super) fn fail_rest(&mut self) {
        self.lose(self.count + 1);
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }
}

/// The acks for these numbers, each with its flag `multiple`. None spans a nacked publish, or the first undecided one.
fn together(tags: &mut [u64], undecided: Option<u64>) -> impl Iterator<Item = (u64, bool)> {
    tags.sort_unstable();
    let is_run =
        move |one: &u64, next: &u64| one + 1 == *next && undecided.is_none_or(|of| *next < of);
    tags.chunk_by(is_run).map(|run| (run[run.len() - 1], run.len() > 1))
}

impl Channel {
    /// Checks and completes what a client has sent.
    fn envelope(
        &self,
        Publish { exchange, key, .. }: Publish,
        mut properties: wire::Properties,
    ) -> Result<Envelope, Exception> {
        if properties
            .get(Property::UserId)
            .is_some_and(|user| user != self.link.terms.user.as_bytes())
        {
            return Err(PRECONDITION.because("user_id is not the user of this connection"));
        } else if properties.get(Property::UserId).is_some()
            && !self.link.caller.is_user(&self.link.terms.user)
        {
            return Err(PRECONDITION
                .because("user_id is neither the name nor the tenant of this connection's token"));
        }
        for name in ["CC", "BCC"] {
            if properties.header(name).is_some_and(|of| of.as_array().is_none()) {
                return Err(PRECONDITION
                    .because(format_args!("the header {name} must be an array of routing keys")));
            }
        }
        if properties.text(Property::ReplyTo) == Some(REPLY_TO) {
            let missing = || {
                PRECONDITION.because(format_args!("consume from {REPLY_TO} on this channel first"))
            };
            properties.set(
                Property::ReplyTo,
                Some(self.consumers.reply_queue().ok_or_else(missing)?.as_bytes()),
            );
        }
        let name = self.link.name(&exchange).ok();
        self.link.caller.check(Operation::Publish, name.as_ref())?;
        Ok(Envelope { exchange, key, properties })
    }

    pub(super) async fn publish(
        &mut self,
        Content { publish, properties, body }: Content,
        held: Held,
    ) -> Result<(), Exception> {
        let (link, is_mandatory) = (Arc::clone(&self.link), publish.mandatory);
        let mut envelope = self.envelope(publish, properties)?;
        // Another node may only just have confirmed a binding, or replaced a queue in memory. A stored queue's leader speaks for itself.
        let needs_table = || {
            !envelope.exchange.is_empty()
                || envelope
                    .keys()
                    .iter()
                    .flat_map(|key| link.name(key))
                    .any(|name| link.queues.host(&name).is_some())
        };
        if link.queues.node.is_some() && self.caught_up_for == 0 && needs_table() {
            self.send_acks();
            while link.queues.service.catch_up().await.is_err() {
                sleep(FAILOVER_PAUSE).await;
            }
            self.caught_up_for = self.waiting.len() + 1;
        }
        let (mut targets, exchange) = link.queues.route(&link.terms.prefix, &envelope)?;
        if exchange.as_ref().is_some_and(|exchange| exchange.internal) {
            return Err(ACCESS_REFUSED
                .because(format_args!("exchange {:?} is internal", envelope.exchange)));
        }
        let headers = hidden_headers(&mut envelope, &targets, &link.caller.grant().prefix);
        let message = envelope.message(body.clone(), headers.into())?;
        for Target { queue, .. } in &targets {
            link.caller.check(Operation::Publish, Some(queue))?;
            if link.queues.node.is_some() {
                link.queues.drop_if_replaced(queue);
            }
        }
        if celery::is_task(&envelope.properties) {
            for Target { queue, delay_ms, .. } in &mut targets {
                *delay_ms = link
                    .queues
                    .service
                    .throttled_delay_ms(queue, &message, celery::ETA)
                    .max(*delay_ms);
            }
        }
        let routed = Routed { message, targets };
        if self.transaction.is_some() {
            return Box::pin(self.stage(routed, is_mandatory)).await;
        }
        self.accept(routed, is_mandatory.then(|| Box::new((envelope, body))), held);
        Ok(())
    }

    /// Gives a publish its number. The channel pauses if there is no memory for its copies.
    pub(super) fn accept(
        &mut self,
        Routed { message, targets }: Routed,
        mandatory: Option<Box<(Envelope, Bytes)>>,
        held: Held,
    ) {
        let (link, publishes) = (&self.link, &mut self.publishes);
        publishes.count += 1;
        publishes.last_tag = publishes.last_tag.map(|tag| tag + 1);
        let pending = Pending {
            tag: publishes.last_tag,
            since: Instant::now(),
            copies_left: targets.len(),
            copies: None,
            is_routed: false,
            is_refused: false,
            mandatory,
            _held: held,
        };
        if targets.is_empty() {
            publishes.distributed += 1;
            return self.answer(&pending);
        }
        publishes.pending.insert(publishes.count, pending);
        // The first copy is paid for, and a queue in memory pays for its own.
        let more =
            targets.iter().skip(1).filter(|of| link.queues.memory(&of.queue).is_none()).count()
                as u64;
        let (bytes, routed) = (more * copy_size(&message), Routed { message, targets });
        if more == 0 {
            self.distribute(routed, None);
        } else if let Some(memory) = link.shared.copies.try_take(&link.tenant, bytes) {
            self.distribute(routed, Some(memory));
        } else {
            let link = Arc::clone(link);
            self.is_paused = true;
            self.work.push(Box::pin(async move {
                let memory = tokio::select! {
                    biased;
                    memory = link.take(&link.shared.copies, bytes) => memory,
                    memory = link.take_as_worker(bytes) => memory,
                };
                Done::Admitted(Box::new(routed), memory)
            }));
        }
    }

    pub(super) fn distribute(
        &mut self,
        Routed { message, targets }: Routed,
        memory: Option<Taken>,
    ) {
        self.publishes.distributed += 1;
        let (number, message) = (self.publishes.distributed, Arc::new(message));
        self.publishes.pending.entry(number).and_modify(|of| of.copies = memory);
        for target in targets {
            let memory =
                self.link.queues.memory(&target.queue).filter(|_| !self.lines.has(&target.queue));
            match memory.and_then(|of| of.push(target.copy(&message), false)) {
                Some(true) => self.decide(number, &Verdict::Stored),
                Some(false) => self.decide(number, &Verdict::Dropped),
                None => self.lines.push(number, target, Arc::clone(&message)),
            }
        }
    }

    /// One copy of a publish will not be tried again.
    pub(super) fn decide(&mut self, number: u64, verdict: &Verdict) {
        let Some(pending) = self.publishes.pending.get_mut(&number) else { return };
        pending.copies.iter_mut().for_each(|memory| memory.release_one_of(pending.copies_left));
        pending.copies_left -= 1;
        pending.is_routed |= *verdict != Verdict::NoQueue;
        pending.is_refused |= matches!(verdict, Verdict::Dropped | Verdict::Nack | Verdict::Fail);
        if *verdict == Verdict::Dropped && pending.tag.is_none() {
            self.link.queues.service.note_lost(1);
            self.link.queues.service.note_dropped(Dropped::Overflow, 1);
            if !std::mem::replace(&mut self.publishes.has_logged_drop, true) {
                tracing::warn!(client = %self.link.client, channel = self.number, "a full queue drops unconfirmed publishes, as its reject-publish asks");
            }
        }
        // A client that has left reads no nack, and a transaction has none.
        let is_lost = *verdict == Verdict::Fail
            || pending.is_refused
                && pending.tag.is_some()
                && (self.is_ending || self.transaction.is_some());
        if pending.copies_left == 0
            && let Some(pending) = self.publishes.pending.remove(&number)
        {
            self.answer(&pending);
        }
        if is_lost {
            self.publishes.lose(number);
        }
    }

    fn answer(&mut self, pending: &Pending) {
        if let Some((envelope, body)) = pending.mandatory.as_deref().filter(|_| !pending.is_routed)
        {
            self.send_content(&pending._held._hold.share_with(body.clone()), |out| {
                let method =
                    wire::method(out, self.number, wire::RETURN).u16(312).short("NO_ROUTE");
                method.short(&envelope.exchange).short(&envelope.key);
                envelope.write(out, self.number, body.len());
            });
        } else if !pending.is_routed {
            self.link.queues.service.note_dropped(Dropped::Unroutable, 1);
        }
        match pending.tag {
            _ if self.transaction.is_some() => {}
            Some(tag) if pending.is_refused => self.method(wire::NACK, |to| to.u64(tag).bit(false)),
            tag => self.publishes.acks.extend(tag),
        }
    }

    pub(super) fn send_acks(&mut self) {
        if self.publishes.acks.is_empty() {
            return;
        }
        let undecided = self.publishes.pending.values().find_map(|pending| pending.tag);
        let mut acks = std::mem::take(&mut self.publishes.acks);
        for (tag, multiple) in together(&mut acks, undecided) {
            self.method(wire::ACK, |to| to.u64(tag).bit(multiple));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acks_are_joined_only_before_the_first_undecided_publish() {
        let acks = Vec::from_iter(together(&mut [9, 2, 1, 4, 8, 5, 6], Some(7)));
        assert_eq!(acks, [(2, true), (6, true), (8, false), (9, false)]);
    }
}
