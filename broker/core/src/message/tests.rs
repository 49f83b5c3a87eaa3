//! Golden bytes, round trips, and bytes of all kinds.

use super::*;
use crate::api::{DeadLetter, FaultKind};
use crate::event::{DeadReason, Stamp};
use crate::name::QueueName;
use proptest::prelude::*;

fn head() -> MessageHead {
    MessageHead { seq: Seq(0x0102), band: Band::DEFAULT, total: 0x0304_0506 }
}

fn headers(head: &MessageHead, content: &NewMessage) -> Vec<u8> {
    let mut out = Vec::new();
    encode_headers(head, content, &mut out);
    out
}

fn full() -> NewMessage {
    NewMessage {
        payload: Bytes::from_static(b"hello"),
        headers: vec![("a".into(), "1".into()), ("a".into(), String::new())].into(),
        content_type: Some("text/plain".into()),
        correlation_id: Some(String::new()),
        key: Some("k-1".into()),
        ..NewMessage::default()
    }
}

/// The front that the fields of these tests stand behind.
const FRONT: [u8; HEAD_LEN] = [1, 4, 2, 1, 0, 0, 0, 0, 0, 0, 6, 5, 4, 3, 0, 0, 0, 0];

fn with(fields: &[&[u8]]) -> Vec<u8> {
    [&FRONT[..], &fields.concat()].concat()
}

fn read(headers: &[u8]) -> Result<(MessageHead, StoredMessage), BadMessage> {
    decode(headers, Bytes::from_static(b"hello"), 77)
}

#[test]
fn the_bytes_are_those_of_the_format_page() {
    let golden = with(&[
        b"\x01\x03k-1",
        b"\x02\x0atext/plain",
        b"\x03\x00",
        b"\x04\x03\x01a1",
        b"\x04\x02\x01a",
    ]);
    assert_eq!(headers(&head(), &full()), golden);
    let stored = StoredMessage { seq: Seq(0x0102), published_ms: 77, content: full() };
    assert_eq!(read(&golden), Ok((head(), stored)));
    assert_eq!(decode_head(&golden), Ok(head()));
    assert_eq!(decode_key(&golden), Ok(Some("k-1")));
}

#[test]
fn attributes_are_stored_as_the_format_page_says_and_add_no_size() {
    let computed =
        Attributes::Computed(vec![("a".into(), "x".into()), ("b".into(), String::new())]);
    let forms: [(_, &[u8]); 3] = [
        (Attributes::NONE, b""),
        (computed, b"\x83\x03\x01ax\x83\x02\x01b"),
        (Attributes::Unclassified, b"\x84\x00"),
    ];
    for (attributes, tail) in forms {
        let mut bytes = headers(&head(), &full());
        put_attributes(&attributes, &mut bytes);
        assert_eq!(bytes, [&headers(&head(), &full()), tail].concat());
        let properties = Properties::of(&bytes).unwrap();
        assert_eq!((properties.header("a"), properties.header("b")), (Some("1"), None));
        assert_eq!(properties.attribute("a"), attributes.get("a"));
        assert_eq!(properties.is_unclassified(), attributes.is_unclassified());
        assert_eq!(decode_size(&bytes, 5), Ok(full().size()));
        assert_eq!(read(&bytes).unwrap().1.content, NewMessage { attributes, ..full() });
    }
}

fn letter(error: &str) -> DeadLetter {
    DeadLetter {
        queue: QueueId(26),
        name: QueueName::new("jobs").unwrap(),
        seq: Seq(258),
        reason: DeadReason::Attempts,
        attempts: 5,
        error: (!error.is_empty()).then(|| error.into()),
    }
}

#[test]
fn where_a_dead_letter_died_is_as_the_format_page_has_it() {
    let content =
        NewMessage { dead_letter: Some(Box::new(letter("bad"))), ..NewMessage::default() };
    let bytes = headers(&head(), &content);
    let field: String = bytes[HEAD_LEN..].iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(field, "081d1a0000000000000002010000000000000105000000046a6f6273626164");
    assert!(include_str!("../../../FORMAT.md").contains(&field));
    assert_eq!(decode_origin(&bytes), Some((QueueId(26), Seq(258))));
    assert_eq!(decode_origin(&FRONT), None);
    let stored = read(&bytes).unwrap().1;
    assert_eq!(stored.content.dead_letter, content.dead_letter);
    assert_eq!(read(&with(&[b"\x08\x00"])), Err(BadMessage::Field(8)));
}

