//! A log as its directory shows it: no lock, nothing opened for writing.
//!
//! A log that is being written shows what is known to be durable: a later record's claim, a checkpoint or a later segment says
//! so. So the last batch becomes known by the one that follows, or by a checkpoint after some seconds.

use super::segment::read_header;
use crate::error::{Damage, DiskContext, ReadError};
use crate::format::checkpoint::Checkpoint;
use crate::format::header::{Header, InUse};
use crate::format::{BLOCK_LEN, CHECKPOINT_POSITION, RECORDS_POSITION};
use crate::fs::{File, FileSystem};
use crate::recovery::{self, Boundary, Look, RecoverError, SegmentInfo};
use crate::segment::{Range, Segment, Segments, Sought, Step, TimeSeek, Walker};
use crate::types::{Generation, LogId, Offset};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One look at a log's directory, and the records that it shows.
#[derive(Debug)]
pub struct LogView {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    look: Look,
    /// Records before this are shown.
    end: Boundary,
    /// The header of the last segment, which tells it from a later one of the same name.
    last: Option<Header>,
}

impl LogView {
    /// Looks at the log in `dir`. With `unconfirmed` it shows also what is not known to be durable. Blocks on reads.
    ///
    /// # Errors
    /// As [`recovery::look`]. Damage is none: what stands before it is shown.
    pub fn look(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        unconfirmed: bool,
    ) -> Result<Self, RecoverError> {
        let look = recovery::look(&*fs, dir)?;
        // Damage is what a later claim says of bytes before it, so what stands before the damage was durable too.
        let end = match &look.tail {
            Some(tail) if !unconfirmed && look.damage.is_none() => tail.vouched,
            _ => look.end(),
        };
        let last = look.segments.last().and_then(|last| header_at(&*fs, &last.path));
        Ok(Self { fs, dir: dir.to_path_buf(), look, end, last })
    }

    /// Checks that a reader at `wanted` in an `earlier` look can go on in this one.
    ///
    /// # Errors
    /// [`ReadError::Dropped`] if the last durable record that it has passed was dropped from the log's end since.
    pub fn check_continues(&self, earlier: &Self, wanted: Offset) -> Result<(), ReadError> {
        let passed = earlier.look.tail.map_or(wanted, |tail| tail.vouched.next.min(wanted));
        let sought = Sought::Offset(Offset(passed.0.saturating_sub(1)));
        let (Some(old), Some(new)) = (earlier.range(sought)?, self.range(sought)?) else {
            return Ok(());
        };
        let (is_last, old, new) = (old.then.is_none(), old.segment.info, new.segment.info);
        let is_replaced = || {
            earlier.last.zip(header_at(&*self.fs, &new.path)).is_some_and(|(old, new)| old != new)
        };
        let is_other =
            (old.base, old.generation) != (new.base, new.generation) || is_last && is_replaced();
        if is_other && new.base < passed && new.origin != crate::format::header::Origin::Repair {
            return Err(ReadError::Dropped { wanted, from: new.base });
        }
        Ok(())
    }

    /// As [`Log::offset_for_time`](crate::Log::offset_for_time), with a clock that shows `now`.
    ///
    /// # Errors
    /// Of reading the files.
    pub fn offset_for_time(&self, millis: u64, now: u64) -> Result<Offset, ReadError> {
        let found =
            TimeSeek { millis, now, ignores_truncated: false }.find(self, |_| None, |_, _| {})?;
        Ok(found.unwrap_or(self.end()))
    }

    /// The log's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// What the look has found.
    #[must_use]
    pub fn found(&self) -> &Look {
        &self.look
    }

    /// The first offset that the log holds.
    #[must_use]
    pub fn head(&self) -> Offset {
        self.look.segments.first().map_or(self.end.next, |segment| segment.base)
    }

    /// The offset behind the last record that is shown.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end.next
    }

    /// The offset behind the last record that is there, known to be durable or not.
    #[must_use]
    pub fn tail(&self) -> Offset {
        self.look.end().next
    }

    /// How many records are there that are not shown.
    #[must_use]
    pub fn hidden(&self) -> u64 {
        self.tail().0.saturating_sub(self.end().0)
    }

    /// How many of the records that are shown are not known to be durable.
    #[must_use]
    pub fn unconfirmed(&self) -> u64 {
        let durable = self.look.tail.map_or(self.end.next, |tail| tail.vouched.next);
        self.end().0.saturating_sub(durable.0)
    }

    /// Whether a recovery would change nothing about what can be read.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.look.damage.is_some() || self.look.tail.is_none_or(|tail| tail.is_vouched())
    }

    /// What is damaged, if something is.
    #[must_use]
    pub fn damage(&self) -> Option<&Damage> {
        self.look.damage.as_ref()
    }

    /// The first offset at or behind `wanted` that the log holds, or will hold.
    pub(super) fn next_from(&self, wanted: Offset) -> Offset {
        match self.range(Sought::Offset(wanted)) {
            Ok(Some(range)) => range.next_from(wanted),
            _ => wanted,
        }
    }

    /// Shows also what has become known to be durable in the last file since. `false` if that is not what it was: then only
    /// another look tells.
    pub(super) fn read_on(&mut self) -> Result<bool, ReadError> {
        if self.look.damage.is_some() {
            return Ok(false);
        }
        let (Some(last), Some(log)) = (self.look.segments.last(), self.look.id) else {
            return Ok(true);
        };
        let path = &last.path;
        let file = match self.fs.open_read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            other => other.disk("open", path)?,
        };
        let Some(header) = shown(log, last, &*file).disk("read", path)? else { return Ok(false) };
        if self.last != Some(header) {
            return Ok(false);
        }
        let mut vouched = self.end;
        if let Some(checkpoint) = checkpoint(log, last, &*file).disk("read", path)?
            && checkpoint.position > vouched.position
        {
            let Checkpoint { position, next, millis, .. } = checkpoint;
            vouched = Boundary { position, next, millis };
        }
        let end = header.capacity.min(file.len().disk("read the length of", path)?);
        let start = (vouched.position, vouched.next);
        let mut walker = Walker::new(&*file, log, &header, last.base, start, end);
        let (mut end, mut unvouched) = (vouched, VecDeque::new());
        while let Step::Record(found) = walker.step().disk("read", path)? {
            let claim = found.header.claim(found.position);
            end = Boundary {
                position: found.position + found.header.record_len(),
                next: found.offset.plus(1),
                millis: end.millis.max(found.header.millis),
            };
            unvouched.push_back(end);
            while let Some(boundary) = unvouched.pop_front_if(|first| first.position <= claim) {
                vouched = boundary;
            }
        }
        self.end = vouched;
        if let Some(tail) = &mut self.look.tail {
            (tail.vouched, tail.end) = (vouched, end);
        }
        Ok(true)
    }
}

