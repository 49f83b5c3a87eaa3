//! A compressed record, and the dictionary of its file.
//!
//! Such a record stores its headers and payload together as its payload: their first bytes as they are, their two lengths, and the rest
//! as one block of LZ4. Its stored headers only fill space, after a repair.

use super::record::{RecordError, RecordHeader, record_len};
use super::{BLOCK_LEN, Key, put, u16_at, u32_at};
use lz4_flex::block;

/// The flags of a record that is stored as it was appended.
pub const PLAIN: u16 = 0;
/// Those of one that is compressed without a dictionary.
pub const ALONE: u16 = 1;
/// With this bit, the other flags are the low bits of the dictionary's checksum.
pub const WITH_DICTIONARY: u16 = 0x8000;

/// So many bytes at a record's start are not compressed. A repair can then read a message's number, and mark the message as damaged.
pub const FRONT_LEN: usize = 16;
/// Where the block begins.
pub const BLOCK_AT: usize = FRONT_LEN + 6;
/// No compressed record has more bytes of headers and payload.
pub const PLAIN_MAX: usize = 2 << 20;

/// Where the dictionary stands in the header block, and again in the checkpoint block.
pub const SLOT_AT: usize = 2048;
/// The space for it.
pub const SLOT_LEN: usize = BLOCK_LEN - SLOT_AT;
// Fields of the slot. It begins with four zero bytes.
const SAVED_AT: usize = 4;
const CRC_AT: usize = 8;
const BYTES_AT: usize = 12;
/// The length of every dictionary. A longer one gains little more, and LZ4 reads all of it for each record.
pub const DICTIONARY_LEN: usize = SLOT_LEN - BYTES_AT;

/// Bytes of a file's early records, which its later ones refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dictionary {
    bytes: [u8; DICTIONARY_LEN],
    crc: u32,
}

impl Dictionary {
    /// Of these bytes.
    #[must_use]
    pub fn new(bytes: &[u8; DICTIONARY_LEN]) -> Self {
        Self { bytes: *bytes, crc: crc32fast::hash(bytes) }
    }

    /// `None` unless the slot has a dictionary of the file with this key.
    #[must_use]
    pub fn parse(slot: &[u8; SLOT_LEN], key: Key) -> Option<Self> {
        let found = Self::new(slot.last_chunk()?);
        (found.crc ^ key.0 == u32_at(slot, CRC_AT)).then_some(found)
    }

    /// Its slot in the file with this key, in which compression has saved so many bytes so far.
    #[must_use]
    pub fn encode(&self, key: Key, saved: u64) -> [u8; SLOT_LEN] {
        let mut slot = [0; SLOT_LEN];
        put(&mut slot, SAVED_AT, &u32::try_from(saved / 8).unwrap_or(u32::MAX).to_le_bytes());
        put(&mut slot, CRC_AT, &(self.crc ^ key.0).to_le_bytes());
        put(&mut slot, BYTES_AT, &self.bytes);
        slot
    }

    /// What a slot says was saved. It has no checksum, and serves only to show sizes.
    #[must_use]
    pub fn saved(slot: &[u8; SLOT_LEN]) -> u64 {
        u64::from(u32_at(slot, SAVED_AT)) * 8
    }

    /// The flags of the records that use it.
    #[must_use]
    pub const fn flags(&self) -> u16 {
        WITH_DICTIONARY | (self.crc & 0x7fff) as u16
    }
}

/// Whether a record with these flags is valid only beside its dictionary.
#[must_use]
pub const fn needs_dictionary(flags: u16) -> bool {
    flags >= WITH_DICTIONARY
}

/// The space that [`encode`] needs for so many bytes of headers and payload.
#[must_use]
pub const fn scratch_len(plain: usize) -> usize {
    plain + BLOCK_AT + block::get_maximum_output_size(plain)
}

/// Compresses a record, and gives its flags and the payload to store. `None` if the record is too short or too long for that.
///
/// # Panics
/// If `scratch` is shorter than [`scratch_len`].
pub fn encode<'a>(
    (headers, payload): (&[u8], &[u8]),
    dictionary: Option<&Dictionary>,
    scratch: &'a mut [u8],
) -> Option<(u16, &'a [u8])> {
    let len = Some(headers.len() + payload.len()).filter(|len| *len <= PLAIN_MAX)?;
    let (plain, out) = scratch.split_at_mut(len);
    put(plain, 0, headers);
    put(plain, headers.len(), payload);
    let (front, rest) = plain.split_at_checked(FRONT_LEN)?;
    put_front(out, front, (headers, payload))?;
    let known = dictionary.map_or(&[][..], |dictionary| &dictionary.bytes);
    let block_len = block::compress_into_with_dict(rest, &mut out[BLOCK_AT..], known).ok()?;
    Some((dictionary.map_or(ALONE, Dictionary::flags), &out[..BLOCK_AT + block_len]))
}

/// Writes what stands before the block.
pub(crate) fn put_front(
    stored: &mut [u8],
    front: &[u8],
    (headers, payload): (&[u8], &[u8]),
) -> Option<()> {
    put(stored, 0, front);
    put(stored, FRONT_LEN, &u16::try_from(headers.len()).ok()?.to_le_bytes());
    put(stored, FRONT_LEN + 2, &u32::try_from(payload.len()).ok()?.to_le_bytes());
    Some(())
}

/// The lengths of headers and payload as they were appended, from the start of the stored payload.
#[must_use]
pub fn plain_lens(stored: &[u8; BLOCK_AT]) -> (usize, usize) {
    (u16_at(stored, FRONT_LEN).into(), u32_at(stored, FRONT_LEN + 2) as usize)
}

/// How much longer a record with this stored payload would be if it were plain.
#[must_use]
pub fn saved(header: &RecordHeader, stored: &[u8]) -> u64 {
    let lens = stored.first_chunk().filter(|_| header.flags != PLAIN).map(plain_lens);
    lens.map_or(0, |(headers, payload)| {
        record_len(headers, payload).saturating_sub(header.record_len())
    })
}

/// Gives a record's headers and payload as they were appended. The caller has checked the stored ones against their checksum.
/// `dictionary` is that of the file, and `plain` a buffer.
///
/// # Errors
/// [`RecordError::Dictionary`] or [`RecordError::Compressed`]. Never panics, whatever the bytes.
pub fn decode<'a>(
    header: &RecordHeader,
    (headers, payload): (&'a [u8], &'a [u8]),
    dictionary: Option<&Dictionary>,
    plain: &'a mut Vec<u8>,
) -> Result<(&'a [u8], &'a [u8]), RecordError> {
    let known = match (header.flags, dictionary) {
        (PLAIN, _) => return Ok((headers, payload)),
        (ALONE, _) => &[][..],
        (flags, Some(dictionary)) if dictionary.flags() == flags => &dictionary.bytes,
        _ => return Err(RecordError::Dictionary),
    };
    let (front, block) = payload.split_first_chunk().ok_or(RecordError::Compressed)?;
    let (headers_len, payload_len) = plain_lens(front);
    let len = headers_len + payload_len;
    if !(FRONT_LEN..=PLAIN_MAX).contains(&len) {
        return Err(RecordError::Compressed);
    }
    plain.resize(len.max(plain.len()), 0);
    put(plain, 0, &front[..FRONT_LEN]);
    match block::decompress_into_with_dict(block, &mut plain[FRONT_LEN..len], known) {
        Ok(decoded) if FRONT_LEN + decoded == len => Ok(plain[..len].split_at(headers_len)),
        _ => Err(RecordError::Compressed),
    }
}
