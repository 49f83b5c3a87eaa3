//! About how much memory the state takes, from counts alone. The sizes include half-empty tree nodes, and a snapshot's copy.

use super::pages::Change;
use super::snapshot::Load;
use super::{BandState, Frame, Queue, Shard};
use crate::api::{Band, NewMessage, QueueId, QueueSettings, Turn};
use crate::event::{DeliveredItem, End, Entry, Event};
use crate::share::StateBytes;
use std::collections::BTreeMap;

/// A message that is in flight, waits for a retry, or is dead.
pub(crate) const ENTRY: u64 = 320;
/// What a copy in the side log adds to that, a time for the retention, or an error from a page.
const DETAIL: u64 = 96;
/// A queue, and each of its logs.
pub(crate) const QUEUE: u64 = 8 << 10;
pub(crate) const LOG: u64 = 8 << 10;
/// The summary of a page of dead messages.
const PAGE: u64 = 512;
const DELAY: u64 = 24;
const UNIQUE_KEY: u64 = 112;
/// A shard's record of what was drawn from a throttle's bucket.
const BUCKET: u64 = 128;
/// A worker's declaration of throttles.
const SESSION: u64 = 512;

/// What scripts and long lists add to a queue. The catalogue, its snapshot, the registry and the shard each have a copy.
pub(crate) fn of_settings(settings: &QueueSettings) -> u64 {
    let filters = settings.throttles.iter().filter_map(|throttle| throttle.only.as_ref());
    let texts = filters.flat_map(|filter| &filter.is).chain(settings.fairness_weights.keys());
    let script = settings.on_enqueue.as_ref().map_or(0, |script| script.len());
    5 * (script + texts.map(|text| 64 + text.len()).sum::<usize>()) as u64
}

/// What a message takes before its first delivery.
pub(crate) fn of_backlog(settings: &QueueSettings, band: Band) -> u64 {
    DELAY * u64::from(band.turn() == Turn::Due)
        + UNIQUE_KEY * u64::from(!settings.unique_key.is_empty())
}

impl Queue {
    /// Without the queue itself and its first log.
    pub(crate) fn memory(&self) -> StateBytes {
        let index = &self.index;
        let entries = index.in_flight + self.retrying() + index.dead.len() as u64;
        let backlog = |(band, state): (&Band, &BandState)| {
            of_backlog(&self.settings, *band).saturating_mul(state.fresh())
        };
        let tracked = self.tracked.len() as u64;
        // A message that was only relocated has an entry too, but it has not failed.
        let others = ENTRY * tracked.saturating_sub(entries)
            + of_backlog(&self.settings, Band::DEFAULT) * tracked
            + DETAIL * (self.relocated.len() + self.seen.len() + self.pages.errors.len()) as u64
            + PAGE * self.pages.len() as u64
            + self.memory_for_held_keys(self.held_keys.len())
            + SESSION * self.sets().len() as u64
            + LOG * self.bands.len().saturating_sub(1) as u64
            + self.groups.as_ref().map_or(0, |groups| {
                8 * groups.snapshot_bytes() + self.memory_for_members(groups.open_members())
            });
        let queues = self.bands.iter().map(backlog).fold(others, u64::saturating_add);
        StateBytes { entries: ENTRY * entries, queues }
    }

    /// A group pays in advance, so that its members are never refused.
    pub(crate) fn memory_for_members(&self, count: usize) -> u64 {
        of_backlog(&self.settings, Band::DEFAULT.by(Turn::Due)) * count as u64
    }

    /// What a publish adds to the queue's memory, beside a group.
    pub(crate) fn memory_for(&self, message: &NewMessage) -> u64 {
        let band = message.band();
        let needs_log = !self.bands.is_empty() && !self.bands.contains_key(&band);
        of_backlog(&self.settings, band) + LOG * u64::from(needs_log)
    }