/// Behind the stamp of its publish, and no part of what its consumers see as a dead letter.
#[test]
fn where_a_redriven_message_stood_is_found_again() {
    let moved_from = Some((QueueId(26), Seq(258)));
    let content = NewMessage { ttl_ms: Some(5), moved_from, ..NewMessage::default() };
    let mut bytes = headers(&head(), &content);
    put_stamp(&Stamp { boot: 1, boot_ms: 2, wall_ms: 3 }, &mut bytes);
    put_moved_from(&content, &mut bytes);
    let field: String =
        bytes[bytes.len() - 18..].iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(field, "82101a000000000000000201000000000000");
    assert!(include_str!("../../../FORMAT.md").contains(&field));
    assert_eq!(decode_origin(&bytes), moved_from);
    assert_eq!(read(&bytes).unwrap().1.content.moved_from, None, "told to nobody");
    assert_eq!(read(&with(&[b"\x82\x00"])), Err(BadMessage::Field(0x82)));
}

#[test]
fn q5_a_life_is_measured_from_the_publish_and_never_longer_than_in_full() {
    let since = Stamp { boot: 0x0101, boot_ms: 0x0202, wall_ms: 0x0303 };
    let content = NewMessage { ttl_ms: Some(60_000), ..NewMessage::default() };
    let mut bytes = headers(&head(), &content);
    put_stamp(&since, &mut bytes);
    let golden = [
        &FRONT[..],
        b"\x05\x08\x60\xea\0\0\0\0\0\0",
        b"\x81\x18\x01\x01\0\0\0\0\0\0\x02\x02\0\0\0\0\0\0\x03\x03\0\0\0\0\0\0",
    ];
    assert_eq!(bytes, golden.concat());
    let life_of = |bytes: &[u8]| {
        let (_, message) = decode(bytes, Bytes::new(), 77).unwrap();
        assert_eq!(message.expires_ms(), message.content.ttl_ms.map(|ttl| 77 + ttl));
        Life::of(bytes, &message).unwrap()
    };
    let life = life_of(&bytes).unwrap();
    assert_eq!(life, Life { since, ttl_ms: 60_000 });
    assert_eq!(life_of(&FRONT), None);
    // In the same boot the wall clock does not matter; in another it does, within bounds.
    let left = |boot, boot_ms, wall_ms| life.left_ms(&Stamp { boot, boot_ms, wall_ms });
    for wall in [0, u64::MAX] {
        assert_eq!(left(0x0101, 0x0202 + 20_000, wall), 40_000);
    }
    let wall = 0x0303;
    assert_eq!(
        [left(2, 0, wall + 20_000), left(2, 0, 0), left(2, 0, u64::MAX)],
        [40_000, 60_000, 0]
    );
    // Without a stamp it is the record's time.
    let plain = headers(&head(), &content);
    assert_eq!(life_of(&plain).map(|life| life.since.wall_ms), Some(77));
    for tag in [5, 0x81] {
        assert_eq!(read(&with(&[&[tag, 1, 0]])), Err(BadMessage::Field(tag)));
    }
}

