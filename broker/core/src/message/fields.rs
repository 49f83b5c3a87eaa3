//! The fields of a message's headers: a tag, a length, so many bytes.

use super::BadMessage;
use crate::api::{QueueId, Seq};
use crate::event::Stamp;
use crate::wire::{Bytes, put_varint};

/// What the tags mean. From 0x80 on, a field that is not known may be skipped; below, it must not.
pub(super) mod tag {
    /// First of all, so that it is found without looking at the rest.
    pub(crate) const KEY: u8 = 0x01;
    pub(crate) const CONTENT_TYPE: u8 = 0x02;
    pub(crate) const CORRELATION_ID: u8 = 0x03;
    /// May come several times.
    pub(crate) const HEADER: u8 = 0x04;
    /// How long it lives, from its publish on.
    pub(crate) const TTL: u8 = 0x05;
    /// How long it waits, from its publish on.
    pub(crate) const DELAY: u8 = 0x06;
    /// Exchange, routing key and properties of AMQP.
    pub(crate) const ENVELOPE: u8 = 0x07;
    /// Where a dead letter died.
    pub(crate) const DEAD_LETTER: u8 = 0x08;
    /// The record holds no message, see [`stub`](crate::message::stub).
    pub(crate) const STUB: u8 = 0x09;
    /// Whose turn it is.
    pub(crate) const FAIRNESS_KEY: u8 = 0x80;
    /// When it was published, as that must be stored to measure time from then.
    pub(crate) const PUBLISHED: u8 = 0x81;
    /// As which message of which queue it stood there, before a redrive moved it.
    pub(crate) const MOVED_FROM: u8 = 0x82;
    /// A name and a value from the queue's script. May come several times.
    pub(crate) const ATTRIBUTE: u8 = 0x83;
    /// The queue's script failed.
    pub(crate) const UNCLASSIFIED: u8 = 0x84;
    /// Who published it.
    pub(crate) const TENANT: u8 = 0x85;
    /// From here on, and from 0x80 on if it were not known, a field is skipped.
    pub(crate) const SKIPPED: u8 = TENANT + 1;
}

/// A field that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field<'a> {
    Key(&'a str),
    ContentType(&'a str),
    CorrelationId(&'a str),
    Header(&'a str, &'a str),
    /// Its length, and what [`read`](super::envelope::read) takes.
    Envelope(usize, &'a [u8]),
    DeadLetter(&'a [u8]),
    /// Milliseconds.
    Ttl(u64),
    /// The same.
    Delay(u64),
    FairnessKey(&'a str),
    Published(Stamp),
    MovedFrom(QueueId, Seq),
    Attribute(&'a str, &'a str),
    Unclassified,
    Tenant(&'a str),
}

/// Appends a field.
pub(super) fn put(out: &mut Vec<u8>, tag: u8, value: &[u8]) {
    out.push(tag);
    put_varint(out, value.len() as u64);
    out.extend(value);
}

/// Appends a header or an attribute: the name's length, the name, and the value to the field's end.
pub(super) fn put_pair(out: &mut Vec<u8>, tag: u8, name: &str, value: &str) {
    let front = (name.len().max(1).ilog2() / 7 + 1) as usize;
    out.push(tag);
    put_varint(out, (front + name.len() + value.len()) as u64);
    put_varint(out, name.len() as u64);
    out.extend(name.as_bytes());
    out.extend(value.as_bytes());
}

/// The known fields in order; ends with the first error.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'a> {
    left: Bytes<'a>,
    last: u8,
}

impl<'a> Fields<'a> {
    pub(super) const fn new(left: Bytes<'a>) -> Self {
        Self { left, last: 0 }
    }

    /// The next known field, or what is wrong.
    fn step(&mut self) -> Result<Option<Field<'a>>, BadMessage> {
        while !self.left.is_empty() {
            let tag = self.left.u8().ok_or(BadMessage::Short)?;
            let value = self.left.sized().ok_or(BadMessage::Short)?;
            // In order, and once: so that a message has one form, and the first of two keys is not the one that counts
            // here and the second there.
            let many = tag == tag::HEADER || tag > tag::FAIRNESS_KEY;
            let again = tag == self.last && !many;
            if tag < self.last || again {
                return Err(BadMessage::Place(tag));
            }
            self.last = tag;
            let text = || std::str::from_utf8(value).map_err(|_| BadMessage::Field(tag));
            return Ok(Some(match tag {
                tag::KEY => Field::Key(text()?),
                tag::CONTENT_TYPE => Field::ContentType(text()?),
                tag::CORRELATION_ID => Field::CorrelationId(text()?),
                tag::HEADER => pair(value, Field::Header).ok_or(BadMessage::Field(tag))?,
                tag::ATTRIBUTE => pair(value, Field::Attribute).ok_or(BadMessage::Field(tag))?,
                tag::UNCLASSIFIED => Field::Unclassified,
                tag::TENANT => Field::Tenant(text()?),
                tag::ENVELOPE => {
                    let (len, rest) =
                        super::envelope::split(value).ok_or(BadMessage::Field(tag))?;
                    Field::Envelope(len, rest)
                }
                tag::DEAD_LETTER => Field::DeadLetter(value),
                tag::TTL => {
                    Field::Ttl(whole(value, |from| from.u64()).ok_or(BadMessage::Field(tag))?)
                }
                tag::DELAY => {
                    let delay = whole(value, |from| from.u64()).filter(|delay| *delay > 0);
                    Field::Delay(delay.ok_or(BadMessage::Field(tag))?)
                }
                tag::FAIRNESS_KEY => Field::FairnessKey(text()?),
                tag::PUBLISHED => {
                    Field::Published(whole(value, stamp).ok_or(BadMessage::Field(tag))?)
                }
                tag::MOVED_FROM => {
                    let from = whole(value, |from| Some((QueueId(from.u64()?), Seq(from.u64()?))));
                    let (queue, seq) = from.ok_or(BadMessage::Field(tag))?;
                    Field::MovedFrom(queue, seq)
                }
                tag::STUB => return Err(BadMessage::Stub),
                tag::SKIPPED.. => continue,
                _ => return Err(BadMessage::Unknown(tag)),
            }));
        }
        Ok(None)
    }
}

/// What a value holds, if that is all of it.
fn whole<T>(value: &[u8], read: impl FnOnce(&mut Bytes<'_>) -> Option<T>) -> Option<T> {
    let mut rest = Bytes(value);
    read(&mut rest).filter(|_| rest.is_empty())
}

fn stamp(from: &mut Bytes<'_>) -> Option<Stamp> {
    Some(Stamp { boot: from.u64()?, boot_ms: from.u64()?, wall_ms: from.u64()? })
}

fn pair<'a>(value: &'a [u8], field: fn(&'a str, &'a str) -> Field<'a>) -> Option<Field<'a>> {
    let mut rest = Bytes(value);
    let name = std::str::from_utf8(rest.sized()?).ok()?;
    Some(field(name, std::str::from_utf8(rest.0).ok()?))
}

impl<'a> Iterator for Fields<'a> {
    type Item = Result<Field<'a>, BadMessage>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step().transpose();
        if matches!(step, Some(Err(_))) {
            self.left = Bytes(&[]);
        }
        step
    }
}
