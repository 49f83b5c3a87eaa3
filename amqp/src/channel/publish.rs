//! Publishes. Each queue takes its copies in order, a batch at a time. What is refused for now waits, and is tried again.

use super::{Channel, Content, Done, Held};
use crate::envelope::Envelope;
use crate::exception::{ACCESS_REFUSED, Exception, PRECONDITION, is_no_queue, is_passing};
use crate::link::{Blocked, Link};
use crate::queues::{REPLY_TO, Site};
use crate::wire::{self, Property, Publish};
use bytes::Bytes;
use plimsoll_broker_core::api::{Fault, FaultKind, NewMessage};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::service::{Error, ErrorKind, Operation, Refusal};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After so long the client is told that it is blocked. A confirmed publish to a full queue is nacked then.
const PATIENCE: Duration = Duration::from_secs(1);
/// Any other confirmed publish is nacked after so long.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Between two tries while a queue has no leader.
const FAILOVER_PAUSE: Duration = Duration::from_millis(100);

/// False if a queue in memory has refused the message.
pub(super) type PublishResult = Result<bool, Error>;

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
}

/// The copies for one queue.
#[derive(Default)]
struct Line {
    copies: VecDeque<(u64, NewMessage)>,
    /// Before the next try.
    pause: Duration,
    blocked: Option<Blocked>,
}

#[derive(Default)]
pub(super) struct Publishes {
    count: u64,
    /// The last number in confirms, once the client has asked for them.
    last_tag: Option<u64>,
    pending: BTreeMap<u64, Pending>,
    lines: BTreeMap<QueueName, Line>,
    /// The lines of which no batch is under way.
    startable: Vec<QueueName>,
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

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }
}

/// What becomes of one copy after a try.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Stored,
    Dropped,
    NoQueue,
    Nack,
    TryAgain(Duration),
    /// It can never be stored.
    Fail,
}

/// A publish without confirms is never given up, because nothing could tell its client.
fn verdict(result: &PublishResult, has_confirm: bool, waited: Duration) -> Verdict {
    let error = match result {
        Ok(true) => return Verdict::Stored,
        Ok(false) => return Verdict::Dropped,
        Err(error) => error,
    };
    let is_not_stored = error.kind == ErrorKind::Fault(FaultKind::Unavailable);
    match error.refusal {
        Some(Refusal { reason, retry_after }) => {
            let most = if reason == "queue_full" { PATIENCE } else { WAIT_MAX };
            let pause = retry_after.clamp(Duration::from_millis(1), PATIENCE);
            if has_confirm && waited >= most { Verdict::Nack } else { Verdict::TryAgain(pause) }
        }
        None if is_no_queue(error) => Verdict::NoQueue,
        None if !is_passing(error) => Verdict::Fail,
        None if is_not_stored && waited < WAIT_MAX => Verdict::TryAgain(FAILOVER_PAUSE),
        None if has_confirm => Verdict::Nack,
        None => Verdict::TryAgain(PATIENCE),
    }
}

/// The acks for these numbers, each with its flag `multiple`. None spans a nacked publish, or the first undecided one.
fn together(tags: &mut [u64], undecided: Option<u64>) -> impl Iterator<Item = (u64, bool)> {
    tags.sort_unstable();
    let is_run =
        move |one: &u64, next: &u64| one + 1 == *next && undecided.is_none_or(|of| *next < of);
    tags.chunk_by(is_run).map(|run| (run[run.len() - 1], run.len() > 1))
}

