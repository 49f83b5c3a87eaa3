//! Reads a record that a walk has stopped at, as far as its checksums allow.

use super::dictionary::{self, ReadAt};
use crate::format::compressed::{self, PLAIN};
use crate::format::record::{self, HEADER_LEN, Parsed, RecordError};
use crate::format::{Key, correct};
use crate::types::Generation;
use std::io;

/// In a larger body, too much other damage would pass for a flipped bit.
const CORRECTED_MAX: usize = 1 << 20;

/// What is known of a record's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// The damage was in the header or the padding.
    Intact,
    /// It has its checksum again, now that one bit is flipped back.
    Corrected,
    Damaged,
}

/// A record whose header is known.
#[derive(Debug)]
pub(crate) struct Examined {
    pub(crate) parsed: Parsed,
    /// Its body as it is stored, with a flipped bit corrected.
    pub(crate) stored: Vec<u8>,
    /// As they were appended. Of a compressed record that stays damaged, the stored bytes count as payload.
    pub(crate) headers: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    pub(crate) body: Body,
}

/// Examines the record with this relative offset at `position`, in a file that ends at `end`. `None` if more than a bit of its header
/// is wrong.
pub(crate) fn examine(
    read_at: impl ReadAt,
    (key, generation): (Key, Generation),
    (position, relative): (u64, u64),
    end: u64,
) -> io::Result<Option<Examined>> {
    let parse = |head: &[u8]| {
        let parsed = record::parse(head, end.saturating_sub(position), key, position, generation);
        parsed.ok().filter(|parsed| u64::from(parsed.header.relative) == relative)
    };
    let mut head = [0; HEADER_LEN];
    read_at(position, &mut head)?;
    if parse(&head).is_none() {
        correct::by_trying(&mut head, |tried| parse(tried).is_some());
    }
    let Some(parsed) = parse(&head) else { return Ok(None) };
    let headers_len = usize::from(parsed.header.headers_len);
    let mut stored = vec![0; headers_len + parsed.header.payload_len as usize];
    read_at(position + HEADER_LEN as u64, &mut stored)?;
    let body = match record::check_body(&parsed, key, position, &stored) {
        Err(RecordError::BodyCrc { found, expected }) => {
            let is_corrected = stored.len() <= CORRECTED_MAX
                && correct::by_checksum(&mut stored, found ^ expected);
            if is_corrected { Body::Corrected } else { Body::Damaged }
        }
        _ => Body::Intact,
    };
    let (parts, mut known, mut plain) = (stored.split_at(headers_len), None, Vec::new());
    let decoded = dictionary::check(&read_at, key, parsed.header.flags, &mut known)?
        .ok()
        .filter(|()| body != Body::Damaged || parsed.header.flags == PLAIN)
        .and_then(|()| {
            compressed::decode(&parsed.header, parts, known.as_deref(), &mut plain).ok()
        });
    let (headers, payload, body) = match decoded {
        Some((headers, payload)) => (headers.to_vec(), payload.to_vec(), body),
        None => (Vec::new(), [parts.1, parts.0].concat(), Body::Damaged),
    };
    Ok(Some(Examined { parsed, stored, headers, payload, body }))
}
