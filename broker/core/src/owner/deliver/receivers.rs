//! A queue's receivers: those that wait, who has asked lately, and what was read for them beside the order of arrival.

use super::prefetch::Windows;
use super::share::Throughput;
use super::suspects::Suspects;
use super::{Deliveries, Sink};
use crate::api::{Consumer, Declaration, Fault, IdHasher, QueueId, RECEIVE_MAX, Receive, Seq};
use crate::bounds;
use crate::event::{DeliveryId, Place};
use crate::name::ConsumerName;
use crate::owner::command::{Credit, Received, ReplyTo, TakenCredit};
use crate::owner::shard::{Loaded, Shard};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The most receivers that wait for one queue.
const WAITING_MAX: usize = 10_000;
/// The most consumers that are remembered for one queue.
pub(super) const CONSUMERS_MAX: usize = 1_000;
/// How long after its last receive a consumer counts as being at work.
const AT_WORK: Duration = Duration::from_secs(30);
/// A consumer of AMQP that has credit left asks again within this time, unless its socket is full.
const EXPECTED: Duration = Duration::from_millis(250);

/// A receiver that waits.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) ask: Receive,
    /// Of the stream that it receives for.
    pub(super) credit: Option<Arc<Credit>>,
    declaration: Option<Arc<Declaration>>,
    pub(super) answer: ReplyTo<Received>,
    /// Until when, on the clock of elapsed time.
    pub(super) until: Duration,
    /// Until when it waits for more than it could have, since it could have some.
    pub(super) fill_until: Option<Duration>,
}

impl Waiter {
    /// How many messages it can take.
    pub(super) fn wanted(&self) -> usize {
        self.credit.as_ref().map_or(self.ask.max, |credit| credit.free().min(self.ask.max))
    }
}

#[derive(Debug, Default)]
pub(super) struct Receivers {
    waiting: VecDeque<Waiter>,
    /// When each consumer asked last.
    consumers: BTreeMap<Option<String>, Duration>,
    last: Option<Duration>,
    /// The consumer that is about to ask again, and until when.
    expected: Option<(ConsumerName, Duration)>,
    /// The deliveries in flight that went to streams, by message and attempt.
    on_credit: HashMap<(Seq, u32), (Place, TakenCredit), BuildHasherDefault<IdHasher>>,
    /// Redelivered messages that were read.
    pub(super) redeliveries: BTreeMap<Seq, Loaded>,
    /// Such messages are being read.
    pub(super) reads_redeliveries: bool,
    /// Messages whose turn has come are being read.
    pub(super) promoting: bool,
    pub(super) windows: Windows,
    pub(super) throughput: Throughput,
    pub(super) suspects: Suspects,
}

impl Receivers {
    /// Lets a receiver wait behind the others, unless there are too many.
    pub(super) fn join(
        &mut self,
        ask: Receive,
        credit: Option<Arc<Credit>>,
        declaration: Option<Arc<Declaration>>,
        answer: ReplyTo<Received>,
        now: Duration,
    ) {
        let name = ask.consumer.as_ref().map(|name| name.as_str().to_owned());
        self.note_consumer(name, now);
        self.last = Some(now);
        if self.waiting.len() >= WAITING_MAX {
            self.waiting.retain(|waiter| !waiter.answer.is_closed());
        }
        if self.waiting.len() >= WAITING_MAX {
            let why = "too many receivers wait for this queue";
            let _ = answer.send(Err(Fault::Unavailable(why.into())));
            return;
        }
        let until = now + ask.wait;
        self.waiting.push_back(Waiter {
            ask,
            credit,
            declaration,
            answer,
            until,
            fill_until: None,
        });
    }

    /// A receive has got so many messages.
    pub(super) fn note_served(&mut self, ask: &Receive, count: usize, now: Duration) {
        let Some(name) = ask.consumer.as_ref().filter(|of| of.is_amqp()) else { return };
        if count < ask.max || count >= RECEIVE_MAX {
            self.expected = Some((name.clone(), now + EXPECTED));
        } else {
            self.expected.take_if(|(of, _)| of == name);
        }
    }

    /// A delivery goes to a stream.
    pub(super) fn take_credit(&mut self, id: &DeliveryId, credit: &Arc<Credit>) {
        self.on_credit.insert((id.seq, id.attempt), (id.place, credit.take()));
    }

