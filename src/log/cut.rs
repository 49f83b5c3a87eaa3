//! Drops records from the end of a log, for replicas. No stored record changes: a new segment's header says where the one before ends.

use super::stage::mark_failed;
use super::state::{Active, Segment, State, Status};
use super::{Log, Shared};
use crate::error::{Damage, DiskContext, DiskError, Stopped, TruncateError};
use crate::format::CHECKPOINT_POSITION;
use crate::format::header::Origin;
use crate::fs::Write;
use crate::planted::{self, Fault};
use crate::recovery::judge;
use crate::segment::{Cut, Reuse, Spare, Want, install, rename_in};
use crate::types::{Offset, SizeClass, WriteClass};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// No log reaches the end of the offsets from here.
const RESET_MAX: Offset = Offset(1 << 63);

impl Log {
    /// Drops the records from `offset` on, so that the next one gets that offset. Does nothing if the log ends there or earlier. Before
    /// the head it is a [reset](Log::reset).
    ///
    /// Staged records are committed first, and their tickets keep their results. Other appends wait. A crash leaves the log as it was
    /// before or as it is after. It takes one tiny file, on a full disk a reserved one. Blocks on several syncs.
    /// The file in which the log now ends is shortened, once no reader is in it.
    ///
    /// A [damaged](Stopped::Damaged) log takes appends again after a cut at its [durable end](Log::durable) or before. That drops the
    /// intact records behind the damage too. Those may be gone also after a crash or an error.
    ///
    /// A [`Reader`](super::Reader) that has passed `offset` gets [`ReadError::Dropped`](crate::error::ReadError::Dropped).
    ///
    /// # Errors
    /// After [`TruncateError::Disk`] no readable record was dropped. If the log has [failed](Stopped::Failed), open it again to see
    /// where it ends.
    pub fn truncate_from(&self, offset: Offset) -> Result<(), TruncateError> {
        self.shared.cut(Cut { at: offset, is_reset: false })
    }

    /// Drops all records, so that the next one gets `offset`. That may lie ahead or back, as a replica's snapshot does. In all else it is
    /// like [`Log::truncate_from`].
    ///
    /// # Errors
    /// As [`Log::truncate_from`], and for an offset above 2^63.
    pub fn reset(&self, offset: Offset) -> Result<(), TruncateError> {
        if offset > RESET_MAX {
            return Err(TruncateError::OffsetTooLarge(offset));
        }
        self.shared.cut(Cut { at: offset, is_reset: true })
    }
}

impl State {
    pub(super) const fn damage(&self) -> Option<&Damage> {
        if let Status::Stopped(Stopped::Damaged(damage)) = &self.status {
            Some(damage)
        } else {
            None
        }
    }
}

impl Shared {
    /// Runs `work` as the leader of a healthy log whose files have all its records. Those of the journal are written as `class`. The
    /// caller holds `pausing`.
    pub(super) fn paused<E: From<Stopped> + From<DiskError>>(
        self: &Arc<Self>,
        class: WriteClass,
        work: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        self.paused_despite(None, class, work)
    }

    /// The same for a log that has stopped for `damage`. It goes on only if `work` succeeds.
    fn paused_despite<E: From<Stopped> + From<DiskError>>(
        self: &Arc<Self>,
        damage: Option<Damage>,
        class: WriteClass,
        work: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut state = self.lock();
        state.is_paused = true;
        if damage.is_some() && state.damage().is_some() {
            state.status = Status::Open;
        }
        drop(state);
        self.wait_for_journal();
        let written = self.write_out(self.lock(), class).map(drop);
        let mut state = self.lock();
        while state.leader || !state.chunks.is_empty() {
            state = if state.leader { self.wait_for_leader(state) } else { self.lead(state) };
        }
        state.leader = true;
        if matches!(state.status, Status::Unhealed) && state.closing.is_none() {
            state = self.try_heal(state);
        }
        let ready = match (&state.status, &state.closing, &state.heal_error) {
            (Status::Stopped(why), ..) | (_, Some(why), _) => Err(why.clone().into()),
            (.., Some(error)) => Err(error.clone().into()),
            _ => written.map_err(|error| self.disk_error(error).into()),
        };
        drop(state);
        let result = ready.and_then(|()| work());
        let mut state = self.lock();
        if let Some(damage) = damage.filter(|_| result.is_err())
            && !matches!(state.status, Status::Stopped(_))
        {
            state = self.stop_quietly(state, damage.into());
        }
        (state.leader, state.is_paused) = (false, false);
        self.announce(&mut state);
        self.wake_all(state);
        result
    }

