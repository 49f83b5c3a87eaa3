//! Frames: lines of JSON with their payloads beside them, as they are. `docs/reference/http/publish.md` describes the bytes.

use crate::wire::Bytes;
use serde::Serialize;

/// The media type of a body of frames.
pub const MEDIA_TYPE: &str = "application/vnd.plimsoll.frames";

/// One frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Its JSON, unchecked.
    pub json: &'a [u8],
    /// Its payload.
    pub payload: &'a [u8],
}

/// The first frame of `body`, and what follows it. `None` if the body ends within the frame.
#[must_use]
pub fn split(body: &[u8]) -> Option<(Frame<'_>, &[u8])> {
    let mut rest = Bytes(body);
    let (json, payload) = (rest.u32()?, rest.u32()?);
    let json = rest.take(usize::try_from(json).ok()?)?;
    let payload = rest.take(usize::try_from(payload).ok()?)?;
    Some((Frame { json, payload }, rest.0))
}

/// Appends a frame.
pub fn put(out: &mut Vec<u8>, json: &impl Serialize, payload: &[u8]) {
    put_with(out, |out| crate::json::put(out, json), payload);
}

/// The same, with JSON that a function appends.
pub fn put_with(out: &mut Vec<u8>, put_json: impl FnOnce(&mut Vec<u8>), payload: &[u8]) {
    // Messages are far smaller than that.
    let length = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes();
    let start = out.len();
    out.extend([0; 4]);
    out.extend(length(payload.len()));
    put_json(out);
    let json = length(out.len() - start - 8);
    out[start..start + 4].copy_from_slice(&json);
    out.extend_from_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_two_lengths_and_their_bytes_and_no_part_of_it_is_one() {
        let mut body = Vec::new();
        put(&mut body, &serde_json::json!({}), b"\xff\n\0");
        assert_eq!(body, b"\x02\0\0\0\x03\0\0\0{}\xff\n\0");
        assert!((0..body.len()).all(|len| split(&body[..len]).is_none()));
        body.push(7);
        assert_eq!(split(&body), Some((Frame { json: b"{}", payload: b"\xff\n\0" }, &[7][..])));
        assert_eq!(split(&[0xff; 64]), None);
    }
}
