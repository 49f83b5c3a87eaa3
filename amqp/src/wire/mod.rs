//! Frames as bytes. Pure. Lengths are checked against what has arrived before anything is allocated.

mod methods;
mod properties;
mod table;
#[cfg(test)]
mod tests;

pub use methods::*;
pub(crate) use properties::{Properties, Property};
pub(crate) use table::Field;
pub use table::{Table, Value};

use bytes::{Buf, Bytes, BytesMut};

pub const PROTOCOL: &[u8; 8] = b"AMQP\0\0\x09\x01";
/// Type, channel and length in front, and the end marker.
pub(crate) const OVERHEAD: usize = 8;
const END: u8 = 0xce;
const PART_MIN: usize = 4 << 10;
const BASIC: u16 = 60;
const SHORT: Malformed = Malformed("a field is longer than its frame");

/// Bytes that break the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Method = 1,
    Header = 2,
    Body = 3,
    Heartbeat = 8,
}

#[derive(Debug)]
pub struct Frame {
    pub kind: Kind,
    pub channel: u16,
    pub payload: Bytes,
}

impl Frame {
    /// Takes the first frame, if all of it is there. It may have `max` bytes in all.
    pub fn take(from: &mut BytesMut, max: usize) -> Result<Option<Self>, Malformed> {
        let Some(mut head) = from.get(..7) else { return Ok(None) };
        let kind = match head.get_u8() {
            1 => Kind::Method,
            2 => Kind::Header,
            3 => Kind::Body,
            8 => Kind::Heartbeat,
            _ => return Err(Malformed("a frame has an unknown type")),
        };
        let (channel, len) = (head.get_u16(), head.get_u32() as usize);
        if len > max - OVERHEAD {
            return Err(Malformed("a frame is larger than frame_max"));
        }
        match from.get(7 + len) {
            None => Ok(None),
            Some(&END) => {
                let payload = from.split_to(len + OVERHEAD).freeze().slice(7..7 + len);
                Ok(Some(Self { kind, channel, payload }))
            }
            Some(_) => Err(Malformed("a frame lacks its end marker")),
        }
    }

    /// After [`Self::take`] has found none: takes what has come of a large body frame, so that it need not move to a larger buffer.
    /// The rest stays as a shorter frame, with at least one byte: no message is complete before its end marker is checked.
    /// `missing` gives the bytes that the message of a channel lacks. A longer frame stays whole, to be refused.
    pub(crate) fn take_part(
        from: &mut BytesMut,
        missing: impl FnOnce(u16) -> usize,
    ) -> Option<Self> {
        let mut head =
            from.get(1..7).filter(|_| from[0] == Kind::Body as u8 && from.len() >= PART_MIN)?;
        let (channel, len, taken) = (head.get_u16(), head.get_u32(), from.len() - OVERHEAD);
        if len as usize > missing(channel) {
            return None;
        }
        let rest = len - u32::try_from(taken).ok()?;
        let all = from.split().freeze();
        from.extend_from_slice(&[&all[..3], &rest.to_be_bytes(), &all[7 + taken..]].concat());
        Some(Self { kind: Kind::Body, channel, payload: all.slice(7..7 + taken) })
    }
}

/// Reads the fields of a payload.
#[derive(Clone, Debug)]
pub struct Reader(pub Bytes);

impl Reader {
    pub(crate) fn bytes(&mut self, len: usize) -> Result<Bytes, Malformed> {
        (len <= self.0.len()).then(|| self.0.split_to(len)).ok_or(SHORT)
    }

