//! The bands that have messages in the shard's log. Publishes add to them, and `reclaim::mover` moves them to their queues' logs.

use super::lane_log::SharedUnmoved;
use super::{Shard, Sink};
use crate::api::{Band, QueueId};
use crate::event::{Entry, YoungEntry};
use plimsoll::{Level, Offset};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

pub(crate) type LaneId = (QueueId, Band);

/// A band with unmoved messages.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) unmoved: SharedUnmoved,
    /// A publish waits until all of them are moved.
    pub(crate) is_wanted: bool,
    /// When to try again, if the last move failed.
    pub(crate) retry_at: Option<Duration>,
}

#[derive(Debug, Default)]
pub(crate) struct Unmoved {
    /// Also those of queues that are not served: their messages must stay.
    pub(crate) bands: BTreeMap<LaneId, Source>,
    /// The band with the oldest entry, when that was last looked for. New entries are newer than all others.
    oldest: Option<(Offset, LaneId)>,
    /// The shard's log has held messages.
    is_used: bool,
    /// Something may be due.
    pub(crate) must_look: bool,
    /// While the wall clock is in this range no message is due for its age, and no band is wanted or has failed.
    pub(crate) quiet: Range<u64>,
    /// The shard's turn to write entries again, until they are durable.
    pub(crate) rewriting: Option<tokio::sync::OwnedSemaphorePermit>,
    /// The pressure, and whether moving lags, as the mover last saw them.
    pub(crate) level: Level,
    pub(crate) is_behind: bool,
}

impl Unmoved {
    pub(crate) fn new(is_used: bool) -> Self {
        Self { is_used, ..Self::default() }
    }

    pub(crate) const fn is_used(&self) -> bool {
        self.is_used
    }

    pub(crate) fn has_unmoved(&self, id: LaneId) -> bool {
        self.bands.contains_key(&id)
    }

    /// Whether more messages of this band may go to the shard's log. Under pressure none do: a move needs their space a second time.
    pub(crate) fn keeps_up_with(&self, id: LaneId) -> bool {
        let has_failed = self.bands.get(&id).is_some_and(|band| band.retry_at.is_some());
        self.level == Level::Ok && !self.is_behind && !has_failed
    }

    pub(crate) fn add(&mut self, id: LaneId, unmoved: &SharedUnmoved) {
        if !self.has_unmoved(id) && !unmoved.lock().is_empty() {
            self.bands
                .insert(id, Source { unmoved: unmoved.clone(), is_wanted: false, retry_at: None });
        }
    }

    /// A publish waits until this band has no unmoved messages.
    pub(crate) fn want(&mut self, id: LaneId) {
        if let Some(band) = self.bands.get_mut(&id) {
            (band.is_wanted, self.must_look, self.quiet) = (true, true, 0..0);
        }
    }

    /// The band's log was opened, and may hold all that seemed unmoved.
    pub(crate) fn forget_if_moved(&mut self, id: LaneId) {
        if self.bands.get(&id).is_some_and(|band| band.unmoved.lock().is_empty()) {
            self.bands.remove(&id);
        }
    }

    pub(crate) fn remove_queue(&mut self, queue: QueueId) {
        self.bands.extract_if(Band::of_queue(queue), |_, _| true).for_each(drop);
    }

    /// The shard's log has failed: other shards must not wait for it.
    pub(crate) fn give_up_turn(&mut self) {
        self.rewriting = None;
    }

    /// Time has passed, or the broker is stopping.
    pub(crate) const fn look_again(&mut self) {
        self.must_look = true;
    }

    /// The shard's log must be kept from this offset on.
    pub(crate) fn oldest(&mut self) -> Option<Offset> {
        let oldest = |(id, band): (&LaneId, &Source)| Some((band.unmoved.lock().oldest()?, *id));
        if self
            .oldest
            .is_none_or(|(at, id)| self.bands.get_key_value(&id).and_then(oldest) != Some((at, id)))
        {
            self.oldest = self.bands.iter().filter_map(oldest).min();
        }
        self.oldest.map(|(at, _)| at)
    }
}

impl<D: Sink> Shard<D> {
    /// Marks the shard's log as one with messages, unless it is.
    pub(crate) fn begin_sharing(&mut self) {
        if !self.unmoved.is_used {
            self.note_oldest();
        }
    }

    /// Writes from where on the shard's log is needed, so that a start notices missing files.
    pub(crate) fn note_oldest(&mut self) {
        self.unmoved.is_used = true;
        let oldest = self.unmoved.oldest().unwrap_or(self.journal.next());
        self.journal.push(&Entry::Young(YoungEntry::Oldest(oldest)), None);
    }
}
