//! Makes a copy's engine logs follow its entries: frees, deletes and writes, in rounds.

use super::files::Local;
use super::logs::{Held, List, Name};
use super::{Mirror, State};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::{Level, Offset};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Records are written after so long at the latest.
const EVERY: Duration = Duration::from_secs(5);
/// Between a round that failed and the next.
const AGAIN: Duration = Duration::from_millis(250);
/// A log that the state lacks is left for so long after a restore. The entries that are being replayed may make it.
pub(super) const SETTLED: Duration = Duration::from_secs(10);
/// So many logs wait for their syncs together.
pub(super) const TOGETHER: usize = 32;

pub(super) async fn run(mirror: Arc<Mirror>) {
    loop {
        let mut due = pin!(timeout(EVERY, mirror.write.notified()));
        // Records stay in memory meanwhile. Those that are truncated there are never written.
        while tokio::select! { biased; _ = &mut due => false, () = mirror.free.notified() => true }
        {
            let of = mirror.clone();
            if !matches!(tokio::task::spawn_blocking(move || of.free_changed()).await, Ok(Ok(()))) {
                break;
            }
        }
        let of = mirror.clone();
        let round = tokio::task::spawn_blocking(move || of.round()).await;
        let trouble = round.unwrap_or_else(|error| Err(error.to_string())).err();
        let was = std::mem::replace(&mut mirror.state().write_trouble, trouble.clone());
        if let Some(why) = &trouble {
            if was.is_none() {
                tracing::warn!(why, "the copy of {} cannot be written; trying again", mirror.shard);
            }
            sleep(AGAIN).await;
            mirror.write.notify_one();
        }
    }
}

/// Whether an engine log belongs to nothing: a committed entry or snapshot says so, or the copy is retired.
fn is_unwanted(state: &State, name: &str) -> bool {
    let is_offered = state.target.is_some();
    state.is_retired
        || state.logs.as_ref().is_some_and(|logs| !is_offered && !logs.all.contains_key(name))
}

fn truncate(name: &str, local: &Local, floor: u64) -> Result<(), String> {
    if floor > local.head() {
        let freed = local.log.truncate_before(Offset(floor - local.base));
        freed.map_err(|why| format!("{name}: {why}"))?;
    }
    Ok(())
}

impl Mirror {
    pub(super) fn round(&self) -> Result<(), String> {
        let _alone = self.writing.lock();
        let (applied, changed, strays) = {
            let mut state = self.state();
            let now = SystemClock.elapsed();
            state.target.take_if(|target| now >= target.asked_at + SETTLED);
            let is_settled = state.is_retired || now >= state.restored_at + SETTLED;
            let strays = state.locals.keys().filter(|name| is_settled && is_unwanted(&state, name));
            let strays: Vec<_> = strays.cloned().collect();
            let changed = state.logs.as_mut().map(|logs| logs.take_changed()).unwrap_or_default();
            (state.applied, Vec::from_iter(changed), strays)
        };
        // Each with whether it has only messages, which may wait for room.
        let (mut result, mut again) = (Ok(()), BTreeMap::new());
        let mut note = |name: &Name, done: Result<bool, String>| {
            if done != Ok(true) {
                again.insert(name.clone(), !(self.layout.is_small)(name));
            }
            result = std::mem::replace(&mut result, Ok(())).and(done.map(drop));
        };
        // First what makes room.
        for name in changed.iter().chain(&strays) {
            note(name, self.free(name).map(|()| true));
        }
        for names in changed.chunks(TOGETHER) {
            for (name, staged) in
                names.iter().map(|name| (name, self.write(name))).collect::<Vec<_>>()
            {
                match staged {
                    Ok(Some(ticket)) => note(name, self.finish(name, ticket).map(|()| true)),
                    Ok(None) => note(name, Ok(false)),
                    Err(why) => note(name, self.finish(name, None).and(Err(why))),
                }
            }
        }
        self.checkpoint_if_resting(applied);
        let state = &mut *self.state();
        state.tried = applied;
        if again.values().all(|is_refused| *is_refused) {
            // One that only waits to be fetched needs no entries.
            let held = again.keys().filter_map(|name| {
                let held = state.logs.as_ref()?.all.get(name)?;
                (held.unwritten_bytes() > 0 || !held.has_gap(state.written_to(name)))
                    .then_some(held)
            });
            state.refused = held.map(Held::unwritten_bytes).reduce(|sum, bytes| sum + bytes);
            state.written = state.written.max(applied);
        }
        if let Some(logs) = &mut state.logs {
            again.into_keys().for_each(|name| logs.touch(name));
        }
        result
    }

