//! Named logs that all copies of a shard hold alike. The leader appends, truncates and deletes through a [`Lead`], as it would on an
//! engine. Each such operation is a part of an entry of the shard's group, so all logs of a shard share their syncs.
//!
//! A copy keeps applied records in memory, and writes them to engine logs later, many at once. So those logs hold committed records
//! only, never differ between copies, and are never cut at their end. A snapshot is only a list of ranges. A copy that lacks some of
//! them fetches them from any other copy, and so does one that finds damage.

mod fetch;
mod files;
mod keep;
mod lead;
mod log;
mod logs;
mod op;
mod repair;
mod restore;
mod salvage;
#[cfg(test)]
mod tests;

pub use files::parse as parse_name;
pub use lead::{Lead, Ticket};
pub use log::{Log, Reader};
#[doc(hidden)]
pub use logs::parse;
pub use salvage::{Salvaged, SalvagedCopy, salvage};

use crate::buffers::Buffers;
use crate::group::Machine;
use crate::id::{CopyId, Position, ShardId};
use crate::net::{Guest, Running};
use crate::planted::{self, Fault};
use crate::witness::Shortfall;
use bytes::Bytes;
use files::Local;
use logs::{List, Logs, Name};
use parking_lot::{Mutex, MutexGuard};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::{DamagedRecord, Level, Node, Replacement};
use repair::Damage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// With so many bytes not written, a follower takes no entries. That stops acks too, so it does not follow the memory limit: a node
/// that is short of memory says so with its level.
const UNWRITTEN_MAX: u64 = 192 << 20;
/// For so long a copy that could not serve is not made leader again.
const FAILURE_KEPT: Duration = Duration::from_secs(600);

/// Which logs of an engine belong to shards.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Shards are numbered from 0 to below this.
    pub shards: u32,
    /// The shard of a log, if it has one. No such name may contain `_`.
    pub shard_of: fn(&str) -> Option<ShardId>,
    /// Whether a log stays small, and is written on a full disk too.
    pub is_small: fn(&str) -> bool,
    /// The engine's [`record_max`](plimsoll::NodeOptions::record_max).
    pub record_max: u64,
    /// Gives replacements for damaged records of which no copy is left. It gets the log's name, and its engine log. Blocks.
    pub replace: fn(&str, &plimsoll::Log, Vec<DamagedRecord>) -> Vec<Replacement>,
    /// Whether a record with these headers is a substitute among those.
    pub is_substitute: fn(&[u8]) -> bool,
}

/// What a copy does beside its group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Records that it still has to fetch.
    pub lacking: u64,
    /// Bytes that it has fetched since the node's start.
    pub fetched_bytes: u64,
    /// Bytes of entries that are not in their logs yet.
    pub unwritten_bytes: u64,
    /// Why it cannot write or fetch.
    pub trouble: Option<String>,
}

/// A leader's snapshot that waits for records.
#[derive(Debug)]
struct Target {
    state: Bytes,
    version: u64,
    /// The logs that are too short, each with its range.
    lacking: BTreeMap<Name, std::ops::Range<u64>>,
    asked_at: Duration,
}

#[derive(Debug, Default)]
struct State {
    /// The epoch of the newest copy. An earlier one on this node is on its way out, and changes nothing.
    since: u32,
    /// None until it has a snapshot.
    logs: Option<Logs>,
    /// When that came, or the last one.
    restored_at: Duration,
    locals: BTreeMap<Name, Local>,
    /// Logs that another copy knows to be deleted by a later entry.
    gone: BTreeSet<Name>,
    target: Option<Target>,
    /// Bytes of entries that were applied, that the last snapshot includes, and that a round has dealt with. A restore counts as one.
    applied: u64,
    needed: u64,
    written: u64,
    /// The same for the last round that has ended, even if it failed.
    tried: u64,
    /// Bytes of messages that this round could not write, if there were any.
    refused: Option<u64>,
    /// The last entry with records of a log that is not small.
    last_large: u64,
    /// Its files are to be deleted.
    is_retired: bool,
    lead: Option<Lead>,
    /// One that has ended, while the next entry may still be one of its own.
    last_lead: Option<Lead>,
    is_fetching: bool,
    fetched_bytes: u64,
    write_trouble: Option<String>,
    fetch_trouble: Option<String>,
    /// Why its last term as leader was of no use, unless that was damage, and until when that counts.
    failure: Option<(String, Duration)>,
    /// Damage that was found in its logs. Unlike a failure it does not pass with time.
    damage: BTreeMap<Name, Damage>,
    /// The shard has no other copy.
    is_alone: bool,
    /// Why its node serves nothing, and why it would not serve this shard.
    node_trouble: Option<String>,
    shard_trouble: Option<String>,
}

