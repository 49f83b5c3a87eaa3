//! What one record of an event log is: an event, a piece of a snapshot, or a young message.

use super::Event;
use super::codec::{self, MORE, SNAPSHOT_BEGIN, SNAPSHOT_END, SNAPSHOT_PART};
use super::wire::{self, BadEvent, Reader};
use super::young::{self, YoungEntry};
use crate::api::QueueId;

/// The most bytes of one part of a snapshot. It must fit into the storage's smallest file, which has 64 KiB: while nothing
/// is free there are no others, and without a snapshot no file of events is ever freed.
pub(crate) const PART_MAX: usize = 32 << 10;

/// One record of an event log.
///
/// A snapshot is a begin, its parts in order and an end. It holds the state as it was at its begin; events may stand between
/// its pieces and are not in it. Without its end, or with another number of parts than both say, it counts for nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// An event.
    Event(Event),
    /// A snapshot begins; one that has no end yet is void.
    SnapshotBegin {
        /// How many parts follow.
        parts: u32,
    },
    /// A part, at most [`PART_MAX`] bytes.
    SnapshotPart(Vec<u8>),
    /// It is whole.
    SnapshotEnd {
        /// How many parts it has.
        parts: u32,
    },
    /// A message that is not in its queue's log yet, or a note about such messages.
    Young(YoungEntry),
    /// An event of a kind that only a later version knows. What it did to its queue is not known, so nothing may be done there.
    Newer {
        /// Its kind.
        kind: u64,
        /// The queue.
        queue: QueueId,
        /// What else it says.
        rest: Vec<u8>,
    },
}

impl Entry {
    /// The records of a whole snapshot, from its parts.
    #[must_use]
    pub fn snapshot(parts: Vec<Vec<u8>>) -> Vec<Self> {
        let count = u32::try_from(parts.len()).unwrap_or(u32::MAX);
        let mut entries = vec![Self::SnapshotBegin { parts: count }];
        entries.extend(parts.into_iter().map(Self::SnapshotPart));
        entries.push(Self::SnapshotEnd { parts: count });
        entries
    }

    /// The record's bytes. A snapshot's part keeps its memory, because a copy of all parts would take as much again.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if let Self::SnapshotPart(mut part) = self {
            part.insert(0, SNAPSHOT_PART);
            return part;
        }
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes
    }

    /// Appends the record's bytes to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Event(event) => codec::encode(event, out),
            Self::SnapshotBegin { parts } => {
                out.push(SNAPSHOT_BEGIN);
                wire::put_number(out, u64::from(*parts));
            }
            Self::SnapshotPart(part) => {
                debug_assert!(part.len() <= PART_MAX, "a part that cannot be read again");
                out.push(SNAPSHOT_PART);
                out.extend_from_slice(part);
            }
            Self::SnapshotEnd { parts } => {
                out.push(SNAPSHOT_END);
                wire::put_number(out, u64::from(*parts));
            }
            Self::Young(entry) => entry.encode(out),
            Self::Newer { kind, queue, rest } => {
                out.push(MORE);
                wire::put_number(out, *kind);
                wire::put_number(out, queue.0);
                out.extend_from_slice(rest);
            }
        }
    }

    /// Reads a record's bytes.
    ///
    /// # Errors
    /// [`BadEvent`] for all that [`Entry::encode`] does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadEvent> {
        let mut from = Reader::new(bytes);
        let entry = match from.byte()? {
            SNAPSHOT_BEGIN => Self::SnapshotBegin { parts: from.small()? },
            SNAPSHOT_END => Self::SnapshotEnd { parts: from.small()? },
            SNAPSHOT_PART => {
                if from.left() > PART_MAX {
                    return Err(from.bad("a part is too long"));
                }
                Self::SnapshotPart(from.take(from.left())?.to_vec())
            }
            kind @ young::OLDEST..=young::STUBS => {
                Self::Young(YoungEntry::decode(kind, &mut from)?)
            }
            MORE => match from.number()? {
                kind if codec::is_known(kind) => return codec::decode(bytes).map(Self::Event),
                kind => {
                    let queue = QueueId(from.number()?);
                    Self::Newer { kind, queue, rest: from.take(from.left())?.to_vec() }
                }
            },
            _ => return codec::decode(bytes).map(Self::Event),
        };
        from.end()?;
        Ok(entry)
    }
}
