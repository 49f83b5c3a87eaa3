//! Gives the unused space in a log's files back to a disk that is short of it.
//!
//! A last file that is too large for its log is sealed, and a sealed file is shortened to its records. Only a sealed file may be short, so
//! the next file is durable first. A crash leaves the file long or short, and both hold the same log.

use super::Shared;
use super::place::Demand;
use super::state::{Segment, State, Status};
use crate::error::{DiskContext, DiskError, TruncateError};
use crate::format::BLOCK_LEN;
use crate::planted::{self, Fault};
use crate::types::{Level, SizeClass, WriteClass};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// How long a log may fill a new file at level soft, and at a worse one. Without that each large record would cost a large file.
const GRACE: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(1)];
/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(5);
/// Under pressure a sealed file is shortened if more than this part of it is unused. It cannot be reused after that.
const UNUSED_PART: u64 = 4;

/// So many files are looked into at once.
const MEASURES_MAX: usize = 64;

/// A file that a log would shrink.
struct Excess {
    segment: Arc<Segment>,
    is_last: bool,
    due_at: Duration,
}

impl Segment {
    /// Bytes behind the block in which its records end.
    fn unused(&self) -> u64 {
        self.len().saturating_sub(self.durable().next_multiple_of(BLOCK_LEN as u64))
    }
}

impl Shared {
    /// The level of its disk by free bytes.
    pub(crate) fn level(&self) -> Level {
        self.source.shortage(self.device).0
    }

