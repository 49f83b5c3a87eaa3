//! A publish as its owner keeps it, and its messages on their way to the disk: one append for each band.

use crate::api::{Band, Fault, NewMessage, PublishAnswer, Published, QueueId, Seq, Turn};
use crate::dedup::{Digests, Key};
use crate::event::{DeliveredItem, DeliveryId, Place, Stamp};
use crate::owner::command::{Held, ReplyTo};
use crate::owner::shard::Amount;
use plimsoll::permit::Permit;
use plimsoll::{Appended, NewRecord, Offset, WriteClass};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A publish, as far as it is.
#[derive(Debug)]
pub(crate) struct Job {
    pub(super) queue: QueueId,
    pub(super) messages: Vec<NewMessage>,
    /// Of their contents, if the publisher's task has computed them.
    pub(super) hashes: Vec<u64>,
    /// Of their idempotency keys.
    pub(super) key_hashes: Vec<Option<u128>>,
    /// Of its large messages.
    pub(super) written: Vec<super::large::Written>,
    /// `Replicate` for messages that replace others: they pass at level hard.
    pub(super) class: WriteClass,
    /// The acks that make room for it wait until it is stored.
    pub(super) may_exceed: bool,
    /// A running job publishes it, so its class follows the room for jobs.
    pub(super) is_follow_up: bool,
    pub(super) passes_depth: bool,
    /// Of each message, once it is known.
    pub(super) answers: Vec<Option<PublishAnswer>>,
    /// Whose log it waits for, or waited for last.
    pub(super) band: Band,
    /// For appends whose delay it has waited out.
    pub(super) permits: BTreeMap<Band, Permit>,
    /// It waits, or has waited, until so many events are durable.
    pub(super) events: u64,
    /// What gives way to its stored messages may be there again: they are confirmed when that is gone for good.
    pub(super) owes: bool,
    /// Its stored messages have joined groups, by events that may not be durable yet.
    pub(super) has_joined: bool,
    /// An append has failed: what was not tried yet is refused.
    pub(super) stop: Option<Fault>,
    pub(super) held: Held,
    pub(super) answer: ReplyTo<Vec<PublishAnswer>>,
}

impl Job {
    pub(super) fn new(
        queue: QueueId,
        messages: Vec<NewMessage>,
        held: Held,
        answer: ReplyTo<Vec<PublishAnswer>>,
    ) -> Self {
        Self {
            queue,
            answers: vec![None; messages.len()],
            band: messages.first().map_or(Band::DEFAULT, NewMessage::band),
            messages,
            hashes: Vec::new(),
            key_hashes: Vec::new(),
            written: Vec::new(),
            class: WriteClass::Publish,
            may_exceed: false,
            is_follow_up: false,
            passes_depth: false,
            permits: BTreeMap::new(),
            events: 0,
            owes: false,
            has_joined: false,
            stop: None,
            held,
            answer,
        }
    }

    /// The idempotency key of one of its messages.
    pub(super) fn key(&self, index: usize, digests: Digests) -> Option<Key<'_>> {
        Some(Key { hash: self.key_hashes[index], ..digests.key_of(&self.messages[index])? })
    }

    /// Its stored messages are over the limits of their queue until room is made again.
    pub(super) fn owe(mut self) -> Self {
        self.owes = true;
        self
    }

    /// Each message has its answer.
    pub(super) fn is_answered(&self) -> bool {
        self.answers.iter().all(Option::is_some)
    }

    /// Messages of an append were not stored, or that is not known. The rest was not tried, and will not be.
    pub(super) fn fail(&mut self, picks: &[Pick], fault: Fault) {
        for pick in picks {
            self.answers[pick.index] = Some(Err(fault.clone()));
        }
        self.stop = Some(match fault {
            Fault::Unknown(why) => Fault::Unavailable(format!("not tried: {why}").into()),
            known => known,
        });
    }

    /// Answers all that have no answer yet.
    pub(super) fn refuse(mut self, fault: &Fault) {
        if self.owes {
            let why = "the message is stored, but the older messages that it should replace may still be in the queue";
            let new = |answer: &&mut Option<PublishAnswer>| {
                matches!(answer, Some(Ok(Published { duplicate: false, .. })))
            };
            let new = self.answers.iter_mut().filter(new);
            new.for_each(|answer| *answer = Some(Err(Fault::Unknown(why.into()))));
        }
        for answer in &mut self.answers {
            if answer.is_none() {
                *answer = Some(Err(fault.clone()));
            }
        }
        self.finish();
    }

    pub(super) fn finish(self) {
        let Self { answers, messages, held, answer, .. } = self;
        // Before the answer: who publishes next must find the room.
        drop((messages, held));
        // Whoever published may have left; it is stored all the same.
        let mut all = Vec::with_capacity(answers.len());
        all.extend(answers.into_iter().flatten());
        let _ = answer.send(Ok(all));
    }
}

