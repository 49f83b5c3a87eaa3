//! Reading: durable records, in order. The walk itself is that of [`segment::LogWalker`]; here is what is particular to a log
//! that this process has open.

use super::follow::{CutSince, Waiting};
use super::recent::RecentFile;
use super::state::{Segment, State, Status};
use super::{Record, Shared};
use crate::error::{ReadError, Stopped};
use crate::format::RECORDS_POSITION;
use crate::format::compressed::Dictionary;
use crate::format::header::InUse;
use crate::fs::File;
use crate::segment::{self, Access, Cached, Found, LogWalker, Range, Segments, Sought};
use crate::types::{Generation, Offset};
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

/// Reads a log's durable records in order. Holds one buffer, and no descriptor.
///
/// A segment that a reader is in can be read to its end, also when it is truncated meanwhile, unless the node needs its descriptor for
/// another file. Its space comes back when the reader has left it, see [`NodeStats::pinned_bytes`](crate::NodeStats::pinned_bytes).
///
/// ```
/// # async fn follow(log: plimsoll::Log) -> Result<(), plimsoll::error::ReadError> {
/// let mut reader = log.read_from(log.head())?;
/// loop {
///     while let Some(record) = reader.next()? {
///         println!("{}: {} bytes", record.offset, record.payload.len());
///     }
///     reader.ready().await?;
/// }
/// # }
/// ```
pub struct Reader {
    walker: LogWalker<Arc<Shared>>,
    cut: CutSince,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader")
            .field("log", self.walker.log())
            .field("position", &self.position().0)
            .finish()
    }
}

impl Shared {
    pub(super) fn reader(self: &Arc<Self>, from: Offset) -> Result<Reader, ReadError> {
        let mut state = self.lock();
        Self::check_readable(&state)?;
        let (end, cut) = (state.confirmed(), state.readers.watch_cuts());
        if from > end {
            state.check_none_hidden()?;
            return Err(ReadError::Beyond { wanted: from, end });
        }
        state.check_not_gone(from)?;
        drop(state);
        if let Some(range) = self.range(Sought::Offset(from))? {
            let next = range.next_from(from);
            if next > from {
                return Err(ReadError::Gone { wanted: from, next });
            }
        }
        self.recent.enter();
        Ok(Reader { walker: LogWalker::new(Arc::clone(self), from), cut })
    }

    pub(super) fn open_to_read(&self, segment: &Segment) -> io::Result<Arc<dyn File>> {
        // The name may be another log's by now.
        Self::check_readable(&self.peek()).map_err(io::Error::other)?;
        segment.cached.get_or_init(|| Cached(Arc::clone(&self.files), segment.id));
        self.files.get(segment.id, &segment.path, Access::Read)
    }

    pub(super) fn check_readable(state: &State) -> Result<(), ReadError> {
        match &state.status {
            Status::Stopped(why @ (Stopped::Closed | Stopped::Deleted)) => Err(why.clone().into()),
            _ => Ok(()),
        }
    }

    /// A log that shows less than it holds does not just end.
    pub(super) fn at_end(&self) -> Result<(), ReadError> {
        let state = self.lock();
        match &state.status {
            Status::Stopped(Stopped::Damaged(damage)) => Err(damage.clone().into()),
            _ => state.check_none_hidden(),
        }
    }

    /// Blocks until a record at `offset` is durable, at most `timeout`.
    fn wait_until(
        &self,
        offset: Offset,
        cut: &CutSince,
        timeout: Duration,
    ) -> Result<bool, ReadError> {
        let begun = self.clock.elapsed();
        let mut state: MutexGuard<'_, State> = self.lock();
        loop {
            if state.has_record(offset, cut)? {
                return Ok(true);
            }
            state.check_none_hidden()?;
            let gone = self.clock.elapsed().saturating_sub(begun);
            let Some(left) = timeout.checked_sub(gone).filter(|left| !left.is_zero()) else {
                return Ok(false);
            };
            state.followers += 1;
            let waited = self.readable.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.followers -= 1;
        }
    }
}

impl State {
    /// A log without files has a head too.
    fn check_not_gone(&self, wanted: Offset) -> Result<(), ReadError> {
        let next = self.head();
        if wanted < next { Err(ReadError::Gone { wanted, next }) } else { Ok(()) }
    }
}

