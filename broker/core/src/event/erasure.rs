//! Deleted messages whose results or stack traces are still in a log.
//!
//! Those logs cannot be written on a full disk, so the shard's event log says which of their records count no more.

use super::PART_MAX;
use super::wire::{self, BadEvent, Reader};
use crate::api::{QueueId, Seq};
use plimsoll::Offset;
use std::ops::RangeInclusive;

/// The most bytes that one takes in an entry.
const ENCODED_MAX: usize = 31;

/// See the top of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Erasure {
    pub(crate) queue: QueueId,
    pub(crate) ids: RangeInclusive<Seq>,
    /// Else it is about the log of results.
    pub(crate) is_of_traces: bool,
    /// It is needed until that log begins at this offset.
    pub(crate) until: Offset,
}

impl Erasure {
    /// The kind of its entry, and of its item in a snapshot.
    pub(crate) const KIND: u64 = 0x0f;
    /// Stands for `until` while a new leader reads the log.
    pub(crate) const UNTIL_UNKNOWN: Offset = Offset(u64::MAX);

    /// The bodies of entries or items, each with its queue.
    pub(crate) fn encode(all: &[Self]) -> impl Iterator<Item = (QueueId, Vec<u8>)> {
        let by_queue = all.chunk_by(|one, next| one.queue == next.queue);
        by_queue.flat_map(|own| own.chunks(PART_MAX / 2 / ENCODED_MAX)).map(|some| {
            let mut body = Vec::new();
            wire::put_list(&mut body, some, |out, erasure| {
                let (first, last) = (erasure.ids.start().0, erasure.ids.end().0);
                out.push(erasure.is_of_traces.into());
                wire::put_number(out, first);
                wire::put_number(out, last - first);
                wire::put_number(out, erasure.until.0);
            });
            (some[0].queue, body)
        })
    }

    pub(crate) fn decode(queue: QueueId, body: &[u8]) -> Result<Vec<Self>, BadEvent> {
        let mut from = Reader::new(body);
        let all = from.list(4, |from| {
            let (is_of_traces, first) = (from.flag()?, from.number()?);
            let ids = Seq(first)..=Seq(first.saturating_add(from.number()?));
            Ok(Self { queue, ids, is_of_traces, until: Offset(from.number()?) })
        })?;
        from.end().map(|()| all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_format() {
        let (queue, ids) = (QueueId(3), Seq(5)..=Seq(7));
        let all = [Erasure { queue, ids, is_of_traces: true, until: Offset(9) }];
        assert_eq!(Vec::from_iter(Erasure::encode(&all)), [(queue, vec![1, 1, 5, 2, 9])]);
        assert_eq!(Erasure::decode(queue, &[1, 1, 5, 2, 9]).unwrap(), all);
        assert!(Erasure::decode(queue, &[1, 1, 5, 2, 9, 0]).is_err());
    }
}
