//! Entries about *young* messages: those that an earlier version has left in their shard's log.

use super::Place;
use super::wire::{self, BadEvent, Reader};
use crate::api::{Band, QueueId, Seq};
use plimsoll::{Offset, Record};

/// These have layout 2, so that no older version starts: it would lose the messages.
pub(super) const OLDEST: u8 = 0x20;
const PUBLISH: u8 = 0x21;
pub(super) const STUBS: u8 = 0x22;

/// The most stubs of one entry.
const STUBS_MAX: u32 = 4_096;

/// See the top of the module. These entries change no state, and no snapshot stands for them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum YoungEntry {
    /// No entry before this offset of the shard's log holds a young message.
    Oldest(Offset),
    /// A message.
    Publish {
        /// Its queue.
        queue: QueueId,
        /// Its band.
        band: Band,
        /// Its record, as the band's log will have it.
        record: Record,
    },
    /// Consecutive messages that are finished, and whose stubs their band's log has not taken.
    Stubs {
        /// Their queue.
        queue: QueueId,
        /// The place of the first.
        first: Place,
        /// When the last was published, in Unix milliseconds.
        millis: u64,
        /// How many: 1 to 4,096.
        count: u32,
        /// The number of the last.
        seq: Seq,
        /// All bytes published to the band, up to and including the last.
        total: u64,
    },
}

fn put_front(out: &mut Vec<u8>, kind: u8, queue: QueueId, place: Place, millis: u64) {
    out.push(kind);
    wire::put_number(out, queue.0);
    place.band.put(out);
    wire::put_number(out, place.offset.0);
    wire::put_number(out, millis);
}

impl YoungEntry {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Oldest(offset) => {
                out.push(OLDEST);
                wire::put_number(out, offset.0);
            }
            Self::Publish { queue, band, record: Record { offset, millis, headers, payload } } => {
                let place = Place { band: *band, offset: *offset };
                put_front(out, PUBLISH, *queue, place, *millis);
                wire::put_count(out, headers.len());
                out.extend(headers.iter().chain(payload));
            }
            Self::Stubs { queue, first, millis, count, seq, total } => {
                put_front(out, STUBS, *queue, *first, *millis);
                for number in [u64::from(*count), seq.0, *total] {
                    wire::put_number(out, number);
                }
            }
        }
    }

    pub(super) fn decode(kind: u8, from: &mut Reader<'_>) -> Result<Self, BadEvent> {
        if kind == OLDEST {
            return Ok(Self::Oldest(Offset(from.number()?)));
        }
        let queue = QueueId(from.number()?);
        let band =
            Band::of_number(from.number()?).ok_or_else(|| from.bad("there is no such band"))?;
        let (offset, millis) = (Offset(from.number()?), from.number()?);
        if offset.0 > u64::MAX / 2 {
            return Err(from.bad("the offset is too large"));
        }
        let count = from.small()?;
        if kind == PUBLISH {
            let headers = from.take(count as usize)?.to_vec();
            let payload = from.take(from.left())?.to_vec();
            return Ok(Self::Publish {
                queue,
                band,
                record: Record { offset, millis, headers, payload },
            });
        }
        if !(1..=STUBS_MAX).contains(&count) {
            return Err(from.bad("the number of stubs is out of range"));
        }
        let (seq, total) = (Seq(from.number()?), from.number()?);
        Ok(Self::Stubs { queue, first: Place { band, offset }, millis, count, seq, total })
    }
}
