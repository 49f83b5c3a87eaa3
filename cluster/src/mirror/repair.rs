//! Keeps track of the damage in a copy's engine logs. What [`restore`] cannot repair in place is replaced by another copy's whole log.
//!
//! A damaged log may have the only whole version of other records. So it is deleted only after one other copy has shown all of them.

use super::files::Local;
use super::keep::SETTLED;
use super::logs::Name;
use super::restore::{Unrestored, restore};
use super::{Mirror, Mirrors, Replica, State, fetch, op};
use crate::net::{Purpose, Running};
use crate::planted::{self, Fault};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::{DiskError, ReadError, Stopped};
use plimsoll::{Level, Offset};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The shortest time between two looks for missing files, and what each log adds to it.
const PASS_REST: Duration = Duration::from_secs(5);
const LOG_REST: Duration = Duration::from_millis(16);
/// How often a copy looks for something to repair. After a failure it waits ten times as long as it has tried in vain, if that is longer.
const AGAIN: Duration = Duration::from_millis(500);

/// Damage in the engine log that has this base.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    base: u64,
    /// It matters until this record is freed.
    offset: u64,
    /// Its records can be read, and are not those that were committed.
    differs: bool,
    pub(super) why: String,
    /// Where a repair in place begins. None if only a new log helps.
    first: Option<u64>,
    /// The records that the last such repair has needed.
    unreadable: Vec<u64>,
}

impl Damage {
    const fn new(base: u64, offset: u64, why: String) -> Self {
        Self { base, offset, differs: false, why, first: None, unreadable: Vec::new() }
    }
}

impl State {
    /// The damage that still matters: its record is not freed, and its log not replaced.
    pub(super) fn damaged(&self) -> impl Iterator<Item = (&Name, &Damage)> {
        self.damage.iter().filter(|(name, damage)| self.has(name, damage))
    }

    fn has(&self, name: &Name, damage: &Damage) -> bool {
        self.locals.get(name).is_some_and(|local| local.base == damage.base)
            && self.floor(name) <= damage.offset
    }

    pub(super) fn floor(&self, name: &Name) -> u64 {
        self.logs.as_ref().and_then(|logs| logs.all.get(name)).map_or(0, |held| held.floor)
    }

    /// Whether nothing may be read from a log's files.
    pub(super) fn differs(&self, name: &Name) -> bool {
        self.damage.get(name).is_some_and(|damage| damage.differs && self.has(name, damage))
    }

    pub(super) fn note_unreadable(&mut self, name: &Name, offsets: &[u64]) {
        self.damage
            .get_mut(name)
            .into_iter()
            .for_each(|damage| damage.unreadable = offsets.to_vec());
    }

    /// Whether this copy has no good version of a record. One that is only hidden behind other damage may be good.
    pub(super) fn cannot_read(&self, name: &str, offset: u64) -> bool {
        let is_lacking = || {
            self.locals.get(name).is_none_or(|local| local.log.stopped().is_none())
                && self
                    .lacking()
                    .1
                    .iter()
                    .any(|(log, range)| **log == *name && range.contains(&offset))
        };
        match self.damaged().find(|(log, _)| ***log == *name) {
            Some((_, damage)) => damage.unreadable.contains(&offset),
            None => is_lacking(),
        }
    }

    /// Of several in one log, it keeps the one that is freed last.
    fn found(&mut self, name: &Name, damage: Damage) {
        let old = self.damage.get(name).filter(|old| self.has(name, old)).cloned();
        if old.is_none() {
            tracing::error!(
                log = &**name,
                why = damage.why,
                "a copy is damaged, and must be repaired from another copy"
            );
        }
        let (first, unreadable) = match &old {
            Some(old) => {
                (old.first.zip(damage.first).map(|(old, new)| old.min(new)), old.unreadable.clone())
            }
            None => (damage.first, Vec::new()),
        };
        let last = old.filter(|old| (old.differs, old.offset) >= (damage.differs, damage.offset));
        if last.is_none() {
            // It was the likely cause. If not, the next term as leader fails again.
            self.failure.take_if(|_| !planted::is(Fault::FailureOutlivesDamage));
        }
        self.damage.insert(name.clone(), Damage { first, unreadable, ..last.unwrap_or(damage) });
    }
}

