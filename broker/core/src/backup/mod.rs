//! The file of a backup, which `broker/BACKUP-FORMAT.md` describes. Pure.

mod newer;
mod record;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use record::ID_MAX;
pub use record::{
    Admin, Count, Dead, Deleted, End, Failed, Head, Message, Origin, Outcome, Progress, Queue,
    Record, Scheduled, Unfinished,
};
pub use verify::{BadBackup, Summary, Verifier};

use crate::api::{LARGE_PAYLOAD_MAX, QueueId};
use crate::frames;
use crate::name::QueueName;
use ring::digest::{Context, SHA256};
use serde_json::Value;
use std::fmt;

/// The media type of a backup, and of some of its records.
pub const MEDIA_TYPE: &str = "application/vnd.plimsoll.backup";
/// About how many bytes are read, sent or restored at once.
pub const CHUNK: usize = 1_000_000;

const FIRST_LINE: &[u8] = b"plimsoll backup 1\n";
/// The most bytes of a record's JSON. The last record names every queue.
const JSON_MAX: usize = 64 << 20;

/// Appends a record.
pub fn put(out: &mut Vec<u8>, record: &Record, payload: &[u8]) {
    let start = out.len();
    frames::put(out, record, payload);
    out.extend(crc32fast::hash(&out[start..]).to_le_bytes());
}

/// Appends the cut of a queue, as nodes send it to each other.
pub(crate) fn put_cut(out: &mut Vec<u8>, queue: (QueueId, &QueueName), cut: &[u8]) {
    frames::put(out, &queue, cut);
}

/// Takes the first of those.
pub(crate) fn take_cut(bytes: &mut bytes::Bytes) -> Option<(QueueId, QueueName, bytes::Bytes)> {
    let (frame, rest) = frames::split(bytes)?;
    let ((id, name), cut) =
        (serde_json::from_slice(frame.json).ok()?, bytes.slice_ref(frame.payload));
    *bytes = bytes.slice_ref(rest);
    Some((id, name, cut))
}

/// A record as it stands in a file.
#[derive(Debug)]
pub struct Frame<'a> {
    /// None for a kind that may be skipped.
    pub record: Option<Record>,
    /// Its payload.
    pub payload: &'a [u8],
    /// All of it, with its lengths and its checksum.
    pub bytes: &'a [u8],
}

/// The record at the start of `bytes`. None if they end within it.
///
/// # Errors
/// A sentence: it is damaged, or of a later version.
pub fn split(bytes: &[u8]) -> Result<Option<Frame<'_>>, String> {
    let length = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize);
    if length(0) > Some(JSON_MAX) || length(4) > Some(LARGE_PAYLOAD_MAX) {
        return Err("a record has an impossible length".to_owned());
    }
    let Some((frame, rest)) = frames::split(bytes) else { return Ok(None) };
    let Some(checksum) = rest.first_chunk() else { return Ok(None) };
    let len = bytes.len() - rest.len();
    if crc32fast::hash(&bytes[..len]) != u32::from_le_bytes(*checksum) {
        return Err("a record does not match its checksum".to_owned());
    }
    let record = serde_json::from_slice(frame.json).or_else(|_| without_optional(frame.json));
    let record = record.map_err(|why| format!("a record is not known to this version: {why}"))?;
    Ok(Some(Frame { record, payload: frame.payload, bytes: &bytes[..len + 4] }))
}

/// Reads a record without the kinds and fields that a later version has marked as optional.
fn without_optional(json: &[u8]) -> serde_json::Result<Option<Record>> {
    let mut kinds: serde_json::Map<String, Value> = serde_json::from_slice(json)?;
    if kinds.len() == 1 && kinds.keys().all(|kind| kind.starts_with("x_")) {
        return Ok(None);
    }
    if let Some(message) = newer::take_wrapped(&mut kinds) {
        kinds.remove("trace");
        kinds.insert("message".to_owned(), message);
    }
    if kinds.values_mut().try_for_each(newer::put_back).is_none() {
        return Err(serde::de::Error::custom("a field of x_newer has no place"));
    }
    for fields in kinds.values_mut().filter_map(Value::as_object_mut) {
        fields.retain(|name, _| !name.starts_with("x_"));
    }
    serde_json::from_value(kinds.into())
}

/// The hash of a file so far.
#[derive(Clone)]
pub(crate) struct Hash(Context);

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.hex())
    }
}

impl Default for Hash {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl Hash {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn hex(&self) -> String {
        hex::encode(self.0.clone().finish())
    }

    /// The last record of the file.
    pub(crate) fn seal(&self, end: End) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &Record::End(End { sha256: self.hex(), ..end }), &[]);
        out
    }
}

/// What a file has before its queues.
pub(crate) fn opening(head: Head, admin: Option<Admin>) -> Vec<u8> {
    let mut out = FIRST_LINE.to_vec();
    put(&mut out, &Record::Head(head), &[]);
    admin.into_iter().for_each(|admin| put(&mut out, &Record::Admin(admin), &[]));
    out
}

/// Reads any bytes as a file, and as the JSON of its second record, for fuzzing.
pub fn parse(bytes: &[u8]) {
    let mut file = opening(Head::default(), None);
    let start = file.len();
    file.extend(u32::try_from(bytes.len()).unwrap_or(0).to_le_bytes());
    file.extend([&[0; 4], bytes].concat());
    file.extend(crc32fast::hash(&file[start..]).to_le_bytes());
    if let Ok(Some(Frame { record: Some(record), .. })) = split(&file[start..]) {
        if let Record::Message(message) = &record {
            let _ = message.clone().stored(bytes::Bytes::new(), 1, LARGE_PAYLOAD_MAX);
        }
        let mut again = Vec::new();
        put(&mut again, &record, &[]);
        assert!(split(&again).is_ok_and(|frame| frame.is_some()));
    }
    for file in [&file, bytes, &[FIRST_LINE, bytes].concat()] {
        let mut verifier = Verifier::default();
        verifier.push(file);
        while let Ok(Some(_)) = verifier.next_frame() {}
        let _ = verifier.finish();
    }
}