    /// Deliveries were settled or undone: their streams may have others.
    pub(super) fn give_credit_back(&mut self, ids: &[DeliveryId]) {
        self.end_credit(ids, TakenCredit::give_back);
    }

    fn end_credit(&mut self, ids: &[DeliveryId], end: fn(TakenCredit)) {
        let taken = ids.iter().filter_map(|id| self.on_credit.remove(&(id.seq, id.attempt)));
        taken.for_each(|(_, credit)| end(credit));
        if self.on_credit.capacity() > 4 * self.on_credit.len() + 64 {
            self.on_credit.shrink_to(2 * self.on_credit.len());
        }
    }

    /// Which of these deliveries of a stream are in flight.
    pub(super) fn of_stream(&self, credit: &Arc<Credit>, numbers: &Range<u64>) -> Vec<DeliveryId> {
        let found = self.on_credit.iter().filter(|(_, (_, taken))| taken.is_among(credit, numbers));
        let id = |(&(seq, attempt), &(place, _)): (&(Seq, u32), &(Place, _))| DeliveryId {
            seq,
            place,
            attempt,
        };
        let mut ids = Vec::from_iter(found.map(id));
        ids.sort_unstable();
        ids
    }

    /// The leases of deliveries ran out: their streams end.
    pub(super) fn lose_credit(&mut self, ids: &[DeliveryId]) {
        self.end_credit(ids, drop);
    }

    /// Remembers who asked; of too many, those that asked last the longest time ago are forgotten.
    fn note_consumer(&mut self, name: Option<String>, now: Duration) {
        if self.consumers.len() >= CONSUMERS_MAX && !self.consumers.contains_key(&name) {
            // Several at once, or each receive of thousands of consumers would search them all.
            let mut all = Vec::from_iter(self.consumers.iter().map(|(name, last)| (*last, name)));
            let (oldest, ..) = all.select_nth_unstable(CONSUMERS_MAX / 16);
            for name in Vec::from_iter(oldest.iter().map(|(_, name)| (*name).clone())) {
                self.consumers.remove(&name);
            }
        }
        self.consumers.insert(name, now);
    }

    /// Those that wait, without those that have left. No tick takes these out while the queue rests.
    fn present(&self) -> impl Iterator<Item = &Waiter> {
        self.waiting.iter().filter(|waiter| !waiter.answer.is_closed())
    }

    /// Each consumer that asked lately, when that was, and how many receives of it wait.
    pub(super) fn consumers(&self) -> impl Iterator<Item = (Option<&str>, Duration, u64)> {
        self.consumers.iter().map(|(name, last)| {
            let own = self.present().filter(|waiter| {
                waiter.ask.consumer.as_ref().map(ConsumerName::as_str) == name.as_deref()
            });
            (name.as_deref(), *last, own.count() as u64)
        })
    }

    /// How many consumers wait, or have asked a moment ago, at least.
    pub(super) fn at_work(&self, now: Duration) -> usize {
        let lately = self.consumers.values().filter(|last| now.saturating_sub(**last) < AT_WORK);
        lately.count().max(self.present().count())
    }

    /// Their names. A name may come several times.
    pub(super) fn names_at_work(&self, now: Duration) -> impl Iterator<Item = Option<&str>> {
        let lately =
            self.consumers.iter().filter(move |(_, last)| now.saturating_sub(**last) < AT_WORK);
        let waiting =
            self.present().map(|waiter| waiter.ask.consumer.as_ref().map(ConsumerName::as_str));
        lately.map(|(name, _)| name.as_deref()).chain(waiting)
    }

    pub(super) fn last_asked(&self, name: Option<&str>) -> Option<Duration> {
        self.consumers.get(&name.map(str::to_owned)).copied()
    }

    /// The sessions of those that wait.
    pub(super) fn sessions(&self) -> impl Iterator<Item = &str> {
        self.present().filter_map(|waiter| Some(&*waiter.declaration.as_ref()?.session))
    }

