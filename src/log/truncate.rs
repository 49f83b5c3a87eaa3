//! Truncation: whole segments go, oldest first.

use super::state::{Segment, State, Status};
use super::{Shared, Truncated};
use crate::error::{DiskContext, DiskError, Stopped, TruncateError};
use crate::planted::{self, Fault};
use crate::segment::{GivenUp, Reuse};
use crate::types::Offset;
use std::path::Path;
use std::sync::{Arc, PoisonError, Weak};

impl Shared {
    /// Bytes of truncated files that take space all the same, as readers have them open.
    pub(crate) fn pinned_bytes(&self) -> u64 {
        let state = self.peek();
        let pinned = state.pinned.iter().filter_map(Weak::upgrade).map(|segment| segment.len());
        pinned.chain(state.retired.iter().map(|segment| segment.len())).sum()
    }

    /// Where those files of a closed log begin that may serve again: nobody reads them, and no write to them has failed.
    pub(crate) fn reusable_files(&self) -> Vec<Offset> {
        let is_reusable = |file: &&Arc<Segment>| {
            Arc::strong_count(file) == 1 && file.is_committed() && !file.is_failed()
        };
        self.lock().segments.iter().filter(is_reusable).map(|file| file.base).collect()
    }

    pub(super) fn truncate_before(&self, offset: Offset) -> Result<Truncated, TruncateError> {
        let skipped = self.skip(offset);
        let (segments_freed, bytes_freed, head) = {
            let mut state = self.lock();
            if let Status::Stopped(why @ (Stopped::Closed | Stopped::Deleted)) = &state.status {
                return Err(why.clone().into());
            }
            let keep_from = offset.min(state.confirmed());
            state.truncated = state.truncated.max(keep_from);
            let (mut freed, mut bytes) = skipped.unwrap_or_default();
            // What was found at open could not be made durable: neither the last one's header, which holds the next offset,
            // nor any name may be there after a power cut (I8). It cuts nothing until it is opened anew.
            let unproved = matches!(state.status, Status::Stopped(Stopped::ReadOnly(_)))
                && !planted::is(Fault::ReadOnlyTruncated);
            // The last one always stays, and it must be a durable one: its header holds the log's next offset (I8).
            while !unproved
                && state
                    .segments
                    .get(1)
                    .is_some_and(|next| next.base <= keep_from && may_be_the_last(next))
            {
                freed += 1;
                bytes += self.retire_oldest(&mut state);
            }
            (freed, bytes, state.head())
        };
        self.give_up_retired()?;
        Ok(Truncated { head, segments_freed, bytes_freed })
    }

    /// Gives the space that comes back now: none while a reader is in the file.
    pub(super) fn retire_oldest(&self, state: &mut State) -> u64 {
        let Some(segment) = state.segments.pop_front() else { return 0 };
        self.files.forget(segment.id);
        self.indexes.forget(segment.id);
        let freed = if Arc::strong_count(&segment) == 1 { segment.len() } else { 0 };
        state.retired.push_back(segment);
        freed
    }

    /// Gives up what was truncated, oldest first. The last one of it waits for the readers that have it open, to serve
    /// again; the worker calls this again for it.
    ///
    /// One that newer ones wait behind is deleted under its readers, who read on while it stays open: it cannot stay, or
    /// a restart would find a hole behind it, and if the newer ones stayed too, a reader that stands still would keep all
    /// that is truncated from then on.
    pub(crate) fn give_up_retired(&self) -> Result<(), DiskError> {
        let _one_at_a_time = self.truncating.lock().unwrap_or_else(PoisonError::into_inner);
        // Held on while files are removed; without it the directory may be another's, and the names another log's.
        let Some(_lock) = self.lock().lock.clone() else { return Ok(()) };
        if planted::is(Fault::TruncateInAnyOrder) && !self.lock().retired.is_empty() {
            return self.give_up_backwards();
        }
        loop {
            let (segment, read) = {
                let state = self.lock();
                let Some(oldest) = state.retired.front() else { return Ok(()) };
                let read = Arc::strong_count(oldest) > 1;
                if read && state.retired.len() == 1 && !state.has_skipped_files() {
                    return Ok(());
                }
                (Arc::clone(oldest), read)
            };
            self.give_up(&segment, read)?;
            let mut state = self.lock();
            state.retired.pop_front();
            if read {
                state.pinned.retain(|pinned| pinned.strong_count() > 0);
                state.pinned.push(Arc::downgrade(&segment));
            }
        }
    }

    /// Takes a file out of the log for good. A power cut may keep any of the removals that are not yet durable, and a newer
    /// file gone while an older one stays is a log with a hole: so one is durable before the next begins. For a file that
    /// serves again that takes the syncs of both its directories, and only then may the pool write to it [R].
    fn give_up(&self, segment: &Segment, read: bool) -> Result<(), DiskError> {
        if read {
            // Without it they are told that their records are gone.
            let _ = self.open_to_read(segment);
        } else {
            self.files.forget(segment.id);
        }
        self.give_up_file(&segment.path, reuse(segment, read))
    }

    pub(super) fn give_up_file(&self, path: &Path, reuse: Reuse) -> Result<(), DiskError> {
        let mut gone = self.take_out(path, reuse)?;
        if planted::is(Fault::StampedBeforeNamesAreSynced) {
            gone.take().into_iter().for_each(|gone| self.source.given_up(gone));
        }
        // An earlier try may have renamed it.
        let renamed = gone.as_ref().is_none_or(|gone| gone.kept.is_some());
        let synced = self.sync_names(renamed);
        if let Some(file) = gone {
            match synced {
                Ok(()) => self.source.given_up(file),
                Err(_) => self.source.lost(file),
            }
        }
        synced
    }

    fn sync_names(&self, renamed: bool) -> Result<(), DiskError> {
        if renamed {
            let spares = self.source.spares_dir();
            // The new name first, or there may be none.
            self.fs.sync_dir(spares).disk("sync", spares)?;
        }
        self.fs.sync_dir(&self.dir).disk("sync", &self.dir)
    }

    /// `None`: it was not there any more, as an earlier try got as far as this before a sync failed.
    fn take_out(&self, path: &Path, reuse: Reuse) -> Result<Option<GivenUp>, DiskError> {
        match self.source.give_up(path, reuse) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            other => other.disk("give up", path).map(Some),
        }
    }

    fn give_up_backwards(&self) -> Result<(), DiskError> {
        let retired = std::mem::take(&mut self.lock().retired);
        let gone: Result<Vec<_>, _> =
            retired.iter().rev().map(|one| self.take_out(&one.path, reuse(one, false))).collect();
        for dir in [self.source.spares_dir(), &self.dir] {
            self.fs.sync_dir(dir).disk("sync", dir)?;
        }
        gone?.into_iter().flatten().for_each(|file| self.source.given_up(file));
        Ok(())
    }
}

fn reuse(segment: &Segment, is_read: bool) -> Reuse {
    let failed = segment.is_failed() && !planted::is(Fault::FailedFileReused);
    if failed || is_read { Reuse::Never } else { Reuse::Allowed }
}

/// Whether a segment may be all that is left of the log: its header must be durable, as it holds the next offset.
fn may_be_the_last(segment: &Segment) -> bool {
    segment.is_committed() || planted::is(Fault::TruncateToUncommitted)
}