impl State {
    fn written_to(&self, name: &str) -> u64 {
        self.locals.get(name).map_or(0, |local| local.end)
    }

    fn unwritten(&self) -> u64 {
        self.applied - self.written + self.refused.unwrap_or(0)
    }

    const fn untried(&self) -> u64 {
        self.applied - self.tried
    }

    fn trouble(&self, now: Duration) -> Option<&String> {
        let damage = self.damaged().next().map(|(_, of)| &of.why);
        let failure = self.failure.as_ref().filter(|(_, until)| now < *until);
        let own = damage.or(self.write_trouble.as_ref()).or(self.fetch_trouble.as_ref());
        own.or(failure.map(|(why, _)| why))
            .or(self.node_trouble.as_ref())
            .or(self.shard_trouble.as_ref())
    }

    /// What has to be fetched, and the version at which that is known to exist.
    fn lacking(&self) -> (u64, Vec<(Name, std::ops::Range<u64>)>) {
        let rest = |name: &Name, floor: u64, end| {
            let from = self.written_to(name).max(floor);
            (from < end && !self.gone.contains(name)).then(|| (name.clone(), from..end))
        };
        match (&self.target, &self.logs) {
            (Some(Target { version, lacking, .. }), _) => (
                *version,
                lacking.iter().filter_map(|(name, of)| rest(name, of.start, of.end)).collect(),
            ),
            (None, Some(Logs { version, all, .. })) => (
                *version,
                all.iter().filter_map(|(name, of)| rest(name, of.floor, of.tail_start())).collect(),
            ),
            (None, None) => (0, Vec::new()),
        }
    }

    /// Whether a leader has to fetch records before it serves. It does not wait for a damaged log, which takes no records until it is
    /// repaired: other queues can do without that log. But all queues need the small logs.
    fn must_fetch(&self, layout: Layout) -> bool {
        let is_damaged = |name| self.locals.get(name).is_some_and(Local::is_damaged);
        self.lacking().1.iter().any(|(name, _)| (layout.is_small)(name) || !is_damaged(name))
    }
}

/// One shard on this node, whether it has a copy or not.
#[derive(Debug)]
struct Mirror {
    shard: ShardId,
    engine: Node,
    layout: Layout,
    buffers: Buffers,
    /// Taken before the lock of a [`Lead`]. No disk call is made under it.
    state: Mutex<State>,
    /// Held while engine logs are changed.
    writing: Mutex<()>,
    /// Wake the tasks that write and fetch. With `free`, the one that writes only frees.
    write: Notify,
    free: Notify,
    fetch: Notify,
    leads: watch::Sender<Option<u64>>,
}

impl Mirror {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Damage explains a failure, and ends when it is repaired or freed. Nothing says when another cause has ended.
    fn fail(&self, lead: &Lead, why: String) {
        self.look_over();
        let mut state = self.state();
        let is_damaged =
            state.damaged().next().is_some() && !planted::is(Fault::FailureOutlivesDamage);
        if !lead.has_ended() && !is_damaged {
            state.failure = Some((why, SystemClock.elapsed() + FAILURE_KEPT));
        }
    }

    fn end_lead(&self, state: &mut State) {
        if let Some(lead) = state.lead.take() {
            lead.end();
            state.last_lead = Some(lead);
            self.leads.send_replace(None);
        }
    }
}

/// All shards of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Mirrors(Arc<[Arc<Mirror>]>);