    fn cut(self: &Arc<Self>, mut cut: Cut) -> Result<(), TruncateError> {
        let _one_at_a_time = self.pausing.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.lock();
        let damage =
            state.damage().filter(|_| cut.is_reset || cut.at <= state.confirmed()).cloned();
        let is_damaged = damage.is_some();
        drop(state);
        self.paused_despite::<TruncateError>(damage, WriteClass::Coordination, || {
            let truncating = self.truncating.lock().unwrap_or_else(PoisonError::into_inner);
            let hidden = if is_damaged { self.give_up_behind_damage()? } else { Vec::new() };
            let state = self.lock();
            if !is_damaged && !cut.is_reset && cut.at >= state.durable {
                return Ok(());
            }
            cut.is_reset |= cut.at <= state.head();
            let (has_entries, tag) =
                (state.journaled.records.newest.is_some(), state.journaled.records.tag);
            drop(state);
            if let Some(journal) = self
                .journal
                .as_ref()
                .filter(|_| has_entries && !planted::is(Fault::CutKeepsJournalEntries))
            {
                journal.void(&self.name, tag)?;
            }
            self.make_id()?;
            let want = Want {
                class: SizeClass::Tiny,
                room: 0,
                purpose: WriteClass::Coordination,
                dir: &self.dir,
            };
            let spare = self
                .source
                .take(&want)
                .map_err(Into::into)
                .disk("take a segment file for", &self.dir)?;
            let Err(error) = self.write_cut(cut, &spare, hidden) else { return Ok(()) };
            drop(truncating);
            // While the file has its old name, nothing was committed.
            if self.fs.metadata(&spare.path).is_ok() {
                self.delete_spare(&spare.path);
                return Err(error.into());
            }
            let why = Stopped::Failed(
                format!("dropping records failed, but may have taken effect: {error}").into(),
            );
            drop(self.stop(self.lock(), why.clone()));
            Err(why.into())
        })?;
        self.shrink_one();
        Ok(())
    }

    /// Forgets the journal's records behind the damage, and gives the files there, which recovery has not reached. None of them serves
    /// again, and neither does the last known one, which may have the damage.
    fn give_up_behind_damage(&self) -> Result<Vec<(PathBuf, Reuse)>, DiskError> {
        let judged = judge(&*self.fs, &self.dir, None).map_err(io::Error::other);
        let (files, id) = judged.disk("read", &self.dir)?;
        if let Some(file) = files.iter().find(|file| Cut::of_file(&file.path).is_some()) {
            let unfinished = io::Error::other("an earlier cut is unfinished, so repair the log");
            return Err(DiskError::new("replace", &file.path, unfinished));
        }
        let mut state = self.lock();
        let journaled = &mut state.journaled;
        journaled.written_up_to(journaled.records.end());
        // A start finishes only the cut of the log that the other files belong to.
        state.id = id.or(state.id);
        let last = state.segments.back().inspect(|last| mark_failed(last)).map(|last| last.base);
        let hidden = files.into_iter().filter(|file| Some(file.name) > last);
        Ok(hidden.map(|file| (file.path, Reuse::Never)).collect())
    }