/// Messages of one job on their way into the logs of their bands.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(super) job: Job,
    pub(super) parts: Vec<Part>,
    /// When it was published, as its records say.
    pub(super) at: Stamp,
    /// Receivers may lease its messages before they are durable.
    pub(super) is_offered: bool,
}

/// What of a chunk is one append.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) band: Band,
    /// In the order of the job.
    pub(super) picks: Vec<Pick>,
    /// All bytes of the band with it.
    pub(super) total: u64,
    /// Where its first message is, once it is durable.
    pub(super) first: Offset,
}

/// A message of a chunk.
#[derive(Debug)]
pub(super) struct Pick {
    /// Which of the job.
    pub(super) index: usize,
    pub(super) seq: Seq,
    pub(super) headers: Vec<u8>,
    /// What the record of a large message has in the place of its payload.
    pub(super) reference: Option<Box<[u8]>>,
    /// For its key; without one it is not used.
    pub(super) content_hash: u64,
}

impl Part {
    pub(super) fn amount(&self, messages: &[NewMessage]) -> Amount {
        let sizes = self.picks.iter().map(|pick| messages[pick.index].size());
        Amount { messages: self.picks.len() as u64, bytes: sizes.sum() }
    }

    /// Takes its first messages out, as a part of their own. None if there are none.
    pub(super) fn split_first(&mut self, of: Appended, messages: &[NewMessage]) -> Option<Self> {
        let count = usize::try_from(of.count).ok().filter(|count| *count > 0)?;
        let picks = self.picks.drain(..count).collect();
        Some(Self {
            band: self.band,
            picks,
            total: self.total - self.amount(messages).bytes,
            first: of.first,
        })
    }

    /// The same, if they have a delay.
    pub(super) fn delayed(&self, messages: &[NewMessage]) -> Amount {
        if self.band.turn() == Turn::Due { self.amount(messages) } else { Amount::default() }
    }

    /// The tenant of each message that has one.
    pub(super) fn tenants<'a>(
        &'a self,
        messages: &'a [NewMessage],
    ) -> impl Iterator<Item = &'a Arc<str>> {
        self.picks.iter().filter_map(|pick| messages[pick.index].tenant.as_ref())
    }

    /// Its messages with their places and numbers, once they are durable.
    pub(super) fn placed<'a>(
        &'a self,
        messages: &'a [NewMessage],
    ) -> impl Iterator<Item = (Place, Seq, &'a NewMessage)> {
        let place = |nth| Place { band: self.band, offset: self.first.plus(nth) };
        (0..).zip(&self.picks).map(move |(nth, pick)| (place(nth), pick.seq, &messages[pick.index]))
    }

    pub(super) fn records<'a>(&'a self, messages: &'a [NewMessage]) -> Vec<NewRecord<'a>> {
        self.picks.iter().map(|pick| pick.record(messages)).collect()
    }
}

impl Pick {
    pub(super) fn record<'a>(&'a self, messages: &'a [NewMessage]) -> NewRecord<'a> {
        let payload = self.reference.as_deref().unwrap_or(&messages[self.index].payload);
        NewRecord { headers: &self.headers, payload }
    }
}

impl Chunk {
    pub(super) const fn queue(&self) -> QueueId {
        self.job.queue
    }

    fn sum(&self, of: impl Fn(&Part, &[NewMessage]) -> Amount) -> Amount {
        let parts = self.parts.iter().map(|part| of(part, &self.job.messages));
        parts.fold(Amount::default(), Amount::plus)
    }

    pub(super) fn amount(&self) -> Amount {
        self.sum(Part::amount)
    }

    /// The same of those that have a delay.
    pub(super) fn delayed(&self) -> Amount {
        self.sum(Part::delayed)
    }

