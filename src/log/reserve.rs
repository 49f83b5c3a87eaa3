//! A log has its next file before it needs it: taken for a batch that lacks one, or early, by the worker.

use super::place::{Demand, Missing};
use super::reserved::Reserved;
use super::state::{State, Status};
use super::{MakeDir, Shared};
use crate::error::{AppendError, DiskContext, DiskError, Stopped};
use crate::segment::{TakeError, Want};
use crate::types::{Level, LogId, SizeClass, WriteClass};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

/// A file is reserved early if at the present rate it is begun within this time.
const RESERVED_FOR: Duration = Duration::from_secs(10);

/// After each such part of a file another try is made to reserve the next one early, where one failed.
const EARLY_AGAIN: u64 = 64;

/// A file that was missing when somebody looked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lack {
    pub(super) missing: Missing,
    pub(super) purpose: WriteClass,
    /// How many files the log had taken then.
    taken: u64,
}

impl Lack {
    pub(super) fn new(missing: Missing, purpose: WriteClass, state: &State) -> Self {
        Self { missing, purpose, taken: state.taken }
    }
}

impl Shared {
    /// Takes a file that a batch lacks, before its first record is staged (I9). Blocks on the disk.
    pub(super) fn reserve(&self, lack: &Lack) -> Result<(), AppendError> {
        let Lack { missing, purpose, taken } = *lack;
        let _one_at_a_time = self.rolling.lock().unwrap_or_else(PoisonError::into_inner);
        // Held on while a file is made in the directory, which a close would else leave to others.
        let Some(_lock) = self.lock().lock.clone() else {
            return Err(Stopped::Closed.into());
        };
        self.make_id()?;
        let mut make_dir = self.make_dir.lock().unwrap_or_else(PoisonError::into_inner);
        make_dir.iter().try_for_each(|MakeDir(make)| make(purpose))?;
        *make_dir = None;
        drop(make_dir);
        // Somebody else has taken one meanwhile, and perhaps begun it: the caller looks again. One more would lie idle, and all
        // who need a file would wait while it is made.
        if self.lock().taken != taken {
            return Ok(());
        }
        let class = self.class_for(missing, &mut self.lock());
        let want = Want { class, room: missing.room, purpose, dir: self.dir.as_path() };
        let mut spare = self.source.take(&want).map_err(|error| match error {
            TakeError::Limited(limited) => AppendError::Limited(limited),
            TakeError::Disk(error) => {
                DiskError::new("take a segment file for", &self.dir, error).into()
            }
        })?;
        if missing.is_early() {
            spare = self.move_in(spare)?;
        }
        let reserved = Reserved::new(spare, &self.files);
        let mut state = self.lock();
        if let Status::Stopped(why) = &state.status {
            let why = why.clone();
            drop(state);
            self.give_back(&reserved);
            return Err(why.into());
        }
        // What is reserved from there on is too small, or not for this purpose, and files are begun in order.
        let keep = missing.at.min(state.reserved.len());
        let unfit: Vec<Reserved> = state.reserved.drain(keep..).collect();
        state.reserved.push_back(reserved);
        state.taken += 1;
        drop(state);
        unfit.iter().for_each(|reserved| self.give_back(reserved));
        Ok(())
    }

    pub(super) fn class_for(&self, missing: Missing, state: &mut State) -> SizeClass {
        let (ladder, slot) = (self.ladder(), state.main_slot.take());
        let class =
            ladder.to_take(missing, state.demand(self.level() > Level::Ok, self.clock.elapsed()));
        if class < SizeClass::Main || ladder.to_take(missing, Demand::short(state.held())) == class
        {
            return class;
        }
        // A file goes only with its last record. If each of many logs had its backlog in one file, none would go until all is done.
        state.main_slot = slot.or_else(|| self.source.main_slot(self.device));
        if state.main_slot.is_some() { class } else { SizeClass::Small }
    }

    /// Gives the log its identity, before its first file.
    pub(super) fn make_id(&self) -> Result<(), DiskError> {
        if self.lock().id.is_none() {
            let id = self.new_id()?;
            self.lock().id.get_or_insert(id);
        }
        Ok(())
    }

