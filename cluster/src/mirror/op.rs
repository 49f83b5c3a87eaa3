//! The bytes of a mirror: its entries, and the records in them. Decoding copies no payload.

use bytes::{Buf, BufMut, Bytes};
use plimsoll::{LogName, NewRecord};

/// The whole of an operation that does nothing.
pub(super) const NOTHING: u8 = 0;
const APPEND: u8 = 1;
const TRUNCATE: u8 = 2;
const DELETE: u8 = 3;
/// What comes before a record's headers: its time, and two lengths.
const RECORD_HEAD: usize = 14;

/// A record that is not in an engine log yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) millis: u64,
    headers_len: u16,
    /// Headers, then payload.
    data: Bytes,
}

impl Record {
    pub(super) fn content(&self) -> NewRecord<'_> {
        let (headers, payload) = self.data.split_at(usize::from(self.headers_len));
        NewRecord { headers, payload }
    }

    pub(super) fn size(&self) -> u64 {
        (RECORD_HEAD + self.data.len()) as u64
    }
}

/// What an entry does to one log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Op {
    /// Without records it only makes the log.
    Append {
        first: u64,
        records: Vec<Record>,
    },
    Truncate {
        before: u64,
    },
    Delete,
}

/// Its lengths must have been checked.
pub(super) fn put_record(out: &mut Vec<u8>, millis: u64, record: NewRecord<'_>) {
    out.put_u64_le(millis);
    out.put_u16_le(u16::try_from(record.headers.len()).unwrap_or(u16::MAX));
    out.put_u32_le(u32::try_from(record.payload.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(record.headers);
    out.extend_from_slice(record.payload);
}

fn put_head(out: &mut Vec<u8>, kind: u8, log: &LogName, offset: u64) {
    let name = log.as_str().as_bytes();
    out.extend([kind, u8::try_from(name.len()).unwrap_or(u8::MAX)]);
    out.extend_from_slice(name);
    out.put_u64_le(offset);
}

pub(super) fn put_append<'a>(
    out: &mut Vec<u8>,
    log: &LogName,
    first: u64,
    records: impl ExactSizeIterator<Item = (u64, NewRecord<'a>)>,
) {
    put_head(out, APPEND, log, first);
    out.put_u32_le(u32::try_from(records.len()).unwrap_or(u32::MAX));
    records.for_each(|(millis, record)| put_record(out, millis, record));
}

pub(super) fn put_truncate(out: &mut Vec<u8>, log: &LogName, before: u64) {
    put_head(out, TRUNCATE, log, before);
}

pub(super) fn put_delete(out: &mut Vec<u8>, log: &LogName) {
    put_head(out, DELETE, log, 0);
}

fn take(from: &mut Bytes, len: usize) -> Option<Bytes> {
    (len <= from.len()).then(|| from.split_to(len))
}

pub(super) fn take_record(from: &mut Bytes) -> Option<Record> {
    let (millis, headers_len) = (from.try_get_u64_le().ok()?, from.try_get_u16_le().ok()?);
    let len = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
    let data = take(from, len.checked_add(usize::from(headers_len))?)?;
    Some(Record { millis, headers_len, data })
}

/// The next operation of an entry, and the name of its log. None if the bytes are no operation.
pub(super) fn take_op(from: &mut Bytes) -> Option<(Bytes, Op)> {
    let (kind, len) = (from.try_get_u8().ok()?, from.try_get_u8().ok()?);
    let (name, offset) = (take(from, usize::from(len))?, from.try_get_u64_le().ok()?);
    let op = match kind {
        APPEND => {
            let count = from.try_get_u32_le().ok()?;
            offset.checked_add(u64::from(count))?;
            let records = (0..count).map(|_| take_record(from)).collect::<Option<_>>()?;
            Op::Append { first: offset, records }
        }
        TRUNCATE => Op::Truncate { before: offset },
        DELETE => Op::Delete,
        _ => return None,
    };
    Some((name, op))
}
