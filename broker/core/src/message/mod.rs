//! What a record of a queue's log is: the payload as it was published, and headers that hold everything else.
//!
//! The bytes are in `broker/FORMAT.md`. Damage is the engine's business, whose checksums cover a record; here every
//! sequence of bytes is either a message or an error.

mod damaged;
mod envelope;
mod fields;
mod large;
mod life;
mod needle;
mod origin;
mod properties;
mod search;
#[cfg(test)]
mod tests;

pub(crate) use damaged::{
    decode_known_head, has_lost_fields, is_damaged, mark_damaged, mark_damaged_as,
};
pub(crate) use large::{Reference, encode_large_headers, long_envelope};
pub use life::Life;
pub(crate) use life::put_stamp;
pub(crate) use origin::put_moved_from;
pub use properties::{Properties, put_attributes, put_tenant};
pub use search::Excerpt;
pub(crate) use search::Matcher;

use crate::api::group::is_named_job;
use crate::api::{
    Attributes, Band, DELAY_MAX, ENVELOPE_HEADER, ENVELOPE_MAX, Fault, HEADERS_MAX, KEY_MAX,
    LARGE_ENVELOPE_MAX, NewMessage, PAYLOAD_MAX, QueueId, Seq, StoredMessage, TENANT_MAX,
    TTL_MAX_MS, Turn, base64_len,
};
use bytes::Bytes;
use fields::{Field, Fields, tag};
use std::time::Duration;

/// The first byte of a message's headers.
pub const VERSION: u8 = 1;

/// The length of what comes before the fields. From priority 43 on it may be one byte more.
pub const HEAD_LEN: usize = 18;

/// The delay until the time in a header; 0 if there is none, or it has passed.
///
/// A message of AMQP is never refused, because without confirms it would be lost with those behind it. There a time without an offset
/// is in UTC, as Celery's workers read it.
pub(crate) fn delay_until(message: &NewMessage, header: &str, wall_ms: u64) -> Result<u64, Fault> {
    let find = |name| message.headers.get(name).map(str::trim);
    let Some(text) = find(header).filter(|text| !text.is_empty()) else { return Ok(0) };
    let left = |text: &str| {
        let at_us = u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_microsecond());
        Some(Duration::from_millis(at_us.unwrap_or(0).div_ceil(1_000).saturating_sub(wall_ms)))
    };
    let delay = match left(text) {
        Some(delay) if delay <= DELAY_MAX => delay,
        delay if message.headers.has_envelope() => {
            delay.or_else(|| left(&format!("{text}Z"))).unwrap_or_default().min(DELAY_MAX)
        }
        _ => {
            let like = "a time with an offset, as in 2031-01-01T12:00:00Z, at most 365 days ahead";
            return Err(Fault::Invalid(
                format!("the header {header:?} is the queue's delay_header: expected {like}, not {text:?}")
                    .into(),
            ));
        }
    };
    Ok(delay.as_millis().try_into().unwrap_or(u64::MAX))
}

/// What the broker itself knows of a message, from its headers alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageHead {
    /// Its number in its queue.
    pub seq: Seq,
    /// Its band, the one of its log.
    pub band: Band,
    /// All bytes ever published to this band, this message included, by the one rule of size ([`NewMessage::size`]): the
    /// difference of two records' totals is what lies between them, without reading it.
    pub total: u64,
}

/// Headers that are no message's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadMessage {
    /// They end too early.
    #[error("the headers end too early")]
    Short,
    /// Written by another version of the format.
    #[error("version {0} is not known to this program")]
    Version(u8),
    /// There is no such band.
    #[error("there is no band {0}")]
    Band(u8),
    /// A field that must not be skipped is not known.
    #[error("field {0:#04x} is not known to this program, and must not be skipped")]
    Unknown(u8),
    /// A field comes a second time, or after one that belongs behind it.
    #[error("field {0:#04x} is in the wrong place")]
    Place(u8),
    /// A field's text is not UTF-8, or the field does not hold what it should.
    #[error("field {0:#04x} cannot be read")]
    Field(u8),
    /// See [`stub`].
    #[error("it is the stub of a finished message")]
    Stub,
    /// Its record was damaged, and no copy was left.
    #[error("the message is damaged")]
    Damaged,
}

/// The headers of a *stub*: a record without a payload that keeps the offset of a message that was finished before it reached its
/// queue's log. Only [`decode_head`] takes it.
#[must_use]
pub(crate) fn stub(head: &MessageHead) -> Vec<u8> {
    let mut out = Vec::new();
    encode_headers(head, &NewMessage::default(), &mut out);
    fields::put(&mut out, tag::STUB, &[]);
    out
}

