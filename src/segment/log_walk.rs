//! Walks the records of a log in order, from file to file.
//!
//! The process that has a log open reads it so, and so does a tool that sees only the log's directory. Both use [`LogWalker`]:
//! it goes from one file to the next and over gaps, walks to the record that is wanted, and goes on when more may be read.
//! What it must know of the log it asks [`Segments`]: what may be read where, how a file is opened, and whether a record that is
//! not there was truncated or is damaged.

use super::{Found, Memory, READ_AHEAD, Step, Walker};
use crate::error::{Damage, DiskError, ReadError};
use crate::format::Key;
use crate::format::compressed::Dictionary;
use crate::format::header::InUse;
use crate::format::record::{RecordError, RecordHeader};
use crate::fs::File;
use crate::types::{Generation, Offset};
use std::fmt::Debug;
use std::io;
use std::ops::{ControlFlow, Deref};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

/// What is looked for in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sought {
    /// The record with this offset.
    Offset(Offset),
    /// The first record at which the running maximum of the stamps reaches this time, in Unix milliseconds.
    Time(u64),
}

impl Sought {
    /// Whether a walk comes to it that begins at the record `offset`, before which the largest stamp is `millis_before`.
    #[must_use]
    pub fn is_reached_from(self, offset: Offset, millis_before: u64) -> bool {
        match self {
            Self::Offset(wanted) => offset <= wanted,
            Self::Time(millis) => millis_before < millis,
        }
    }
}

/// One use of a file in a log. Equal ones are the same use of the same file.
pub trait Segment: Debug + PartialEq {
    /// Its file, opened.
    type File: Debug + Deref<Target = dyn File>;

    /// The file.
    fn path(&self) -> &Path;
    /// The use of the file.
    fn generation(&self) -> Generation;
    /// What its header says.
    fn in_use(&self) -> InUse;
    /// Its dictionary, if that is in memory.
    fn dictionary(&self) -> Option<Arc<Dictionary>> {
        None
    }
    /// A walk has closed the file before the record `next`.
    fn left_at(&self, _position: u64, _next: Offset) {}
}

/// What may be read of one segment.
#[derive(Clone, Debug)]
pub struct Range<S> {
    /// The segment. Who reads it holds this.
    pub segment: S,
    /// Behind the last record that may be read.
    pub end: Offset,
    /// No byte from here on is read, as it may still change.
    pub end_position: u64,
    /// Where the log goes on after `end`, which is further on if a repair declared a gap; `None` at the end of what may be
    /// read.
    pub then: Option<Offset>,
}

impl<S: Segment> Range<S> {
    /// The first offset at or behind `wanted` that the log holds or will hold, where this is the range found for `wanted`.
    #[must_use]
    pub fn next_from(&self, wanted: Offset) -> Offset {
        match self.then {
            Some(then) if wanted >= self.end => then,
            _ => wanted.max(self.segment.in_use().base),
        }
    }
}

/// The segments of a log, as who reads it knows them.
pub trait Segments: Debug {
    /// One of them.
    type Segment: Segment;

    /// Whether a gap that a repair declared is told by [`ReadError::Gone`]. If not, a walk just goes on behind it.
    const TELLS_GAPS: bool;

    /// How it is known that a damaged record had been durable, as the end of a sentence.
    const WAS_DURABLE: &'static str;

    /// What may be read of the last segment from whose first record a walk comes to what is sought; of the first segment if
    /// there is none such. `None` if there is nothing to read.
    ///
    /// # Errors
    /// If the log cannot be read any more.
    fn range(&self, sought: Sought) -> Result<Option<Range<Self::Segment>>, ReadError>;

    /// Position and offset of a record from which a walk comes to what is sought: the segment's first one, or a later one to
    /// make the way short.
    ///
    /// # Errors
    /// Of reading the segment.
    fn start(
        &self,
        range: &Range<Self::Segment>,
        sought: Sought,
    ) -> Result<(u64, Offset), ReadError>;

    /// Opens a segment's file for reading.
    ///
    /// # Errors
    /// Of opening it.
    fn open(&self, segment: &Self::Segment) -> io::Result<<Self::Segment as Segment>::File>;

    /// Asked when a read has failed. The files of a closed log may serve another one by now, so what they show means nothing.
    ///
    /// # Errors
    /// If the log cannot be read any more.
    fn check_open(&self) -> Result<(), ReadError> {
        Ok(())
    }

    /// Where the log goes on behind `wanted`, if the log has given up the segment that held it. `file` is what was opened as
    /// that segment, and shows something else now; `None` if there was no file to open.
    fn given_up(
        &self,
        segment: &Self::Segment,
        file: Option<&dyn File>,
        wanted: Offset,
    ) -> Option<Offset>;
}