#[test]
fn q5_a_delay_is_measured_as_a_life_is_and_the_life_begins_behind_it() {
    let since = Stamp { boot: 0x0101, boot_ms: 0x0202, wall_ms: 0x0303 };
    let (ttl_ms, fairness_key) = (Some(500), Some("a".to_owned()));
    let content = NewMessage { ttl_ms, fairness_key, delay_ms: 0x1234, ..NewMessage::default() };
    assert_eq!(content.band(), Band::stored(14).unwrap());
    let head = MessageHead { band: content.band(), ..head() };
    let mut bytes = headers(&head, &content);
    put_stamp(&since, &mut bytes);
    assert!(bytes.windows(10).any(|field| field == b"\x06\x08\x34\x12\0\0\0\0\0\0"));
    assert!(bytes.windows(3).any(|field| field == b"\x80\x01a"));
    assert_eq!(Life::delay(&bytes, 77), Ok(Life { since, ttl_ms: 0x1234 }));
    let (found, message) = decode(&bytes, Bytes::new(), 77).unwrap();
    assert_eq!((found, &message.content), (head, &content));
    assert_eq!(Life::of(&bytes, &message), Ok(Some(Life { since, ttl_ms: 0x1234 + 500 })));
    assert_eq!(message.expires_ms(), Some(77 + 0x1234 + 500));
    // No delay has one form, and a key one place.
    let none = b"\x06\x08\0\0\0\0\0\0\0\0";
    assert_eq!(decode(&with(&[none]), Bytes::new(), 0), Err(BadMessage::Field(6)));
    assert_eq!(read(&with(&[b"\x80\x01a", b"\x80\x01b"])), Err(BadMessage::Place(0x80)));
    assert_eq!(Life::delay(&FRONT, 77).map(|life| life.ttl_ms), Ok(0));
}

#[test]
fn a_message_without_anything_has_the_front_alone() {
    let content = NewMessage::default();
    assert_eq!(headers(&head(), &content), FRONT);
    let (_, stored) = decode(&FRONT, Bytes::new(), 0).unwrap();
    assert_eq!(stored.content, content);
    assert_eq!(decode_key(&FRONT), Ok(None));
}

#[test]
fn a_field_that_may_be_skipped_is_and_one_that_must_not_is_an_error() {
    let plain = read(&with(&[b"\x01\x01k"])).unwrap();
    assert_eq!(read(&with(&[b"\x01\x01k", b"\x86\x02zz", b"\x86\x00", b"\xff\x00"])), Ok(plain));
    for tag in tag::STUB + 1..0x80 {
        let bytes = with(&[b"\x01\x01k", &[tag, 0]]);
        assert_eq!(read(&bytes), Err(BadMessage::Unknown(tag)));
        // What is needed to go past it can still be read.
        assert_eq!(decode_head(&bytes), Ok(head()));
        assert_eq!(decode_key(&bytes), Ok(Some("k")));
    }
}

#[test]
fn a_message_has_one_form() {
    let twice = [with(&[b"\x01\x01k", b"\x01\x01l"]), with(&[b"\x02\x00", b"\x02\x00"])];
    let disordered = [with(&[b"\x02\x00", b"\x01\x01k"]), with(&[b"\x80\x00", b"\x04\x01\x00"])];
    for bytes in twice.iter().chain(&disordered) {
        assert!(matches!(read(bytes), Err(BadMessage::Place(_))), "{bytes:?}");
    }
    // A length that takes more bytes than it needs.
    assert_eq!(read(&with(&[b"\x01\x81\x00k"])), Err(BadMessage::Short));
    // Tag 0 is in no order.
    assert!(read(&with(&[b"\x00\x00"])).is_err());
}

#[test]
fn what_is_no_message_is_an_error() {
    let mut other = FRONT;
    other[0] = 2;
    assert_eq!(decode_head(&other), Err(BadMessage::Version(2)));
    assert_eq!(decode_head(&[2]), Err(BadMessage::Version(2)));
    let no_lane = [&[1, 0x80, 6], &FRONT[2..]].concat();
    assert_eq!(decode_head(&no_lane), Err(BadMessage::Band(0x80)));
    for len in 0..HEAD_LEN {
        assert_eq!(decode_head(&FRONT[..len]), Err(BadMessage::Short));
    }
    assert_eq!(read(&with(&[b"\x02\x01\xff"])), Err(BadMessage::Field(2)));
    assert_eq!(decode_key(&with(&[b"\x01\x01\xff"])), Err(BadMessage::Field(1)));
    assert_eq!(read(&with(&[b"\x04\x02\x02a"])), Err(BadMessage::Field(4)));
    assert_eq!(read(&with(&[b"\x04\x02\x01\xff"])), Err(BadMessage::Field(4)));
    assert_eq!(read(&with(&[b"\x02\x7f"])), Err(BadMessage::Short));
}