impl Mirror {
    /// An error of an engine log, whose offsets are less by `base`. One copy's damage is no verdict on a record: a reader must try
    /// again, when this copy is repaired or another one leads.
    pub(super) fn unreadable(
        &self,
        error: ReadError,
        name: &Name,
        base: u64,
        wanted: u64,
    ) -> ReadError {
        let mut state = self.state();
        let error = match error {
            ReadError::Gone { wanted, next } => {
                ReadError::Gone { wanted: wanted.plus(base), next: next.plus(base) }
            }
            other => other,
        };
        let (first, why) = match &error {
            ReadError::Damaged(damage) => (
                Some(damage.offset.map_or(wanted, |offset| wanted.min(base + offset.0))),
                error.to_string(),
            ),
            ReadError::Gone { .. } if state.floor(name) <= wanted => {
                (None, format!("{name}: {error}"))
            }
            _ => return error,
        };
        state.found(name, Damage { first, ..Damage::new(base, wanted, why.clone()) });
        let is_final =
            state.is_alone && state.damage.get(name).is_some_and(|damage| damage.first.is_none());
        let why = format!("{why}; the cluster is repairing it, so try again");
        let failed =
            || DiskError::new("read", Path::new(&**name), std::io::Error::other(why)).into();
        if is_final || planted::is(Fault::DamageIsFinal) { error } else { failed() }
    }

    /// Checks that the engine log has these records from `first` on, as far as it has not freed them. Blocks.
    pub(super) fn compare(
        &self,
        name: &Name,
        first: u64,
        records: &[op::Record],
    ) -> Result<(), String> {
        let local = self.state().locals.get(name).cloned();
        let Some(Local { log, base, .. }) = local else { return Ok(()) };
        let head = base + log.head().0;
        let mut rest = (first..).zip(records).skip_while(|(offset, _)| *offset < head).peekable();
        if let Some((from, _)) = rest.peek()
            && let Ok(mut reader) = log.read_from(Offset(from - base))
        {
            // What cannot be read is left to the check.
            let differs = |(_, record): &(u64, &op::Record)| {
                let (ours, millis) = (record.content(), record.millis);
                let is_other = reader.next_with(|found| {
                    (found.header.millis, found.headers, found.payload)
                        != (millis, ours.headers, ours.payload)
                        && !(self.layout.is_substitute)(found.headers)
                });
                matches!(is_other, Ok(Some(true)))
            };
            if let Some((offset, _)) = rest.find(differs) {
                let why =
                    format!("record {offset} of {name} differs from that of the other copies");
                self.state()
                    .found(name, Damage { differs: true, ..Damage::new(base, u64::MAX, why) });
            }
        }
        let state = self.state();
        state
            .damage
            .get(name)
            .filter(|_| state.differs(name))
            .map_or(Ok(()), |of| Err(of.why.clone()))
    }

    pub(super) fn is_at(&self, level: Level) -> bool {
        self.engine.pressure().disks.iter().any(|disk| disk.level >= level)
    }

    /// Notes what shows without reading.
    pub(super) fn look_over(&self) {
        // A copy frees ahead of its entries when it is short of space, and has done so before a start.
        let is_short = self.is_at(Level::Soft);
        let state = &mut *self.state();
        let is_current = !is_short && SystemClock.elapsed() >= state.restored_at + SETTLED;
        let damage = |(name, local): (&Name, &Local)| {
            let held = state.logs.as_ref()?.all.get(name)?;
            let damage = match local.log.stopped() {
                Some(why @ Stopped::Damaged(_)) => Damage {
                    first: Some(local.end),
                    ..Damage::new(local.base, u64::MAX, format!("{name}: {why}"))
                },
                _ => {
                    let why =
                        local.lacks_start(held).filter(|_| is_current || state.lead.is_some())?;
                    Damage::new(local.base, local.head().checked_sub(1)?, why)
                }
            };
            Some((name.clone(), damage))
        };
        for (name, damage) in Vec::from_iter(state.locals.iter().filter_map(damage)) {
            state.found(&name, damage);
        }
    }

    /// Notes files that were removed. Reads may not notice that. Gives the number of logs. Blocks.
    fn check_files(&self) -> usize {
        let locals = self.state().locals.clone();
        for (name, local) in locals.iter().filter(|_| !planted::is(Fault::RemovedFileNotNoticed)) {
            let Some((file, end)) = local.log.missing_file() else { continue };
            let offset = end.map_or(u64::MAX, |end| (local.base + end.0).saturating_sub(1));
            let mut state = self.state();
            if offset >= state.floor(name) {
                state.found(
                    name,
                    Damage::new(local.base, offset, format!("{} is missing", file.display())),
                );
            }
        }
        locals.len()
    }

