//! A log as its directory shows it: no lock, nothing opened for writing.
//!
//! A log that is being written shows what is known to be durable: a later record's claim, a checkpoint or a later segment says
//! so. So the last batch becomes known by the one that follows, or by a checkpoint after some seconds.

use super::journal::{JournalPart, JournalView};
use super::segment::read_header;
use crate::error::{Damage, DiskContext, ReadError};
use crate::format::checkpoint::Checkpoint;
use crate::format::header::{Header, InUse, Origin};
use crate::format::name::parse_segment_file;
use crate::format::{BLOCK_LEN, CHECKPOINT_POSITION, RECORDS_POSITION};
use crate::fs::{File, FileSystem};
use crate::recovery::{self, Boundary, Look, RecoverError, SegmentInfo};
use crate::segment::{
    Cut, Found, LogWalker, Range, Segment, Segments, Sought, Step, TimeSeek, Walker,
};
use crate::types::{Generation, LogId, Offset};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How often the directory is read again because its files changed in the middle.
pub(super) const LOOKS_MAX: usize = 8;

/// One look at a log's directory, and the records that it shows.
#[derive(Clone, Debug)]
pub struct LogView {
    fs: Arc<dyn FileSystem>,
    dir: PathBuf,
    look: Look,
    /// Records before this are shown.
    end: Boundary,
    /// The header of each segment, which tells it from a later one of the same name.
    headers: Vec<Header>,
    shows_unconfirmed: bool,
    /// The records that continue the files.
    journal: Option<JournalPart>,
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
        let journal = JournalView::around(&*fs, dir).map_err(|error| {
            RecoverError::io("reading the journal", error.path(), 0)(io::Error::other(
                error.clone(),
            ))
        })?;
        Ok(Self::look_at_files(fs, dir, unconfirmed)?.with_journal(&journal))
    }

    /// Shows also the log's records in the journal. Read that first: a running node moves records from there to the files.
    #[must_use]
    pub fn with_journal(mut self, journal: &JournalView) -> Self {
        let mut end = self.look.end();
        self.journal = journal.part(&*self.fs, &self.dir, (self.look.id, end.next));
        self.journal.take_if(|_| self.look.damage.is_some());
        if let Some(part) = &self.journal {
            if let Some(head) = part.head {
                (self.look.segments, self.look.tail) = Default::default();
                self.headers.clear();
                end.next = head;
            }
            self.look.damage.clone_from(&part.damage);
            self.end =
                if part.vouched >= end.next || part.damage.is_some() { end } else { self.end };
        }
        self.look.damage = self.look.damage.or_else(|| journal.damage.clone());
        self
    }

    /// As [`Self::look`], without the journal: that is read once for a look at many logs.
    ///
    /// # Errors
    /// As [`Self::look`].
    pub fn look_at_files(
        fs: Arc<dyn FileSystem>,
        dir: &Path,
        unconfirmed: bool,
    ) -> Result<Self, RecoverError> {
        let mut looks = 1..LOOKS_MAX;
        let (look, headers) = loop {
            let (look, headers) = recovery::look_with_headers(&*fs, dir)?;
            // A cut between the listing and the headers adds a file. Without it, new records would follow dropped ones.
            let is_missed = |base: &Offset| {
                let place = look.segments.binary_search_by_key(base, |segment| segment.base);
                place.is_err_and(|at| (1..look.segments.len()).contains(&at))
            };
            if !names(&*fs, dir).is_ok_and(|names| names.iter().any(is_missed)) {
                break (look, headers);
            }
            looks.next().ok_or_else(|| RecoverError::Gone { path: dir.to_path_buf() })?;
        };
        // Damage is what a later claim says of bytes before it, so what stands before the damage was durable too.
        let end = match &look.tail {
            Some(tail) if !unconfirmed && look.damage.is_none() => tail.vouched,
            _ => look.end(),
        };
        Ok(Self {
            fs,
            dir: dir.to_path_buf(),
            look,
            end,
            headers,
            shows_unconfirmed: unconfirmed,
            journal: None,
        })
    }

    /// Another look at the same log.
    pub(super) fn again(&self) -> Result<Self, RecoverError> {
        Self::look(Arc::clone(&self.fs), &self.dir, self.shows_unconfirmed)
    }

    /// Whether the directory has just the segments of this look. Any cut adds a name, or replaces the last file.
    pub(super) fn has_same_files(&self) -> bool {
        let bases = self.look.segments.iter().map(|segment| segment.base);
        let last = self.headers.len().checked_sub(1).and_then(|at| self.segment(at));
        names(&*self.fs, &self.dir).is_ok_and(|names| bases.eq(names))
            && last.is_none_or(|last| self.open(&last).is_ok())
    }

    fn segment(&self, at: usize) -> Option<SeenSegment> {
        let (info, header) = (self.look.segments.get(at)?.clone(), *self.headers.get(at)?);
        Some(SeenSegment { log: self.look.id?, info, header })
    }

    /// The offset from which records were dropped that a reader of an `earlier` look has passed on its way to `position`.
    pub(super) fn dropped_since(&self, earlier: &Self, position: Offset) -> Option<Offset> {
        let from = self.differs_from(earlier).filter(|from| *from < position);
        let last = Offset(position.0.checked_sub(1)?);
        // Files come and go for records of the journal without a cut, so there only the record itself tells.
        let Some(passed) = earlier.journaled(last) else { return from };
        let is_same = |found: &Found<'_>| {
            (found.header.millis, found.headers, found.payload)
                == (passed.header.millis, passed.headers, passed.payload)
        };
        let all = Self {
            end: self.look.tail.map_or(self.end, |tail| tail.end),
            shows_unconfirmed: true,
            ..self.clone()
        };
        let is_kept = match all.journaled(last) {
            Some(found) => is_same(&found),
            None if last >= all.end() => self.damage().is_some(),
            // What cannot be read is reported when the reader goes on.
            None => {
                LogWalker::new(all, last).next_with(is_same).unwrap_or_default().unwrap_or(true)
            }
        };
        (!is_kept).then(|| from.unwrap_or(earlier.end.next.min(last)))
    }

    /// The offset from which the files of an `earlier` look may no longer be this log's. It lies at or behind their end if the log
    /// has only grown.
    fn differs_from(&self, earlier: &Self) -> Option<Offset> {
        let (old, new, tail) = (&earlier.look.segments, &self.look.segments, earlier.look.tail?);
        let newest_kept = (0..old.len()).rev().find_map(|was| {
            let at = new.binary_search_by_key(&old[was].base, |segment| segment.base).ok()?;
            (self.headers[at] == earlier.headers[was]).then_some((was, at))
        });
        if let Some((was, at)) = newest_kept {
            let next = new.get(at + 1)?;
            return match old.get(was + 1) {
                Some(replaced) => Some(next.base.min(replaced.base)),
                // A recovery has carried the last records over.
                None if next.origin == Origin::Heal && next.base >= tail.vouched.next => None,
                None => Some(next.base),
            };
        }
        // No file is left of those that were seen.
        if let Some(head) = self.journal.as_ref().and_then(|part| part.head) {
            return Some(head);
        }
        let all = earlier.head().min(self.head());
        let Some(first) = new.first().filter(|_| self.look.id == earlier.look.id) else {
            return self.damage().is_none().then_some(all);
        };
        let is_reset = first.previous_millis == 0;
        let end = tail.vouched;
        let follows =
            first.base > end.next || (first.base, first.previous_millis) == (end.next, end.millis);
        Some(if is_reset || follows { first.base } else { all })
    }

    /// What the records take.
    #[must_use]
    pub fn held(&self) -> super::Held {
        let held = super::Held::in_files(&*self.fs, &self.look);
        let bytes = self.journal.as_ref().map_or(0, |part| part.bytes_from(self.look.end().next));
        held.and(super::Held { bytes, exact: true })
    }

    /// As [`Log::offset_for_time`](crate::Log::offset_for_time), with a clock that shows `now`.
    ///
    /// # Errors
    /// Of reading the files.
    pub fn offset_for_time(&self, millis: u64, now: u64) -> Result<Offset, ReadError> {
        let seek = TimeSeek { millis, now, ignores_truncated: false };
        let found = seek.find(self, |_| None, |_, _| {})?;
        let found = found.unwrap_or(self.end.next);
        let journaled = (found.0..).map_while(|offset| self.journaled(Offset(offset)));
        let stamps =
            journaled.map(|record| record.header.millis).take_while(|_| found >= self.end.next);
        Ok(seek.among(found, stamps))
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
        let shown = |part: &JournalPart| {
            if self.shows_unconfirmed || part.damage.is_some() { part.end } else { part.vouched }
        };
        self.journal.as_ref().map(shown).unwrap_or_default().max(self.end.next)
    }

    /// A record that is shown, and that the files do not show.
    pub(super) fn journaled(&self, offset: Offset) -> Option<Found<'_>> {
        let record = self.journal.as_ref()?.records.get(offset).filter(|_| offset < self.end())?;
        Some(record.found(offset))
    }

    /// Whether the log's newest records may be in a journal.
    pub(super) fn has_journal(&self) -> bool {
        JournalView::data_dir_of(&*self.fs, &self.dir).is_some()
    }

    /// The offset behind the last record that is there, known to be durable or not.
    #[must_use]
    pub fn tail(&self) -> Offset {
        self.journal.as_ref().map_or(self.look.end().next, |part| part.end)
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
        let durable = self.journal.as_ref().map_or(durable, |part| part.vouched.max(durable));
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
            _ => wanted.max(self.head()),
        }
    }

    /// Shows also what has become known to be durable in the last file since. `false` if that is not what it was: then only
    /// another look tells.
    pub(super) fn read_on(&mut self) -> Result<bool, ReadError> {
        if self.look.damage.is_some() || self.shows_unconfirmed {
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
        let header = read_header(&*file).disk("read", path)?.ok();
        let Some(header) = header.filter(|header| Some(header) == self.headers.last()) else {
            return Ok(false);
        };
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

/// The bases in the names of segments and of unfinished cuts.
fn names(fs: &dyn FileSystem, dir: &Path) -> io::Result<Vec<Offset>> {
    let names = fs.list(dir)?.into_iter().map(|entry| entry.name);
    Ok(names
        .filter_map(|name| parse_segment_file(&name).or_else(|| Some(Cut::of_file(&name)?.at)))
        .collect())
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
    header: Header,
}

impl Segment for SeenSegment {
    type File = Arc<dyn File>;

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

    const WAS_DURABLE: &'static str = "; later records were durable";

    fn range(&self, sought: Sought) -> Result<Option<Range<SeenSegment>>, ReadError> {
        let segments = &self.look.segments;
        let before = segments.partition_point(|segment| {
            sought.is_reached_from(segment.base, segment.previous_millis)
        });
        let at = before.saturating_sub(1);
        let Some(segment) = self.segment(at) else { return Ok(None) };
        let next = segments.get(at + 1);
        Ok(Some(Range {
            end: next.map_or(self.end.next, |next| next.previous_end),
            end_position: next.map_or(self.end.position, |_| segment.info.capacity),
            then: next.map(|next| next.base),
            segment,
        }))
    }

    /// From the checkpoint, if that is not beyond.
    fn start(
        &self,
        range: &Range<SeenSegment>,
        sought: Sought,
    ) -> Result<(u64, Offset), ReadError> {
        let SeenSegment { log, info, .. } = &range.segment;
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

    /// A cut removes all later files. So if this one is still there, the records before it are still the log's.
    fn open(&self, segment: &SeenSegment) -> io::Result<Arc<dyn File>> {
        let file = self.fs.open_read(&segment.info.path)?;
        let is_same = read_header(&*file)? == Ok(segment.header);
        if is_same { Ok(file) } else { Err(io::ErrorKind::NotFound.into()) }
    }

    fn given_up(
        &self,
        segment: &SeenSegment,
        file: Option<&dyn File>,
        wanted: Offset,
    ) -> Option<Offset> {
        // The log's process knows nothing of this reader: the file may serve another log by now, or have been cut and shortened.
        let range = self.again().ok().and_then(|now| now.range(Sought::Offset(wanted)).ok()?);
        let is_there = range.is_some_and(|range| {
            range.segment.header == segment.header && range.next_from(wanted) == wanted
        });
        // Only another look tells where the log goes on.
        (file.is_none() || !is_there).then_some(wanted)
    }
}