#[test]
fn whatever_passes_the_check_fits_the_headers_of_a_record() {
    // The most fields for their bytes: a name of one byte, and no value.
    let many = vec![("a".to_owned(), String::new()); HEADERS_MAX];
    let content = NewMessage { headers: many.into(), ..NewMessage::default() };
    check(&content).unwrap();
    let bytes = headers(&head(), &content);
    assert!(bytes.len() <= 65_535, "{}", bytes.len());
    assert_eq!(decode(&bytes, Bytes::new(), 0).unwrap().1.content, content);
}

#[test]
fn what_is_too_large_is_refused_with_the_payload_first() {
    let payload = |len| Bytes::from(vec![0; len]);
    let header = |len: usize| vec![("a".to_owned(), "b".repeat(len - 1))];
    let key = |len: usize| Some("k".repeat(len));
    let kind = |message: &NewMessage| check(message).map_err(|fault| fault.kind());
    let most = NewMessage {
        payload: payload(PAYLOAD_MAX),
        headers: header(HEADERS_MAX - KEY_MAX).into(),
        key: key(KEY_MAX),
        ..NewMessage::default()
    };
    assert_eq!(kind(&most), Ok(()));
    let more = NewMessage { correlation_id: Some("c".into()), ..most.clone() };
    assert_eq!(kind(&more), Err(FaultKind::HeadersTooLarge));
    let more = NewMessage { payload: payload(PAYLOAD_MAX + 1), ..more };
    assert_eq!(kind(&more), Err(FaultKind::PayloadTooLarge));
    for ttl in [0, TTL_MAX_MS + 1] {
        let message = NewMessage { ttl_ms: Some(ttl), ..NewMessage::default() };
        assert_eq!(kind(&message), Err(FaultKind::Invalid));
    }
    for len in [0, KEY_MAX + 1] {
        let message = NewMessage { headers: Vec::new().into(), key: key(len), ..most.clone() };
        assert_eq!(kind(&message), Err(FaultKind::Invalid));
    }
    let late = NewMessage { delay_ms: u64::MAX, ..NewMessage::default() };
    assert_eq!(kind(&late), Err(FaultKind::Invalid));
    let keyed = NewMessage { fairness_key: Some(String::new()), ..NewMessage::default() };
    assert_eq!(kind(&keyed), Err(FaultKind::Invalid));
    let nameless = vec![(String::new(), "v".to_owned())];
    let message = NewMessage { headers: nameless.into(), ..NewMessage::default() };
    assert_eq!(kind(&message), Err(FaultKind::Invalid));
}

fn any_message() -> impl Strategy<Value = NewMessage> {
    let text = || proptest::option::of(".{0,200}");
    let pairs = proptest::collection::vec((".{0,150}", ".{0,20}"), 0..6);
    let times = (any::<Option<u64>>(), prop_oneof![Just(0), any::<u64>()]);
    let texts = (text(), text(), text(), text());
    (proptest::collection::vec(any::<u8>(), 0..40), pairs, texts, times).prop_map(
        |(payload, headers, texts, (ttl_ms, delay_ms))| {
            let (content_type, correlation_id, key, fairness_key) = texts;
            let payload = Bytes::from(payload);
            let dead_letter = headers.first().map(|(error, _)| Box::new(letter(error)));
            let priority = Band::DEFAULT;
            NewMessage {
                payload,
                headers: headers.into(),
                content_type,
                correlation_id,
                key,
                priority,
                ttl_ms,
                dead_letter,
                moved_from: None,
                attributes: Attributes::NONE,
                tenant: None,
                delay_ms,
                fairness_key,
            }
        },
    )
}

fn any_head() -> impl Strategy<Value = MessageHead> {
    (any::<u64>(), 0_u16..768, any::<u64>()).prop_map(|(seq, band, total)| MessageHead {
        seq: Seq(seq),
        band: Band::stored(band).unwrap(),
        total,
    })
}

/// All decoders agree, none panics, and what is read is written the same again, but for what was skipped.
fn look(headers: &[u8]) {
    let whole = decode(headers, Bytes::new(), 5);
    if let Ok((head, stored)) = &whole {
        assert_eq!(decode_head(headers), Ok(*head));
        assert_eq!(decode_key(headers).unwrap(), stored.content.key.as_deref());
        let mut again = Vec::new();
        encode_headers(head, &stored.content, &mut again);
        assert_eq!(decode(&again, Bytes::new(), stored.published_ms), whole);
        assert_eq!(again, headers[..again.len()]);
    }
}

