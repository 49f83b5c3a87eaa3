//! All queues of a shard.

use super::Frame;
use super::buried::Buried;
use super::errors::Errors;
use super::queue::Queue;
use crate::api::{ByQueue, Counts, QueueId, QueueSettings, Seq};
use crate::event::{Erasure, Event};
use crate::throttle::History;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Deref, DerefMut};

/// How many finished messages a shard remembers, so that receipts of them are answered by what became of them.
pub(crate) const FINISHED_MAX: usize = 16_384;

/// The kind of an entry, and of a snapshot's item, that makes earlier versions refuse a queue. They would skip its large messages.
pub(crate) const HAS_PARTS: u64 = 0x20;

/// The queues of a shard, and what is known of all of them together.
#[derive(Debug, Default)]
pub struct Shard {
    pub(super) queues: ByQueue<Queue>,
    /// The remembered finished messages, the oldest first; the queues hold what became of them.
    pub(super) finished: VecDeque<(QueueId, Seq)>,
    pub(super) sums: Sums,
    pub(super) errors: Errors,
    pub(super) buried: Buried,
    /// Queues of which a later version has written what is not known here.
    pub(super) newer: BTreeSet<QueueId>,
    /// Queues that have a log of parts. A load finds them by those logs.
    pub(crate) with_parts: BTreeSet<QueueId>,
    /// The boot that the queues' leases are counted in.
    pub(super) boot: u64,
    /// What its deliveries have drawn from throttles.
    pub(crate) history: History,
    pub(super) timetables: BTreeMap<QueueId, crate::timetable::Timetable>,
    /// Of all timetables.
    pub(crate) schedule_bytes: usize,
    /// The most bytes of error texts in a snapshot, for dead messages and again for the others. A snapshot repeats a text for each message.
    pub(crate) texts_max: Option<u64>,
    /// In the order in which they came.
    pub(crate) erasures: Vec<Erasure>,
    /// Its snapshots have the balances of its queues, and its erasures. A version before 0.5.0 refuses those queues.
    pub(crate) stores_balances: bool,
}

/// What is kept over all queues.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sums {
    in_flight: u64,
    deadlines: BTreeSet<(u64, QueueId)>,
}

/// A queue's share in them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Share {
    in_flight: u64,
    deadline: Option<u64>,
}

impl Share {
    fn of(queue: &Queue) -> Self {
        let deadline = queue.next_look().filter(|_| !queue.still);
        Self { in_flight: queue.index.in_flight, deadline }
    }
}

impl Sums {
    #[cfg(test)]
    pub(super) fn over<'a>(queues: impl Iterator<Item = (QueueId, &'a Queue)>) -> Self {
        let mut sums = Self::default();
        queues.for_each(|(id, queue)| sums.change(id, Share::default(), Share::of(queue)));
        sums
    }

    fn change(&mut self, id: QueueId, before: Share, after: Share) {
        self.in_flight = self.in_flight - before.in_flight + after.in_flight;
        if before.deadline != after.deadline {
            if let Some(deadline) = before.deadline {
                self.deadlines.remove(&(deadline, id));
            }
            if let Some(deadline) = after.deadline {
                self.deadlines.insert((deadline, id));
            }
        }
    }
}

/// A queue that may be changed. What the shard knows of it follows when this is dropped.
#[derive(Debug)]
pub struct QueueMut<'a> {
    id: QueueId,
    queue: &'a mut Queue,
    sums: &'a mut Sums,
    before: Share,
}

impl Deref for QueueMut<'_> {
    type Target = Queue;

    fn deref(&self) -> &Queue {
        self.queue
    }
}

impl DerefMut for QueueMut<'_> {
    fn deref_mut(&mut self) -> &mut Queue {
        self.queue
    }
}

impl Drop for QueueMut<'_> {
    fn drop(&mut self) {
        self.queue.assert_balance();
        self.sums.change(self.id, self.before, Share::of(self.queue));
    }
}

impl Shard {
    /// Without queues.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a queue of the catalogue. One that is there keeps its state and has these settings.
    pub fn add(&mut self, id: QueueId, settings: &QueueSettings) {
        match self.queues.get_mut(&id) {
            Some(queue) => queue.settings = settings.clone(),
            None => self.put(id, Queue::new(settings)),
        }
    }

    pub(super) fn put(&mut self, id: QueueId, queue: Queue) {
        let after = Share::of(&queue);
        self.queues.insert(id, queue);
        self.sums.change(id, Share::default(), after);
    }

    /// Removes a queue, and says what it held.
    pub fn remove(&mut self, id: QueueId) -> Option<Counts> {
        let queue = self.queues.remove(&id)?;
        self.newer.remove(&id);
        self.with_parts.remove(&id);
        self.remove_timetable(id);
        self.sums.change(id, Share::of(&queue), Share::default());
        self.finished.retain(|(other, _)| *other != id);
        self.buried.remove_queue(id);
        self.erasures.retain(|erasure| erasure.queue != id);
        Some(queue.counts())
    }

