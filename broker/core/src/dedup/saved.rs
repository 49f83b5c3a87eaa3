//! A record of the dedup log that only a cluster writes: up to where the keys of queues' logs are in the dedup log.

use super::RECORD_MAX;
use crate::api::{Band, QueueId};
use crate::wire::Bytes;
use plimsoll::Offset;

/// Its first byte. It is no version of a record of entries.
const KIND: u8 = 0x80;
/// At most.
const ITEM_LEN: usize = 8 + 2 + 8;

/// A log, and the offset before which its keys are saved.
pub(crate) type Saved = ((QueueId, Band), Offset);

pub(crate) fn encode(all: &[Saved]) -> impl Iterator<Item = Vec<u8>> {
    all.chunks((RECORD_MAX - 1) / ITEM_LEN).map(|some| {
        let mut out = vec![KIND];
        for ((queue, band), before) in some {
            out.extend(queue.0.to_le_bytes());
            band.put(&mut out);
            out.extend(before.0.to_le_bytes());
        }
        out
    })
}

/// None if it is another record.
pub(crate) fn decode(payload: &[u8]) -> Option<Vec<Saved>> {
    let (mut rest, mut all) = (Bytes(payload.strip_prefix(&[KIND])?), Vec::new());
    while !rest.is_empty() {
        all.push(((QueueId(rest.u64()?), Band::read(&mut rest).ok()?), Offset(rest.u64()?)));
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_list_is_read_as_it_was_written(count in 0..5_000_u64, rest: Vec<u8>) {
            let all = Vec::from_iter((0..count).map(|nth| ((QueueId(nth), Band::DEFAULT), Offset(!nth))));
            let records = Vec::from_iter(encode(&all));
            prop_assert!(records.iter().all(|record| record.len() <= RECORD_MAX));
            prop_assert_eq!(Vec::from_iter(records.iter().flat_map(|of| decode(of).unwrap())), all);
            let any = [&[KIND], &rest[..]].concat();
            prop_assert!(decode(&any).is_none_or(|read| encode(&read).flat_map(|record| record.into_iter().skip(1)).eq(rest)));
        }
    }
}
