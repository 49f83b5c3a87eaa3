//! The outcomes and results of queues with a retention, in the order in which they came. Pure.
//!
//! Entries leave from the oldest on, as the files of their log do. So one budget bounds memory and disk.

use super::Outcome;
use crate::api::{QueueId, Seq};
use crate::event::{Place, Stamp};
use crate::feed::Kind;
use crate::message::{Excerpt, Life};
use plimsoll::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// About what an entry takes beside its texts, in memory and in the log.
const OVERHEAD: usize = 256;
/// How long a stack trace is kept at most: 30 days.
const TRACE_MS: u64 = 30 * 24 * 60 * 60 * 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) outcome: Outcome,
    /// The JSON that came with an ack, or the stack trace of a failure.
    pub(crate) result: Option<Arc<str>>,
    pub(crate) excerpt: Option<Arc<Excerpt>>,
    pub(crate) life: Life,
    /// Where its message was, if it was written before the message's end was durable.
    pub(crate) place: Option<Place>,
}

impl Entry {
    pub(crate) const fn trace(outcome: Outcome, trace: Arc<str>, now: Stamp) -> Self {
        let life = Life { since: now, ttl_ms: TRACE_MS };
        Self { outcome, result: Some(trace), excerpt: None, life, place: None }
    }

    pub(crate) fn is_trace(&self) -> bool {
        self.outcome.kind == Kind::Nacked
    }

    pub(super) fn bytes(&self) -> usize {
        let Outcome { consumer, error, .. } = &self.outcome;
        let texts =
            [self.result.as_deref(), error.as_deref(), consumer.as_ref().map(|of| of.as_str())];
        let excerpt = self.excerpt.as_deref().map_or(0, Excerpt::bytes);
        OVERHEAD + excerpt + texts.into_iter().flatten().map(str::len).sum::<usize>()
    }

    const fn key(&self) -> (QueueId, Seq) {
        (self.outcome.queue, self.outcome.seq)
    }
}

/// See the top of the file. Entries have numbers that rise.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// Each with its place in the log, once it is written, and the Unix milliseconds at which it came or was spared.
    entries: VecDeque<(Entry, Option<Offset>, u64)>,
    /// The number of the first entry.
    first: u64,
    /// The number of the first entry that is not written.
    unwritten: u64,
    numbers: BTreeMap<(QueueId, Seq), u64>,
    pub(super) bytes: usize,
    pub(super) max: usize,
    /// Entries that left before their time.
    pub(super) evicted: u64,
    /// The highest id among them, for each queue. The log may still have their records.
    evicted_to: BTreeMap<QueueId, Seq>,
    /// Where the log began and ended when its writer last looked.
    pub(super) offsets: Range<Offset>,
}

impl Kept {
    pub(super) fn new(max: usize) -> Self {
        Self { max, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    fn position(&self, number: u64) -> usize {
        usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX)
    }

    /// Adds an entry of the log.
    pub(super) fn add_read(&mut self, entry: Entry, offset: Offset) {
        self.append(entry.life.since.wall_ms, entry, Some(offset));
    }

    /// Adds an entry, which replaces an earlier one of its message. The caller makes room afterwards.
    pub(super) fn add(&mut self, entry: Entry) {
        self.append(entry.life.since.wall_ms, entry, None);
    }

    fn append(&mut self, at_ms: u64, entry: Entry, offset: Option<Offset>) {
        let number = self.first + self.entries.len() as u64;
        self.bytes += entry.bytes();
        self.numbers.insert(entry.key(), number);
        self.entries.push_back((entry, offset, at_ms));
        if offset.is_some() {
            self.unwritten = number + 1;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|(entry, ..)| entry)
    }

    /// Without those that were replaced or forgotten. A log has a spared entry twice.
    pub(super) fn current(&self) -> impl Iterator<Item = &Entry> {
        let (all, has_no_other) =
            ((self.first..).zip(self.iter()), self.numbers.len() == self.entries.len());
        all.filter(move |(number, of)| has_no_other || self.numbers.get(&of.key()) == Some(number))
            .map(|of| of.1)
    }

    /// Keeps some of the [current](Self::current) ones, with new numbers. So no write may be under way.
    pub(super) fn retain(&mut self, mut stays: impl FnMut(&Entry) -> bool) {
        let old = std::mem::replace(self, Self::new(self.max));
        for (number, (entry, offset, at_ms)) in (old.first..).zip(old.entries) {
            if old.numbers.get(&entry.key()) == Some(&number) && stays(&entry) {
                self.append(at_ms, entry, offset);
            }
        }
    }

    /// When its first entry came, Unix milliseconds.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.entries.front().map(|(.., at_ms)| *at_ms)
    }