impl Mirrors {
    /// Opens the logs of all shards that the engine has. Blocks.
    ///
    /// # Errors
    /// A sentence: a log cannot be opened.
    pub fn open(engine: &Node, layout: Layout) -> Result<Self, String> {
        let mut locals = files::open_all(engine, layout)?;
        let buffers = Buffers::within(engine.pressure().memory.limit);
        let mirror = |shard| {
            let locals = locals.remove(&shard).unwrap_or_default();
            Arc::new(Mirror {
                shard,
                engine: engine.clone(),
                layout,
                buffers,
                state: State { locals, ..State::default() }.into(),
                writing: Mutex::default(),
                write: Notify::new(),
                free: Notify::new(),
                fetch: Notify::new(),
                leads: watch::Sender::new(None),
            })
        };
        Ok(Self((0..layout.shards).map(ShardId).map(mirror).collect()))
    }

    /// Refuses logs that no other copy could fetch, before a cluster is founded with them. Blocks.
    ///
    /// # Errors
    /// A sentence: one is damaged, or has a gap from a repair.
    pub fn check_whole(&self) -> Result<(), String> {
        let locals = |mirror: &Arc<Mirror>| Vec::from_iter(mirror.state().locals.values().cloned());
        self.0.iter().flat_map(locals).try_for_each(|local| local.check_whole())
    }

    fn get(&self, shard: ShardId) -> Option<&Arc<Mirror>> {
        self.0.get(shard.0 as usize)
    }

    /// The machine of a copy, for [`Running::start_with`].
    #[must_use]
    pub fn machine(&self, shard: ShardId, copy: CopyId) -> Replica {
        let mirror = self.get(shard).cloned();
        if let Some(mirror) = &mirror {
            let mut state = mirror.state();
            if state.since < copy.since {
                mirror.end_lead(&mut state);
                (state.since, state.logs, state.target, state.is_retired) =
                    (copy.since, None, None, false);
            }
        }
        Replica { mirror, since: copy.since }
    }

    /// Proposes, writes, fetches, checks and repairs for all shards, until the future is dropped.
    pub async fn run(&self, running: &Running<Replica>) {
        let (mut tasks, turns) = (tokio::task::JoinSet::new(), Arc::new(fetch::turns()));
        for mirror in &*self.0 {
            tasks.spawn(lead::propose(mirror.clone(), running.clone()));
            tasks.spawn(keep::run(mirror.clone()));
            tasks.spawn(fetch::make_room(mirror.clone(), running.clone()));
            tasks.spawn(fetch::run(mirror.clone(), running.clone(), turns.clone()));
            tasks.spawn(repair::run(mirror.clone(), running.clone(), turns.clone()));
        }
        tasks.spawn(repair::check_files(self.clone()));
        tasks.join_all().await;
    }

    /// Has damage repaired that a [scrub](plimsoll::Scrub) has found. False if the log is not one of the cluster's. Blocks.
    #[must_use]
    pub fn repair(&self, log: &plimsoll::Log, damage: &plimsoll::error::Damage) -> bool {
        if log.name().parts().next() == Some("cluster") {
            crate::disk::correct(log, damage);
            return true;
        }
        let (name, base) = files::parse(log.name().as_str());
        let mirror = self.0.first().and_then(|any| self.get((any.layout.shard_of)(name)?));
        if let Some(mirror) = mirror.filter(|_| !planted::is(Fault::DamageNotLookedFor)) {
            mirror.unreadable(
                damage.clone().into(),
                &name.into(),
                base,
                base + damage.offset.unwrap_or_default().0,
            );
        }
        mirror.is_some()
    }

    /// Answers a connection with [`Purpose::Fetch`](crate::net::Purpose::Fetch), until it ends.
    pub async fn serve(self, guest: Guest) {
        if let Err(error) = fetch::serve(&self, guest).await {
            tracing::debug!(%error, "a connection for catching up has ended");
        }
    }

    /// Waits until this node leads a shard, and has all its records. It may lack those of a damaged log that is not small.
    pub async fn lead(&self, shard: ShardId) -> Lead {
        let Some(mirror) = self.get(shard) else { return std::future::pending().await };
        let mut leads = mirror.leads.subscribe();
        loop {
            leads.mark_unchanged();
            let lead = {
                let state = mirror.state();
                state.lead.clone().map(|lead| (lead, !state.must_fetch(mirror.layout)))
            };
            match lead {
                Some((lead, true)) => return lead,
                Some(_) => tokio::time::sleep(crate::TICK).await,
                None => drop(leads.changed().await),
            }
        }
    }

    /// This node's lead of a shard, as far as it knows.
    #[must_use]
    pub fn present_lead(&self, shard: ShardId) -> Option<Lead> {
        self.get(shard)?.state().lead.clone()
    }

