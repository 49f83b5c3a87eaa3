//! Writes what nothing vouches for again, and removes what could come back to life behind the end.

use super::tail::TailFacts;
use super::{RecoveryReport, SegmentInfo, zero};
use crate::format::compressed::SLOT_AT;
use crate::format::header::Header;
use crate::format::record::HEADER_LEN;
use crate::format::{BLOCK_LEN, Key, SECTOR_LEN, SETTLING, SETTLING_POSITION, WINDOW};
use crate::fs::File;
use crate::planted::{self, Fault};
use crate::segment::{Step, Walker, dictionary};
use crate::types::LogId;
use std::io;

const BLOCK: u64 = BLOCK_LEN as u64;
const CHUNK: usize = 256 * 1024;
/// [`SETTLING_POSITION`] as an index.
const MARK: usize = SECTOR_LEN;

/// What must be written before the end of a file may count as durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Needs {
    /// The header block.
    header: bool,
    /// The records that nothing vouches for.
    tail: bool,
    /// Bytes behind the end change, or a recovery that was cut off has changed them.
    beyond: bool,
}

impl Needs {
    pub(super) fn of(tail: &TailFacts, capacity: u64) -> Self {
        let again = !planted::is(Fault::TailNotWrittenAgain);
        let ghosts = tail.beyond.carrying > 0 && !planted::is(Fault::ZeroingLeftOut);
        let unvouched = !tail.header_vouched && !planted::is(Fault::HeaderNotWrittenAgain);
        Self {
            header: again && unvouched,
            tail: again && tail.vouched.position < tail.end.position,
            beyond: ghosts || is_settling(tail) || tail.len < capacity,
        }
    }

    /// Where all is vouched for and nothing could come back to life, as after a clean close, nothing is written: thousands of
    /// idle logs open without a sync of a file.
    pub(super) fn nothing(self) -> bool {
        !self.header && !self.tail && !self.beyond
    }
}

fn is_settling(tail: &TailFacts) -> bool {
    tail.settling && !planted::is(Fault::SettlingNotMarked)
}

/// Writes what `needs` says and syncs once.
///
/// Written again, and not only synced: after an I/O error in an earlier life the pages are clean, and a sync of clean
/// pages answers `Ok` though the disk has other bytes [R]. What is durable already is overwritten with itself, in whole
/// blocks, which a disk is taken to survive.
pub(super) fn make_durable(
    file: &dyn File,
    segment: &SegmentInfo,
    log: LogId,
    header: &Header,
    needs: Needs,
    tail: &TailFacts,
    report: &mut RecoveryReport,
) -> io::Result<()> {
    // The commit that brought the dictionary may be among those that nothing vouches for.
    let read_at = |at, into: &mut [u8]| file.read_at(at, into);
    let key = Key::new(log, segment.generation, segment.base);
    let found =
        dictionary::read(&read_at, key)?.filter(|_| !planted::is(Fault::DictionaryNotWrittenAgain));
    let slot = found.map(|found| found.encode(key, dictionary::saved(&read_at, key).unwrap_or(0)));
    let mut block = header.encode();
    if let Some(slot) = &slot {
        block[SLOT_AT..].copy_from_slice(slot);
        file.write_at(dictionary::POSITIONS[1], slot)?;
    }
    if needs.beyond {
        return change_beyond(file, segment, log, block, tail, report);
    }
    let mut written = 0;
    if needs.header || slot.is_some() {
        file.write_at(0, &block)?;
        written += BLOCK;
    }
    if needs.tail {
        let end = tail.end.position.next_multiple_of(BLOCK);
        written += write_again(file, tail.vouched.position, end)?;
    }
    file.sync()?;
    report.bytes_written_again += written;
    walk_again(file, segment, log, tail)
}