    /// The files that it would shrink at this level.
    fn excesses<'a>(
        &self,
        state: &'a State,
        level: Level,
    ) -> impl Iterator<Item = Excess> + use<'a> {
        let is_short = level > Level::Ok && !planted::is(Fault::UnusedSpaceKept);
        // Another program may take what is freed on a full disk. Acknowledgements need that room, and whole files refill the reserve.
        let is_full = level == Level::Reserve;
        let is_open = matches!(state.status, Status::Open) && state.closing.is_none();
        let shrinks =
            is_open && (is_short || state.was_cut) && !(is_full && self.takes_acks(state));
        let is_too_long = move |file: &&Arc<Segment>| match *file.summary() {
            _ if file.is_failed() || is_full && file.class == SizeClass::Tiny => false,
            ref known if known.was_cut => true,
            ref known => {
                is_short && (known.may_have_room || file.unused() > file.len() / UNUSED_PART)
            }
        };
        let sealed =
            shrinks.then(|| state.segments.iter().rposition(|file| file.is_committed())).flatten();
        let last = state.active.as_ref().filter(|active| {
            sealed.is_some()
                && is_short
                && Demand::short(state.held()).is_exceeded_by(active.segment.capacity, self.sizes)
        });
        let sealed = state.segments.range(..sealed.unwrap_or(0)).filter(is_too_long).map(|file| {
            // A reader may be amid the dropped records, and would take their absence for damage.
            let must_wait = file.summary().was_cut && Arc::strong_count(file) > 1;
            (file, false, if must_wait { Duration::MAX } else { Duration::ZERO })
        });
        let last = last.map(|active| {
            let grace = GRACE[usize::from(level > Level::Soft)];
            (&active.segment, true, active.begun.map_or(Duration::ZERO, |(since, _)| since + grace))
        });
        sealed.chain(last).map(|(file, is_last, due_at)| Excess {
            segment: Arc::clone(file),
            is_last,
            due_at,
        })
    }

    pub(super) fn takes_acks(&self, state: &State) -> bool {
        state.last_class.may_use_kept_back() || self.ladder().small
    }

    /// The bytes that it would give back at this level, and when it may try that. A file that nobody has looked into counts whole.
    pub(crate) fn unused_at(&self, level: Level) -> (u64, Duration) {
        let state = self.peek();
        let coming = self.excesses(&state, level).filter(|excess| excess.due_at < Duration::MAX);
        let unused =
            |file: &Segment| if file.summary().may_have_room { file.len() } else { file.unused() };
        (coming.map(|excess| unused(&excess.segment)).sum(), state.shrink_at)
    }

    /// What it is opened for was not an append, and its owner may need its room on a full disk.
    pub(crate) fn assume_acks(&self) {
        self.lock().last_class = WriteClass::Acknowledge;
    }

    /// Whether it has a file to shrink, now or later.
    pub(super) fn has_excess(&self, state: &State) -> bool {
        self.excesses(state, self.level()).next().is_some()
    }

    fn due_excess(&self) -> Option<Excess> {
        let (state, now) = (self.lock(), self.clock.elapsed());
        let due = self
            .excesses(&state, self.level())
            .filter(|excess| excess.due_at.max(state.shrink_at) <= now);
        due.max_by_key(|excess| excess.segment.unused())
    }

    /// The unused bytes of the file that [`Self::shrink`] would take now.
    pub(crate) fn wants_shrink(&self) -> Option<u64> {
        self.due_excess().map(|excess| excess.segment.unused())
    }

    /// Shrinks one file, and says whether it has tried. It does not while the log's owner is cutting or retaining it. Blocks on the disk.
    pub(crate) fn shrink(self: &Arc<Self>) -> bool {
        self.pausing.try_lock().map(|_one_at_a_time| self.shrink_one()).is_ok()
    }

    /// Gives the bytes that it freed. The caller holds `pausing`.
    pub(super) fn shrink_one(self: &Arc<Self>) -> u64 {
        let Some(Excess { segment, is_last, .. }) = self.due_excess() else { return 0 };
        let freed =
            if is_last { self.seal(segment) } else { self.shorten(segment).map_err(Into::into) };
        freed.unwrap_or_else(|error| {
            tracing::debug!(log = %self.name, %error, "the unused space in a file cannot be freed yet");
            self.lock().shrink_at = self.clock.elapsed() + RETRY;
            0
        })
    }

    /// Lets the log go on in a tiny file, and shortens the last one. Its owner can then free that file too.
    fn seal(self: &Arc<Self>, last: Arc<Segment>) -> Result<u64, TruncateError> {
        let is_last = || self.lock().segments.back() == Some(&last);
        self.paused::<TruncateError>(WriteClass::Replicate, || {
            if !is_last() {
                return Ok(());
            }
            self.give_back_reserved();
            if planted::is(Fault::ShortenedBeforeRoll) {
                self.cut_to_records(&last)?;
            }
            // Such a file pays back what the roll takes from the reserve.
            let may_borrow = last.unused() >= 2 * self.sizes.tiny;
            Ok(self.roll(&last, SizeClass::Tiny, may_borrow).1?)
        })?;
        if is_last() {
            let full = std::io::Error::from_raw_os_error(libc::ENOSPC);
            return Err(DiskError::new("take a segment file for", &self.dir, full).into());
        }
        let shortened = self.shorten(last)?;
        let truncated = self.lock().truncated;
        Ok(shortened + self.truncate_before(truncated)?.bytes_freed)
    }

    /// Shortens a sealed file, if the log still has it.
    fn shorten(self: &Arc<Self>, segment: Arc<Segment>) -> Result<u64, DiskError> {
        // Without it the file could be given up meanwhile, and belong to another log.
        let _no_truncation = self.truncating.lock().unwrap_or_else(PoisonError::into_inner);
        // Dropped before the lock, or a truncation that waits would take it for a reader.
        let file = segment;
        let state = self.lock();
        if state.lock.is_none() || !state.segments.contains(&file) {
            return Ok(0);
        }
        let unknown = state.segments.iter().filter(|file| file.summary().may_have_room);
        let unknown = Vec::from_iter(unknown.take(MEASURES_MAX).cloned());
        drop(state);
        if file.summary().may_have_room {
            // The next turn sees what is unused. A checkpoint near the end saves reading the records behind it.
            for file in unknown {
                file.summary().may_have_room = false;
                self.measure(&file, file.len() - file.len() / UNUSED_PART);
            }
            return Ok(0);
        }
        let freed = self.cut_to_records(&file)?;
        file.summary().was_cut = false;
        Ok(freed)
    }

    fn cut_to_records(&self, segment: &Segment) -> Result<u64, DiskError> {
        let (path, unused) = (&segment.path, segment.unused());
        if unused == 0 {
            return Ok(0);
        }
        let file = self.fs.open_write(path).disk("open", path)?;
        let freed = if file.owns_blocks() { unused } else { 0 };
        self.source.shortening(self.device, freed);
        file.set_len(segment.len() - unused).disk("shorten", path)?;
        segment.len.fetch_sub(unused, Ordering::AcqRel);
        file.sync().disk("sync", path).inspect_err(|_| super::stage::mark_failed(segment))?;
        Ok(freed)
    }
}