    fn skip(&mut self, len: usize) -> Result<(), Malformed> {
        (len <= self.0.len()).then(|| self.0.advance(len)).ok_or(SHORT)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let bytes = *self.0.first_chunk().ok_or(Malformed("a frame ends within a field"))?;
        self.0.advance(N);
        Ok(bytes)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Malformed> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Result<u32, Malformed> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_be_bytes)
    }

    /// Flags that share one byte, the lowest bit first.
    fn bits<const N: usize>(&mut self) -> Result<[bool; N], Malformed> {
        self.u8().map(|byte| std::array::from_fn(|at| byte >> at & 1 == 1))
    }

    pub fn short(&mut self) -> Result<Bytes, Malformed> {
        self.u8().and_then(|len| self.bytes(len.into()))
    }

    pub(crate) fn long(&mut self) -> Result<Bytes, Malformed> {
        self.u32().and_then(|len| self.bytes(len as usize))
    }

    pub(crate) fn text(&mut self) -> Result<String, Malformed> {
        String::from_utf8(self.short()?.to_vec()).map_err(|_| Malformed("a name is not UTF-8"))
    }

    pub(crate) fn table(&mut self) -> Result<Table, Malformed> {
        Table::parse(self.long()?)
    }
}

/// The size of the body and the properties, from a content header.
pub(crate) fn content_header(payload: Bytes) -> Result<(u64, Properties), Malformed> {
    let mut from = Reader(payload);
    let (class, _weight, size) = (from.u16()?, from.u16()?, from.u64()?);
    if class != BASIC {
        return Err(Malformed("only the class basic has content"));
    }
    Ok((size, Properties::parse(from.0)?))
}

/// Appends a short string. A longer text is cut between two characters.
pub fn put_short(out: &mut Vec<u8>, text: &str) {
    put_short_bytes(out, &text.as_bytes()[..text.floor_char_boundary(255)]);
}

fn put_short_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = u8::try_from(bytes.len()).unwrap_or(u8::MAX);
    out.push(len);
    out.extend_from_slice(&bytes[..len.into()]);
}

fn put_long(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend(u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(bytes);
}

/// Appends a frame. It is complete when this is dropped.
#[derive(Debug)]
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
}

pub(crate) fn frame(out: &mut Vec<u8>, kind: Kind, channel: u16) -> Writer<'_> {
    out.push(kind as u8);
    out.extend(channel.to_be_bytes());
    out.extend([0; 4]);
    Writer { start: out.len(), out }
}

pub fn method(out: &mut Vec<u8>, channel: u16, (class, method): Id) -> Writer<'_> {
    frame(out, Kind::Method, channel).u16(class).u16(method)
}

/// Appends the frames that follow a method with content.
pub fn content(out: &mut Vec<u8>, channel: u16, properties: &[u8], body: &[u8], frame_max: usize) {
    put_header(out, channel, properties, body.len());
    put_body(out, channel, body, frame_max);
}

pub(crate) fn put_header(out: &mut Vec<u8>, channel: u16, properties: &[u8], len: usize) {
    frame(out, Kind::Header, channel).u16(BASIC).u16(0).u64(len as u64).raw(properties);
}

pub(crate) fn put_body(out: &mut Vec<u8>, channel: u16, body: &[u8], frame_max: usize) {
    out.reserve(body.len() + body.len().div_ceil(frame_max - OVERHEAD) * OVERHEAD);
    for part in body.chunks(frame_max - OVERHEAD) {
        frame(out, Kind::Body, channel).raw(part);
    }
}

impl Writer<'_> {
    pub fn raw(self, bytes: &[u8]) -> Self {
        self.out.extend_from_slice(bytes);
        self
    }

    pub fn bit(self, value: bool) -> Self {
        self.raw(&[value.into()])
    }

    pub fn u16(self, value: u16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    /// Counts stop at the largest number.
    pub fn u32(self, value: u64) -> Self {
        self.raw(&u32::try_from(value).unwrap_or(u32::MAX).to_be_bytes())
    }

    pub fn u64(self, value: u64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn short(self, text: &str) -> Self {
        put_short(self.out, text);
        self
    }

    pub fn long(self, bytes: &[u8]) -> Self {
        put_long(self.out, bytes);
        self
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        let len = u32::try_from(self.out.len() - self.start).unwrap_or(u32::MAX);
        self.out[self.start - 4..self.start].copy_from_slice(&len.to_be_bytes());
        self.out.push(END);
    }
}
