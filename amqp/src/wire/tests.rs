use super::*;
use serde_json::json;

fn one(value: &[u8]) -> Option<Field<'static>> {
    Box::leak(Box::new(Table::parse([b"\x01a", value].concat().into()).ok()?)).get("a")
}

#[test]
fn numbers_are_equal_by_value() {
    for five in [
        &b"b\x05"[..],
        b"B\x05",
        b"s\0\x05",
        b"u\0\x05",
        b"U\0\x05",
        b"I\0\0\0\x05",
        b"i\0\0\0\x05",
        b"l\0\0\0\0\0\0\0\x05",
        b"L\0\0\0\0\0\0\0\x05",
        b"f\x40\xa0\0\0",
        b"d\x40\x14\0\0\0\0\0\0",
        b"D\x01\0\0\0\x32",
    ] {
        assert_eq!(one(five).unwrap().json(), json!(5), "{five:?}");
    }
    assert_eq!(one(b"s\xff\xfe").unwrap().as_integer(), Some(-2));
    assert_eq!(one(b"u\xff\xfe").unwrap().as_integer(), Some(65_534));
}

#[test]
fn nesting_is_bounded() {
    let nested = |depth| {
        let value = (1..depth).fold(Value::truth(), |inner, _| Value::array([inner]));
        Table::parse(Table::of([("a", value)]).bytes().to_vec().into())
    };
    assert!(nested(32).is_ok());
    assert!(nested(33).unwrap_err().0.contains("32 deep"));
}

#[test]
fn a_frame_is_refused_by_its_length_and_taken_only_when_whole() {
    let mut bytes = Vec::new();
    frame(&mut bytes, Kind::Body, 7).raw(&[1; 4_088]);
    assert!(Frame::take(&mut bytes[..7].into(), 4_095).is_err());
    assert!(Frame::take(&mut bytes[..4_095].into(), 4_096).unwrap().is_none());
    let taken = Frame::take(&mut bytes[..].into(), 4_096).unwrap().unwrap();
    assert_eq!((taken.kind, taken.channel, taken.payload.len()), (Kind::Body, 7, 4_088));
    bytes[4_095] = 0;
    assert!(Frame::take(&mut bytes[..].into(), 4_096).is_err());
}

#[test]
fn properties_go_out_as_they_came_and_no_part_of_them_passes() {
    let bytes = b"\xf8\x44\x01t\0\0\0\0\x04\x01ab\xff\x02\x09\0\0\0\0\0\0\0\x01\x01c";
    let mut out = Vec::new();
    let properties = Properties::parse(bytes[..].into()).unwrap();
    properties.encode(&mut out);
    assert_eq!((&out[..], properties.get(Property::Priority)), (&bytes[..], Some(&[9][..])));
    assert!((0..bytes.len()).all(|len| Properties::parse(bytes[..len].into()).is_err()));
}

#[test]
fn a_body_that_comes_in_pieces_is_whole_only_with_its_end_marker() {
    let (body, mut sent) = (Vec::from_iter((0..=250).cycle().take(20_000)), Vec::new());
    frame(&mut sent, Kind::Body, 9).raw(&body);
    assert!(
        Frame::take_part(&mut sent[..5_000 + OVERHEAD].into(), |_| 5_000).is_none(),
        "it is too long"
    );
    for size in [1, PART_MIN - 1, PART_MIN, 7_000, sent.len() - 2, sent.len() - 1, sent.len()] {
        let (mut input, mut got) = (BytesMut::new(), Vec::new());
        for piece in sent.chunks(size) {
            assert!(got.len() < body.len() && input.len() < PART_MIN, "{size}");
            input.extend_from_slice(piece);
            let whole = Frame::take(&mut input, sent.len()).unwrap();
            if let Some(part) =
                whole.or_else(|| Frame::take_part(&mut input, |_| body.len() - got.len()))
            {
                assert_eq!((part.kind, part.channel), (Kind::Body, 9));
                got.extend(part.payload);
            }
        }
        assert!(got == body && input.is_empty(), "{size}");
    }
}
