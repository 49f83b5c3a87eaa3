//! Finds damage in a copy's engine logs, and replaces such a log with the records of another copy.
//!
//! A damaged log may have the only whole version of other records. So it is deleted only after one other copy has shown all of them.

use super::files::Local;
use super::keep::SETTLED;
use super::logs::Name;
use super::{Mirror, Mirrors, Replica, State, fetch, op};
use crate::net::{Purpose, Running};
use crate::planted::{self, Fault};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::error::{DiskError, ReadError, Stopped};
use plimsoll::{Level, Offset};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The check reads so many bytes at once. A log counts as a sixteenth of that at least.
const STEP: u64 = 1 << 20;
/// It rests so long after each step, and after each pass ten times as long as that took.
const REST: Duration = Duration::from_millis(250);
/// The shortest rest between two passes.
const PASS_REST: Duration = Duration::from_secs(5);
/// How often a copy looks for something to repair. After a failure it waits ten times as long as the try took, if that is longer.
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

    fn floor(&self, name: &Name) -> u64 {
        self.logs.as_ref().and_then(|logs| logs.all.get(name)).map_or(0, |held| held.floor)
    }

    /// Whether nothing may be read from a log's files.
    pub(super) fn differs(&self, name: &Name) -> bool {
        self.damage.get(name).is_some_and(|damage| damage.differs && self.has(name, damage))
    }

    /// Of several in one log, it keeps the one that is freed last.
    fn found(&mut self, name: &Name, damage: Damage) {
        let old = self.damage.get(name).filter(|old| self.has(name, old));
        if old.is_none() {
            tracing::error!(
                log = &**name,
                why = damage.why,
                "a copy is damaged, and must be repaired from another copy"
            );
        }
        if old.is_none_or(|old| (old.differs, old.offset) < (damage.differs, damage.offset)) {
            // It was the likely cause. If not, the next term as leader fails again.
            self.failure.take_if(|_| !planted::is(Fault::FailureOutlivesDamage));
            self.damage.insert(name.clone(), damage);
        }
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
        let why = match error {
            ReadError::Damaged(_) => error.to_string(),
            ReadError::Gone { .. } if state.floor(name) <= wanted => format!("{name}: {error}"),
            _ => return error,
        };
        state.found(name, Damage { base, offset: wanted, differs: false, why: why.clone() });
        let failed =
            || DiskError::new("read", Path::new(&**name), std::io::Error::other(why)).into();
        if state.is_alone || planted::is(Fault::DamageIsFinal) { error } else { failed() }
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
                });
                matches!(is_other, Ok(Some(true)))
            };
            if let Some((offset, _)) = rest.find(differs) {
                let why =
                    format!("record {offset} of {name} differs from that of the other copies");
                self.state().found(name, Damage { base, offset: u64::MAX, differs: true, why });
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
            let (offset, why) = match local.log.stopped() {
                Some(why @ Stopped::Damaged(_)) => (u64::MAX, format!("{name}: {why}")),
                _ => (
                    local.head().checked_sub(1)?,
                    local.lacks_start(held).filter(|_| is_current || state.lead.is_some())?,
                ),
            };
            Some((name.clone(), Damage { base: local.base, offset, differs: false, why }))
        };
        for (name, damage) in Vec::from_iter(state.locals.iter().filter_map(damage)) {
            state.found(&name, damage);
        }
    }

    /// Reads a step of a log. Gives the bytes that count, and the next offset unless that was all. Blocks.
    fn check_step(&self, name: &Name, from: u64) -> (u64, Option<u64>) {
        let state = self.state();
        let (floor, local) = (state.floor(name), state.locals.get(name).cloned());
        drop(state);
        let local = local.filter(|_| !planted::is(Fault::DamageNotLookedFor));
        let Some(local) = local else { return (0, None) };
        let is_first = from == 0 && !planted::is(Fault::RemovedFileNotNoticed);
        if let Some((file, end)) = is_first.then(|| local.log.missing_file()).flatten() {
            let offset = end.map_or(u64::MAX, |end| (local.base + end.0).saturating_sub(1));
            if offset >= floor {
                let why = format!("{} is missing", file.display());
                self.state().found(name, Damage { base: local.base, offset, differs: false, why });
            }
        }
        let (from, base, mut bytes) = (from.max(floor).max(local.head()), local.base, STEP / 16);
        if from >= local.end {
            return (0, None);
        }
        let mut next = from;
        let read = local.log.read_from(Offset(from - base)).and_then(|mut reader| {
            reader.scan(|found| {
                next = base + found.offset.0 + 1;
                bytes += (found.headers.len() + found.payload.len()) as u64;
                if bytes < STEP { ControlFlow::Continue(()) } else { ControlFlow::Break(next) }
            })
        });
        if let Err(error @ ReadError::Damaged(_)) = read {
            self.unreadable(error, name, base, next);
            return (bytes, None);
        }
        (bytes, read.ok().flatten())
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

/// Reads all logs of a node slowly, again and again, so that damage is found before its records are needed.
pub(super) async fn check(mirrors: Mirrors) {
    let mut rest = AGAIN;
    loop {
        sleep(rest).await;
        let (begun, mut read) = (Instant::now(), 0);
        for mirror in &*mirrors.0 {
            let names = Vec::from_iter(mirror.state().locals.keys().cloned());
            for name in names {
                let mut next = Some(0);
                while let Some(from) = next {
                    let (of, name) = (mirror.clone(), name.clone());
                    let step = spawn_blocking(move || of.check_step(&name, from)).await;
                    let (bytes, rest) = step.unwrap_or_default();
                    (read, next) = (read + bytes, rest);
                    if read >= STEP {
                        sleep(REST * u32::try_from(std::mem::take(&mut read) / STEP).unwrap_or(1))
                            .await;
                    }
                }
            }
        }
        rest = PASS_REST.max(10 * begun.elapsed());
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
        // Another program could take the space of the old log.
        if all.is_empty() || mirror.is_at(Level::Hard) {
            continue;
        }
        let (_turn, begun) = (turns.acquire().await, Instant::now());
        for (name, damage) in all {
            if let Err(why) = repair(&mirror, &running, &name, damage).await {
                tracing::debug!(log = &*name, why, "a damaged log cannot be repaired yet");
                rest = AGAIN.max(10 * begun.elapsed());
            }
        }
    }
}

async fn repair(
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