    /// Ends what is known of a log's damage, or leaves it to a repair of the whole log.
    fn end_restore(&self, name: &Name, is_restored: bool) {
        let state = &mut *self.state();
        if !is_restored {
            return state.damage.get_mut(name).into_iter().for_each(|damage| damage.first = None);
        }
        // A file may have gone meanwhile.
        if state.damage.get(name).is_some_and(|damage| damage.first.is_some()) {
            state.damage.remove(name);
        }
        state.logs.iter_mut().for_each(|logs| logs.touch(name.clone()));
        self.write.notify_one();
        self.fetch.notify_one();
    }

    /// Deletes a damaged log. Its records are fetched as any that a copy lacks. Blocks.
    fn give_up(&self, name: &Name, damage: &Damage) -> Result<(), String> {
        let _alone = self.writing.lock();
        self.delete(name, |state| state.has(name, damage))?;
        let mut state = self.state();
        state.logs.iter_mut().for_each(|logs| logs.touch(name.clone()));
        state.is_fetching = true;
        self.fetch.notify_one();
        Ok(())
    }
}

/// Looks for the files of all logs of a node, again and again.
pub(super) async fn check_files(mirrors: Mirrors) {
    let mut rest = AGAIN;
    loop {
        sleep(rest).await;
        let mirrors = mirrors.clone();
        let logs =
            spawn_blocking(move || mirrors.0.iter().map(|mirror| mirror.check_files()).sum());
        rest = PASS_REST.max(
            LOG_REST * logs.await.map_or(0, |logs: usize| logs.try_into().unwrap_or(u32::MAX)),
        );
    }
}

/// Repairs the logs of a copy, one after the other.
pub(super) async fn run(mirror: Arc<Mirror>, running: Running<Replica>, turns: Arc<Semaphore>) {
    let (shard, mut rest, mut look_at) = (mirror.shard, AGAIN, Instant::now());
    loop {
        let is_alone = running.look(move |member| {
            member.meta().shards.get(&shard).is_some_and(|of| of.holders().count() == 1)
        });
        mirror.state().is_alone = is_alone.await.unwrap_or(false);
        sleep(std::mem::replace(&mut rest, AGAIN)).await;
        if look_at <= Instant::now() {
            mirror.look_over();
            look_at = Instant::now() + PASS_REST;
        }
        let all =
            Vec::from_iter(mirror.state().damaged().map(|(name, of)| (name.clone(), of.clone())));
        let mut in_vain = Duration::ZERO;
        for (name, damage) in all {
            let mut since = Instant::now();
            if let Err(why) = repair(&mirror, &running, &turns, &name, damage, &mut since).await {
                tracing::debug!(log = &*name, why, "a damaged log cannot be repaired yet");
                in_vain += since.elapsed();
                rest = AGAIN.max(10 * in_vain);
            }
        }
    }
}

async fn repair(
    mirror: &Arc<Mirror>,
    running: &Running<Replica>,
    turns: &Semaphore,
    name: &Name,
    damage: Damage,
    progressed: &mut Instant,
) -> Result<(), String> {
    if let Some(first) = damage.first {
        let restored = restore(mirror, running, name, first, progressed).await;
        if let Err(Unrestored::NotYet(why)) = restored {
            return Err(why);
        }
        mirror.end_restore(name, restored.is_ok());
        return Ok(());
    }
    // Another program could take the space of the old log.
    if mirror.is_at(Level::Hard) {
        return Ok(());
    }
    let _turn = turns.acquire().await;
    replace(mirror, running, name, damage).await
}

async fn replace(
    mirror: &Arc<Mirror>,
    running: &Running<Replica>,
    name: &Name,
    damage: Damage,
) -> Result<(), String> {
    let needed = |state: &State| {
        let logs = state.logs.as_ref()?;
        logs.all.get(name).map(|held| (logs.version, held.floor..held.tail_start()))
    };
    let Some((version, range)) = needed(&mirror.state()) else { return Ok(()) };
    let (shard, mut why) = (mirror.shard, "no other copy is alive".to_owned());
    for (node, address) in
        running.look(move |of| fetch::sources(of, shard)).await.unwrap_or_default()
    {
        let shown = async {
            let mut visit = running.visit_node(node, &address, Purpose::Fetch).await?;
            fetch::try_out(&mut visit, (shard, version), name, range.clone()).await
        };
        match shown.await {
            // The entry that frees it is on its way.
            Ok(floor) if floor > damage.offset => return Ok(()),
            Ok(_) => {
                tracing::warn!(
                    log = &**name,
                    "a damaged log is replaced with the records of {node}"
                );
                let (mirror, name) = (mirror.clone(), name.clone());
                let done = spawn_blocking(move || mirror.give_up(&name, &damage)).await;
                return done.map_err(|error| error.to_string())?;
            }
            Err(error) => why = format!("{node}: {error}"),
        }
    }
    Err(why)
}
