//! A shard from its event log.

use super::balance::{self, Reconciled};
use super::position::{self, Positioned};
use super::{Frame, Shard, groups, held_keys, pages};
use crate::api::{QueueId, QueueSettings};
use crate::event::wire::Reader;
use crate::event::{BadEvent, Entry, Erasure, Event};
use crate::timetable::Change;
use std::collections::BTreeMap;

/// Builds a shard from the records of its event log, read from the first that is left.
///
/// What stands before a whole snapshot counts for nothing once that is there; an unfinished snapshot counts for nothing at
/// all. Queues that are not in the catalogue are left out.
#[derive(Debug)]
pub struct Replay {
    catalogue: BTreeMap<QueueId, QueueSettings>,
    frame: Frame,
    shard: Shard,
    snapshot: Option<Unfinished>,
    restored: bool,
}

/// A snapshot whose end was not read yet.
#[derive(Debug)]
struct Unfinished {
    want: u32,
    parts: Vec<Vec<u8>>,
    /// Events since its begin.
    since: Vec<Step>,
    /// Queues with events since then that only a later version knows.
    newer: Vec<QueueId>,
    /// Changes of schedules since then.
    changes: Vec<(QueueId, Change)>,
}

/// What must be applied in its order.
#[derive(Debug)]
enum Step {
    Event(Event),
    Groups(QueueId, groups::Change),
    Pages(QueueId, pages::Change),
    Reconciled(QueueId, Reconciled),
    Positioned(QueueId, Positioned),
    HeldKeys(QueueId, held_keys::Change),
    Erased(Vec<Erasure>),
}

impl Step {
    fn apply(&self, shard: &mut Shard, frame: &Frame) {
        match self {
            Self::Event(event) => shard.apply(event, frame),
            Self::Groups(queue, change) => shard.change_groups(*queue, change),
            Self::Pages(queue, change) => shard.change_pages(*queue, change, frame),
            Self::HeldKeys(queue, change) => {
                if let Some(mut queue) = shard.queue_mut(*queue) {
                    queue.change_held_keys(change);
                }
            }
            Self::Positioned(queue, event) => {
                if let Some(mut queue) = shard.queue_mut(*queue) {
                    queue.reposition(event);
                }
            }
            Self::Erased(erasures) => shard.add_erasures(erasures),
            Self::Reconciled(queue, event) => {
                if let Some(mut queue) = shard.queue_mut(*queue) {
                    queue.reconcile(event);
                }
            }
        }
    }
}

impl Replay {
    /// Begins, with the queues of the catalogue that belong to the shard.
    #[must_use]
    pub fn new(catalogue: BTreeMap<QueueId, QueueSettings>, frame: Frame) -> Self {
        let mut shard = Shard::new();
        for (id, settings) in &catalogue {
            shard.add(*id, settings);
        }
        Self { catalogue, frame, shard, snapshot: None, restored: false }
    }

    /// Takes the next record.
    ///
    /// # Errors
    /// A whole snapshot that cannot be read. The shard is not known then.
    pub fn take(&mut self, entry: Entry) -> Result<(), BadEvent> {
        match entry {
            Entry::Event(event) => self.step(Step::Event(event)),
            Entry::SnapshotBegin { parts: want } => {
                let (parts, since, newer) = (Vec::new(), Vec::new(), Vec::new());
                self.snapshot = Some(Unfinished { want, parts, since, newer, changes: Vec::new() });
            }
            Entry::Young(_) | Entry::Newer { kind: super::HAS_PARTS, .. } => {}
            Entry::Newer { kind, queue, ref rest }
                if let Some(change) = Change::decode(kind, rest) =>
            {
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.changes.push((queue, change.clone()));
                }
                self.shard.change_timetable(queue, change);
            }
            Entry::Newer { kind, queue, ref rest }
                if let Some(change) = groups::Change::decode(kind, rest) =>
            {
                self.step(Step::Groups(queue, change));
            }
            Entry::Newer { kind, queue, ref rest }
                if let Some(change) = pages::Change::decode(kind, rest) =>
            {
                self.step(Step::Pages(queue, change));
            }
            Entry::Newer { kind: balance::KIND, queue, ref rest }
                if let Ok(event) = Reconciled::decode(Reader::new(rest)) =>
            {
                self.step(Step::Reconciled(queue, event));
            }
            Entry::Newer { kind: position::KIND, queue, ref rest }
                if let Some(event) = Positioned::decode(Reader::new(rest)) =>
            {
                self.step(Step::Positioned(queue, event));
            }
            Entry::Newer { kind: held_keys::KIND, queue, ref rest }
                if let Ok(change) = held_keys::Change::decode(Reader::new(rest)) =>
            {
                self.step(Step::HeldKeys(queue, change));
            }
            Entry::Newer { kind: Erasure::KIND, queue, ref rest }
                if let Ok(erasures) = Erasure::decode(queue, rest) =>
            {
                self.step(Step::Erased(erasures));
            }
            Entry::Newer { queue, .. } => {
                self.shard.note_newer(queue);
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.newer.push(queue);
                }
            }
            Entry::SnapshotPart(part) => {
                // A part too many makes it void, and must not fill memory.
                let fits = |snapshot: &Unfinished| {
                    u32::try_from(snapshot.parts.len()).is_ok_and(|parts| parts < snapshot.want)
                };
                self.snapshot = self.snapshot.take().filter(fits);
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.parts.push(part);
                }
            }
            Entry::SnapshotEnd { .. } => {
                let is_whole = self.is_completed_by(&entry);
                if let Some(snapshot) = self.snapshot.take().filter(|_| is_whole) {
                    self.restore(&snapshot)?;
                }
            }
        }
        Ok(())
    }

    fn step(&mut self, step: Step) {
        step.apply(&mut self.shard, &self.frame);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.since.push(step);
        }
    }

    fn restore(&mut self, snapshot: &Unfinished) -> Result<(), BadEvent> {
        let exists = |id| self.catalogue.contains_key(&id);
        let mut shard = Shard::restore_some(&snapshot.parts, &self.frame, &exists)?;
        let deleted = shard.queues().map(|(id, _)| id);
        let deleted: Vec<_> = deleted.filter(|id| !self.catalogue.contains_key(id)).collect();
        for id in deleted {
            shard.remove(id);
        }
        for (id, settings) in &self.catalogue {
            shard.add(*id, settings);
        }
        snapshot.since.iter().for_each(|step| step.apply(&mut shard, &self.frame));
        snapshot.changes.iter().for_each(|(id, of)| shard.change_timetable(*id, of.clone()));
        snapshot.newer.iter().for_each(|queue| shard.note_newer(*queue));
        self.shard = shard;
        self.restored = true;
        Ok(())
    }

    /// Whether this record makes a snapshot whole.
    fn is_completed_by(&self, entry: &Entry) -> bool {
        let (Entry::SnapshotEnd { parts }, Some(snapshot)) = (entry, &self.snapshot) else {
            return false;
        };
        snapshot.want == *parts && u32::try_from(snapshot.parts.len()) == Ok(*parts)
    }

    /// A whole snapshot was taken. Of a log that does not begin at its first offset, nothing is known without one.
    #[must_use]
    pub const fn restored(&self) -> bool {
        self.restored
    }

    /// All records were taken. What became ready while nobody looked is ready.
    #[must_use]
    pub fn finish(mut self) -> Shard {
        let now = self.frame.now_ms;
        for id in self.catalogue.keys() {
            if let Some(mut queue) = self.shard.queue_mut(*id) {
                queue.wake(now, usize::MAX);
            }
        }
        self.shard
    }
}