    /// How the copy of a shard is doing.
    #[must_use]
    pub fn progress(&self, shard: ShardId) -> Progress {
        let Some(state) = self.get(shard).map(|mirror| mirror.state()) else {
            return Progress::default();
        };
        Progress {
            lacking: state.lacking().1.iter().map(|(_, range)| range.end - range.start).sum(),
            fetched_bytes: state.fetched_bytes,
            unwritten_bytes: state.unwritten(),
            trouble: state.trouble(SystemClock.elapsed()).cloned(),
        }
    }

    /// Says why this node serves nothing, or that it serves. Its copies lead only if no other can meanwhile.
    pub fn set_trouble(&self, why: Option<&str>) {
        self.0.iter().for_each(|mirror| mirror.state().node_trouble = why.map(str::to_owned));
    }

    /// The same for one shard.
    pub fn set_shard_trouble(&self, shard: ShardId, why: Option<String>) {
        if let Some(mirror) = self.get(shard) {
            mirror.state().shard_trouble = why;
        }
    }

    /// Ends all leads, after the member has stopped.
    pub fn close(&self) {
        self.0.iter().for_each(|mirror| mirror.end_lead(&mut mirror.state()));
    }
}

/// The machine of one copy.
#[derive(Debug)]
pub struct Replica {
    mirror: Option<Arc<Mirror>>,
    since: u32,
}

impl Replica {
    fn current(&self) -> Option<(&Arc<Mirror>, MutexGuard<'_, State>)> {
        let mirror = self.mirror.as_ref()?;
        Some((mirror, mirror.state())).filter(|(_, state)| state.since == self.since)
    }

    fn needed(&self) -> Result<(&Arc<Mirror>, MutexGuard<'_, State>), String> {
        self.current().ok_or_else(|| {
            "this node's copy of the shard was replaced, or the node has no such shard".to_owned()
        })
    }

    fn replace(&self, list: &Bytes, keeps: bool) -> Result<Option<u64>, String> {
        let (mut logs, (mirror, mut state)) = (Logs::new(List::decode(list)?), self.needed()?);
        mirror.end_lead(&mut state);
        state.last_lead = None;
        let mut old = state.logs.take().filter(|_| keeps).unwrap_or_default();
        let needed = logs
            .take_tails(|name| old.all.remove(name), |name| state.written_to(name))
            .then_some(state.last_large);
        (state.logs, state.target, state.restored_at) = (Some(logs), None, SystemClock.elapsed());
        state.gone.clear();
        // A round of writing that is under way must not vouch for what comes.
        (state.written, state.last_large) = (state.applied, needed.unwrap_or(0));
        state.applied += 1;
        mirror.write.notify_one();
        Ok(needed)
    }
}

impl Machine for Replica {
    fn restore(&mut self, _: Position, list: &Bytes) -> Result<(), String> {
        self.replace(list, false).map(drop)
    }

    fn restore_keeping(&mut self, _: Position, list: &Bytes) -> Result<Option<u64>, String> {
        self.replace(list, true)
    }

    fn recover(&mut self, kept: &[Bytes]) {
        let Some((mirror, mut state)) = self.current() else { return };
        let State { logs: Some(logs), locals, .. } = &mut *state else { return };
        logs.recover(kept, |name| locals.get(name).map_or(0, |local| local.end));
        // As for a restore.
        state.applied += 1;
        mirror.write.notify_one();
    }

    fn apply(&mut self, at: Position, data: &Bytes) -> Result<(), String> {
        let (mirror, mut state) = self.needed()?;
        // Its tickets must not take the records of another leader for their own.
        if state.lead.as_ref().is_some_and(|lead| lead.term() != at.term) {
            mirror.end_lead(&mut state);
        }
        let logs = state.logs.as_mut().ok_or("an entry comes before the first snapshot")?;
        let mut is_large = false;
        let appends = |name: &str| is_large |= !(mirror.layout.is_small)(name);
        let frees = logs.apply(at.index, data.clone(), appends)?;
        let skipped = logs.skipped.min(mirror.buffers.skipped);
        state.last_large = if is_large { at.index } else { state.last_large };
        state.applied += data.len() as u64;
        if state.applied - state.written >= mirror.buffers.write_at + skipped {
            mirror.write.notify_one();
        } else if frees {
            mirror.free.notify_one();
        }
        if let Some(lead) = &state.lead {
            lead.confirm(data.len());
        }
        state.last_lead.take_if(|lead| lead.term() != at.term);
        state.last_lead.iter().for_each(|lead| lead.staged().applied_late += 1);
        Ok(())
    }