/// A walk over what may be read of one segment.
#[derive(Debug)]
pub struct RangeWalker<S: Segment> {
    pub(super) range: Range<S>,
    walker: Walker<S::File>,
}

impl<S: Segment> RangeWalker<S> {
    /// Opens the file, to walk from the record at `start` towards `wanted`.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if the log has given it up; the disk.
    pub fn open(
        log: &impl Segments<Segment = S>,
        range: Range<S>,
        start: (u64, Offset),
        wanted: Offset,
    ) -> Result<Self, ReadError> {
        let segment = &range.segment;
        let file = log
            .open(segment)
            .map_err(|error| Self::unreadable(log, segment, wanted, "open", error))?;
        let (generation, in_use) = (segment.generation(), segment.in_use());
        let key = Key::new(in_use.log, generation, in_use.base);
        let end = range.end_position;
        let mut walker = Walker::with_key(file, key, generation, in_use.base, start, end);
        walker.dictionary = segment.dictionary();
        Ok(Self { range, walker })
    }

    /// Gives `take` the next record, on the way to `wanted` or that one itself. Not to be called at the end of the range.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if the log has given the file up; damage; the disk.
    #[inline]
    pub fn step<T>(
        &mut self,
        log: &impl Segments<Segment = S>,
        wanted: Offset,
        take: impl FnOnce(&Found<'_>) -> T,
    ) -> Result<T, ReadError> {
        let why = match self.walker.step() {
            Ok(Step::Record(found)) => return Ok(take(&found)),
            Ok(Step::Stop(why)) => Ok(why),
            Err(error) => Err(error),
        };
        Err(self.stopped(log, wanted, why))
    }

    /// Passes over the next record on the way to `wanted`, and gives its header. Damage to its body is not looked for.
    #[inline]
    pub(crate) fn skip(
        &mut self,
        log: &impl Segments<Segment = S>,
        wanted: Offset,
    ) -> Result<RecordHeader, ReadError> {
        let why = match self.walker.skip() {
            Ok(Ok(header)) => return Ok(header),
            Ok(Err(why)) => Ok(why),
            Err(error) => Err(error),
        };
        Err(self.stopped(log, wanted, why))
    }

    fn unreadable(
        log: &impl Segments<Segment = S>,
        segment: &S,
        wanted: Offset,
        operation: &'static str,
        error: io::Error,
    ) -> ReadError {
        if let Err(closed) = log.check_open() {
            return closed;
        }
        if error.kind() == io::ErrorKind::NotFound
            && let Some(next) = log.given_up(segment, None, wanted)
        {
            return ReadError::Gone { wanted, next };
        }
        DiskError::new(operation, segment.path(), error).into()
    }

    /// Why a record that was there is not: its log has given up the file, which serves another use now, or it is damaged.
    #[cold]
    fn stopped<L: Segments<Segment = S>>(
        &self,
        log: &L,
        wanted: Offset,
        why: io::Result<RecordError>,
    ) -> ReadError {
        let segment = &self.range.segment;
        let why = match (why, log.check_open()) {
            (Err(error), _) => return Self::unreadable(log, segment, wanted, "read", error),
            (Ok(_), Err(closed)) => return closed,
            (Ok(why), Ok(())) => why,
        };
        if let Some(next) = log.given_up(segment, Some(&**self.walker.file()), wanted) {
            return ReadError::Gone { wanted, next };
        }
        let damage = Damage {
            file: segment.path().to_path_buf(),
            position: self.walker.position(),
            offset: Some(self.walker.next_offset()),
            detail: format!("{why}{}", L::WAS_DURABLE).into(),
        };
        damage.into()
    }
}

/// A place in a log. It goes on as the log does, and holds one buffer. It holds a file only while it has a record to read in it.
#[derive(Debug)]
pub struct LogWalker<L: Segments> {
    log: L,
    next: Offset,
    /// Only [`Self::is_open_and`] locks it.
    open: Mutex<Option<RangeWalker<L::Segment>>>,
    /// The base and generation of the file that was closed last, and the position of `next` in it.
    closed: Option<((Offset, Generation), u64)>,
    /// Between two files: what the last walk left.
    memory: Memory,
    read_ahead: usize,
}

#[inline]
fn unlocked<T>(mutex: &mut Mutex<T>) -> &mut T {
    mutex.get_mut().unwrap_or_else(PoisonError::into_inner)
}

impl<L: Segments> LogWalker<L> {
    /// Begins before the record `next`.
    #[must_use]
    pub fn new(log: L, next: Offset) -> Self {
        Self {
            log,
            next,
            open: None.into(),
            closed: None,
            memory: Memory::default(),
            read_ahead: READ_AHEAD,
        }
    }

