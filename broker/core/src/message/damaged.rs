//! The record that takes the place of a damaged message. It keeps the damaged bytes, and is never delivered.

use super::{MessageHead, decode_head, encode_headers};
use crate::api::NewMessage;
use plimsoll::Record;

/// The first byte of its headers, if the rest of them is the message's own.
pub(super) const WITH_FIELDS: u8 = 0x41;
/// The same if only the front counts. Its number may not be the message's.
pub(super) const WITHOUT_FIELDS: u8 = 0x42;

pub(crate) fn is_damaged(headers: &[u8]) -> bool {
    matches!(headers.first(), Some(&(WITH_FIELDS | WITHOUT_FIELDS)))
}

/// Whether nothing is known of a damaged message, not even its keys.
pub(crate) fn has_lost_fields(headers: &[u8]) -> bool {
    headers.first() == Some(&WITHOUT_FIELDS)
}

/// The front of a message, unless it was made up.
pub(crate) fn decode_known_head(headers: &[u8]) -> Option<MessageHead> {
    decode_head(headers).ok().filter(|_| !has_lost_fields(headers))
}

/// For a record whose headers are known to be right.
pub(crate) fn mark_damaged(mut record: Record) -> Option<Record> {
    *record.headers.first_mut().filter(|first| **first != WITHOUT_FIELDS)? = WITH_FIELDS;
    Some(record)
}

/// For any other record. It stays as long as it is. `None` if it is too short to have been a message.
pub(crate) fn mark_damaged_as(head: &MessageHead, mut record: Record) -> Option<Record> {
    let mut front = Vec::new();
    encode_headers(head, &NewMessage::default(), &mut front);
    front[0] = WITHOUT_FIELDS;
    let lacking = front.len().saturating_sub(record.headers.len());
    record.payload = record.payload.get(lacking..)?.to_vec();
    record.headers.splice(..front.len() - lacking, front);
    Some(record)
}