    fn write_cut(
        self: &Arc<Self>,
        cut: Cut,
        spare: &Spare,
        hidden: Vec<(PathBuf, Reuse)>,
    ) -> Result<(), DiskError> {
        self.finish_index();
        let kept = (!cut.is_reset).then(|| self.end_before(cut.at)).flatten();
        let segment = self.segment_behind(cut, spare, kept.map(|end| end.millis_before));
        let (fs, source) = (&*self.fs, &*self.source);
        let rename = |to: &Path| rename_in(fs, source, spare, to);
        let spares = source.spares_dir();
        let dirs = [if planted::is(Fault::CutNotSynced) { spares } else { &self.dir }, spares];
        let checkpoint = segment.empty_checkpoint().encode();
        let vouch = [Write { position: CHECKPOINT_POSITION, bytes: &checkpoint }];
        install(fs, spare, &segment.header(), &vouch, dirs, &cut.file_name(), rename)
            .disk("install", &segment.path)?;
        // Before any file goes, so that a reader which misses one knows why.
        let replaced = [self.go_on_in(segment, cut), hidden].concat();
        if let Some(last) = self.lock().segments.iter().nth_back(1) {
            last.durable.store(
                kept.map_or(last.len().max(last.durable()), |end| end.position),
                Ordering::Release,
            );
            let mut known = last.summary();
            (known.is_measured, known.was_cut, known.may_have_room) =
                (kept.is_some(), kept.is_some(), false);
        }
        cut.finish(fs, source, &self.dir, &replaced).map(drop)
    }

    /// `millis` is the largest stamp that stays, if that could be read.
    fn segment_behind(&self, cut: Cut, spare: &Spare, millis: Option<u64>) -> Arc<Segment> {
        let state = self.lock();
        let file = (spare.generation, spare.class, spare.capacity);
        let mut segment = self.new_segment(&state, file, cut.at, 0, Origin::Roll);
        let all = || state.retired.iter().chain(&state.segments);
        let (kept, next) = (all().rfind(|of| of.base < cut.at), all().find(|of| of.base >= cut.at));
        if let Some(new) = Arc::get_mut(&mut segment) {
            new.committed = true.into();
            new.previous_millis =
                if cut.is_reset { 0 } else { millis.unwrap_or(state.durable_millis) };
            (new.previous_end, new.origin) = match next {
                _ if cut.is_reset => (cut.at, Origin::Roll),
                // A gap that a repair has declared stays one.
                Some(next) if next.previous_end < cut.at => (next.previous_end, next.origin),
                _ if kept.is_some_and(|of| of.is_failed()) => (cut.at, Origin::Heal),
                _ => (cut.at, Origin::Roll),
            };
        }
        segment
    }

    /// Applies a committed cut in memory. Gives the files that it replaces.
    fn go_on_in(&self, segment: Arc<Segment>, cut: Cut) -> Vec<(PathBuf, Reuse)> {
        let mut guard = self.lock();
        let state = &mut *guard;
        // Offsets are given out again, so earlier tickets must not compare theirs with the durable end.
        let unused = state.end_epoch_stopped(&Stopped::Closed);
        let mut replaced = Vec::new();
        for list in [&mut state.retired, &mut state.segments] {
            replaced.extend(list.split_off(list.partition_point(|of| !cut.replaces(of.base))));
        }
        (state.next, state.durable, state.truncated) =
            (cut.at, cut.at, state.truncated.min(cut.at));
        (state.millis, state.durable_millis) = (segment.previous_millis, segment.previous_millis);
        self.durable_seen.store(cut.at.0, Ordering::Release);
        state.active = Some(Active::new(Arc::clone(&segment)));
        state.segments.push_back(segment);
        state.was_cut = true;
        (state.journaled.confirmed, state.journaled.records.head) = (Offset::ZERO, None);
        state.readers.cut(cut.at);
        state.wake_readers();
        state.pinned.retain(|of| of.strong_count() > 0);
        state.pinned.extend(replaced.iter().map(Arc::downgrade));
        drop(guard);
        self.recent.forget();
        unused.iter().for_each(|reserved| self.give_back(reserved));
        let give_up = |of: Arc<Segment>| {
            let is_free = Arc::strong_count(&of) == 1 && !of.is_failed();
            self.files.forget(of.id);
            self.indexes.forget(of.id);
            (of.path.clone(), if is_free { Reuse::Allowed } else { Reuse::Never })
        };
        replaced.into_iter().map(give_up).collect()
    }
}
