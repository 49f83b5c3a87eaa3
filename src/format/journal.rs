//! An entry of the journal. The journal is a log, and each of its records holds one record of another log.
//!
//! The headers of that record say whose it is. They repeat this for the entry before, so a damaged entry still has a known owner.

use super::{u16_at, u32_at, u64_at};
use crate::types::{LogId, LogName, Offset};

/// The journal's directory, in a data directory.
pub const DIR: &str = "journal";

/// The file beside it that says how far the journal reaches at least. It shows the loss of the journal's newest files.
pub const END_FILE: &str = "JOURNAL_END";
/// Its length: a number and a checksum.
pub const END_LEN: usize = 12;

/// The fields before the labels.
const FRONT_LEN: usize = 6;
/// A label without its name.
const LABEL_LEN: usize = 19;
/// The most that an entry's record is longer than the record that it holds.
pub const OVERHEAD_MAX: u64 = (FRONT_LEN + 2 * (LABEL_LEN + LogName::LEN_MAX) + 8) as u64;

const CONTINUES: u8 = 1;
const IS_CONTINUED: u8 = 2;

/// The content of [`END_FILE`] if all entries before this number are durable.
#[must_use]
pub fn encode_end(end: u64) -> [u8; END_LEN] {
    let mut bytes = [0; END_LEN];
    bytes[..8].copy_from_slice(&end.to_le_bytes());
    bytes[8..].copy_from_slice(&crc32fast::hash(&end.to_le_bytes()).to_le_bytes());
    bytes
}

/// The file is never synced, so a wrong checksum is no damage. It then says 0.
#[must_use]
pub fn parse_end(bytes: &[u8; END_LEN]) -> u64 {
    let end = u64_at(bytes, 0);
    if encode_end(end) == *bytes && end <= i64::MAX.cast_unsigned() { end } else { 0 }
}

/// What an entry says of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It has this record.
    Record = 1,
    /// Its earlier entries no longer count, because records are about to be dropped from its end.
    Cut = 2,
    /// It had a record at this offset, whose entry was damaged.
    Lost = 3,
    /// It begins at this offset: earlier records were truncated, and its files may never get them.
    Head = 4,
}

/// Tells a log from an earlier one of the same name: the first half of its identity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tag(pub u64);

impl Tag {
    /// Of the log with this identity.
    #[must_use]
    pub fn of(id: LogId) -> Self {
        Self(u64_at(&id.0, 0))
    }

    /// An identity for a log that has no file to tell it.
    #[must_use]
    pub fn id(self) -> LogId {
        LogId((u128::from(self.0) << 64 | u128::from(self.0)).to_le_bytes())
    }

    /// The number of the log's directory in the trash. A copy of a log has the same tag, so the name counts too.
    #[must_use]
    pub fn in_trash(self, name: &str) -> u64 {
        self.0 ^ u64::from(crc32fast::hash(name.as_bytes()))
    }
}

/// Whose an entry is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Label<'a> {
    /// What it says.
    pub kind: Kind,
    /// It belongs to the same commit as the entry before it.
    pub continues: bool,
    /// So does the next one.
    pub is_continued: bool,
    /// The record's offset in its log.
    pub offset: Offset,
    /// The log's tag.
    pub tag: Tag,
    /// The log's name.
    pub name: &'a str,
}

impl<'a> Label<'a> {
    /// Appends it.
    ///
    /// # Panics
    /// If the name is no log's.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let flags =
            u8::from(self.continues) * CONTINUES + u8::from(self.is_continued) * IS_CONTINUED;
        let name_len = u8::try_from(self.name.len()).expect("a log's name");
        out.extend_from_slice(&[self.kind as u8, flags, name_len]);
        out.extend_from_slice(&self.offset.0.to_le_bytes());
        out.extend_from_slice(&self.tag.0.to_le_bytes());
        out.extend_from_slice(self.name.as_bytes());
    }

    /// Gives the bytes behind it too.
    fn parse(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (front, rest) = bytes.split_first_chunk::<LABEL_LEN>()?;
        let (name, rest) = rest.split_at_checked(front[2].into())?;
        let kinds = [Kind::Record, Kind::Cut, Kind::Lost, Kind::Head];
        let label = Self {
            kind: kinds.into_iter().find(|kind| *kind as u8 == front[0])?,
            continues: front[1] & CONTINUES != 0,
            is_continued: front[1] & IS_CONTINUED != 0,
            offset: Offset(u64_at(front, 3)),
            tag: Tag(u64_at(front, 11)),
            name: std::str::from_utf8(name).ok()?,
        };
        let is_valid = front[1] <= CONTINUES | IS_CONTINUED && label.offset.0 < u64::MAX - 1;
        is_valid.then_some((label, rest))
    }
}

/// An entry, as it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// Entries that are further back than this are no longer needed.
    pub needed: u32,
    /// Its own label.
    pub label: Label<'a>,
    /// That of the entry before, unless the writer did not know it.
    pub previous: Option<Label<'a>>,
    /// The length of the record's headers.
    pub headers_len: u16,
    /// The record's headers, and then its payload.
    pub body: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Appends the headers of an entry. `previous` is an encoded label or empty, and becomes this entry's label.
    pub fn encode_headers(
        out: &mut Vec<u8>,
        (needed, headers_len): (u32, u16),
        label: &Label<'_>,
        previous: &mut Vec<u8>,
    ) {
        out.extend_from_slice(&needed.to_le_bytes());
        out.extend_from_slice(&headers_len.to_le_bytes());
        let start = out.len();
        label.encode(out);
        let own = start..out.len();
        out.append(previous);
        previous.extend_from_slice(&out[own]);
    }

    /// Reads a record of the journal. `None` if it is no entry. Never panics.
    #[must_use]
    pub fn parse(headers: &'a [u8], body: &'a [u8]) -> Option<Self> {
        let (front, rest) = headers.split_first_chunk::<FRONT_LEN>()?;
        let (label, rest) = Label::parse(rest)?;
        let previous = match rest {
            [] => None,
            _ => Some(Label::parse(rest).filter(|(_, rest)| rest.is_empty())?.0),
        };
        let (needed, headers_len) = (u32_at(front, 0), u16_at(front, 4));
        (usize::from(headers_len) <= body.len()).then_some(Self {
            needed,
            label,
            previous,
            headers_len,
            body,
        })
    }
}
