//! The bands of which an earlier version has left messages in the shard's log. `reclaim::mover` moves them to their queues' logs.

use super::lane_log::SharedUnmoved;
use super::{Shard, Sink};
use crate::api::{Band, QueueId};
use crate::event::{Entry, YoungEntry};
use plimsoll::Offset;
use std::collections::BTreeMap;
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
    /// The shard's log does not say yet that none is left.
    pub(crate) is_used: bool,
}

impl Unmoved {
    pub(crate) fn add(&mut self, id: LaneId, unmoved: &SharedUnmoved) {
        if !unmoved.lock().is_empty() {
            let source = Source { unmoved: unmoved.clone(), is_wanted: false, retry_at: None };
            self.bands.entry(id).or_insert(source);
        }
    }

    /// Whether a publish must wait for this band's messages to be moved. That is then tried at once.
    pub(crate) fn holds_up(&mut self, id: LaneId) -> bool {
        let Some(band) = self.bands.get_mut(&id) else { return false };
        (band.is_wanted, band.retry_at) = (true, band.retry_at.and(Some(Duration::ZERO)));
        true
    }

    pub(crate) fn forget_if_moved(&mut self, id: LaneId) {
        if self.bands.get(&id).is_some_and(|band| band.unmoved.lock().is_empty()) {
            self.bands.remove(&id);
        }
    }

    pub(crate) fn remove_queue(&mut self, queue: QueueId) {
        self.bands.extract_if(Band::of_queue(queue), |_, _| true).for_each(drop);
    }

    /// The shard's log must be kept from this offset on.
    pub(crate) fn oldest(&self) -> Option<Offset> {
        self.bands.values().filter_map(|band| band.unmoved.lock().oldest()).min()
    }
}

impl<D: Sink> Shard<D> {
    /// Writes from where on the shard's log is needed, so that a start notices missing files. The entry names itself if nothing is.
    pub(crate) fn note_oldest(&mut self) {
        let oldest = self.unmoved.oldest().unwrap_or(self.journal.end());
        self.journal.push(&Entry::Young(YoungEntry::Oldest(oldest)), None);
    }
}