    pub(super) fn new_id(&self) -> Result<LogId, DiskError> {
        let mut id = [0; 16];
        self.fs.random(&mut id).disk("make an identity for", &self.dir)?;
        Ok(LogId(id))
    }

    /// Fails if the worker could not prepare what a task has asked for since the last call. `seen` counts the worker's tries.
    pub(super) fn check_prepared(
        &self,
        seen: &mut Option<u64>,
        class: WriteClass,
    ) -> Result<(), AppendError> {
        let state = self.lock();
        let has_tried = seen.replace(state.prepares).is_some_and(|seen| state.prepares > seen);
        match &state.prepare_error {
            // A file that is refused to one class of writes is not refused to another.
            Some((refused, error))
                if has_tried && refused.is_none_or(|refused| refused == class) =>
            {
                Err(error.clone())
            }
            _ => Ok(()),
        }
    }

    /// At three quarters of a file the next one is asked for, so that a roll finds it ready.
    pub(super) fn reserve_ahead(self: &Arc<Self>, state: &mut State) {
        let Some(class) = self.next_early(state) else { return };
        if !state.prepare_scheduled {
            state.wanted = Some(Lack::new(Missing::early(class), WriteClass::Publish, state));
            self.schedule_prepare(state);
        }
    }

    /// The class of the file that is to be reserved early, if it is time and none is.
    fn next_early(&self, state: &State) -> Option<SizeClass> {
        let active = state.active.as_ref()?;
        let full = active.staged >= active.early_from;
        // A slow log would hold a file for hours that others could use: thousands of them, more than all spares.
        let soon = || active.time_left(self.clock.elapsed()) <= RESERVED_FOR;
        // On a disk that is short of space, a second file for each of thousands of small logs costs more than the wait for it.
        let is_worth_it = || active.segment.class > SizeClass::Tiny || self.level() == Level::Ok;
        let early = full && state.reserved.is_empty() && soon() && is_worth_it();
        early.then(|| self.ladder().next(Some(active.segment.class), 0))
    }

    /// The worker's part of an append that must not block: files, the tail block, healing.
    pub(crate) fn prepare(self: &Arc<Self>) {
        let mut state = self.lock();
        state.prepare_scheduled = false;
        let wanted = std::mem::take(&mut state.wanted);
        if let Status::Unhealed = state.status {
            state = self.heal_again(state);
        }
        // Without this whoever awaits an append asks again at once, and again, for as long as there is no file to heal into.
        let unhealed = match (&state.status, &state.heal_error) {
            (Status::Unhealed, Some(error)) => Some(AppendError::Disk(error.clone())),
            _ => None,
        };
        let open = matches!(state.status, Status::Open);
        // What was asked for early may have come with a batch that rolled by itself meanwhile: one more would lie idle.
        let late = self.next_early(&state).is_none();
        drop(state);
        let (mut result, mut of_class) = (unhealed.map_or(Ok(()), Err), None);
        let wanted = wanted.filter(|lack| open && !(lack.missing.is_early() && late));
        if let Some(lack) = wanted {
            let early = lack.missing.is_early();
            of_class = Some(lack.purpose);
            result = match self.reserve(&lack) {
                // Nobody waits for it, and who waits for something else is not to be refused for it.
                Err(error) if early => {
                    tracing::debug!(log = %self.name, %error, "the next file cannot be reserved in advance");
                    if let Some(active) = &mut self.lock().active {
                        active.early_from = active.staged + active.segment.capacity / EARLY_AGAIN;
                    }
                    Ok(())
                }
                other => other,
            };
        }
        if open && result.is_ok() && self.peek().has_skipped_files() {
            (result, of_class) = (self.give_up_retired().map_err(Into::into), None);
        }
        if open && result.is_ok() {
            let state = self.lock();
            let missing = state.active.as_ref().is_some_and(|active| !active.tail.is_known());
            if missing && state.chunks.is_empty() && !state.leader {
                of_class = None;
                result = self.load_tail(state).map(drop);
            }
        }
        let mut state = self.lock();
        state.prepares += 1;
        state.prepare_error = result.err().map(|error| (of_class, error));
        self.wake_all(state);
    }
}
