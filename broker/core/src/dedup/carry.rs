//! Entries in a shard's dedup log: those whose message's record is freed before their time.

use super::DedupEntry;
use crate::api::{Band, QueueId, Seq};
use crate::event::{Place, Stamp};
use crate::wire::Bytes;
use plimsoll::Offset;

/// The first byte of a record of entries.
pub const VERSION: u8 = 1;
/// The most bytes of a record of entries. It must fit into the storage's smallest file, which has 64 KiB: while nothing is
/// free there are no others, and what must be carried first keeps its messages' files.
pub const RECORD_MAX: usize = 32 << 10;

/// Version and stamp.
const HEAD_LEN: usize = 1 + 24;
pub(crate) const ENTRY_LEN: usize = 16 + 8 + 8 + 8 + 4 + 1 + 8 + 8;
/// The lane of a high priority takes one byte more.
const ENTRIES_MAX: usize = (RECORD_MAX - HEAD_LEN) / (ENTRY_LEN + 1);

/// An entry on its way to the dedup log, or from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CarriedEntry {
    /// The keyed hash of queue and idempotency key.
    pub id: u128,
    /// The queue.
    pub queue: QueueId,
    /// What was published.
    pub mark: DedupEntry,
    /// How old it was at the stamp of its record, in milliseconds.
    pub age_ms: u64,
}

/// A record of entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CarriedEntries {
    /// When the ages were taken.
    pub at: Stamp,
    /// The entries.
    pub marks: Vec<CarriedEntry>,
}

/// Bytes that are not a record of entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadEntries {
    /// Written by another version of the format.
    #[error("version {0} is not known to this program")]
    Version(u8),
    /// It ends too early, or has something behind its last entry.
    #[error("the length is not that of a record of dedup entries")]
    Length,
    /// There is no such band.
    #[error("there is no band {0}")]
    Band(u8),
}

/// The payloads of the records that hold these entries, each at most [`RECORD_MAX`] bytes; `at` is when
/// [`DedupIndex::carry`](super::DedupIndex::carry) gave them.
#[must_use]
pub fn encode(at: &Stamp, marks: &[CarriedEntry]) -> Vec<Vec<u8>> {
    records(at, marks).collect()
}

/// The same one by one.
pub(crate) fn records(at: &Stamp, marks: &[CarriedEntry]) -> impl Iterator<Item = Vec<u8>> {
    marks.chunks(ENTRIES_MAX).map(|marks| encode_one(at, marks))
}

fn encode_one(at: &Stamp, marks: &[CarriedEntry]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD_LEN + marks.len() * ENTRY_LEN);
    out.push(VERSION);
    for part in [at.boot, at.boot_ms, at.wall_ms] {
        out.extend(part.to_le_bytes());
    }
    for CarriedEntry { id, queue, mark, age_ms } in marks {
        out.extend(id.to_le_bytes());
        out.extend(queue.0.to_le_bytes());
        out.extend(mark.content.to_le_bytes());
        out.extend(mark.seq.0.to_le_bytes());
        out.extend(mark.bytes.to_le_bytes());
        mark.place.band.put(&mut out);
        out.extend(mark.place.offset.0.to_le_bytes());
        out.extend(age_ms.to_le_bytes());
    }
    out
}

/// Reads what [`encode`] wrote.
///
/// # Errors
/// [`BadEntries`], whatever the bytes.
pub fn decode(payload: &[u8]) -> Result<CarriedEntries, BadEntries> {
    let mut bytes = Bytes(payload);
    let version = bytes.u8().ok_or(BadEntries::Length)?;
    if version != VERSION {
        return Err(BadEntries::Version(version));
    }
    let at = stamp(&mut bytes).ok_or(BadEntries::Length)?;
    let mut marks = Vec::with_capacity(bytes.0.len() / ENTRY_LEN);
    while !bytes.is_empty() {
        marks.push(mark(&mut bytes).ok_or(BadEntries::Length)?.map_err(BadEntries::Band)?);
    }
    Ok(CarriedEntries { at, marks })
}

fn stamp(bytes: &mut Bytes<'_>) -> Option<Stamp> {
    Some(Stamp { boot: bytes.u64()?, boot_ms: bytes.u64()?, wall_ms: bytes.u64()? })
}

/// An entry, or the first byte of a band that is none.
fn mark(bytes: &mut Bytes<'_>) -> Option<Result<CarriedEntry, u8>> {
    let id = u128::from_le_bytes(bytes.array()?);
    let queue = QueueId(bytes.u64()?);
    let (content, seq, len) = (bytes.u64()?, Seq(bytes.u64()?), bytes.u32()?);
    let (band, offset, age_ms) = (Band::read(bytes), Offset(bytes.u64()?), bytes.u64()?);
    Some(band.map_err(Option::unwrap_or_default).map(|band| {
        let place = Place { band, offset };
        CarriedEntry { id, queue, mark: DedupEntry { content, seq, bytes: len, place }, age_ms }
    }))
}