fn header_at(fs: &dyn FileSystem, path: &Path) -> Option<Header> {
    read_header(&*fs.open_read(path).ok()?).ok()?.ok()
}

/// The header of `file`, if that is still the use that `segment` was of it.
fn shown(log: LogId, segment: &SegmentInfo, file: &dyn File) -> io::Result<Option<Header>> {
    let header = read_header(file)?.ok();
    Ok(header.filter(|header| {
        header.generation == segment.generation
            && header.in_use.is_some_and(|in_use| (in_use.log, in_use.base) == (log, segment.base))
    }))
}

/// The checkpoint of the use that `segment` is of `file`.
fn checkpoint(
    log: LogId,
    segment: &SegmentInfo,
    file: &dyn File,
) -> io::Result<Option<Checkpoint>> {
    let mut block = [0; BLOCK_LEN];
    let read = file.read_at(CHECKPOINT_POSITION, &mut block)?;
    let SegmentInfo { generation, base, capacity, .. } = *segment;
    let found = Checkpoint::parse(&block[..read]);
    Ok(found.filter(|found| found.is_of(generation, log, base, capacity)))
}

/// A segment as a look has found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeenSegment {
    log: LogId,
    info: SegmentInfo,
}

impl Segment for SeenSegment {
    fn path(&self) -> &Path {
        &self.info.path
    }

    fn generation(&self) -> Generation {
        self.info.generation
    }

    fn in_use(&self) -> InUse {
        let SegmentInfo { base, previous_end, previous_millis, origin, .. } = self.info;
        InUse { log: self.log, base, previous_end, previous_millis, origin }
    }
}

impl Segments for LogView {
    type Segment = SeenSegment;

    const TELLS_GAPS: bool = true;

    const WAS_DURABLE: &'static str = "; records behind it were durable";

    fn range(&self, sought: Sought) -> Result<Option<Range<SeenSegment>>, ReadError> {
        let segments = &self.look.segments;
        let before = segments.partition_point(|segment| {
            sought.is_reached_from(segment.base, segment.previous_millis)
        });
        let at = before.saturating_sub(1);
        let (Some(info), Some(log)) = (segments.get(at), self.look.id) else { return Ok(None) };
        let next = segments.get(at + 1);
        Ok(Some(Range {
            segment: SeenSegment { log, info: info.clone() },
            end: next.map_or(self.end.next, |next| next.previous_end),
            end_position: next.map_or(self.end.position, |_| info.capacity),
            then: next.map(|next| next.base),
        }))
    }

    /// From the checkpoint, if that is not beyond.
    fn start(
        &self,
        range: &Range<SeenSegment>,
        sought: Sought,
    ) -> Result<(u64, Offset), ReadError> {
        let SeenSegment { log, info } = &range.segment;
        let first = (RECORDS_POSITION, info.base);
        if sought == Sought::Offset(info.base) {
            return Ok(first);
        }
        // It only saves time: whoever opens the file to read it tells what is wrong.
        let file = self.fs.open_read(&info.path);
        let found = file.and_then(|file| checkpoint(*log, info, &*file)).ok().flatten();
        let before = found.filter(|found| sought.is_reached_from(found.next, found.millis));
        Ok(before.map_or(first, |found| (found.position, found.next)))
    }

    fn open(&self, segment: &SeenSegment) -> io::Result<Arc<dyn File>> {
        self.fs.open_read(&segment.info.path)
    }

    fn given_up(
        &self,
        segment: &SeenSegment,
        file: Option<&dyn File>,
        wanted: Offset,
    ) -> Option<Offset> {
        // The log's process knows nothing of this reader, and the file may serve another log by now.
        if let Some(file) = file
            && let Ok(Some(_)) = shown(segment.log, &segment.info, file)
        {
            return None;
        }
        let again = Self::look(Arc::clone(&self.fs), &self.dir, true);
        let head = again.map_or(self.end(), |again| again.head());
        if head > wanted {
            return Some(head);
        }
        // A look that raced with the truncation may still show the file; then it is the one after it.
        let mut bases = self.look.segments.iter().map(|segment| segment.base);
        Some(bases.find(|&base| base > wanted).unwrap_or(self.end()))
    }
}
