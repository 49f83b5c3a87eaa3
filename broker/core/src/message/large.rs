//! The record of a large message. Its payload, and a long envelope, are stored in parts in another log.

use super::{MessageHead, encode_headers};
use crate::api::{
    ENVELOPE_HEADER, ENVELOPE_MAX, LARGE_ENVELOPE_MAX, LARGE_PAYLOAD_MAX, NewMessage,
    WHOLE_BYTES_HEADER,
};
use bytes::Bytes;
use plimsoll::Offset;

/// The first byte of such a record's headers.
pub(super) const VERSION: u8 = 0x81;
/// So much of the payload is in the record too. It is enough for an excerpt.
const PREVIEW: usize = 1_100;

/// Where the parts of a message are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) first: Offset,
    /// Each part has it, so that a log that has lost files cannot give out the parts of another message.
    pub(crate) id: u64,
    /// For its idempotency key, so that a start reads no parts.
    pub(crate) content_hash: u64,
    /// 0 if the envelope is in the record.
    pub(crate) envelope_len: usize,
    pub(crate) payload_len: usize,
}

impl Reference {
    /// The start of the payload follows so many bytes.
    pub(crate) const LEN: usize = 32;
    /// The most bytes that [`Self::encode`] gives.
    pub(crate) const ENCODED_MAX: usize = Self::LEN + PREVIEW;

    /// None for any other record.
    #[inline]
    pub(crate) fn of(headers: &[u8], payload: &[u8]) -> Option<Self> {
        if headers.first() == Some(&VERSION) { Self::decode(payload) } else { None }
    }

    #[cold]
    fn decode(payload: &[u8]) -> Option<Self> {
        let mut from = crate::wire::Bytes(payload);
        let (first, id, content_hash) = (Offset(from.u64()?), from.u64()?, from.u64()?);
        let (envelope_len, payload_len) = (from.u32()? as usize, from.u32()? as usize);
        let is_valid = envelope_len <= LARGE_ENVELOPE_MAX
            && payload_len <= LARGE_PAYLOAD_MAX
            && from.0.len() == payload_len.min(PREVIEW);
        is_valid.then_some(Self { first, id, content_hash, envelope_len, payload_len })
    }

    /// The payload of the record.
    pub(crate) fn encode(&self, payload: &[u8]) -> Vec<u8> {
        let mut out = [self.first.0, self.id, self.content_hash].map(u64::to_le_bytes).concat();
        for len in [self.envelope_len, self.payload_len] {
            out.extend(u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
        }
        out.extend(&payload[..payload.len().min(PREVIEW)]);
        out
    }

    /// The bytes of all its parts.
    pub(crate) const fn bytes(&self) -> usize {
        self.envelope_len + self.payload_len
    }

    /// The bytes of the message that its record lacks.
    pub(crate) fn missing_bytes(&self) -> usize {
        self.bytes() - self.payload_len.min(PREVIEW)
    }

    /// Leaves out all but so many bytes of the payload. A header then has the whole length.
    pub(crate) fn shorten(&mut self, message: &mut NewMessage, most: usize) {
        if self.payload_len > most {
            message.headers.push(WHOLE_BYTES_HEADER, &self.payload_len.to_string());
            self.payload_len = most;
        }
    }

    /// Completes a decoded message with the bytes of all its parts.
    pub(crate) fn complete(&self, message: &mut NewMessage, mut parts: Bytes) {
        let envelope = parts.split_to(self.envelope_len);
        if !envelope.is_empty() {
            message.headers.replace(ENVELOPE_HEADER, &String::from_utf8_lossy(&envelope));
        }
        message.payload = parts;
    }
}

/// Its envelope, if that is too long for a record.
pub(crate) fn long_envelope(message: &NewMessage) -> Option<&str> {
    message.headers.get(ENVELOPE_HEADER).filter(|value| value.len() > ENVELOPE_MAX)
}

/// As [`encode_headers`].
pub(crate) fn encode_large_headers(head: &MessageHead, content: &NewMessage, out: &mut Vec<u8>) {
    let (start, mut content) = (out.len(), content.clone());
    if long_envelope(&content).is_some() {
        content.headers.replace(ENVELOPE_HEADER, "");
    }
    encode_headers(head, &content, out);
    out[start] = VERSION;
}