    /// What of it no newer message may take the place of: the last one, and all that wait for their time.
    pub(super) fn stays(&self) -> Amount {
        let last =
            self.parts.iter().flat_map(|part| part.picks.last().map(|pick| pick.index)).max();
        let last = last.map(|index| &self.job.messages[index]);
        let last = last.filter(|last| last.band().turn() != Turn::Due);
        let last = last.map(|last| Amount { messages: 1, bytes: last.size() });
        self.delayed().plus(last.unwrap_or_default())
    }

    /// Nobody waits for its answer any more.
    pub(super) fn is_left(&self) -> bool {
        self.job.answer.is_closed()
    }

    /// Its first messages, as many as are over; those that wait for their time after all others.
    pub(super) fn first(&self, mut over: Amount) -> Vec<DeliveredItem> {
        let mut all: Vec<_> =
            self.parts.iter().flat_map(|part| part.placed(&self.job.messages)).collect();
        all.sort_unstable_by_key(|(place, seq, _)| (place.band.turn() == Turn::Due, *seq));
        let mut items = Vec::new();
        for (place, seq, message) in all {
            if over.is_nothing() {
                break;
            }
            let size = message.size();
            over = over.less(Amount { messages: 1, bytes: size });
            let id = DeliveryId { seq, place, attempt: 0 };
            items.push(DeliveredItem { id, bytes: u32::try_from(size).unwrap_or(u32::MAX) });
        }
        items
    }
}

/// What is on its way into logs, in the order in which it was staged. What comes back is taken in the order of each log: of what is
/// durable there is never a hole before it.
#[derive(Debug)]
pub(super) struct Flights<T> {
    last: u64,
    all: VecDeque<Flight<T>>,
    /// How many of them are back.
    back: usize,
}

#[derive(Debug)]
struct Flight<T> {
    number: u64,
    /// A bit for each band. Those that share one wait for each other, which does no harm.
    bands: u64,
    back: Option<T>,
}

impl<T> Default for Flights<T> {
    fn default() -> Self {
        Self { last: 0, all: VecDeque::new(), back: 0 }
    }
}

impl<T> Flights<T> {
    /// Something is on its way into the logs of these bands. Gives its number.
    pub(super) fn begin(&mut self, bands: impl Iterator<Item = Band>) -> u64 {
        self.last += 1;
        let bands = bands.fold(0, |all, band| all | 1 << (band.get() % 64));
        self.all.push_back(Flight { number: self.last, bands, back: None });
        self.last
    }

    /// It is back.
    pub(super) fn end(&mut self, number: u64, with: T) {
        let at = self.all.binary_search_by_key(&number, |flight| flight.number);
        if let Some(flight) = at.ok().and_then(|at| self.all.get_mut(at)) {
            flight.back = Some(with);
            self.back += 1;
        }
    }

    /// The next that is back and has nothing in front of it in any of its logs.
    pub(super) fn take(&mut self) -> Option<T> {
        // As a rule they come back in order, and thousands may be on their way.
        if self.back == 0 {
            return None;
        }
        let mut before = 0;
        let at = self.all.iter().position(|flight| {
            let is_next = flight.back.is_some() && flight.bands & before == 0;
            before |= flight.bands;
            is_next
        })?;
        self.back -= 1;
        self.all.remove(at)?.back
    }

    /// All that is back, whatever is in front of it.
    pub(super) fn into_back(self) -> impl Iterator<Item = T> {
        self.all.into_iter().filter_map(|flight| flight.back)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_back_is_taken_in_the_order_of_each_log() {
        let band = |priority| Band::new(priority).unwrap();
        let mut flights = Flights::default();
        let bands = [vec![1, 2], vec![2], vec![3], vec![3, 1]];
        let numbers = bands.map(|bands| flights.begin(bands.into_iter().map(band)));
        flights.end(numbers[1], "b");
        assert_eq!(flights.take(), None, "something is in front of it");
        flights.end(numbers[2], "c");
        assert_eq!((flights.take(), flights.take()), (Some("c"), None));
        flights.end(numbers[3], "d");
        assert_eq!(flights.take(), None);
        flights.end(numbers[0], "a");
        let rest = std::array::from_fn(|_| flights.take());
        assert_eq!(rest, [Some("a"), Some("b"), Some("d"), None]);
    }
}
