//! The worker's turn: what a node does for its logs without being asked.

use super::{Inner, threads};
use crate::log::Log;
use std::cmp::Reverse;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

/// How many idle logs get their checkpoint in one turn of the worker, so that a sync of theirs does not stand before
/// those of busy logs.
const CHECKPOINTS_A_TURN: usize = 16;
/// The same for logs that shrink a file.
const SHRINKS_A_TURN: usize = 16;

impl Inner {
    /// One turn of the worker: checkpoints of idle logs, files whose last reader has left, unused space, retention, the trash.
    #[inline(never)]
    pub(super) fn take_turn(&self) {
        self.wake_logs_under_pressure();
        self.dirs.iter().for_each(|dir| self.keep_up_journal(dir));
        let names = Vec::from_iter(std::mem::take(&mut *self.hub.in_use()));
        let from = self.turn.load(Ordering::Relaxed) % names.len().max(1);
        let (mut left, mut again, mut oversized) = (CHECKPOINTS_A_TURN, Vec::new(), Vec::new());
        for (at, name) in names[from..].iter().chain(&names[..from]).enumerate() {
            let Some(slot) = self.slots().get(name).cloned() else { continue };
            // A log that is being opened needs nothing of the worker yet.
            let Some(log) = slot.try_lock().ok().filter(|_| left > 0).map(|log| log.clone()) else {
                again.push(name.clone());
                continue;
            };
            drop(slot);
            let Some(log) = log else { continue };
            let shared = log.shared();
            if shared.wants_checkpoint(self.options.idle_checkpoint) {
                if let Err(error) = shared.checkpoint() {
                    tracing::warn!(log = %log.name(), %error, "a checkpoint cannot be written");
                }
                left = left.saturating_sub(1);
            }
            if shared.wants_swap(self.options.idle_checkpoint) {
                if let Err(error) = shared.swap_for_tiny(self.options.idle_checkpoint) {
                    tracing::warn!(log = %log.name(), %error, "an empty large file cannot be replaced with a tiny one");
                }
                left = left.saturating_sub(1);
            }
            match shared.give_up_retired() {
                // Once, and not four times a second for each log.
                Err(error) if !shared.told_retired.swap(true, Ordering::Relaxed) => {
                    tracing::warn!(log = %log.name(), %error, "truncated files cannot be removed");
                }
                Err(_) => {}
                Ok(()) => shared.told_retired.store(false, Ordering::Relaxed),
            }
            if left == 0 {
                self.turn.store(from + at + 1, Ordering::Relaxed);
            }
            if !shared.rest() {
                oversized.extend(shared.wants_shrink().map(|unused| (unused, log.clone())));
                again.push(name.clone());
            }
        }
        self.hub.in_use().extend(again);
        shrink(oversized);
        self.keep_up();
        for dir in &self.dirs {
            dir.layout.raise_if_wanted(&*self.fs);
            dir.layout.compression.note_free(self.headroom(dir.journal()));
            if dir.has_ballast {
                self.fs.keep_ballast(&dir.path);
            }
            if let Err(error) = dir.empty_trash(&*self.fs) {
                tracing::warn!(%error, "the trash cannot be emptied");
            }
        }
        // A sample that does not come grows old by itself.

        self.watch.look();
        *self.turned_at.lock().unwrap_or_else(PoisonError::into_inner) = self.clock.elapsed();
    }

    /// Takes a turn that requests have put off for too long.
    pub(super) fn take_overdue_turn(&self) {
        let last = *self.turned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if self.clock.elapsed() >= last + threads::TURN {
            self.take_turn();
        }
    }

    /// A log that rests may have space to give back once the level of its disk changes.
    fn wake_logs_under_pressure(&self) {
        if self.watch.shortage_has_changed() {
            let names = Vec::from_iter(self.slots().keys().cloned());
            self.hub.in_use().extend(names);
        }
    }
}

/// Shrinks the logs with the most unused bytes. Each one checks that its disk is still short.
fn shrink(mut logs: Vec<(u64, Log)>) {
    logs.sort_by_key(|(unused, _)| Reverse(*unused));
    logs.iter().take(SHRINKS_A_TURN).for_each(|(_, log)| _ = log.shared().shrink());
}