/// The same where bytes behind the end change too.
///
/// Before the first change the file is marked. If the process dies before the sync, the next recovery reads zeroes in
/// the page cache where the disk still has records, and nothing else would tell it that they must be zeroed [R].
fn change_beyond(
    file: &dyn File,
    segment: &SegmentInfo,
    log: LogId,
    mut header_block: [u8; BLOCK_LEN],
    tail: &TailFacts,
    report: &mut RecoveryReport,
) -> io::Result<()> {
    if tail.len < segment.capacity {
        // Someone cut the file. Behind its end nothing was vouched for, or this would be damage.
        file.set_len(segment.capacity)?;
    }
    // The block of the end is written with the window, in one piece.
    let window_at = tail.end.position / BLOCK * BLOCK;
    let mut written = 0;
    if planted::is(Fault::TailNotWrittenAgain) {
        file.write_at(SETTLING_POSITION, &SETTLING)?;
    } else {
        header_block[MARK..MARK + SETTLING.len()].copy_from_slice(&SETTLING);
        file.write_at(0, &header_block)?;
        written += BLOCK + write_again(file, tail.vouched.position, window_at)?;
    }
    written += write_window(file, segment, log, tail, window_at, report)?;
    file.sync()?;
    report.bytes_written_again += written;
    walk_again(file, segment, log, tail)?;
    // Not synced: where a power cut brings the mark back, the next recovery does a little more than it must.
    file.write_at(SETTLING_POSITION, &[0; SETTLING.len()])
}

/// Writes the blocks from that of `from` up to `end`, where one begins, with what stands in them; gives the bytes written.
fn write_again(file: &dyn File, from: u64, end: u64) -> io::Result<u64> {
    let first = from / BLOCK * BLOCK;
    let (mut at, mut buffer) = (first, Vec::new());
    while at < end {
        buffer.resize(usize::try_from(end - at).unwrap_or(CHUNK).min(CHUNK), 0);
        read_whole(file, at, &mut buffer)?;
        file.write_at(at, &buffer)?;
        at += buffer.len() as u64;
    }
    Ok(at - first)
}

/// What is shown must be what was written, and nothing that the page cache had and lost again in between: after an I/O
/// error in an earlier life a clean page may go at any time, and reading it again gives the disk's old bytes.
fn walk_again(
    file: &dyn File,
    segment: &SegmentInfo,
    log: LogId,
    tail: &TailFacts,
) -> io::Result<()> {
    let key = Key::new(log, segment.generation, segment.base);
    let from = (tail.vouched.position, tail.vouched.next);
    let end = tail.end.position;
    let mut walker = Walker::with_key(file, key, segment.generation, segment.base, from, end);
    while walker.position() < end {
        if let Step::Stop(error) = walker.step_stored()? {
            let position = walker.position();
            return Err(io::Error::other(format!("byte {position}, read again: {error}")));
        }
    }
    Ok(())
}

/// Writes the end's block and what is zeroed within the window beyond; gives the bytes written.
fn write_window(
    file: &dyn File,
    segment: &SegmentInfo,
    log: LogId,
    tail: &TailFacts,
    at: u64,
    report: &mut RecoveryReport,
) -> io::Result<u64> {
    let end = tail.end.position;
    let last = (end + WINDOW).min(segment.capacity.saturating_sub(HEADER_LEN as u64));
    let window_end = (last + HEADER_LEN as u64).next_multiple_of(BLOCK).min(segment.capacity);
    let offset = |position: u64| usize::try_from(position.saturating_sub(at)).unwrap_or(usize::MAX);
    let mut window = vec![0; offset(window_end.max(at))];
    read_whole(file, at, &mut window)?;
    let (mut positions, mut changed) = (0, Vec::new());
    if !planted::is(Fault::ZeroingLeftOut) {
        let key = Key::new(log, segment.generation, segment.base);
        let valid = |from: usize, bytes: &[u8]| {
            let position = at + from as u64;
            let left = segment.capacity.saturating_sub(position);
            zero::whole_record(bytes, key, position, segment.generation, left)
        };
        (positions, changed) =
            zero::headers(&mut window, offset(end), offset(last), segment.generation, valid);
    }
    report.positions_zeroed += positions;
    let tail_block = 0..BLOCK_LEN.min(window.len());
    let unvouched = tail.vouched.position < end && !planted::is(Fault::TailNotWrittenAgain);
    if is_settling(tail) {
        // Which of it a recovery that was cut off has changed cannot be told.
        changed.clear();
        changed.push(0..window.len());
    } else if unvouched && end > at && changed.first().is_none_or(|first| first.start > 0) {
        changed.insert(0, tail_block);
    }
    let mut written = 0;
    for range in changed {
        file.write_at(at + range.start as u64, &window[range.clone()])?;
        written += range.len() as u64;
    }
    Ok(written)
}

fn read_whole(file: &dyn File, at: u64, into: &mut [u8]) -> io::Result<()> {
    if file.read_at(at, into)? < into.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}