async fn store(link: &Link, queue: &QueueName, messages: Vec<NewMessage>) -> Vec<PublishResult> {
    if link.is_reserved && link.queues.service.connections().are_many() {
        let why = "too many connections are open, and the last ones are kept for consumers";
        let refusal = Some(Refusal { reason: "connections", retry_after: PATIENCE });
        return vec![
            Err(Error { refusal, ..Fault::Unavailable(why.into()).into() });
            messages.len()
        ];
    }
    link.queues.store(&link.caller, queue, messages).await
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
        let mut routed = link.queues.route(&link.terms.prefix, &envelope);
        let is_refused =
            routed.as_ref().map_or(true, |(targets, _)| is_mandatory && targets.is_empty());
        if is_refused && link.queues.node.is_some() && self.caught_up_for == 0 {
            // Another node may only just have made the exchange or the binding.
            while link.queues.service.catch_up().await.is_err() {
                sleep(FAILOVER_PAUSE).await;
            }
            self.caught_up_for = self.waiting.len() + 1;
            routed = link.queues.route(&link.terms.prefix, &envelope);
        }
        let (targets, exchange) = routed?;
        if exchange.as_ref().is_some_and(|exchange| exchange.internal) {
            return Err(ACCESS_REFUSED
                .because(format_args!("exchange {:?} is internal", envelope.exchange)));
        }
        envelope.properties.headers.iter_mut().for_each(|headers| headers.remove("BCC"));
        let mut message = envelope.message(body.clone())?;
        if exchange.is_some_and(|exchange| exchange.delayed) {
            let delay = envelope.properties.header("x-delay");
            let delay = delay.and_then(|of| of.as_integer().or_else(|| of.as_text()?.parse().ok()));
            message.delay_ms = delay.and_then(|delay| delay.try_into().ok()).unwrap_or(0);
        }
        for (queue, _) in &targets {
            link.caller.check(Operation::Publish, Some(queue))?;
            if message.delay_ms > 0 && !matches!(link.queues.site(queue), Site::Stored) {
                return Err(PRECONDITION.because(format_args!(
                    "queue {:?} is in memory, and takes no delay",
                    queue.as_str()
                )));
            }
        }
        let publishes = &mut self.publishes;
        publishes.count += 1;
        publishes.last_tag = publishes.last_tag.map(|tag| tag + 1);
        let mut pending = Pending {
            tag: publishes.last_tag,
            since: Instant::now(),
            copies_left: 0,
            is_routed: false,
            is_refused: false,
            mandatory: is_mandatory.then(|| Box::new((envelope, body))),
            _held: held,
        };
        let copies = std::iter::repeat_n(message, targets.len());
        for ((queue, priority), copy) in targets.into_iter().zip(copies) {
            let copy = NewMessage { priority, ..copy };
            if let Some(memory) = link.queues.memory(&queue) {
                pending.is_routed = true;
                if !memory.push(copy) {
                    pending.is_refused = true;
                    link.queues.service.note_lost(pending.tag.is_none().into());
                }
                continue;
            }
            pending.copies_left += 1;
            let line = publishes.lines.entry(queue).or_insert_with_key(|queue| {
                publishes.startable.push(queue.clone());
                Line::default()
            });
            line.copies.push_back((publishes.count, copy));
        }
        match pending.copies_left {
            0 => self.answer(&pending),
            _ => drop(publishes.pending.insert(publishes.count, pending)),
        }
        Ok(())
    }

    fn answer(&mut self, pending: &Pending) {
        if let Some((envelope, body)) = pending.mandatory.as_deref().filter(|_| !pending.is_routed)
        {
            self.send(|out| {
                let method =
                    wire::method(out, self.number, wire::RETURN).u16(312).short("NO_ROUTE");
                method.short(&envelope.exchange).short(&envelope.key);
                envelope.write(out, self.number, body, self.link.terms.frame_max);
            });
        }
        match pending.tag {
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

    pub(super) fn start_publishes(&mut self) {
        for queue in self.publishes.startable.drain(..) {
            let Some(line) = self.publishes.lines.get(&queue) else { continue };
            let (link, pause) = (Arc::clone(&self.link), line.pause);
            let batch = line.copies.iter().take(link.queues.service.bounds().publish_max);
            let messages = Vec::from_iter(batch.map(|(_, message)| message.clone()));
            self.work.push(Box::pin(async move {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                let results = store(&link, &queue, messages).await;
                Done::Published(queue, results)
            }));
        }
    }

    pub(super) fn published(
        &mut self,
        queue: &QueueName,
        results: Vec<PublishResult>,
    ) -> Result<(), Exception> {
        let Some(mut line) = self.publishes.lines.remove(queue) else { return Ok(()) };
        let (mut again, mut failure, now) = (Vec::new(), None, Instant::now());
        line.pause = Duration::ZERO;
        for (result, (number, copy)) in
            results.into_iter().zip(std::iter::from_fn(|| line.copies.pop_front()))
        {
            let Some(pending) = self.publishes.pending.get_mut(&number) else { continue };
            let verdict = verdict(&result, pending.tag.is_some(), now - pending.since);
            if let (Verdict::TryAgain(pause), Err(error)) = (&verdict, &result) {
                if again.is_empty() {
                    line.pause = *pause;
                }
                if now - pending.since >= PATIENCE {
                    line.blocked.get_or_insert_with(|| self.link.block(&error.message));
                }
                again.push((number, copy));
                continue;
            }
            pending.copies_left -= 1;
            pending.is_routed |= verdict != Verdict::NoQueue;
            pending.is_refused |=
                matches!(verdict, Verdict::Dropped | Verdict::Nack | Verdict::Fail);
            self.link
                .queues
                .service
                .note_lost((verdict == Verdict::Dropped && pending.tag.is_none()).into());
            failure = failure.or(result.err().filter(|_| verdict == Verdict::Fail));
            if pending.copies_left == 0
                && let Some(pending) = self.publishes.pending.remove(&number)
            {
                self.answer(&pending);
            }
        }
        if again.is_empty() {
            line.blocked = None;
        }
        again.into_iter().rev().for_each(|copy| line.copies.push_front(copy));
        if !line.copies.is_empty() {
            self.publishes.lines.insert(queue.clone(), line);
            self.publishes.startable.push(queue.clone());
        }
        failure.map_or(Ok(()), |error| Err(error.into()))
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

    #[test]
    fn only_a_publish_with_a_confirm_is_ever_given_up() {
        let refused = |reason| {
            let refusal = Some(Refusal { reason, retry_after: Duration::from_secs(5) });
            Err(Error { refusal, ..Error::starting() })
        };
        let unknown = || Err(Fault::Unknown("a write failed".into()).into());
        for (result, has_confirm, seconds, expected) in [
            (refused("disk"), true, 59, Verdict::TryAgain(PATIENCE)),
            (refused("disk"), true, 60, Verdict::Nack),
            (refused("queue_full"), true, 1, Verdict::Nack),
            (refused("queue_full"), false, 9_999, Verdict::TryAgain(PATIENCE)),
            (Err(Error::starting()), true, 59, Verdict::TryAgain(FAILOVER_PAUSE)),
            (Err(Error::starting()), true, 60, Verdict::Nack),
            (Ok(false), false, 0, Verdict::Dropped),
            (unknown(), true, 0, Verdict::Nack),
            (unknown(), false, 9_999, Verdict::TryAgain(PATIENCE)),
            (Err(Fault::Invalid("no key".into()).into()), false, 0, Verdict::Fail),
        ] {
            assert_eq!(
                verdict(&result, has_confirm, Duration::from_secs(seconds)),
                expected,
                "{result:?}"
            );
        }
    }
}