    /// Moves the first entry to the end, as if it came at that time.
    pub(super) fn spare(&mut self, at_ms: u64, now: &Stamp) {
        let first = self.iter().next().filter(|_| self.first_lives(now)).cloned();
        self.pop();
        if let Some(entry) = first {
            self.append(at_ms, entry, None);
        }
    }

    pub(super) fn evict(&mut self, now: &Stamp) {
        let first = self.iter().next().filter(|_| self.first_lives(now)).map(Entry::key);
        if let Some((queue, seq)) = first {
            self.evicted += 1;
            self.evicted_to.entry(queue).and_modify(|to| *to = seq.max(*to)).or_insert(seq);
        }
        self.pop();
    }

    /// Puts what was read from the log before the entries that have come meanwhile.
    pub(super) fn prepend(&mut self, read: impl Iterator<Item = (Entry, Offset)>) {
        let later = std::mem::replace(self, Self::new(self.max));
        read.for_each(|(entry, offset)| self.add_read(entry, offset));
        self.evicted = later.evicted;
        later
            .entries
            .into_iter()
            .for_each(|(entry, offset, at_ms)| self.append(at_ms, entry, offset));
    }

    /// Moves the entries of some queues to another log, unless that knows their messages.
    pub(super) fn move_to(&mut self, to: &mut Self, moves: impl Fn(QueueId) -> bool, now: &Stamp) {
        for (number, (entry, ..)) in (self.first..).zip(&self.entries) {
            if moves(entry.outcome.queue) && self.numbers.get(&entry.key()) == Some(&number) {
                self.numbers.remove(&entry.key());
                if entry.life.left_ms(now) > 0 && !to.numbers.contains_key(&entry.key()) {
                    to.add(entry.clone());
                }
            }
        }
        self.expire(now);
    }

    fn first_lives(&self, now: &Stamp) -> bool {
        self.entries.front().is_some_and(|(entry, ..)| {
            entry.life.left_ms(now) > 0 && self.numbers.get(&entry.key()) == Some(&self.first)
        })
    }

    fn pop(&mut self) {
        let Some((entry, ..)) = self.entries.pop_front() else { return };
        self.bytes -= entry.bytes();
        if self.numbers.get(&entry.key()) == Some(&self.first) {
            self.numbers.remove(&entry.key());
        }
        self.first += 1;
    }

    /// Removes what is over, up to the first entry that is not.
    pub(super) fn expire(&mut self, now: &Stamp) {
        while !self.is_empty() && !self.first_lives(now) {
            self.pop();
        }
        if self.is_empty() {
            self.entries = VecDeque::new();
        }
    }

    pub(super) fn forget(&mut self, queue: QueueId) {
        self.forget_some(queue, &(Seq(0)..=Seq(u64::MAX)));
        self.evicted_to.remove(&queue);
    }

    /// Says whether the log has records of these messages, or may get some.
    pub(super) fn forget_some(&mut self, queue: QueueId, ids: &RangeInclusive<Seq>) -> bool {
        let keys = (queue, *ids.start())..=(queue, *ids.end());
        self.numbers.extract_if(keys, |_, _| true).count() > 0
            || self.evicted_to.get(&queue) >= Some(ids.start())
    }

    /// No entry that has come so far is written at this offset or behind it.
    pub(super) fn end_when_written(&self) -> Offset {
        self.offsets
            .end
            .plus((self.first + self.entries.len() as u64).saturating_sub(self.unwritten))
    }

    pub(super) fn get(&self, queue: QueueId, seq: Seq, now: &Stamp) -> Option<&Entry> {
        let (entry, ..) = self.entries.get(self.position(*self.numbers.get(&(queue, seq))?))?;
        (entry.life.left_ms(now) > 0).then_some(entry)
    }

    /// Whether a message's entry is only in memory.
    pub(super) fn is_unwritten(&self, queue: QueueId, seq: Seq) -> bool {
        self.numbers.get(&(queue, seq)).is_some_and(|number| *number >= self.unwritten)
    }

    pub(super) fn of_queue(
        &self,
        queue: QueueId,
        ids: RangeInclusive<Seq>,
        now: &Stamp,
    ) -> impl DoubleEndedIterator<Item = &Entry> {
        let all = self.numbers.range((queue, *ids.start())..=(queue, *ids.end()));
        all.filter_map(move |((_, seq), _)| self.get(queue, *seq, now))
    }

    /// The next entries to write, of about `bytes` together, and the number of the first one.
    pub(super) fn unwritten(&self, mut bytes: usize) -> (u64, Vec<Entry>) {
        let from = self.unwritten.max(self.first);
        let entries = self.entries.range(self.position(from)..).map(|(entry, ..)| entry);
        let fits = |entry: &&Entry| {
            let left = bytes;
            bytes = bytes.saturating_sub(entry.bytes());
            left > 0
        };
        (from, entries.take_while(fits).cloned().collect())
    }