impl PartialEq for Segment {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

/// A walk holds it without a box, because a follower opens it for each commit.
impl std::ops::Deref for RecentFile {
    type Target = dyn File;

    fn deref(&self) -> &Self::Target {
        self
    }
}

impl segment::Segment for Arc<Segment> {
    type File = RecentFile;

    fn path(&self) -> &Path {
        &self.path
    }

    fn generation(&self) -> Generation {
        self.generation
    }

    fn in_use(&self) -> InUse {
        Segment::in_use(self)
    }

    fn dictionary(&self) -> Option<Arc<Dictionary>> {
        self.summary().dictionary.clone()
    }

    fn left_at(&self, position: u64, next: Offset) {
        self.bookmark.set(next.0 - self.base.0, position);
    }
}

impl Segments for Arc<Shared> {
    type Segment = Arc<Segment>;

    const TELLS_GAPS: bool = false;

    const WAS_DURABLE: &'static str = ", in bytes that were known to be durable";

    fn range(&self, sought: Sought) -> Result<Option<Range<Arc<Segment>>>, ReadError> {
        let state = self.lock();
        Shared::check_readable(&state)?;
        // A file that is only staged holds nothing that may be read.
        let durable = state.segments.iter().rposition(|segment| segment.is_committed());
        let Some(last) = durable else { return Ok(None) };
        let before = state.segments.partition_point(|segment| {
            sought.is_reached_from(segment.base, segment.previous_millis)
        });
        let at = before.saturating_sub(1).min(last);
        let segment = Arc::clone(&state.segments[at]);
        let then = (at < last).then(|| state.segments[at + 1].base);
        let (end, end_position) = (state.end_of(at), segment.durable());
        Ok(Some(Range { segment, end, end_position, then }))
    }

    /// An offset is found from the bookmark of the segment, or else by a search. A time is found in the segment's index.
    fn start(
        &self,
        range: &Range<Arc<Segment>>,
        sought: Sought,
    ) -> Result<(u64, Offset), ReadError> {
        let segment = &range.segment;
        if sought == Sought::Offset(segment.base) {
            return Ok((RECORDS_POSITION, segment.base));
        }
        if let Sought::Offset(wanted) = sought {
            let records = range.end.0.saturating_sub(segment.base.0);
            let average = range.end_position / records.max(1);
            let nth = wanted.0.saturating_sub(segment.base.0);
            return Ok(match segment.bookmark.near(nth, average) {
                Some((nth, position)) => (position, segment.base.plus(nth)),
                None => segment::place_near(self, range, wanted),
            });
        }
        self.indexed(range, sought).map(|place| (place.position, place.offset))
    }

    fn open(&self, segment: &Arc<Segment>) -> io::Result<RecentFile> {
        let file = Arc::downgrade(&self.open_to_read(segment)?);
        Ok(RecentFile { log: Arc::clone(self), segment: Arc::clone(segment), file })
    }

    fn check_open(&self) -> Result<(), ReadError> {
        Shared::check_readable(&self.peek())
    }

    fn given_up(
        &self,
        segment: &Arc<Segment>,
        file: Option<&dyn File>,
        _: Offset,
    ) -> Option<Offset> {
        // A file serves no other use while somebody reads it, so what is wrong in one that is open is damage.
        if file.is_some() {
            return None;
        }
        let head = self.lock().head();
        (segment.base < head).then_some(head)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.walker.leave();
        let log = self.walker.log();
        log.recent.leave(log.clock.elapsed());
    }
}

impl Reader {
    /// Sets how many bytes are read at a time at most, 128 KiB by default, and so the size of the buffer. Reads begin small
    /// and come to it when the reader reads on; a larger record is read whole.
    ///
    /// Lower it if many readers are behind. At the durable end each of them gives a large buffer back.
    #[must_use]
    pub fn read_ahead(mut self, bytes: usize) -> Self {
        self.walker.set_read_ahead(bytes);
        self
    }

    /// The offset of the next record.
    #[must_use]
    pub fn position(&self) -> Offset {
        self.walker.position()
    }