/// Appends the headers of this message's record to `out`; the payload is the record's payload as it is. What
/// [`check`] lets pass takes at most 65,535 bytes, the most that a record's headers may have.
pub fn encode_headers(head: &MessageHead, content: &NewMessage, out: &mut Vec<u8>) {
    out.reserve(HEAD_LEN + content.headers_size() + content.headers.packed_len() / 2 + 24);
    out.push(VERSION);
    head.band.put(out);
    out.extend(head.seq.0.to_le_bytes());
    out.extend(head.total.to_le_bytes());
    let texts = [
        (tag::KEY, &content.key),
        (tag::CONTENT_TYPE, &content.content_type),
        (tag::CORRELATION_ID, &content.correlation_id),
    ];
    for (tag, text) in texts {
        if let Some(text) = text {
            fields::put(out, tag, text.as_bytes());
        }
    }
    for (name, value) in &content.headers {
        fields::put_pair(out, tag::HEADER, name, value);
    }
    if let Some(ttl_ms) = content.ttl_ms {
        fields::put(out, tag::TTL, &ttl_ms.to_le_bytes());
    }
    if content.delay_ms > 0 {
        fields::put(out, tag::DELAY, &content.delay_ms.to_le_bytes());
    }
    if let Some(bytes) = content.headers.envelope_bytes() {
        envelope::put(out, bytes, content);
    }
    if let Some(letter) = &content.dead_letter {
        origin::put(out, letter);
    }
    if let Some(key) = &content.fairness_key {
        fields::put(out, tag::FAIRNESS_KEY, key.as_bytes());
    }
}

/// Reads what [`encode_headers`] wrote; `millis` is the record's time, which a named job's stamp overrides. The record of a large message has only the
/// start of its payload.
///
/// # Errors
/// [`BadMessage`], whatever the bytes.
pub fn decode(
    headers: &[u8],
    mut payload: Bytes,
    mut millis: u64,
) -> Result<(MessageHead, StoredMessage), BadMessage> {
    let (head, fields) = split(headers)?;
    if is_damaged(headers) {
        return Err(BadMessage::Damaged);
    }
    // Some callers want only the headers.
    if headers[0] == large::VERSION && !payload.is_empty() {
        Reference::of(headers, &payload).ok_or(BadMessage::Short)?;
        payload = payload.slice(Reference::LEN..);
    }
    let priority = head.band.by(Turn::Arrival);
    let mut content = NewMessage { payload, priority, ..NewMessage::default() };
    for field in fields {
        match field? {
            Field::Key(text) => content.key = Some(text.to_owned()),
            Field::ContentType(text) => content.content_type = Some(text.to_owned()),
            Field::CorrelationId(text) => content.correlation_id = Some(text.to_owned()),
            Field::Header(name, value) => {
                if content.headers.is_empty() {
                    content.headers.reserve(headers.len() - HEAD_LEN);
                }
                content.headers.push(name, value);
            }
            Field::Envelope(len, rest) => {
                let bytes = envelope::read(len, rest, &content);
                content.headers.push_envelope(&bytes.ok_or(BadMessage::Field(tag::ENVELOPE))?);
            }
            Field::DeadLetter(value) => {
                let letter = origin::read(value).ok_or(BadMessage::Field(tag::DEAD_LETTER))?;
                content.dead_letter = Some(Box::new(letter));
            }
            Field::Ttl(ttl_ms) => content.ttl_ms = Some(ttl_ms),
            Field::Delay(delay_ms) => content.delay_ms = delay_ms,
            Field::FairnessKey(key) => content.fairness_key = Some(key.to_owned()),
            Field::Attribute(name, value) => {
                if let Attributes::Computed(pairs) = &mut content.attributes {
                    pairs.push((name.to_owned(), value.to_owned()));
                }
            }
            Field::Unclassified => content.attributes = content.attributes.unclassified(),
            Field::Tenant(tenant) => content.tenant = Some(tenant.into()),
            Field::Published(at) if is_named_job(&content) => millis = at.wall_ms,
            // For those who measure time by it, or look for a copy.
            Field::Published(_) | Field::MovedFrom(..) => {}
        }
    }
    Ok((head, StoredMessage { seq: head.seq, published_ms: millis, content }))
}

/// Reads only what is at the front: in constant time, without allocating, and whatever fields follow.
///
/// # Errors
/// [`BadMessage`].
pub fn decode_head(headers: &[u8]) -> Result<MessageHead, BadMessage> {
    split(headers).map(|(head, _)| head)
}

/// The idempotency key, without allocating. It is the first field, so that nothing else is looked at.
///
/// # Errors
/// [`BadMessage`], if the front or that field cannot be read.
pub fn decode_key(headers: &[u8]) -> Result<Option<&str>, BadMessage> {
    let (_, mut fields) = split(headers)?;
    match fields.next().transpose()? {
        Some(Field::Key(key)) => Ok(Some(key)),
        _ => Ok(None),
    }
}