    fn snapshot(&self) -> Bytes {
        let Some((mirror, mut state)) = self.current() else { return Bytes::new() };
        state.needed = state.applied;
        mirror.write.notify_one();
        state.logs.as_ref().map(Logs::list).unwrap_or_default().encode()
    }

    /// The logs that the node had before it founded its cluster stay where they are.
    fn first_state(&self) -> Bytes {
        let range = |(name, local): (&Name, &Local)| (name.to_string(), local.head()..local.end);
        let logs = self.current().map(|(_, state)| state.locals.iter().map(range).collect());
        List { version: 0, logs: logs.unwrap_or_default() }.encode()
    }

    fn is_saved(&self) -> bool {
        self.current()
            .is_some_and(|(_, state)| state.written >= state.needed && state.refused.is_none())
    }

    fn needs_entries(&self) -> Option<u64> {
        let (_, state) = self.current()?;
        (state.written >= state.needed && state.refused.is_some()).then_some(state.last_large)
    }

    fn prepare(&mut self, list: &Bytes) -> bool {
        let Some((mirror, mut state)) = self.current() else { return false };
        let asked_at = SystemClock.elapsed();
        let target = state.target.take().filter(|target| target.state == *list).or_else(|| {
            let List { version, logs } = List::decode(list).ok()?;
            let lacking = logs.into_iter().map(|(name, range)| (name.into(), range)).collect();
            mirror.fetch.notify_one();
            Some(Target { state: list.clone(), version, lacking, asked_at })
        });
        // The restore says what is wrong with it.
        let Some(target) = target else { return true };
        state.target = Some(Target { asked_at, ..target });
        let lacking: BTreeMap<_, _> = state.lacking().1.into_iter().collect();
        let is_ready = lacking.is_empty();
        state
            .target
            .iter_mut()
            .for_each(|of| of.lacking.retain(|name, _| lacking.contains_key(name)));
        is_ready
    }

    fn shortfall(&self) -> Option<Shortfall> {
        let is_short = self.mirror.as_ref()?.is_at(Level::Hard);
        let (mirror, state) =
            self.current().filter(|(_, state)| is_short && state.fetch_trouble.is_some())?;
        let (logs, (_, lacking)) = (state.logs.as_ref()?, state.lacking());
        let is_small = |(name, _): &(Name, _)| (mirror.layout.is_small)(name);
        (state.target.is_some() && !lacking.iter().any(is_small)).then(|| logs.shortfall(&lacking))
    }

    fn lacks_data(&self) -> bool {
        let Some((_, state)) = self.current() else { return true };
        state.logs.as_ref().is_none_or(|logs| {
            logs.all.iter().any(|(name, held)| held.has_gap(state.written_to(name)))
        })
    }

    fn is_full(&self) -> bool {
        self.current().is_some_and(|(mirror, state)| {
            state.untried() / 2 > mirror.buffers.untried || state.unwritten() > UNWRITTEN_MAX
        })
    }

    fn is_unfit(&self) -> bool {
        self.current().is_some_and(|(_, state)| {
            state.is_fetching || state.trouble(SystemClock.elapsed()).is_some()
        })
    }

    fn set_lead(&mut self, term: Option<u64>) {
        let Some((mirror, mut state)) = self.current() else { return };
        mirror.end_lead(&mut state);
        if let Some(term) = term {
            (state.lead, state.target) = (Some(Lead::new(mirror, term)), None);
            mirror.leads.send_replace(Some(term));
        }
    }

    fn retire(&mut self) -> bool {
        let Some((mirror, mut state)) = self.current() else { return true };
        mirror.end_lead(&mut state);
        (state.logs, state.target, state.is_retired) = (None, None, true);
        (state.written, state.refused, state.write_trouble) = (state.applied, None, None);
        (state.fetch_trouble, state.failure, state.last_lead) = (None, None, None);
        mirror.write.notify_one();
        state.locals.is_empty()
    }
}