    /// A snapshot ends the protection by the Raft log. Without a checkpoint, damage to a log's last commit would then pass for a torn write.
    fn checkpoint_if_resting(&self, applied: u64) {
        let state = self.state();
        let is_for_snapshot = state.written < applied && state.needed == applied;
        let logs = Vec::from_iter(
            state.locals.values().filter(|_| is_for_snapshot).map(|local| local.log.clone()),
        );
        drop(state);
        for log in
            logs.iter().take_while(|_| self.state().applied == applied && !self.is_at(Level::Soft))
        {
            // The log has healed itself, and all its records were durable before.
            let _ = log.checkpoint();
        }
    }

    /// The part of a round that makes room. The next round does it again, and reports what fails.
    fn free_changed(&self) -> Result<(), String> {
        let _alone = self.writing.lock();
        let changed = self.state().logs.as_ref().map(|logs| logs.changed().clone());
        changed.iter().flatten().try_for_each(|name| self.free(name))
    }

    /// Frees what another copy knows to be truncated or deleted. A copy without room is sent no entries, and would never learn of that.
    pub(super) fn prune(&self, list: List) -> Result<(), String> {
        let _alone = self.writing.lock();
        let floors: BTreeMap<_, _> =
            list.logs.into_iter().map(|(name, range)| (name, range.start)).collect();
        let locals = self.state().locals.clone();
        for (name, local) in &locals {
            if let Some(floor) = floors.get(&**name) {
                truncate(name, local, *floor)?;
                continue;
            }
            let mut state = self.state();
            // Else the list may be from before the log was made.
            if state
                .logs
                .as_ref()
                .is_some_and(|logs| logs.version <= list.version && logs.all.contains_key(name))
            {
                state.gone.insert(name.clone());
                drop(state);
                self.delete(name, |state| state.gone.contains(name))?;
            }
        }
        Ok(())
    }

    fn free(&self, name: &Name) -> Result<(), String> {
        self.delete(name, |state| is_unwanted(state, name))?;
        let state = self.state();
        let floor = state.logs.as_ref().and_then(|logs| logs.all.get(name)).map(|held| held.floor);
        let Some((floor, local)) = floor.zip(state.locals.get(name).cloned()) else {
            return Ok(());
        };
        drop(state);
        truncate(name, &local, floor)
    }

    /// Stages what a log has in memory. None if records before those have to be fetched.
    #[allow(clippy::option_option, reason = "the inner one is for `finish`")]
    fn write(&self, name: &Name) -> Result<Option<Option<plimsoll::Ticket>>, String> {
        let state = self.state();
        let held = state.logs.as_ref().and_then(|logs| logs.all.get(name));
        let Some(held) = held.filter(|_| !state.gone.contains(name)) else { return Ok(Some(None)) };
        let written = state.written_to(name);
        if held.has_gap(written) {
            self.fetch.notify_one();
            // No other copy that is alive may have those before the gap.
            let first = written.max(held.floor);
            let records = Vec::from_iter(held.tail_from(first).cloned());
            drop(state);
            if !records.is_empty() {
                self.finish(
                    name,
                    self.stage(name, &self.local_for(name, first)?, first, &records)?,
                )?;
            }
            return Ok(None);
        }
        let start = held.tail_start();
        let mut known: Vec<_> = held.tail_from(start).cloned().collect();
        drop(state);
        let first = written.clamp(start, start + known.len() as u64);
        let records = known.split_off(usize::try_from(first - start).unwrap_or(0));
        self.compare(name, start, &known)?;
        if records.is_empty() {
            return Ok(Some(None));
        }
        self.stage(name, &self.local_for(name, first)?, first, &records).map(Some)
    }
}