/// A message's size by the one rule ([`NewMessage::size`]), from its record's headers and the length of its payload, without
/// allocating.
///
/// # Errors
/// [`BadMessage`], whatever the bytes.
pub(crate) fn decode_size(headers: &[u8], payload: usize) -> Result<u64, BadMessage> {
    let mut size = payload;
    for field in split(headers)?.1 {
        size += match field? {
            Field::Key(text)
            | Field::ContentType(text)
            | Field::CorrelationId(text)
            | Field::FairnessKey(text) => text.len(),
            Field::Header(name, value) => name.len() + value.len(),
            Field::Envelope(len, _) => ENVELOPE_HEADER.len() + base64_len(len),
            Field::DeadLetter(_)
            | Field::Ttl(_)
            | Field::Attribute(..)
            | Field::Unclassified
            | Field::Tenant(_)
            | Field::Delay(_)
            | Field::Published(_)
            | Field::MovedFrom(..) => 0,
        };
    }
    Ok(size as u64)
}

/// In which queue, and as which message, the original of a copy stood, if this is one: a dead letter, or what a redrive has moved.
/// What cannot be read is none.
#[must_use]
pub(crate) fn decode_origin(headers: &[u8]) -> Option<(QueueId, Seq)> {
    let (_, mut fields) = split(headers).ok()?;
    fields.find_map(|field| match field {
        Ok(Field::DeadLetter(value)) => origin::identity(value),
        Ok(Field::MovedFrom(queue, seq)) => Some((queue, seq)),
        _ => None,
    })
}

/// The front, and the fields behind it.
fn split(headers: &[u8]) -> Result<(MessageHead, Fields<'_>), BadMessage> {
    let mut bytes = crate::wire::Bytes(headers);
    // The version before the length: what another version's length is, is not known here.
    let version = bytes.u8().ok_or(BadMessage::Short)?;
    if version != VERSION && version != large::VERSION && !is_damaged(headers) {
        return Err(BadMessage::Version(version));
    }
    let band = Band::read(&mut bytes);
    let seq = Seq(bytes.u64().ok_or(BadMessage::Short)?);
    let total = bytes.u64().ok_or(BadMessage::Short)?;
    let band = band.map_err(|first| first.map_or(BadMessage::Short, BadMessage::Band))?;
    if has_lost_fields(headers) {
        bytes.0 = &[];
    }
    Ok((MessageHead { seq, band, total }, Fields::new(bytes)))
}

/// Checks a message against the broker's promises, in the order in which they are answered: the payload first.
///
/// # Errors
/// [`Fault::PayloadTooLarge`], [`Fault::HeadersTooLarge`], or [`Fault::Invalid`] for a key that is empty or longer than
/// [`KEY_MAX`] bytes, the same of a fairness key, for a time to live or a delay out of its bounds and for a header without a name.
pub fn check(message: &NewMessage) -> Result<(), Fault> {
    check_bounds(message, PAYLOAD_MAX, ENVELOPE_MAX)
}

/// The same with another bound of the payload, and for an envelope that may be too long for a record.
pub fn check_within(message: &NewMessage, payload_max: usize) -> Result<(), Fault> {
    check_bounds(message, payload_max, LARGE_ENVELOPE_MAX)
}

fn check_bounds(
    message: &NewMessage,
    payload_max: usize,
    envelope_max: usize,
) -> Result<(), Fault> {
    let len = message.payload.len();
    if len > payload_max {
        return Err(Fault::PayloadTooLarge { len: len as u64, max: payload_max as u64 });
    }
    let len = message.headers_size() - message.headers.envelope_len().min(envelope_max);
    if len > HEADERS_MAX {
        return Err(Fault::HeadersTooLarge { len: len as u64, max: HEADERS_MAX as u64 });
    }
    if let Some(key) = &message.key {
        if key.is_empty() {
            return Err(Fault::Invalid("the idempotency key is empty".into()));
        }
        if key.len() > KEY_MAX {
            let said = format!(
                "the idempotency key has {} bytes, at most {KEY_MAX} are allowed",
                key.len()
            );
            return Err(Fault::Invalid(said.into()));
        }
    }
    if message.ttl_ms.is_some_and(|ttl| !(1..=TTL_MAX_MS).contains(&ttl)) {
        return Err(Fault::Invalid(format!("a time to live is 1 to {TTL_MAX_MS} ms").into()));
    }
    if Duration::from_millis(message.delay_ms) > DELAY_MAX {
        let most = DELAY_MAX.as_millis();
        return Err(Fault::Invalid(format!("a delay is at most {most} ms").into()));
    }
    if message.fairness_key.as_ref().is_some_and(|key| !(1..=KEY_MAX).contains(&key.len())) {
        return Err(Fault::Invalid(format!("a fairness key has 1 to {KEY_MAX} bytes").into()));
    }
    if message.tenant.as_ref().is_some_and(|name| !(1..=TENANT_MAX).contains(&name.len())) {
        return Err(Fault::Invalid(format!("a tenant has 1 to {TENANT_MAX} bytes").into()));
    }
    if message.headers.contains("") {
        return Err(Fault::Invalid("a header has no name".into()));
    }
    Ok(())
}
