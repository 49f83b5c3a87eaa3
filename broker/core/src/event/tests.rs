//! The bytes of events: as documented, and whatever comes from a disk.

use super::*;
use crate::event::wire::{Reader, put_number};
use proptest::collection::vec;
use proptest::prelude::*;

fn declared() -> ThrottleEvent {
    let throttle = r#"{"name":"t","key":["fairness_key",{"header":"h"},{"attribute":"a"}],"limits":[{"count":10,"per_ms":1000}]}"#;
    let throttles = vec![serde_json::from_str(throttle).unwrap()];
    ThrottleEvent::Declared("s".into(), ThrottleSet { throttles, lapse_ms: 60_000 })
}

fn drawn(boot: u64, at_us: u64, pending_since_us: u64, buckets: Vec<u64>) -> ThrottleEvent {
    let draws = vec![Draws { throttle: 2, keep_us: 1_000, buckets }];
    ThrottleEvent::Drawn { boot, at_us, pending_since_us, draws }
}

fn throttle_events() -> impl Strategy<Value = ThrottleEvent> {
    let hold = || (stamps(), any::<u32>()).prop_map(|(at, for_ms)| Hold { at, for_ms });
    let time = || prop_oneof![0..3_000u64, any::<u64>()];
    let bucket = BucketId { throttle: 2, hash: 1 };
    prop_oneof![
        Just(declared()),
        Just(ThrottleEvent::Declared("s".into(), ThrottleSet::default())),
        (0..2u64, time(), time(), vec(0..3u64, 0..4))
            .prop_map(|(boot, at, since, buckets)| drawn(boot, at, since, buckets)),
        any::<bool>().prop_map(ThrottleEvent::OutOfOrder),
        hold().prop_map(ThrottleEvent::QueueHeld),
        hold().prop_map(move |hold| ThrottleEvent::BucketHeld(bucket, hold)),
        vec(ids(), 0..9).prop_map(ThrottleEvent::Excused),
        vec(ids(), 0..9).prop_map(ThrottleEvent::NotRedriven),
        vec(ids(), 0..9).prop_map(ThrottleEvent::Cancelling),
        (time(), vec((time(), any::<u32>()), 0..9))
            .prop_map(move |(keep_us, steps)| ThrottleEvent::Counted { bucket, keep_us, steps }),
    ]
}

fn band(band: u8) -> Band {
    Band::stored(band.into()).unwrap()
}

fn id(band_: u8, offset: u64, seq: u64, attempt: u32) -> DeliveryId {
    let place = Place { band: band(band_), offset: Offset(offset) };
    DeliveryId { seq: Seq(seq), place, attempt }
}

const AT: Stamp =
    Stamp { boot: 0x1122_3344_5566_7788, boot_ms: 90_000, wall_ms: 1_700_000_000_000 };

