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
const fn fixed_size(at: usize) -> Option<usize> {
    match at {
        3 | 4 => Some(1),
        9 => Some(8),
        _ => None,
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Properties {
    pub(crate) headers: Option<Table>,
    others: [Option<Bytes>; COUNT],
}

impl Properties {
    /// Reads the flags and the list.
    pub(crate) fn parse(bytes: Bytes) -> Result<Self, Malformed> {
        let (mut from, mut all) = (Reader(bytes), Self::default());
        let flags = from.u16()?;
        for at in (0..COUNT).filter(|at| flags & 0x8000 >> at != 0) {
            match (at, fixed_size(at)) {
                (HEADERS, _) => all.headers = Some(from.table()?),
                (_, Some(size)) => all.others[at] = Some(from.bytes(size)?),
                (_, None) => all.others[at] = Some(from.short()?),
            }
        }
        let is_whole = flags & 3 == 0 && from.0.is_empty();
        is_whole.then_some(all).ok_or(Malformed("a message has unknown properties"))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let is_set =
            |at: &usize| self.others[*at].is_some() || *at == HEADERS && self.headers.is_some();
        out.extend((0..COUNT).filter(is_set).map(|at| 0x8000_u16 >> at).sum::<u16>().to_be_bytes());
        for (at, property) in self.others.iter().enumerate() {
            match (property, &self.headers) {
                (_, Some(headers)) if at == HEADERS => put_long(out, &headers.encode()),
                (Some(bytes), _) if fixed_size(at).is_some() => out.extend_from_slice(bytes),
                (Some(bytes), _) => put_short_bytes(out, bytes),
                (None, _) => {}
            }
        }
    }

    pub(crate) fn get(&self, property: Property) -> Option<&[u8]> {
        self.others[property as usize].as_deref()
    }

    pub(crate) fn text(&self, property: Property) -> Option<&str> {
        std::str::from_utf8(self.get(property)?).ok()
    }

    pub(crate) fn set(&mut self, property: Property, value: Option<&[u8]>) {
        self.others[property as usize] = value.map(Bytes::copy_from_slice);
    }

    pub(crate) fn header(&self, name: &str) -> Option<&super::Value> {
        self.headers.as_ref()?.get(name)
    }
}
