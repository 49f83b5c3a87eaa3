//! The properties of a message.

use super::{Malformed, Reader, Table, put_long, put_short_bytes};
use bytes::Bytes;

/// Those that the broker reads or sets, by their position.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Property {
    ContentType = 0,
    DeliveryMode = 3,
    Priority = 4,
    CorrelationId = 5,
    ReplyTo = 6,
    Expiration = 7,
    UserId = 11,
}

const COUNT: usize = 14;
const HEADERS: usize = 2;

/// The size of a property that is no short string.
const fn fixed_size(at: usize) -> Option<u8> {
    match at {
        3 | 4 => Some(1),
        9 => Some(8),
        _ => None,
    }
}

fn place(start: usize, len: usize) -> Option<(u32, u8)> {
    start.try_into().ok().zip(len.try_into().ok())
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Properties {
    pub(crate) headers: Option<Table>,
    /// Holds the others.
    bytes: Bytes,
    /// Where each of those begins, and its length.
    places: [Option<(u32, u8)>; COUNT],
}

impl Properties {
    /// Reads the flags and the list.
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        let (mut from, mut all) = (Reader(bytes.clone()), Self { bytes, ..Self::default() });
        let flags = from.u16()?;
        for at in (0..COUNT).filter(|at| flags & 0x8000 >> at != 0) {
            if at == HEADERS {
                all.headers = Some(from.table()?);
                continue;
            }
            let len = fixed_size(at).map_or_else(|| from.u8(), Ok)?;
            all.places[at] = place(all.bytes.len() - from.0.len(), len.into());
            from.skip(len.into())?;
        }
        let is_whole = flags & 3 == 0 && from.0.is_empty();
        is_whole.then_some(all).ok_or(Malformed("a message has unknown properties"))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let is_set =
            |at: &usize| self.places[*at].is_some() || *at == HEADERS && self.headers.is_some();
        out.extend((0..COUNT).filter(is_set).map(|at| 0x8000_u16 >> at).sum::<u16>().to_be_bytes());
        for at in 0..COUNT {
            match (self.at(at), &self.headers) {
                (_, Some(headers)) if at == HEADERS => put_long(out, headers.bytes()),
                (Some(bytes), _) if fixed_size(at).is_some() => out.extend_from_slice(bytes),
                (Some(bytes), _) => put_short_bytes(out, bytes),
                (None, _) => {}
            }
        }
    }

    /// As they came, they take so many bytes.
    pub(crate) fn usual_len(&self) -> usize {
        self.bytes.len()
    }

    fn at(&self, at: usize) -> Option<&[u8]> {
        let (start, len) = self.places[at]?;
        self.bytes.get(start as usize..)?.get(..len.into())
    }

    pub(crate) fn get(&self, property: Property) -> Option<&[u8]> {
        self.at(property as usize)
    }

    pub(crate) fn text(&self, property: Property) -> Option<&str> {
        std::str::from_utf8(self.get(property)?).ok()
    }

    /// A value of more than 255 bytes is none.
    pub(crate) fn set(&mut self, property: Property, value: Option<&[u8]>) {
        self.places[property as usize] =
            value.and_then(|value| place(self.bytes.len(), value.len()));
        if let Some(value) = value {
            self.bytes = [&self.bytes, value].concat().into();
        }
    }

    pub(crate) fn header(&self, name: &str) -> Option<super::Field<'_>> {
        self.headers.as_ref()?.get(name)
    }
}
