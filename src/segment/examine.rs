//! Reads a record that a walk has stopped at, as far as its checksums allow.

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
    pub(crate) headers: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    pub(crate) body: Body,
}

/// Examines the record with this relative offset at `position`, in a file that ends at `end`. `None` if more than a bit of its header
/// is wrong.
pub(crate) fn examine(
    read_at: impl Fn(u64, &mut [u8]) -> io::Result<usize>,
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
    let mut headers = vec![0; headers_len + parsed.header.payload_len as usize];
    read_at(position + HEADER_LEN as u64, &mut headers)?;
    let body = match record::check_body(&parsed, key, position, &headers) {
        Err(RecordError::BodyCrc { found, expected }) => {
            let is_corrected = headers.len() <= CORRECTED_MAX
                && correct::by_checksum(&mut headers, found ^ expected);
            if is_corrected { Body::Corrected } else { Body::Damaged }
        }
        _ => Body::Intact,
    };
    let payload = headers.split_off(headers_len);
    Ok(Some(Examined { parsed, headers, payload, body }))
}
