//! Where a dead letter came from, as a field of the copy's headers.

use super::fields;
use crate::api::{DeadLetter, NewMessage, QueueId, Seq};
use crate::event::codec::{reason, reason_code};
use crate::name::QueueName;
use crate::wire::{Bytes, put_varint};

pub(super) fn put(out: &mut Vec<u8>, letter: &DeadLetter) {
    let DeadLetter { queue, name, seq, reason, attempts, error } = letter;
    let mut value = Vec::with_capacity(22 + name.as_str().len());
    value.extend(queue.0.to_le_bytes());
    value.extend(seq.0.to_le_bytes());
    value.push(reason_code(*reason));
    value.extend(attempts.to_le_bytes());
    put_varint(&mut value, name.as_str().len() as u64);
    value.extend(name.as_str().as_bytes());
    value.extend(error.as_deref().unwrap_or_default().as_bytes());
    fields::put(out, fields::tag::DEAD_LETTER, &value);
}

/// Appends where a message stood before a redrive moved it to its headers, behind the stamp of its publish.
pub(crate) fn put_moved_from(message: &NewMessage, out: &mut Vec<u8>) {
    if let Some((queue, seq)) = message.moved_from {
        let parts = [queue.0, seq.0].map(u64::to_le_bytes);
        fields::put(out, fields::tag::MOVED_FROM, parts.as_flattened());
    }
}

/// The queue's id and the message's number there.
pub(super) fn identity(value: &[u8]) -> Option<(QueueId, Seq)> {
    let mut rest = Bytes(value);
    Some((QueueId(rest.u64()?), Seq(rest.u64()?)))
}

pub(super) fn read(value: &[u8]) -> Option<DeadLetter> {
    let mut rest = Bytes(value);
    let (queue, seq) = (QueueId(rest.u64()?), Seq(rest.u64()?));
    let (reason, attempts) = (reason(rest.u8()?)?, rest.u32()?);
    let name = QueueName::new(std::str::from_utf8(rest.sized()?).ok()?).ok()?;
    let error = std::str::from_utf8(rest.0).ok()?;
    let error = (!error.is_empty()).then(|| error.into());
    Some(DeadLetter { queue, name, seq, reason, attempts, error })
}
