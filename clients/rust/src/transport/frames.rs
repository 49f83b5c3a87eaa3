//! Frames: lines of JSON with their payloads beside them, as they are. `docs/reference/http/publish.md` describes the bytes.

use bytes::{Buf, Bytes, BytesMut};

pub(crate) const MEDIA_TYPE: &str = "application/vnd.plimsoll.frames";

/// Appends a frame whose JSON is these pieces.
pub(crate) fn put(out: &mut Vec<u8>, json: &[&[u8]], payload: &[u8]) {
    for len in [json.iter().map(|piece| piece.len()).sum(), payload.len()] {
        // The broker refuses a body long before that.
        out.extend(u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
    }
    json.iter().for_each(|piece| out.extend_from_slice(piece));
    out.extend_from_slice(payload);
}

/// Takes the JSON and the payload of the first frame, if all of it is there.
pub(crate) fn take(read: &mut BytesMut) -> Option<(Bytes, Bytes)> {
    let mut rest = &read[..];
    let json = usize::try_from(rest.try_get_u32_le().ok()?).ok()?;
    let len = usize::try_from(rest.try_get_u32_le().ok()?).ok()?;
    // A copy: a payload that a program keeps must not keep the whole buffer.
    let payload = Bytes::copy_from_slice(rest.get(json..)?.get(..len)?);
    read.advance(8);
    let json = read.split_to(json).freeze();
    read.advance(len);
    Some((json, payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_taken_when_its_last_byte_is_there() {
        let mut sent = Vec::new();
        put(&mut sent, &[b"{", b"}"], b"\xff\n\0");
        assert_eq!(sent, b"\x02\0\0\0\x03\0\0\0{}\xff\n\0");
        let mut read = BytesMut::new();
        for byte in sent {
            assert_eq!(take(&mut read), None);
            read.extend([byte]);
        }
        assert_eq!(take(&mut read), Some(("{}".into(), Bytes::from_static(b"\xff\n\0"))));
        assert!(read.is_empty());
        assert_eq!(take(&mut BytesMut::from(&[0xff; 64][..])), None);
    }
}