proptest! {
    #[test]
    fn what_is_written_is_read_back(head in any_head(), content in any_message(), millis: u64) {
        // The band is said once, by the head.
        let content = NewMessage { priority: head.band.by(Turn::Arrival), ..content };
        let bytes = headers(&head, &content);
        let payload = content.payload.clone();
        prop_assert_eq!(decode_key(&bytes), Ok(content.key.as_deref()));
        prop_assert_eq!(decode_size(&bytes, content.payload.len()), Ok(content.size()));
        let stored = StoredMessage { seq: head.seq, published_ms: millis, content };
        prop_assert_eq!(decode(&bytes, payload, millis), Ok((head, stored)));
        for len in 0..HEAD_LEN {
            prop_assert_eq!(decode_head(&bytes[..len]), Err(BadMessage::Short));
        }
    }

    #[test]
    fn any_bytes_are_a_message_or_an_error(mut bytes: Vec<u8>, valid: bool) {
        if valid && bytes.len() >= 2 {
            (bytes[0], bytes[1]) = (VERSION, bytes[1] % 33);
        }
        look(&bytes);
    }

    #[test]
    fn a_changed_message_is_another_or_an_error(
        content in any_message(),
        at: prop::sample::Index,
        change in 1_u8..,
    ) {
        let mut bytes = headers(&head(), &content);
        let at = at.index(bytes.len());
        bytes[at] ^= change;
        look(&bytes);
    }
}

#[test]
fn an_envelope_is_stored_without_the_texts_of_the_other_fields() {
    let mut message = NewMessage { content_type: Some("a/b".into()), ..NewMessage::default() };
    message.headers.push("task", "7");
    message.headers.push_envelope(b"\0\x01q\xa0\0\x03a/b\0\0\0\x07\x04taskb\x07");
    let fields: [&[u8]; 3] = [
        b"\x02\x03a/b",
        b"\x04\x06\x04task7",
        b"\x07\x11\x14\x07\0\x01q\xa0\0\x03\x06\0\0\0\x07\x04\0b\x07",
    ];
    assert_eq!(headers(&head(), &message), with(&fields));
    assert_eq!(decode(&with(&fields), Bytes::new(), 0).unwrap().1.content, message);
    assert_eq!(read(&with(&[fields[0], b"\x07\x02\x14\x01"])), Err(BadMessage::Field(7)));
}

proptest! {
    #[test]
    fn any_envelope_comes_back_whatever_it_shares_with_the_headers(
        pairs in prop::collection::vec(("[ab]{1,3}", "[ab]{0,3}"), 0..8),
        envelope in "([ab]{0,30}x{0,700}){0,4}",
    ) {
        let mut message = NewMessage { headers: pairs.into(), ..full() };
        message.headers.push_envelope(envelope.as_bytes());
        let bytes = headers(&head(), &message);
        prop_assert_eq!(decode_size(&bytes, message.payload.len()), Ok(message.size()));
        prop_assert_eq!(read(&bytes).unwrap().1.content, message);
    }
}

#[test]
fn a_stub_has_a_head_and_is_no_message() {
    let bytes = super::stub(&head());
    assert_eq!(bytes, with(&[b"\x09\x00"]));
    assert_eq!((decode_head(&bytes), read(&bytes)), (Ok(head()), Err(BadMessage::Stub)));
}

#[test]
fn a_tenant_is_the_last_field_and_no_part_of_the_size() {
    let message = NewMessage { tenant: Some("acme".into()), ..NewMessage::default() };
    let mut headers = Vec::new();
    let head = MessageHead { seq: Seq(1), band: message.band(), total: 0 };
    encode_headers(&head, &message, &mut headers);
    put_tenant(message.tenant.as_deref(), &mut headers);
    assert_eq!((head.band.get(), &headers[HEAD_LEN..]), (24, &b"\x85\x04acme"[..]));
    assert_eq!(decode(&headers, Bytes::new(), 0).unwrap().1.content, message);
    assert_eq!(decode_size(&headers, 0), Ok(0));
}