    /// So many entries from this number on are in the log. Some may have left meanwhile.
    pub(super) fn written(&mut self, from: u64, count: u64, offset: Offset) {
        for number in from.max(self.first)..from + count {
            let at = self.position(number);
            self.entries[at].1 = Some(offset.plus(number - from));
        }
        self.unwritten = from + count;
        self.offsets.end = offset.plus(count);
    }

    /// The first record that is still needed, if any is.
    pub(super) fn floor(&self) -> Option<Offset> {
        self.entries.front()?.1
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const QUEUE: QueueId = QueueId(1);

    impl Kept {
        fn push(&mut self, entry: Entry, offset: Option<Offset>, now: &Stamp) {
            self.append(0, entry, offset);
            while self.bytes > self.max {
                self.evict(now);
            }
        }
    }

    const fn at(ms: u64) -> Stamp {
        Stamp { boot: 7, boot_ms: ms, wall_ms: ms }
    }

    pub(in crate::outcome) fn entry(seq: u64, ttl_ms: u64) -> Entry {
        let outcome = Outcome {
            queue: QUEUE,
            seq: Seq(seq),
            kind: Kind::Acked,
            at_ms: 0,
            attempts: 1,
            consumer: None,
            reason: None,
            error: None,
        };
        let result = Some("7".repeat(1_000 - OVERHEAD).into());
        Entry { outcome, result, excerpt: None, life: Life { since: at(0), ttl_ms }, place: None }
    }

    #[test]
    fn an_entry_is_found_until_its_time_is_over_even_behind_one_that_lasts() {
        let mut kept = Kept::new(10_000);
        kept.push(entry(1, 500), None, &at(0));
        kept.push(entry(2, 100), None, &at(0));
        assert!(kept.get(QUEUE, Seq(2), &at(99)).is_some());
        assert!(kept.get(QUEUE, Seq(2), &at(100)).is_none());
        kept.expire(&at(499));
        assert_eq!(kept.bytes, 2_000);
        kept.forget(QUEUE);
        kept.expire(&at(499));
        assert_eq!((kept.bytes, kept.evicted), (0, 0));
    }

    #[test]
    fn the_oldest_entries_make_room_while_others_are_being_written() {
        let mut kept = Kept::new(3_000);
        (1..=3).for_each(|seq| kept.push(entry(seq, 100), None, &at(0)));
        let (from, batch) = kept.unwritten(1_500);
        assert_eq!((from, batch.len(), kept.floor()), (0, 2, None));
        kept.push(entry(4, 100), None, &at(0));
        kept.written(from, 2, Offset(50));
        assert_eq!((kept.floor(), kept.evicted), (Some(Offset(51)), 1));
        assert!(kept.get(QUEUE, Seq(1), &at(0)).is_none());
        (5..=6).for_each(|seq| kept.push(entry(seq, 100), None, &at(0)));
        let (from, batch) = kept.unwritten(usize::MAX);
        assert_eq!((from, batch[0].outcome.seq, kept.floor()), (3, Seq(4), None));
    }

    #[test]
    fn what_is_read_late_or_moved_in_replaces_no_newer_outcome() {
        let (mut kept, mut own) = (Kept::new(10_000), Kept::new(10_000));
        kept.push(entry(1, 900), Some(Offset(7)), &at(0));
        kept.push(entry(2, 900), None, &at(0));
        kept.prepend([(entry(3, 50), Offset(4)), (entry(1, 50), Offset(5))].into_iter());
        [2, 4].into_iter().for_each(|seq| own.push(entry(seq, 70), None, &at(0)));
        own.move_to(&mut kept, |_| true, &at(0));
        let lives = [1, 2, 3, 4].map(|seq| kept.get(QUEUE, Seq(seq), &at(0)).unwrap().life.ttl_ms);
        assert_eq!((lives, kept.floor(), own.bytes), ([900, 900, 50, 70], Some(Offset(4)), 0));
        assert_eq!(kept.unwritten(usize::MAX).1, [entry(2, 900), entry(4, 70)]);
    }

    #[test]
    fn a_later_outcome_of_a_message_outlasts_its_earlier_one() {
        let mut kept = Kept::new(10_000);
        kept.push(entry(1, 10), None, &at(0));
        kept.push(entry(1, 900), None, &at(0));
        kept.expire(&at(0));
        assert_eq!(kept.bytes, 1_000);
        assert_eq!(kept.get(QUEUE, Seq(1), &at(50)).unwrap().life.ttl_ms, 900);
    }
}
