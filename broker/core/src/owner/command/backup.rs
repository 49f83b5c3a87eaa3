//! The steps by which a queue is saved and restored.

use super::ReplyTo;
use crate::api::{Band, Fault, StoredMessage};
use crate::backup::{self, Count, Progress};
use crate::outcome::Entry;
use crate::state::Unfinished;
use plimsoll::Offset;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Debug)]
pub(crate) enum BackupStep {
    /// Copies the queue's state, and frees nothing that it names or that comes later. Answered when that state is durable.
    Pin(ReplyTo<Arc<Pin>>),
    /// Notes where the queue's logs end.
    Cut(Arc<Pin>, ReplyTo<Cut>),
    /// Stores a part of the backup with this name. Answered with `false` while its log cannot take it yet.
    Restore(String, Box<Batch>, ReplyTo<bool>),
}

impl BackupStep {
    pub(in crate::owner) fn refuse(self, fault: Fault) {
        match self {
            Self::Pin(answer) => drop(answer.send(Err(fault))),
            Self::Cut(_, answer) => drop(answer.send(Err(fault))),
            Self::Restore(.., answer) => drop(answer.send(Err(fault))),
        }
    }
}

/// Keeps a queue's records for a backup, until it is dropped.
#[derive(Debug)]
pub(crate) struct Pin {
    pub(in crate::owner) unfinished: Unfinished,
    /// When it was made, Unix milliseconds.
    pub(in crate::owner) at_ms: u64,
    /// Traces too.
    pub(in crate::owner) results: Vec<Entry>,
    pub(in crate::owner) record: backup::Queue,
    /// From where on each band is kept, by its number, and the side log.
    pub(in crate::owner) floors: [AtomicU64; 3 * Band::COUNT],
    pub(in crate::owner) side_floor: Offset,
    /// The owner sets it while it could free space, but for this.
    pub(crate) keeps_space: AtomicBool,
}

impl Pin {
    pub(in crate::owner) fn floor(&self, band: Band) -> Offset {
        Offset(self.floors[usize::from(band.get())].load(Ordering::Acquire))
    }

    /// What is before `to` has been read.
    pub(in crate::owner) fn advance(&self, band: Band, to: Offset) {
        self.floors[usize::from(band.get())].fetch_max(to.0, Ordering::Release);
        self.keeps_space.store(false, Ordering::Relaxed);
    }

    pub(in crate::owner) fn note_kept_space(&self) {
        self.keeps_space.store(true, Ordering::Relaxed);
    }
}

/// A queue as it goes into a backup.
#[derive(Debug)]
pub(crate) struct Cut {
    pub(crate) record: backup::Queue,
    pub(crate) rest: Box<dyn Records>,
    /// Of the records so far.
    pub(crate) count: Count,
    /// Why some of its messages are missing.
    pub(crate) damage: Option<String>,
}

/// The messages and results of a queue.
pub(crate) trait Records: fmt::Debug + Send {
    /// Appends some of them, and says whether more follow. Blocks.
    fn read(
        &mut self,
        out: &mut Vec<u8>,
        count: &mut Count,
        damage: &mut Option<String>,
    ) -> Result<bool, Fault>;
}

/// Records of one queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batch {
    pub(crate) queue: Option<backup::Queue>,
    /// How many messages of their band come before these.
    pub(crate) first: u64,
    pub(crate) messages: Vec<(StoredMessage, Progress)>,
    pub(crate) results: Vec<Entry>,
    pub(crate) schedules: Vec<backup::Scheduled>,
}
