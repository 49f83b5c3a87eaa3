use super::*;
use crate::api::{Band, QueueId};
use crate::event::{Entry, Place, YoungEntry};
use plimsoll::Record;

const QUEUE: QueueId = QueueId(300);

fn publish(offset: u64) -> Entry {
    let (headers, payload) = (vec![0xab], b"hi".to_vec());
    let record = Record { offset: Offset(offset), millis: 1_700_000_000_000, headers, payload };
    Entry::Young(YoungEntry::Publish { queue: QUEUE, band: Band::DEFAULT, record })
}

fn stubs(offset: u64, count: u32) -> Entry {
    let (first, millis) =
        (Place { band: Band::DEFAULT, offset: Offset(offset) }, 1_700_000_000_000);
    Entry::Young(YoungEntry::Stubs { queue: QUEUE, first, millis, count, seq: Seq(9), total: 70 })
}

fn oldest(at: u64) -> Entry {
    Entry::Young(YoungEntry::Oldest(Offset(at)))
}

/// Each young offset with that of its entry; none for a stub.
fn found(log: &[(u64, Entry)], moved_to: Option<u64>, taken_to: u64) -> Vec<(u64, Option<u64>)> {
    let mut replay = YoungReplay::default();
    log.iter().for_each(|(at, entry)| replay.take(Offset(*at), entry));
    let young = replay.finish(QUEUE, Band::DEFAULT, moved_to.map(Offset), Offset(taken_to));
    let entry = |slot: &Slot| (!slot.is_stub()).then_some(slot.at.0);
    (young.first.0..).zip(young.slots.iter().map(entry)).collect()
}

#[test]
fn entries_are_as_documented() {
    for entry in [publish(1_000), stubs(1_000, 3), oldest(1_000)] {
        let mut bytes = Vec::new();
        entry.encode(&mut bytes);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(include_str!("../../../FORMAT.md").contains(&format!("`{hex}`")), "{hex}");
        assert_eq!(Entry::decode(&bytes), Ok(entry));
    }
}

#[test]
fn what_the_queues_log_holds_is_not_young() {
    let log = [(0, publish(0)), (1, publish(1)), (2, publish(7)), (3, publish(8))];
    assert_eq!(found(&log, Some(8), 0), [(8, Some(3))]);
    assert_eq!(found(&log, Some(20), 0), []);
    assert_eq!(found(&log, None, 0), [(7, Some(2)), (8, Some(3))], "2 to 6 went to its own log");
}

#[test]
fn the_later_entry_of_a_message_counts() {
    let log = [(0, publish(2)), (1, publish(3)), (2, stubs(0, 2)), (3, publish(2)), (4, oldest(1))];
    assert_eq!(found(&log, Some(0), 2), [(0, None), (1, None), (2, Some(3)), (3, Some(1))]);
}

#[test]
fn only_a_repair_excuses_a_hole() {
    assert_eq!(found(&[(0, publish(1)), (1, publish(3))], Some(0), 5), [(3, Some(1))]);
    let repaired = found(&[(0, publish(1)), (9, publish(3))], Some(0), 5);
    assert_eq!(repaired, [(0, None), (1, Some(0)), (2, None), (3, Some(9)), (4, None)]);
}