    /// Ready messages that have their entries already. Their delivery takes no more memory.
    pub(crate) fn ready_entries(&self) -> u64 {
        self.index.redeliveries.len() as u64
    }
}

impl Shard {
    pub(crate) fn entry_memory(&self) -> u64 {
        self.queues.values().map(|queue| ENTRY * queue.tracked.len() as u64).sum()
    }

    /// What [`Queue::memory`] leaves out.
    pub(crate) fn own_memory(&self) -> u64 {
        (QUEUE + LOG) * self.queues.len() as u64
            + BUCKET * self.history.len() as u64
            + size_of_val(&*self.erasures) as u64
    }

    pub(crate) fn schedule_memory(&self, queue: QueueId) -> u64 {
        self.timetable(queue).map_or(0, |timetable| 4 * timetable.bytes as u64)
    }
}

/// Counts the entries that a replay would make, without making them. It takes an event log from its last whole snapshot on.
pub(crate) struct Forecast<'a> {
    exists: &'a dyn Fn(QueueId) -> bool,
    /// Until the first snapshot has ended.
    snapshot: Option<(Load<'a>, Shard)>,
    snapshot_bytes: u64,
    entries: BTreeMap<QueueId, u64>,
    sum: u64,
    peak: u64,
}

impl<'a> Forecast<'a> {
    pub(crate) fn new(frame: &'a Frame, exists: &'a dyn Fn(QueueId) -> bool) -> Self {
        let snapshot = Some((Load::new(frame, &|_| false), Shard::new()));
        Self { exists, snapshot, snapshot_bytes: 0, entries: BTreeMap::new(), sum: 0, peak: 0 }
    }

    pub(crate) fn take(&mut self, entry: &Entry) {
        match (entry, &mut self.snapshot) {
            (Entry::SnapshotPart(part), Some((load, shard))) => {
                self.snapshot_bytes += part.len() as u64;
                // The replay reports what cannot be read.
                let _ = load.take(shard, part);
            }
            (Entry::SnapshotEnd { .. }, snapshot) => {
                for (queue, count) in snapshot.take().into_iter().flat_map(|(load, _)| load.skipped)
                {
                    self.change(queue, (count, 0));
                }
            }
            (Entry::Event(event), _) => self.change(event.queue(), made_and_ended(event)),
            (Entry::Newer { kind, queue, rest }, _) => match Change::decode(*kind, rest) {
                Some(Change::Stored(_, rows)) => self.change(*queue, (0, rows.len())),
                Some(Change::Recalled(_, rows)) => self.change(*queue, (rows.len(), 0)),
                _ => {}
            },
            _ => {}
        }
    }

    fn change(&mut self, queue: QueueId, (made, ended): (usize, usize)) {
        if (self.exists)(queue) {
            let count = self.entries.entry(queue).or_default();
            let new = (*count + made as u64).saturating_sub(ended as u64);
            self.sum = self.sum - std::mem::replace(count, new) + new;
            self.peak = self.peak.max(self.sum);
        }
    }

    /// The most that the replay takes at any time.
    pub(crate) const fn bytes(&self) -> u64 {
        ENTRY * self.peak + self.snapshot_bytes
    }
}

/// In doubt it counts too few entries: a broker that could start must not refuse to.
fn made_and_ended(event: &Event) -> (usize, usize) {
    let with_attempt = |items: &[DeliveredItem], attempt| {
        items.iter().filter(|item| item.id.attempt == attempt).count()
    };
    match event {
        Event::Delivered { items, .. } => (with_attempt(items, 1), 0),
        Event::Removed { keep: true, items, .. } => (with_attempt(items, 0), 0),
        Event::Removed { items, .. } | Event::Withdrawn { items, .. } => (0, items.len()),
        Event::Ended { end: End::Acked | End::Undone, items, .. } => (0, items.len()),
        Event::Moved { items, .. } => (0, items.len()),
        Event::Purged { .. } => (0, usize::MAX),
        _ => (0, 0),
    }
}