    /// Sets how many bytes of the files that follow are read at a time at most, see [`Walker::read_ahead`].
    pub fn set_read_ahead(&mut self, bytes: usize) {
        self.read_ahead = bytes;
    }

    /// The log.
    #[must_use]
    pub fn log(&self) -> &L {
        &self.log
    }

    /// The log, for another look at it.
    pub fn log_mut(&mut self) -> &mut L {
        // Its segment may end earlier then.
        self.leave();
        &mut self.log
    }

    /// The offset of the next record.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.next
    }

    /// Whether a file is open and still needed. Closes one that is not.
    pub(crate) fn is_open_and(&self, is_needed: impl FnOnce() -> bool) -> bool {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.take_if(|_| !is_needed());
        open.is_some()
    }

    /// Goes on at `next`, and leaves the file.
    pub fn go_to(&mut self, next: Offset) {
        self.leave();
        (self.next, self.closed) = (next, None);
    }

    #[inline(never)]
    pub(crate) fn leave(&mut self) {
        let Some(RangeWalker { range, walker }) = unlocked(&mut self.open).take() else { return };
        let (segment, position) = (range.segment, walker.position());
        segment.left_at(position, self.next);
        self.closed = Some(((segment.in_use().base, segment.generation()), position));
        self.memory = walker.into_memory();
    }

    /// Gives `take` the next record; `None` where no more may be read yet.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if it was truncated meanwhile, and for a declared gap as [`Segments::TELLS_GAPS`] says; damage;
    /// the disk.
    #[inline]
    pub fn next_with<T>(
        &mut self,
        take: impl FnOnce(&Found<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        if !self.is_within() && !self.turn()? {
            return Ok(None);
        }
        let Some(open) = unlocked(&mut self.open) else { return Ok(None) };
        let next = &mut self.next;
        let taken = open.step(&self.log, *next, |found| {
            *next = found.offset.plus(1);
            take(found)
        })?;
        // There may be no further call.
        if self.next >= open.range.end {
            self.leave();
        }
        Ok(Some(taken))
    }

    /// Gives `take` one record after the other until it breaks, or no more may be read yet; gives what it broke with.
    ///
    /// # Errors
    /// As [`LogWalker::next_with`].
    #[inline]
    pub fn scan<B>(
        &mut self,
        mut take: impl FnMut(&Found<'_>) -> ControlFlow<B>,
    ) -> Result<Option<B>, ReadError> {
        while let Some(taken) = self.next_with(&mut take)? {
            if let ControlFlow::Break(with) = taken {
                return Ok(Some(with));
            }
        }
        Ok(None)
    }

    /// Whether the next record is in the file that is open, and may be read as far as is known.
    #[inline]
    pub(crate) fn is_within(&mut self) -> bool {
        unlocked(&mut self.open).is_some()
    }

    /// Looks where the next record is, and stands before it; `false` if it may not be read yet.
    pub(crate) fn turn(&mut self) -> Result<bool, ReadError> {
        loop {
            let wanted = self.next;
            let Some(range) = self.log.range(Sought::Offset(wanted))? else { return Ok(false) };
            let next = range.next_from(wanted);
            if next > wanted {
                let truncated = wanted < range.segment.in_use().base;
                if truncated || L::TELLS_GAPS {
                    return Err(ReadError::Gone { wanted, next });
                }
                self.go_to(next);
            } else if wanted < range.end {
                return self.enter(range).map(|()| true);
            } else {
                // It may be long until there is more.
                self.memory.rest();
                return Ok(false);
            }
        }
    }

    fn enter(&mut self, range: Range<L::Segment>) -> Result<(), ReadError> {
        let (wanted, file) = (self.next, (range.segment.in_use().base, range.segment.generation()));
        let start = match self.closed.take() {
            Some((closed, position)) if closed == file => (position, wanted),
            _ => self.log.start(&range, Sought::Offset(wanted))?,
        };
        let mut open = RangeWalker::open(&self.log, range, start, wanted)?;
        let memory = std::mem::take(&mut self.memory);
        open.walker = open.walker.read_ahead(self.read_ahead).with_memory(memory);
        open.walker.read_as_far_as(wanted);
        while open.walker.next_offset() < wanted {
            open.skip(&self.log, wanted)?;
        }
        *unlocked(&mut self.open) = Some(open);
        Ok(())
    }
}