    /// The next record, or `None` at the durable end; more may come, see [`Reader::wait`] and [`Reader::ready`].
    ///
    /// Goes over a gap that a repair declared. Blocks on the disk.
    ///
    /// # Errors
    /// [`ReadError::Gone`] if it was truncated meanwhile; [`ReadError::Dropped`]; damage; closed or deleted; the disk.
    /// [`Stopped::ReadOnly`] in place of `None`, if the log has more records than it can show.
    #[allow(clippy::should_implement_trait, reason = "it goes on after None")]
    pub fn next(&mut self) -> Result<Option<Record>, ReadError> {
        self.next_with(|found| Record::from(found))
    }

    /// As [`Reader::next`], without copying the record: `take` sees it where it was read.
    ///
    /// # Errors
    /// As [`Reader::next`].
    #[inline]
    pub fn next_with<T>(
        &mut self,
        take: impl FnOnce(&Found<'_>) -> T,
    ) -> Result<Option<T>, ReadError> {
        let mut take = Some(take);
        loop {
            let is_within = self.walker.is_within() && self.cut.get().is_none();
            if !is_within && !self.turn()? {
                let (state, offset) = (self.walker.log().lock(), self.position());
                // It may have been written out since the files were looked at.
                if self.cut.get().is_some()
                    || offset < state.durable
                        && !state.begins_in_journal()
                        && !state.segments.is_empty()
                {
                    continue;
                }
                state.check_not_gone(offset)?;
                let record = state.journaled.get(offset).cloned();
                drop(state);
                let Some(record) = record else { return self.walker.log().at_end().map(|()| None) };
                self.walker.go_to(offset.plus(1));
                return Ok(take.take().map(|take| take(&record.found(offset))));
            }
            match self.walker.next_with(|found| take.take().map(|take| take(found))) {
                Ok(taken) => return Ok(taken.flatten()),
                // A cut may have shortened the file during the read.
                Err(_) if self.cut.get().is_some() => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether the open file has a next record. If a cut has dropped that, the file is closed before the reader sleeps.
    fn has_open_record(&self) -> bool {
        let has_record = || self.walker.log().lock().has_record(self.position(), &self.cut);
        self.walker.is_open_and(|| matches!(has_record(), Ok(true)))
    }

    /// Finds the next record. What was found counts only if no records were dropped meanwhile.
    fn turn(&mut self) -> Result<bool, ReadError> {
        let wanted = self.position();
        loop {
            if self.cut.get().is_some() {
                self.walker.go_to(wanted);
                let mut state = self.walker.log().lock();
                state.has_record(wanted, &self.cut)?;
                self.cut = state.readers.watch_cuts();
            }
            let found = self.walker.turn();
            if self.cut.get().is_none() {
                return found;
            }
        }
    }

    /// Gives `take` one record after the other, where it was read, until it breaks or the durable end is reached; gives what
    /// it broke with. A record that it broke at is behind the reader, as all before it are.
    ///
    /// The way to read many small records: a look at what may be read is taken once a file, not once a record. Blocks on
    /// the disk.
    ///
    /// # Errors
    /// As [`Reader::next`], also behind records that were taken: [`Reader::position`] is the one that failed.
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

    /// Blocks until there is a next record, at most `timeout`; says whether there is.
    ///
    /// # Errors
    /// If the log was closed or deleted; [`ReadError::Dropped`]; [`Stopped::ReadOnly`] as from [`Reader::next`].
    pub fn wait(&self, timeout: Duration) -> Result<bool, ReadError> {
        Ok(self.has_open_record()
            || self.walker.log().wait_until(self.position(), &self.cut, timeout)?)
    }

    /// Waits for a next record without a thread, on any runtime. Safe to cancel.
    ///
    /// [`Reader::next`] can still block on the disk. A reader that keeps up gets the newest records from memory.
    ///
    /// # Errors
    /// If no record can come any more: the log has stopped, or only readers are left of its node. [`ReadError::Dropped`].
    pub async fn ready(&self) -> Result<(), ReadError> {
        if self.has_open_record() {
            return Ok(());
        }
        let mut waiting = Waiting::new(self.walker.log());
        std::future::poll_fn(|context| waiting.poll(self.position(), &self.cut, context.waker()))
            .await
    }
}
