//! Bodies of many records: lines of JSON, or frames.

use super::api::Publish;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use serde_json::{Value, json};
use std::fmt;

/// The two lengths with which a frame begins.
const FRAME_HEAD: usize = 8;

/// How the records of a body are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// Lines of JSON, with payloads as text or base64.
    Lines,
    /// Frames, with payloads as they are.
    Frames,
}

/// A line or a frame.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) fields: Value,
    /// Only a frame has it apart from its fields.
    pub(super) payload: Option<Bytes>,
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Lines => "lines",
            Self::Frames => "frames",
        })
    }
}

impl Encoding {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Lines, Self::Frames];

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Lines => "application/x-ndjson",
            Self::Frames => "application/vnd.plimsoll.frames",
        }
    }

    /// Adds a message to a body, with the name of its queue if the path has none.
    pub(super) fn put(self, body: &mut Vec<u8>, queue: Option<&str>, message: &Publish) {
        let fields = [
            ("queue", json!(queue)),
            ("idempotency_key", json!(message.key)),
            ("priority", json!(message.priority)),
            ("ttl_ms", json!(message.ttl_ms)),
            ("delay_ms", json!(message.delay_ms)),
            ("fairness_key", json!(message.fairness_key)),
        ];
        let mut fields: Value = fields.into_iter().filter(|(_, value)| !value.is_null()).collect();
        let payload = &message.payload;
        match self {
            Self::Lines => {
                match std::str::from_utf8(payload) {
                    Ok(text) => fields["payload"] = json!(text),
                    Err(_) => fields["payload_base64"] = json!(BASE64_STANDARD.encode(payload)),
                }
                body.extend_from_slice(format!("{fields}\n").as_bytes());
            }
            Self::Frames => {
                let fields = fields.to_string();
                for len in [fields.len(), payload.len()] {
                    body.extend(u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
                }
                body.extend_from_slice(fields.as_bytes());
                body.extend_from_slice(payload);
            }
        }
    }

    /// Takes the first record out of what has come, if it is whole.
    pub(super) fn take(self, read: &mut BytesMut) -> Option<serde_json::Result<Record>> {
        let (fields, payload) = match self {
            Self::Lines => {
                let end = read.iter().position(|byte| *byte == b'\n')?;
                (read.split_to(end + 1), None)
            }
            Self::Frames => {
                let mut head = read.get(..FRAME_HEAD)?;
                let (fields, payload) = (head.get_u32_le() as usize, head.get_u32_le() as usize);
                if read.len() < FRAME_HEAD + fields + payload {
                    return None;
                }
                read.advance(FRAME_HEAD);
                (read.split_to(fields), Some(read.split_to(payload).freeze()))
            }
        };
        Some(serde_json::from_slice(&fields).map(|fields| Record { fields, payload }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_taken_when_its_last_byte_has_come() {
        let message = Publish { payload: Bytes::from_static(b"\n\xff"), ..Publish::default() };
        let line = &b"{\"payload_base64\":\"Cv8=\"}\n"[..];
        let frame = &b"\x02\0\0\0\x02\0\0\0{}\n\xff"[..];
        for (encoding, bytes) in [(Encoding::Lines, line), (Encoding::Frames, frame)] {
            let mut body = Vec::new();
            encoding.put(&mut body, None, &message);
            assert_eq!(body, bytes);
            let mut read = BytesMut::new();
            for byte in body {
                assert!(encoding.take(&mut read).is_none());
                read.extend([byte]);
            }
            assert!(matches!(encoding.take(&mut read), Some(Ok(_))) && read.is_empty());
        }
    }
}