fn bytes(entry: &Entry) -> Vec<u8> {
    let mut out = Vec::new();
    entry.encode(&mut out);
    out
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn golden() -> Vec<(Entry, &'static str)> {
    let queue = QueueId(300);
    let ids = vec![id(4, 1_000, 5_000, 1), id(4, 999, 4_990, 2)];
    let items = ids.iter().map(|id| DeliveredItem { id: *id, bytes: 200 }).collect();
    let consumer = Some(ConsumerName::new("w1").unwrap());
    let end = |end| {
        let at_ms = if matches!(end, End::Dead(_)) { AT.wall_ms } else { 0 };
        let error = (end == End::Dead(DeadReason::Rejected)).then(|| "bad".into());
        Event::Ended { queue, end, note: Note { at_ms, error }, items: ids.clone() }
    };
    vec![
        (
            Entry::Event(Event::Delivered {
                queue,
                at: AT,
                lease_ms: 30_000,
                consumer,
                next_seq: Seq(5_100),
                items,
            }),
            "11ac02887766554433221190bf0580d095ffbc31b0ea01027731ec270204d00f904e01c80104011302c801",
        ),
        (Entry::Event(end(End::Acked)), "12ac02000204d00f904e0104011302"),
        (Entry::Event(end(End::Nacked)), "12ac0201000204d00f904e0104011302"),
        (Entry::Event(end(End::Undone)), "12ac02020204d00f904e0104011302"),
        (
            Entry::Event(end(End::Dead(DeadReason::Rejected))),
            "12ac020480d095ffbc31036261640204d00f904e0104011302",
        ),
        (
            Entry::Event(end(End::Dead(DeadReason::Attempts))),
            "12ac020580d095ffbc31000204d00f904e0104011302",
        ),
        (
            Entry::Event(end(End::Dead(DeadReason::Unreadable))),
            "12ac020680d095ffbc31000204d00f904e0104011302",
        ),
        (
            Entry::Event(Event::Extended { queue, at: AT, lease_ms: 100, items: ids.clone() }),
            "13ac02887766554433221190bf0580d095ffbc31640204d00f904e0104011302",
        ),
        (
            Entry::Event(Event::Returned {
                queue,
                at: AT,
                error: Some("bad".into()),
                items: vec![(ids[0], 60_000), (ids[1], 0)],
            }),
            "16ac02887766554433221190bf0580d095ffbc31036261640204d00f904e01e0d4030401130200",
        ),
        (
            Entry::Event(Event::PutOff {
                queue,
                at: AT,
                next_seq: Seq(5_100),
                items: vec![
                    (DeliveredItem { id: id(14, 1_000, 5_000, 0), bytes: 200 }, 60_000),
                    (DeliveredItem { id: id(14, 999, 4_990, 0), bytes: 200 }, 0),
                ],
            }),
            "17ac02887766554433221190bf0580d095ffbc31ec27020ed00f904e00c801e0d4030e011300c80100",
        ),
        (
            Entry::Event(Event::Purged {
                queue,
                ends: vec![(band(9), Offset(7), 700), (band(4), Offset(1_001), 90_000)],
                next_seq: Seq(5_100),
                dead: true,
            }),
            "14ac02ec2701020907bc0504e90790bf05",
        ),
        (
            Entry::Event(Event::Removed {
                queue,
                at_ms: AT.wall_ms,
                reason: DeadReason::Dropped,
                keep: true,
                next_seq: Seq(5_100),
                items: vec![DeliveredItem { id: id(4, 1_001, 5_001, 0), bytes: 200 }],
            }),
            "1bac0280d095ffbc310401ec270104d20f924e00c801",
        ),
        (
            Entry::Event(Event::SetAside {
                queue,
                first: Offset(70),
                items: vec![id(4, 1_000, 5_000, 1), id(4, 999, 4_990, 2)],
            }),
            "1eac02460204d00f904e0104011302",
        ),
        (
            Entry::Event(Event::Moving {
                queue,
                to: QueueId(7),
                ends: vec![(band(4), Offset(1_001))],
                items: ids.clone(),
            }),
            "1dac0200070104e9070204d00f904e0104011302",
        ),
        (
            Entry::Event(Event::Moved { queue, items: ids.clone() }),
            "1dac02010204d00f904e0104011302",
        ),
        (
            Entry::Event(Event::Withdrawn {
                queue,
                next_seq: Seq(5_100),
                to: None,
                items: vec![DeliveredItem { id: id(4, 1_001, 5_001, 0), bytes: 200 }],
            }),
            "1f01ac02ec27000104d20f924e00c801",
        ),
        (
            Entry::Event(Event::Withdrawn {
                queue,
                next_seq: Seq(5_100),
                to: Some((QueueId(7), vec![(band(4), Offset(1_001))])),
                items: vec![DeliveredItem { id: id(4, 1_001, 5_001, 0), bytes: 200 }],
            }),
            "1f01ac02ec2701070104e9070104d20f924e00c801",
        ),
        (Entry::Event(Event::Redriven { queue, items: ids }), "1cac020204d00f904e0104011302"),
        (Entry::Event(Event::Paused { queue, paused: true }), "15ac0201"),
        (
            Entry::Event(Event::Throttle { queue, change: declared() }),
            "1f02ac020173e0d403010174030001016802016100010ae807",
        ),
        (
            Entry::Event(Event::Throttle {
                queue: NO_QUEUE,
                change: drawn(1, 1_000, 1_001, vec![3]),
            }),
            "1f03000100000000000000e80702010200000000000000e807010300000000000000",
        ),
        (Entry::SnapshotBegin { parts: 2 }, "1802"),
        (Entry::SnapshotPart(vec![0xab, 0xcd]), "19abcd"),
        (Entry::SnapshotEnd { parts: 2 }, "1a02"),
    ]
}

#[test]
fn the_bytes_are_those_of_the_format_page() {
    let page = include_str!("../../../FORMAT.md");
    for (entry, want) in golden() {
        assert_eq!(hex(&bytes(&entry)), want, "{entry:?}");
        assert_eq!(Entry::decode(&bytes(&entry)), Ok(entry.clone()));
        assert!(page.contains(&format!("`{want}`")), "FORMAT.md lacks {entry:?}");
    }
}

#[test]
fn of_an_event_that_only_a_later_version_knows_the_queue_is_known() {
    let newer = Entry::Newer { kind: 300, queue: QueueId(7), rest: vec![1, 2] };
    assert_eq!(hex(&bytes(&newer)), "1fac02070102");
    assert_eq!(Entry::decode(&bytes(&newer)), Ok(newer));
    for cut in [&[0x1f][..], &[0x1f, 99], &[0x1f, 0x80]] {
        assert!(Entry::decode(cut).is_err(), "{cut:?}");
    }
    assert!(decode(&[0x1f, 99, 7]).is_err(), "it is no event that can be applied");
}

#[test]
fn an_event_cut_anywhere_is_bad() {
    for (entry, _) in golden() {
        let bytes = bytes(&entry);
        let least = if matches!(entry, Entry::SnapshotPart(_)) { 1 } else { bytes.len() };
        for len in 0..least {
            assert!(Entry::decode(&bytes[..len]).is_err(), "{entry:?} cut at {len}");
        }
    }
}

#[test]
fn an_event_with_something_behind_it_is_bad() {
    for (entry, _) in golden() {
        if !matches!(entry, Entry::SnapshotPart(_)) {
            let mut bytes = bytes(&entry);
            bytes.push(0);
            assert!(Entry::decode(&bytes).is_err(), "{entry:?}");
        }
    }
}

#[test]
fn a_kind_that_is_not_known_is_bad() {
    let known = 0x11..=0x22;
    for kind in (0..=u8::MAX).filter(|kind| !known.contains(kind)) {
        let want = BadEvent { at: 0, reason: "a kind that is not known" };
        assert_eq!(Entry::decode(&[kind, 1, 0]), Err(want), "{kind:#x}");
        assert_eq!(decode(&[kind, 1, 0]), Err(want), "{kind:#x}");
    }
    for kind in [0x18, 0x19, 0x1a] {
        assert!(decode(&[kind, 1]).is_err(), "a snapshot's piece is no event");
    }
}

#[test]
fn a_count_that_the_bytes_cannot_hold_takes_no_memory() {
    let mut bytes = vec![0x12, 1, 0];
    put_number(&mut bytes, u64::MAX);
    bytes.extend_from_slice(&[4, 0, 0, 1]);
    let want = Err(BadEvent { at: bytes.len() - 4, reason: "it counts more than it holds" });
    assert_eq!(decode(&bytes), want);
    // Three items of at least four bytes do not fit in eleven.
    let eleven = [0x12, 1, 0, 3, 4, 0, 0, 1, 4, 0, 0, 1, 4, 0, 0];
    assert_eq!(decode(&eleven), Err(BadEvent { at: 4, reason: "it counts more than it holds" }));
}

#[test]
fn a_number_has_one_spelling() {
    for bytes in [&[0x80, 0x00][..], &[0xff, 0x80, 0x00]] {
        assert!(Reader::new(bytes).number().is_err(), "padded: {bytes:x?}");
    }
    let mut most = Vec::new();
    put_number(&mut most, u64::MAX);
    assert_eq!(most.len(), 10);
    assert_eq!(Reader::new(&most).number(), Ok(u64::MAX));
    most[9] = 2;
    assert!(Reader::new(&most).number().is_err(), "65 bits");
    assert!(Reader::new(&[0xff; 11]).number().is_err(), "without an end");
}

#[test]
fn case_a11_a_part_fits_into_the_smallest_file() {
    // Of 64 KiB, a block is the file's own.
    const { assert!(PART_MAX < 56 << 10) };
    let most = Entry::SnapshotPart(vec![7; PART_MAX]);
    assert_eq!(Entry::decode(&bytes(&most)), Ok(most));
    let mut longer = vec![0x19];
    longer.resize(PART_MAX + 2, 7);
    assert!(Entry::decode(&longer).is_err());
}

#[test]
fn an_error_has_at_most_256_bytes() {
    let read = |len: u8| {
        let mut bytes = vec![0x80 | (len & 0x7f), 2];
        bytes.resize(2 + 256 + usize::from(len), b'a');
        Reader::new(&bytes).text(ERROR_MAX).map(|text| text.unwrap().len())
    };
    assert_eq!(read(0), Ok(256));
    assert!(read(1).is_err());
    assert!(Reader::new(&[2, 0xff, 0xfe]).text(ERROR_MAX).is_err(), "no text");
}

#[test]
fn names_that_cannot_be_are_bad() {
    for name in [&[1, 0x07][..], &[1, b'.'], &[2, 0xff, 0xfe]] {
        assert!(Reader::new(name).name().is_err(), "{name:x?}");
    }
    let mut long = vec![0x80, 0x02];
    long.resize(2 + 256, b'a');
    assert!(Reader::new(&long).name().is_err(), "256 bytes");
}

fn ids() -> impl Strategy<Value = DeliveryId> {
    let number = prop_oneof![0..2_000u64, any::<u64>()];
    (0..30u8, number.clone(), number, any::<u32>())
        .prop_map(|(band, offset, seq, attempt)| id(band, offset, seq, attempt))
}

fn stamps() -> impl Strategy<Value = Stamp> {
    (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(boot, boot_ms, wall_ms)| Stamp {
        boot,
        boot_ms,
        wall_ms,
    })
}

pub(crate) fn events() -> impl Strategy<Value = Event> {
    let queue = || prop_oneof![(0..4u64), any::<u64>()].prop_map(QueueId);
    let end = prop_oneof![
        Just(End::Acked),
        Just(End::Nacked),
        Just(End::Undone),
        Just(End::Dead(DeadReason::Rejected)),
        Just(End::Dead(DeadReason::Attempts)),
        Just(End::Dead(DeadReason::Unreadable)),
        Just(End::Dead(DeadReason::Expired)),
        Just(End::Dead(DeadReason::Dropped)),
    ];
    let error = proptest::option::of("[a-zäß]{1,20}");
    let name = proptest::option::of("[a-zäß]{1,20}")
        .prop_map(|name| name.map(|name| ConsumerName::new(&name).unwrap()));
    let item = (ids(), any::<u32>()).prop_map(|(id, bytes)| DeliveredItem { id, bytes });
    let of_band = ((0..30u8), any::<u64>(), any::<u64>())
        .prop_map(|(number, end, total)| (band(number), Offset(end), total));
    prop_oneof![
        (queue(), throttle_events()).prop_map(|(queue, change)| Event::Throttle { queue, change }),
        (queue(), stamps(), any::<u64>(), name, any::<u64>(), vec(item, 0..40)).prop_map(
            |(queue, at, lease_ms, consumer, next_seq, items)| Event::Delivered {
                queue,
                at,
                lease_ms,
                consumer,
                next_seq: Seq(next_seq),
                items
            }
        ),
        (queue(), end, any::<u64>(), error, vec(ids(), 0..40)).prop_map(
            |(queue, end, at_ms, error, items)| {
                let dead = matches!(end, End::Dead(_));
                let error = error.filter(|_| dead || end == End::Nacked).map(Into::into);
                let note = Note { at_ms: if dead { at_ms } else { 0 }, error };
                Event::Ended { queue, end, note, items }
            }
        ),
        (queue(), stamps(), any::<u64>(), vec(ids(), 0..40)).prop_map(
            |(queue, at, lease_ms, items)| Event::Extended { queue, at, lease_ms, items }
        ),
        (queue(), stamps(), vec((ids(), any::<u32>()), 0..40))
            .prop_map(|(queue, at, items)| Event::Returned { queue, at, error: None, items }),
        (queue(), stamps(), any::<u64>(), vec((ids(), any::<u32>(), any::<u32>()), 0..40))
            .prop_map(|(queue, at, next_seq, items)| {
                let item = |(id, bytes, delay_ms)| (DeliveredItem { id, bytes }, delay_ms);
                let items = items.into_iter().map(item).collect();
                Event::PutOff { queue, at, next_seq: Seq(next_seq), items }
            }),
        (queue(), vec(of_band, 0..10), any::<u64>(), any::<bool>()).prop_map(
            |(queue, ends, next_seq, dead)| Event::Purged {
                queue,
                ends,
                next_seq: Seq(next_seq),
                dead
            }
        ),
        (
            (queue(), any::<u64>(), any::<u64>()),
            (0..5u8, any::<bool>()),
            vec((ids(), any::<u32>()), 0..40)
        )
            .prop_map(|((queue, at_ms, next_seq), (reason, keep), items)| Event::Removed {
                queue,
                at_ms,
                reason: codec::reason(reason).unwrap(),
                keep,
                next_seq: Seq(next_seq),
                items: items.into_iter().map(|(id, bytes)| DeliveredItem { id, bytes }).collect(),
            }),
        (queue(), any::<u64>(), vec(ids(), 0..40)).prop_map(|(queue, first, items)| {
            Event::SetAside { queue, first: Offset(first), items }
        }),
        (queue(), queue(), vec((0..30u8, any::<u64>()), 0..10), vec(ids(), 0..40)).prop_map(
            |(queue, to, ends, items)| {
                let ends = ends.into_iter().map(|(number, end)| (band(number), Offset(end)));
                Event::Moving { queue, to, ends: ends.collect(), items }
            }
        ),
        (queue(), vec(ids(), 0..40)).prop_map(|(queue, items)| Event::Moved { queue, items }),
        (
            (queue(), any::<u64>(), proptest::option::of(queue())),
            vec((0..30u8, any::<u64>()), 0..10),
            vec((ids(), any::<u32>()), 0..40)
        )
            .prop_map(|((queue, next_seq, to), ends, items)| {
                let ends = ends.into_iter().map(|(number, end)| (band(number), Offset(end)));
                Event::Withdrawn {
                    queue,
                    next_seq: Seq(next_seq),
                    to: to.map(|to| (to, ends.collect())),
                    items: items
                        .into_iter()
                        .map(|(id, bytes)| DeliveredItem { id, bytes })
                        .collect(),
                }
            }),
        (queue(), vec(ids(), 0..40)).prop_map(|(queue, items)| Event::Redriven { queue, items }),
        (queue(), any::<bool>()).prop_map(|(queue, paused)| Event::Paused { queue, paused }),
    ]
}

proptest! {
    #[test]
    fn what_is_written_is_read(event in events()) {
        let mut out = Vec::new();
        encode(&event, &mut out);
        prop_assert_eq!(decode(&out), Ok(event.clone()));
        prop_assert_eq!(Entry::decode(&out), Ok(Entry::Event(event)));
    }

    #[test]
    fn any_bytes_are_bad_or_written_again_as_they_were(
        kind in prop_oneof![Just(None), (0x11..=0x1fu8).prop_map(Some)],
        mut noise in vec(any::<u8>(), 0..200),
    ) {
        if let (Some(kind), Some(first)) = (kind, noise.first_mut()) {
            *first = kind;
        }
        if let Ok(entry) = Entry::decode(&noise) {
            prop_assert_eq!(bytes(&entry), noise);
        }
    }

    #[test]
    fn a_changed_byte_is_bad_or_another_event(event in events(), at: prop::sample::Index, to: u8) {
        let mut noise = Vec::new();
        encode(&event, &mut noise);
        let at = at.index(noise.len());
        let same = noise[at] == to;
        noise[at] = to;
        match Entry::decode(&noise) {
            Ok(read) => {
                prop_assert_eq!(bytes(&read), noise);
                prop_assert_eq!(read == Entry::Event(event), same);
            }
            Err(bad) => prop_assert!(bad.at <= noise.len()),
        }
    }
}
