//! The field with the envelope of AMQP. It leaves out the texts that the record's other fields have, so each is stored once.

use super::fields::{self, tag};
use crate::api::{ENVELOPE_MAX, NewMessage, base64_len};
use crate::wire::{Bytes, put_varint};

/// A text is looked for within so many bytes after the last one that was found.
const WINDOW: usize = 1 << 10;
/// A shorter text is likely to be found in the wrong place.
const TEXT_MIN: usize = 2;

/// In the order in which an envelope has them.
fn texts(message: &NewMessage) -> impl Iterator<Item = &[u8]> {
    let pairs = message.headers.iter().flat_map(|(name, value)| [name, value]);
    let all = message.content_type.as_deref().into_iter().chain(pairs);
    all.chain(message.correlation_id.as_deref()).map(str::as_bytes)
}

fn find(envelope: &[u8], text: &[u8]) -> Option<usize> {
    let first = text.first().filter(|_| text.len() >= TEXT_MIN)?;
    let window = &envelope[..envelope.len().min(WINDOW)];
    memchr::memchr_iter(*first, window).find(|at| envelope[*at..].starts_with(text))
}

pub(super) fn put(out: &mut Vec<u8>, mut envelope: &[u8], message: &NewMessage) {
    let mut value = Vec::with_capacity(envelope.len());
    put_varint(&mut value, envelope.len() as u64);
    for text in texts(message) {
        let found = find(envelope, text);
        put_varint(&mut value, found.map_or(0, |at| at as u64 + 1));
        if let Some(at) = found {
            value.extend_from_slice(&envelope[..at]);
            envelope = &envelope[at + text.len()..];
        }
    }
    value.extend_from_slice(envelope);
    fields::put(out, tag::ENVELOPE, &value);
}

/// The length of the envelope, and the rest of the field's value.
pub(super) fn split(value: &[u8]) -> Option<(usize, &[u8])> {
    let mut rest = Bytes(value);
    let len = usize::from(u16::try_from(rest.varint()?).ok()?);
    (base64_len(len) <= ENVELOPE_MAX).then_some((len, rest.0))
}

/// `message` has the fields that come before this one.
pub(super) fn read(len: usize, rest: &[u8], message: &NewMessage) -> Option<Vec<u8>> {
    let (mut rest, mut envelope) = (Bytes(rest), Vec::with_capacity(len));
    for text in texts(message) {
        if let Some(before) = rest.varint()?.checked_sub(1) {
            envelope.extend_from_slice(rest.take(before.try_into().ok()?)?);
            envelope.extend_from_slice(text);
        }
    }
    envelope.extend_from_slice(rest.0);
    (envelope.len() == len).then_some(envelope)
}