    /// For erasures from the event log, which only a version that stores balances writes.
    pub(super) fn add_erasures(&mut self, erasures: &[Erasure]) {
        self.erasures.extend_from_slice(erasures);
        self.stores_balances = true;
    }

    /// A later version has written something of this queue that is not known here.
    pub(crate) fn note_newer(&mut self, id: QueueId) {
        if self.queues.contains_key(&id) {
            self.newer.insert(id);
        }
    }

    /// Whether that is so of a queue.
    #[must_use]
    pub(crate) fn is_newer(&self, id: QueueId) -> bool {
        self.newer.contains(&id)
    }

    /// Whether that is so of any. No snapshot can stand for the shard's events then, and what only they name must stay.
    #[must_use]
    pub(crate) fn has_newer(&self) -> bool {
        !self.newer.is_empty()
    }

    /// Nothing happens in a queue by time alone any more: it is not served.
    pub fn still(&mut self, id: QueueId) {
        if let Some(mut queue) = self.queue_mut(id) {
            queue.still = true;
        }
    }

    /// A queue.
    #[must_use]
    pub fn queue(&self, id: QueueId) -> Option<&Queue> {
        self.queues.get(&id)
    }

    /// A queue, to be changed.
    #[must_use]
    pub fn queue_mut(&mut self, id: QueueId) -> Option<QueueMut<'_>> {
        let queue = self.queues.get_mut(&id)?;
        let before = Share::of(queue);
        Some(QueueMut { id, queue, sums: &mut self.sums, before })
    }

    /// All queues, by id.
    pub fn queues(&self) -> impl Iterator<Item = (QueueId, &Queue)> {
        let mut all: Vec<_> = self.queues.iter().map(|(id, queue)| (*id, queue)).collect();
        all.sort_unstable_by_key(|(id, _)| *id);
        all.into_iter()
    }

    /// How many messages of all queues are in flight.
    #[must_use]
    pub(crate) const fn in_flight(&self) -> u64 {
        self.sums.in_flight
    }

    /// When the next lease, delay or life of all queues ends, in the boot clock's milliseconds, and whose.
    #[must_use]
    pub(crate) fn next_change(&self) -> Option<(u64, QueueId)> {
        self.sums.deadlines.first().copied()
    }

    /// The queues in which a lease, a delay or a life may have ended by `now_ms`.
    pub(crate) fn due(&self, now_ms: u64) -> impl Iterator<Item = QueueId> {
        self.sums.deadlines.iter().take_while(move |(at, _)| *at <= now_ms).map(|(_, id)| *id)
    }

    /// Applies an event. One of a queue that is not there, and one that fits nothing, changes nothing.
    pub fn apply(&mut self, event: &Event, frame: &Frame) {
        self.boot = frame.boot;
        if let Event::Throttle { change, .. } = event {
            self.history.apply(change);
        }
        let id = event.queue();
        let (mut finished, mut buried) = (Vec::new(), Vec::new());
        if let Some(mut queue) = self.queue_mut(id) {
            queue.apply(event, frame, &mut finished);
            if queue.groups.is_some() {
                queue.count_members(event);
            }
            buried = std::mem::take(&mut queue.buried);
        }
        self.keep_error(event);
        self.note_gone(id, (finished, buried), frame);
    }

    /// These messages have lost their entries: those that were delivered, and those that were dead.
    #[inline]
    pub(super) fn note_gone(&mut self, id: QueueId, gone: (Vec<Seq>, Vec<Seq>), frame: &Frame) {
        let (finished, buried) = gone;
        for seq in buried {
            self.buried.add(frame.now_ms, id, seq);
        }
        self.remember(finished.into_iter().map(|seq| (id, seq)));
    }

    /// A message's idempotency key counts no more: it is dead, or was when it left. One that is redriven has it again.
    #[must_use]
    pub fn has_lost_its_key(&self, id: QueueId, seq: Seq) -> bool {
        let dead = |queue: &Queue| queue.dead(seq.0.checked_sub(1).map(Seq)).next();
        let is_dead = self.queue(id).and_then(dead).is_some_and(|dead| dead.seq == seq);
        is_dead || self.buried.contains(id, seq)
    }

    /// Forgets the dead messages that are gone, unless a remembered key can be theirs. Keys are remembered from `from_ms` on.
    pub(crate) fn forget_buried(&mut self, from_ms: u64, may_have_keys: impl Fn(QueueId) -> bool) {
        self.buried.expire(from_ms);
        self.buried.retain(may_have_keys);
    }

    /// Keeps what the queues know of finished messages bounded: the oldest are forgotten.
    pub(super) fn remember(&mut self, finished: impl Iterator<Item = (QueueId, Seq)>) {
        for entry in finished {
            self.finished.push_back(entry);
            if self.finished.len() > FINISHED_MAX
                && let Some((id, seq)) = self.finished.pop_front()
                && let Some(queue) = self.queues.get_mut(&id)
            {
                queue.finished.remove(&seq);
            }
        }
    }
}
