//! The two copies of a file's dictionary.

use crate::format::compressed::{Dictionary, SLOT_AT, SLOT_LEN, needs_dictionary};
use crate::format::record::RecordError;
use crate::format::{CHECKPOINT_POSITION, Key};
use crate::fs::Write;
use std::io;
use std::sync::Arc;

/// Where they stand: in different blocks, so that a bad sector leaves one.
pub(crate) const POSITIONS: [u64; 2] = [SLOT_AT as u64, CHECKPOINT_POSITION + SLOT_AT as u64];

/// Reads from a file, as [`File::read_at`](crate::fs::File::read_at) does.
pub(crate) trait ReadAt: Fn(u64, &mut [u8]) -> io::Result<usize> {}

impl<F: Fn(u64, &mut [u8]) -> io::Result<usize>> ReadAt for F {}

/// The copy at one of the [`POSITIONS`], and what it says that compression has saved.
pub(crate) fn read_copy(
    read_at: &impl ReadAt,
    key: Key,
    position: u64,
) -> io::Result<Option<(Dictionary, u64)>> {
    let mut slot = [0; SLOT_LEN];
    read_at(position, &mut slot)?;
    Ok(Dictionary::parse(&slot, key).map(|found| (found, Dictionary::saved(&slot))))
}

/// The first valid copy. Fails only if neither can be read.
pub(crate) fn read(read_at: &impl ReadAt, key: Key) -> io::Result<Option<Arc<Dictionary>>> {
    let found = match read_copy(read_at, key, POSITIONS[0]) {
        Ok(Some(first)) => Some(first),
        Ok(None) => read_copy(read_at, key, POSITIONS[1]).unwrap_or_default(),
        Err(_) => read_copy(read_at, key, POSITIONS[1])?,
    };
    Ok(found.map(|(dictionary, _)| dictionary.into()))
}

/// What compression has saved in the records before the file's checkpoint. `None` without that copy of a dictionary.
pub(crate) fn saved(read_at: &impl ReadAt, key: Key) -> Option<u64> {
    read_copy(read_at, key, POSITIONS[1]).unwrap_or_default().map(|(_, saved)| saved)
}

/// Checks that a record with these flags has its dictionary. `known` keeps what was read.
pub(crate) fn check(
    read_at: &impl ReadAt,
    key: Key,
    flags: u16,
    known: &mut Option<Arc<Dictionary>>,
) -> io::Result<Result<(), RecordError>> {
    if !needs_dictionary(flags) {
        return Ok(Ok(()));
    }
    if known.is_none() {
        *known = read(read_at, key)?;
    }
    let is_there = known.as_ref().is_some_and(|dictionary| dictionary.flags() == flags);
    Ok(if is_there { Ok(()) } else { Err(RecordError::Dictionary) })
}

/// The writes of both copies, if there is a slot.
pub(crate) fn writes(slot: Option<&[u8; SLOT_LEN]>) -> impl Iterator<Item = Write<'_>> {
    slot.into_iter().flat_map(|bytes| POSITIONS.map(|position| Write { position, bytes }))
}
