//! Keeps a directory of a full XFS from shrinking.
//!
//! A rename needs no free block there if the directory has room for the name, and else about 60 (`xfs_rename`). XFS frees a block
//! of a directory when its last name leaves, so files that come and go would pay that again and again. A *pin* is an empty file
//! whose name stays in the block. Nothing depends on one, so it is not synced.

use super::{DirEntry, FileKind, FileSystem, is_no_space};
use std::path::Path;

/// Three of the longest names fit neither into the inode nor into what the first block gains when its index moves out.
const PINS_FOR_A_BLOCK: usize = 3;

/// A block holds about 80 names beside its pins. If a directory has more pins than this allows, they do not help it.
const NAMES_FOR_A_PIN: usize = 20;

/// How often room is made for one block.
const TRIES: usize = 8;

pub(crate) fn is_pin(entry: &DirEntry) -> bool {
    let name = entry.name.as_encoded_bytes();
    entry.kind == FileKind::File && name.starts_with(b"pin-") && name.ends_with(b".tmp")
}

/// Adds a block for good to `dir`, which had no room for a name, if it is on XFS. Says whether it did.
pub(crate) fn widen(fs: &dyn FileSystem, dir: &Path, make_room: impl Fn() -> bool) -> bool {
    if !fs.space(dir).is_ok_and(|space| space.inodes_from_blocks) {
        return false;
    }
    let Ok(entries) = fs.list(dir) else { return false };
    let pins = entries.iter().filter(|entry| is_pin(entry)).count();
    if pins >= PINS_FOR_A_BLOCK + entries.len() / NAMES_FOR_A_PIN {
        return false;
    }
    let mut tries = 0..TRIES;
    for number in pins..pins + PINS_FOR_A_BLOCK {
        // Earlier releases refuse a log with any other suffix.
        let pin = dir.join(format!("pin-{number:0247}.tmp"));
        while fs.create(&pin).is_err_and(|error| is_no_space(&error)) {
            if tries.next().is_none() || !make_room() {
                return false;
            }
        }
    }
    true
}
