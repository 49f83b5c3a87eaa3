//! How much of a segment file its records take.

use super::{Step, Walker, dictionary};
use crate::format::checkpoint::Checkpoint;
use crate::format::compressed;
use crate::format::header::Header;
use crate::format::{CHECKPOINT_POSITION, Key, RECORDS_POSITION, SECTOR_LEN};
use crate::fs::FileSystem;
use crate::types::Offset;
use std::path::Path;

/// Bytes of a log's records and of its truncated files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogUsage {
    pub(crate) live: u64,
    /// What the live records would take more if none were compressed.
    pub(crate) saved: u64,
    /// Truncated, and still in the log's directory.
    pub(crate) waiting: u64,
    /// Files that are deleted, and that a reader has open.
    pub(crate) pinned: u64,
}

/// What `count` records take, if `all` take `bytes`.
pub(crate) fn by_average(bytes: u64, count: u64, all: u64) -> u64 {
    let share = (u128::from(bytes) * u128::from(count)).checked_div(all.into());
    u64::try_from(share.unwrap_or(0)).unwrap_or(u64::MAX)
}

/// Bytes of a file's records, up to the offset `end` if it is sealed, and about how many compression has saved. Reads from its checkpoint on. `None` if it cannot be read.
pub(crate) fn record_bytes(
    fs: &dyn FileSystem,
    path: &Path,
    end: Option<Offset>,
) -> Option<(u64, u64)> {
    let (file, mut sector) = (fs.open_read(path).ok()?, [0; SECTOR_LEN]);
    file.read_at(0, &mut sector).ok()?;
    let header = Header::parse(&sector).ok()?;
    let Some(in_use) = header.in_use else { return Some((0, 0)) };
    let len = header.capacity.min(fs.metadata(path).ok()?.len);
    file.read_at(CHECKPOINT_POSITION, &mut sector).ok()?;
    let (position, next) = Checkpoint::parse(&sector)
        .filter(|found| found.belongs_to(&header) && found.position <= len)
        .filter(|found| end.is_none_or(|end| found.next <= end))
        .map_or((RECORDS_POSITION, in_use.base), |found| (found.position, found.next));
    let key = Key::new(in_use.log, header.generation, in_use.base);
    let saved = dictionary::saved(&|at, into| file.read_at(at, into), key);
    // A terabyte of full files has gigabytes behind its checkpoints, which would change the result by less than 2%.
    if let Some(end) = end.filter(|_| len.saturating_sub(position) <= len / 50) {
        let (known, unread) = (position - RECORDS_POSITION, end.0.saturating_sub(next.0));
        let rest = by_average(known, unread, next.0 - in_use.base.0);
        let bytes = known + rest.min(len.saturating_sub(position));
        return Some((bytes, by_average(saved.unwrap_or(0), bytes, known)));
    }
    let mut walker = Walker::new(file, in_use.log, &header, in_use.base, (position, next), len);
    let mut all_saved = saved.unwrap_or(0);
    while end.is_none_or(|end| walker.next_offset() < end) {
        // Only a body tells its plain length.
        match saved {
            None if walker.skip().ok()?.is_ok() => {}
            Some(_) if let Step::Record(found) = walker.step_stored().ok()? => {
                all_saved += compressed::saved(&found.header, found.payload)
            }
            _ => break,
        }
    }
    Some((walker.position() - RECORDS_POSITION, all_saved))
}
