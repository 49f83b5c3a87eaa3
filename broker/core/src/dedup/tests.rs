//! What keys are answered, how entries end, how they are carried and come back, and what they cost.

mod cost;
mod life;
mod long;
mod model;
mod stored;

use super::*;

const KEY: [u8; 16] = *b"0123456789abcdef";
const WINDOW: u64 = 300_000;
const Q: QueueId = QueueId(1);

fn marks() -> DedupIndex {
    DedupIndex::new(KEY, 8 << 20, WINDOW)
}

fn at(offset: u64) -> DedupEntry {
    let place = Place { band: Band::DEFAULT, offset: Offset(offset) };
    DedupEntry { content: 7, seq: Seq(offset * 10), bytes: 100, place }
}

fn stored(offset: u64) -> Look {
    Look::Stored { seq: Seq(offset * 10), bytes: 100 }
}

/// The offsets of what would be carried.
fn offsets(marks: &[CarriedEntry]) -> Vec<u64> {
    marks.iter().map(|carried| carried.mark.place.offset.0).collect()
}

fn all(marks: &DedupIndex, now: u64) -> Vec<CarriedEntry> {
    marks.carry(Q, Band::DEFAULT, Offset(u64::MAX), now)
}

fn stamp(boot: u64, boot_ms: u64, wall_ms: u64) -> Stamp {
    Stamp { boot, boot_ms, wall_ms }
}

#[test]
fn a_queue_has_recent_keys_for_the_window_even_if_they_left_the_index() {
    let (queue, other) = (QueueId(1), QueueId(2));
    let place = Place { band: Band::DEFAULT, offset: Offset(0) };
    let mut index = DedupIndex::new([7; 16], 1 << 20, 1_000);
    index.stored(queue, "k", DedupEntry { content: 1, seq: Seq(1), bytes: 1, place }, 0);
    // Its message has died, and a second publish is refused.
    index.claim(queue, "k");
    index.release(queue, "k");
    index.expire(999);
    assert!(index.is_empty() && index.has_recent_keys(queue, 999));
    assert!(!index.has_recent_keys(queue, 1_000) && !index.has_recent_keys(other, 0));
}
