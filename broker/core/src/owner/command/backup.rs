//! What is handed on while a queue is saved or restored.

use crate::api::{Band, Fault, QueueId, StoredMessage};
use crate::backup::{self, Count, Progress, Record};
use crate::logs::Store;
use crate::outcome::Entry;
use crate::state::Unfinished;
use crate::state::pages::Summary;
use crate::tree::CollectTree;
use parking_lot::Mutex;
use plimsoll::Offset;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The pins of one backup. Every node has them, so that they hold for whichever leads next.
pub(crate) type Pins = Mutex<BTreeMap<QueueId, Arc<Pin>>>;

/// Keeps a queue's records for a backup, until it is dropped. A new one keeps all.
#[derive(Debug, Default)]
pub(crate) struct Pin {
    /// From where on these bands are kept, and all others.
    floors: Mutex<(BTreeMap<Band, u64>, u64)>,
    side_floor: AtomicU64,
    /// The owner sets it while it could free space, but for this.
    pub(crate) keeps_space: AtomicBool,
}

impl Pin {
    pub(in crate::owner) fn floor(&self, band: Band) -> Offset {
        let (floors, others) = &*self.floors.lock();
        Offset(*floors.get(&band).unwrap_or(others))
    }

    pub(in crate::owner) fn side_floor(&self) -> Offset {
        Offset(self.side_floor.load(Ordering::Acquire))
    }

    /// Lets go of what a reader at this bookmark does not need.
    pub(crate) fn advance(&self, cut: &Cut, at: &Bookmark) {
        let (floors, others) = &mut *self.floors.lock();
        let left = cut
            .left(at)
            .map(|(band, range)| (band, range.start.max(*floors.get(&band).unwrap_or(others))));
        *floors = left.collect_tree();
        // Until the cut has its ends, any band may get messages.
        if cut.bands.iter().all(|(_, range)| range.end < u64::MAX) {
            *others = u64::MAX;
        }
        self.side_floor.store(cut.side_floor, Ordering::Release);
        self.keeps_space.store(false, Ordering::Relaxed);
    }

    pub(in crate::owner) fn note_kept_space(&self) {
        self.keeps_space.store(true, Ordering::Relaxed);
    }
}

/// A queue as it goes into a backup. With the logs of any replica it gives the same records.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cut {
    pub(crate) record: backup::Queue,
    pub(in crate::owner) unfinished: Unfinished,
    /// Its older dead messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::owner) pages: Vec<Summary>,
    /// When it was pinned, Unix milliseconds.
    pub(in crate::owner) at_ms: u64,
    pub(in crate::owner) schedules: Vec<Record>,
    /// The offsets that it needs of each band's log, in the order of the file.
    pub(in crate::owner) bands: Vec<(Band, Range<u64>)>,
    pub(in crate::owner) side_floor: u64,
    /// With their payloads. Traces too.
    pub(in crate::owner) results: Vec<(Record, Option<Arc<str>>)>,
    /// Why some of its messages are missing.
    pub(crate) damage: Option<String>,
}

impl Cut {
    /// What is still needed of its bands.
    pub(in crate::owner) fn left(&self, at: &Bookmark) -> impl Iterator<Item = (Band, Range<u64>)> {
        let (rest, mut position) = (self.bands.iter().skip(at.bands), at.position);
        rest.map(move |(band, of)| (*band, of.start.max(std::mem::take(&mut position))..of.end))
    }

    /// Whether its own record is all that it has.
    pub(crate) fn is_empty(&self) -> bool {
        self.bands.iter().all(|(_, range)| range.is_empty())
            && self.record.settings.subscription.is_none()
            && self.unfinished.known.is_empty()
            && self.pages.is_empty()
            && self.schedules.is_empty()
            && self.results.is_empty()
    }
}

/// How much of a cut has been read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Bookmark {
    pub(in crate::owner) schedules: usize,
    pub(in crate::owner) bands: usize,
    /// In the next band.
    pub(in crate::owner) position: u64,
    /// The id in the last record of a subscription.
    #[serde(default)]
    pub(in crate::owner) last_id: u64,
    pub(in crate::owner) results: usize,
    pub(crate) count: Count,
    /// Why some of its messages are missing.
    pub(crate) damage: Option<String>,
    /// In how many further places.
    pub(crate) more_damage: u64,
    pub(crate) is_at_end: bool,
}

/// A cut on one node.
#[derive(Clone, Debug)]
pub(crate) struct Saved {
    pub(crate) cut: Arc<Cut>,
    pub(crate) logs: Option<Arc<dyn Records>>,
}

/// The logs of a queue, for one term of its leader.
pub(crate) trait Records: fmt::Debug + Send + Sync {
    /// Appends some records, and moves the bookmark. Blocks.
    fn read(&self, cut: &Cut, at: &mut Bookmark, out: &mut Vec<u8>) -> Result<(), Fault>;
    /// Whether a leader that knew of no pin has freed records after this bookmark.
    fn lacks(&self, cut: &Cut, at: &Bookmark) -> bool;
    fn store(&self) -> &Store;
}

/// Records of one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    pub(crate) queue: Option<backup::Queue>,
    /// How many messages of their band come before these.
    pub(crate) first: u64,
    pub(crate) messages: Vec<(StoredMessage, Progress)>,
    pub(crate) unfinished: Vec<backup::Unfinished>,
    pub(crate) results: Vec<Entry>,
    pub(crate) schedules: Vec<backup::Scheduled>,
    pub(crate) groups: Vec<crate::state::groups::Change>,
}