    pub(super) fn asks(&self) -> impl Iterator<Item = &Receive> {
        self.waiting.iter().map(|waiter| &waiter.ask)
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The receiver at this place of the line.
    /// The first one from `at` on that can take a message, and how many. Without one, the end and 0.
    pub(super) fn next_wanting(&self, at: usize) -> (usize, usize) {
        let mut all = self.waiting.iter().map(Waiter::wanted).enumerate().skip(at);
        all.find(|(_, wanted)| *wanted > 0).unwrap_or((self.waiting.len(), 0))
    }

    pub(super) fn get(&self, at: usize) -> Option<&Waiter> {
        self.waiting.get(at)
    }

    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut Waiter> {
        self.waiting.get_mut(at)
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<Waiter> {
        self.waiting.remove(at)
    }

    /// Takes those out that have left, or whose wait ends by `now`, with so much `grace`. Gives the latter, to be answered.
    pub(super) fn take_late(&mut self, now: Duration, grace: Duration) -> VecDeque<Waiter> {
        if self.waiting.iter().all(|waiter| waiter.until > now && !waiter.answer.is_closed()) {
            return VecDeque::new();
        }
        self.waiting.retain(|waiter| !waiter.answer.is_closed());
        let is_late = |waiter: &Waiter| waiter.until + grace <= now;
        // Usually they are the first, and thousands behind them need not move.
        let end = self.waiting.iter().rposition(is_late).map_or(0, |last| last + 1);
        let (late, stay): (VecDeque<_>, VecDeque<_>) = self.waiting.drain(..end).partition(is_late);
        stay.into_iter().rev().for_each(|waiter| self.waiting.push_front(waiter));
        late
    }

    /// When the first wait ends. Without one, when a recent receiver is no longer expected.
    fn next_change(&self, now: Duration) -> Option<Duration> {
        let recent = [
            self.last.map(|at| at + Duration::from_millis(bounds::ahead_kept_ms())),
            self.expected.as_ref().map(|(_, at)| *at),
        ];
        let first_end = self.waiting.iter().map(|waiter| waiter.until).min();
        first_end.or(recent.into_iter().flatten().filter(|at| *at > now).min())
    }

    /// Tells all that wait that they get nothing.
    pub(super) fn refuse(&mut self, fault: &Fault) {
        for waiter in self.waiting.drain(..) {
            let _ = waiter.answer.send(Err(fault.clone()));
        }
    }

    /// Somebody waits, or has received a moment ago: what is read ahead is worth its memory.
    pub(super) fn are_active(&self, now: Duration) -> bool {
        !self.waiting.is_empty()
            || self.last.is_some_and(|last| {
                now.saturating_sub(last) < Duration::from_millis(bounds::ahead_kept_ms())
            })
    }

    /// After the shard was loaded again: whoever waited still does. Streams with deliveries in flight end, as these may be undone.
    pub(super) fn go_on_from(&mut self, old: Self) {
        (self.waiting, self.consumers, self.last) = (old.waiting, old.consumers, old.last);
    }
}

impl Deliveries {
    pub(super) fn receivers(&mut self, queue: QueueId) -> Option<&mut Receivers> {
        self.queues.get_mut(&queue).map(|own| &mut own.receivers)
    }

    pub(crate) fn consumers(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        answer: ReplyTo<Vec<Consumer>>,
    ) {
        let (Some(state), Some(runtime), Some(own)) =
            (shard.state.queue(queue), shard.queues.get(&queue), self.queues.get(&queue))
        else {
            let _ = answer.send(Err(shard.no_queue(queue)));
            return;
        };
        let now = shard.time.elapsed();
        let asked = own.receivers.consumers().map(|(name, last, waiting)| {
            let known = name.and_then(|name| ConsumerName::new(name).ok());
            let in_flight = state.in_flight_of(known.as_ref());
            let idle = now.saturating_sub(last);
            let prefetch = name.and_then(|name| self.prefetch(runtime, name));
            Consumer { name: name.map(str::to_owned), in_flight, waiting, idle, prefetch }
        });
        let mut consumers: Vec<Consumer> = asked.collect();
        consumers.sort_by_key(|consumer| consumer.idle);
        let _ = answer.send(Ok(consumers));
    }

    /// Whether a receive waits that may have a message. One whose consumer holds all that it asked for may not, nor may a stream
    /// without credit.
    pub(crate) fn is_asked_for(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        self.is_asked_for_with(shard, queue, 0)
    }

    /// The same if so many more messages were ready.
    pub(super) fn is_asked_for_with(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        more: u64,
    ) -> bool {
        let mut waiting =
            self.queues.get(&queue).into_iter().flat_map(|own| own.receivers.present());
        waiting.any(|of| {
            of.wanted() > 0
                && !self.holds_suspect(shard, queue, of)
                && self.allowed_with(shard, queue, &of.ask, more).is_ok()
        })
    }

    /// Other suspects wait for that one.
    pub(super) fn holds_suspect(
        &self,
        shard: &Shard<impl Sink>,
        queue: QueueId,
        waiter: &Waiter,
    ) -> bool {
        let room =
            || self.queues.get(&queue)?.receivers.suspects.room(shard.state.queue(queue)?, waiter);
        room() == Some(0)
    }

    /// How many new messages would go to waiting receivers at once.
    pub(crate) fn wanted(&self, shard: &Shard<impl Sink>, queue: QueueId) -> u64 {
        let flows = shard
            .state
            .queue(queue)
            .is_some_and(|of| of.counts().ready == 0 && !of.paused() && !of.has_throttles());
        let waiting = self
            .queues
            .get(&queue)
            .filter(|_| flows)
            .into_iter()
            .flat_map(|own| &own.receivers.waiting);
        waiting.filter(|of| !of.answer.is_closed()).map(|of| of.wanted() as u64).sum()
    }

    /// Whether ready messages only wait for a read, or for a consumer that is between two receives.
    pub(crate) fn is_about_to_deliver(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        let Some((own, runtime)) = self.queues.get(&queue).zip(shard.queues.get(&queue)) else {
            return false;
        };
        if own.receivers.waiting.is_empty() {
            return own.receivers.expected.as_ref().is_some_and(|of| shard.time.elapsed() < of.1);
        }
        own.is_reading(runtime) && runtime.unreadable.is_none() && self.is_asked_for(shard, queue)
    }

    /// Whether only the broker holds its receivers up.
    pub(crate) fn keep_up(&self, shard: &Shard<impl Sink>, queue: QueueId) -> bool {
        // New messages are offered only at the end of the turn that stores them.
        let will_be_offered = self.queues.get(&queue).is_some_and(|own| !own.is_scheduled())
            && shard.queues.get(&queue).is_some_and(|of| of.unreadable.is_none())
            && self.is_asked_for(shard, queue);
        will_be_offered || self.wanted(shard, queue) > 0 || self.is_about_to_deliver(shard, queue)
    }

    /// How many receives wait.
    pub(crate) fn waiting_receivers(&self, queue: QueueId) -> usize {
        self.queues.get(&queue).map_or(0, |own| own.receivers.present().count())
    }

    /// How many consumers wait, or have asked a moment ago, at least.
    pub(crate) fn at_work(&self, queue: QueueId, now: Duration) -> usize {
        self.queues.get(&queue).map_or(0, |own| own.receivers.at_work(now))
    }

    /// Tells all that wait that they get nothing.
    pub(crate) fn refuse_receivers(&mut self, queue: QueueId, fault: &Fault) {
        if let Some(receivers) = self.receivers(queue) {
            receivers.refuse(fault);
        }
    }

    /// Drops what was read ahead for nobody or without memory, and takes a queue from the ticks while they can do nothing for it.
    pub(crate) fn let_rest(&mut self, shard: &mut Shard<impl Sink>, queue: QueueId, now: Duration) {
        let (Some(runtime), Some(own), Some(state)) =
            (shard.queues.get_mut(&queue), self.queues.get_mut(&queue), shard.state.queue(queue))
        else {
            return shard.watched.remove(queue);
        };
        if runtime.failed.is_some() {
            return;
        }
        let is_active = own.receivers.are_active(now);
        if !is_active || shard.memory.account().is_critical() {
            own.forget_reads(runtime);
        }
        // Nothing touches the queue when a throttle opens, memory is freed, a hold ends, or a read may be tried again.
        let may_deliver = is_active && state.counts().ready > 0 && !state.paused();
        let is_held = runtime.unreadable.is_some() || state.hold().is_some();
        if may_deliver || is_held && (is_active || state.next_deadline().is_some()) {
            return;
        }
        match own.receivers.next_change(now) {
            Some(at) => shard.watched.rest(queue, at),
            None => shard.watched.remove(queue),
        }
    }
}
