//! One copy's part in a Raft group: messages and finished jobs go in, messages and jobs come out. Only this module names the
//! crate `raft`. What it relies on there was read in the source of 0.7.0: `raft.rs`, `raw_node.rs` and `raft_log.rs`.

mod advance;
mod convert;
mod full;
mod lead;
mod replay;
mod storage;

pub(crate) use replay::Replay;

use crate::disk::{DiskFault, Outcome, Record};
use crate::id::{CopyId, GroupId, LogId, Position};
use crate::members::Members;
use crate::planted::{self, Fault};
use crate::store::{Ballot, INDEX_MAX, Store};
use crate::tuning::Tuning;
use crate::wire::{Body, Message, Snapshot};
use crate::witness::{Shortfall, Taking, Witnesses};
use bytes::Bytes;
use raft::{Config, RawNode, StateRole};
use replay::Applied;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use storage::Storage;

const HEARTBEAT_TICKS: usize = 2;
/// A follower campaigns after once to twice so many ticks without a leader.
const ELECTION_TICKS: usize = 10;
/// A disk hangs if no write has ended for so many ticks.
pub(crate) const HUNG_TICKS: u32 = 20;

/// What a group's entries add up to. All copies apply the same entries, and must come to the same state.
pub trait Machine {
    /// Takes the state of [`Machine::snapshot`] in the place of its own. That of a new shard is empty.
    ///
    /// # Errors
    /// The state cannot be read. The copy stops, and is opened again later.
    fn restore(&mut self, at: Position, state: &Bytes) -> Result<(), String>;

    /// Applies the next committed entry.
    ///
    /// # Errors
    /// As [`Machine::restore`].
    fn apply(&mut self, at: Position, data: &Bytes) -> Result<(), String>;

    /// Its state. While that is above [`SNAPSHOT_MAX`](crate::wire::SNAPSHOT_MAX), no log is freed and publishes are refused.
    fn snapshot(&self) -> Bytes;

    /// The state that a new shard begins with on this node.
    fn first_state(&self) -> Bytes {
        Bytes::new()
    }

    /// Whether all that its last snapshot refers to is on its disk. Until then that snapshot is not written, and frees no entry.
    fn is_saved(&self) -> bool {
        true
    }

    /// If only a lack of room keeps its last snapshot from being saved: the last index whose data it cannot write. The entries up to
    /// there then stay on the disk, and snapshots free later ones. So what frees space does not wait for space.
    fn needs_entries(&self) -> Option<u64> {
        None
    }

    /// After the [`Machine::restore`] of a start, gives it the data of those entries, in order. Others may be among them.
    fn recover(&mut self, _kept: &[Bytes]) {}

    /// Whether its disk has all that a leader's snapshot refers to. If not, it sets out to get that. The snapshot waits for it.
    fn prepare(&mut self, _state: &Bytes) -> bool {
        true
    }

    /// If only a lack of room keeps [`Machine::prepare`] from ending: what it would lack.
    #[doc(hidden)]
    fn shortfall(&self) -> Option<Shortfall> {
        None
    }

    /// As [`Machine::restore`], but it keeps the data that it cannot write. If it has any, gives the last index with such data.
    #[doc(hidden)]
    fn restore_keeping(&mut self, at: Position, state: &Bytes) -> Result<Option<u64>, String> {
        self.restore(at, state).map(|()| None)
    }

    /// Whether its state refers to data that it does not have.
    #[doc(hidden)]
    fn lacks_data(&self) -> bool {
        false
    }

    /// Whether it holds so much in memory that a follower must take no more entries.
    fn is_full(&self) -> bool {
        false
    }

    /// Whether it could not serve its shard. Its copy then leads only if no other can.
    fn is_unfit(&self) -> bool {
        false
    }

    /// Its copy leads in this term, and it has all that was ever committed. None when that has ended.
    fn set_lead(&mut self, _term: Option<u64>) {}

    /// Its copy is about to be deleted. Says whether it has deleted all of its own.
    fn retire(&mut self) -> bool {
        true
    }
}

/// What waits until the log is durable up to `end`.
#[derive(Debug)]
struct Waiting {
    end: u64,
    ready: u64,
    messages: Vec<Message>,
}

pub(crate) struct Group {
    raw: RawNode<Storage>,
    me: CopyId,
    seed: u64,
    tuning: Tuning,
    applied: Applied,
    waiting: VecDeque<Waiting>,
    /// The offset behind the last term or vote.
    ballot_end: u64,
    /// The snapshot that `raft` has accepted, and not given back yet.
    received: Option<(Snapshot, Taking)>,
    /// The leader's snapshot, while the machine gets what that refers to.
    offered: Option<Message>,
    witnesses: Witnesses,
    /// That snapshot, while it waits for this copy to be among them.
    unlisted: Option<Position>,
    /// Its own next snapshot, while the machine saves what that refers to.
    unsaved: Option<Snapshot>,
    /// The indexes of its earlier snapshots, the latest last.
    earlier: VecDeque<u64>,
    /// For how many ticks other copies have been silent, if that is not long.
    heard: BTreeMap<CopyId, usize>,
    /// The indexes from which jobs read for followers.
    reading: BTreeSet<u64>,
    /// For how many ticks followers have not confirmed a snapshot.
    snapshot_ticks: BTreeMap<CopyId, u32>,
    /// To whom it hands over when its own entries are applied, and for how many ticks it has waited for that.
    successor: Option<(CopyId, u32)>,
    /// To whom it hands over once more, if the present try fails.
    second_try: Option<CopyId>,
    /// Entries were appended that followers were not sent yet.
    has_proposed: bool,
    /// The term in which it last proposed, and the bytes of that term that are not applied.
    proposed: (u64, u64),
    /// Its last index at the last tick.
    last_at_tick: u64,
    /// For how many ticks that has stayed the same.
    unchanged_ticks: u32,
    /// A leader has said that this copy once confirmed more than it holds; the highest term that is known.
    lost_in: Option<u64>,
    /// A leader has another entry than this copy at this index, which is committed here.
    differs_at: Option<u64>,
    /// The last [`Machine::needs_entries`], and for how many ticks it has been that.
    needed: (u64, u32),
    /// The entries up to this index are not in the log's last part.
    kept_to: u64,
    /// The machine's state did not fit the last snapshot.
    is_too_large: bool,
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Stages what a new group begins with. It is a snapshot, so every later copy begins with one too, and learns the members from it.
pub(crate) fn found(store: &mut Store, me: CopyId, state: Bytes) {
    store.set_ballot(Ballot { term: 1, vote: None });
    store.install(
        Snapshot { at: Position { index: 1, term: 1 }, members: Members::alone(me), state },
        false,
    );
}

impl Group {
    /// The replay must have ended.
    pub(crate) fn new(
        log: LogId,
        replay: Replay,
        seed: u64,
        tuning: Tuning,
    ) -> Result<Self, String> {
        let Replay { store, members, applied, .. } = replay;
        let config = Config {
            id: convert::id(log.copy),
            election_tick: ELECTION_TICKS,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: applied.at.index,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 32,
            max_committed_size_per_ready: 4 << 20,
            check_quorum: true,
            pre_vote: true,
            // Nobody waits for a shard's follower to apply. It hears of a commit with the next entry or heartbeat.
            skip_bcast_commit: log.group != GroupId::Meta,
            ..Config::default()
        };
        // Groups with the same election timeouts would all choose the same node when their leader dies.
        let of_group = match log.group {
            GroupId::Shard(shard) if !planted::is(Fault::ShardsShareTimeouts) => u64::from(shard.0),
            _ => 0,
        };
        let ballot_end = store.writer.end();
        let (fetched, wanted, wants_snapshot) = Default::default();
        let storage = Storage { store, members, fetched, wanted, wants_snapshot };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Ok(Self {
            raw: RawNode::new(&config, storage, &logger).map_err(|why| why.to_string())?,
            me: log.copy,
            seed: seed ^ config.id.rotate_left(17) ^ of_group.rotate_left(40),
            tuning,
            applied,
            waiting: VecDeque::new(),
            ballot_end,
            received: None,
            offered: None,
            witnesses: Witnesses::default(),
            unlisted: None,
            unsaved: None,
            earlier: VecDeque::new(),
            heard: BTreeMap::new(),
            reading: BTreeSet::new(),
            snapshot_ticks: BTreeMap::new(),
            successor: None,
            second_try: None,
            has_proposed: false,
            proposed: (0, 0),
            last_at_tick: 0,
            unchanged_ticks: 0,
            lost_in: None,
            differs_at: None,
            needed: (0, 0),
            kept_to: 0,
            is_too_large: false,
        })
    }

    pub(crate) fn store(&self) -> &Store {
        &self.raw.store().store
    }

    fn store_mut(&mut self) -> &mut Store {
        &mut self.raw.mut_store().store
    }

    pub(crate) fn members(&self) -> &Members {
        &self.raw.store().members
    }

    pub(crate) const fn applied(&self) -> Position {
        self.applied.at
    }

    /// False while a snapshot is applied and not written yet.
    pub(crate) fn is_applied_durable(&self) -> bool {
        self.raw.raft.raft_log.applied == self.applied.at.index
    }

    pub(crate) fn term(&self) -> u64 {
        self.raw.raft.term
    }

    pub(crate) fn leader(&self) -> Option<CopyId> {
        convert::copy(self.raw.raft.leader_id)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(crate) fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub(crate) const fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// Why this copy takes no part.
    pub(crate) fn trouble(&self) -> Option<String> {
        let writer = &self.store().writer;
        let differs = self.differs_at.map(|index| {
            format!(
                "this copy differs from its leader at entry {index}, so a node was started from old data: keep this directory, \
                 which may have messages that the others lack, and replace the node"
            )
        });
        let hangs = (writer.stalled_ticks() >= HUNG_TICKS).then_some("the disk does not respond");
        let repair = (!self.is_repaired()).then_some("this copy is being repaired from the others");
        differs.or_else(|| writer.no_room().or(hangs).or(repair).map(str::to_owned))
    }

    /// Whether it has applied all that it may have applied before it lost its log.
    pub(crate) fn is_repaired(&self) -> bool {
        self.store().covers_loss(self.applied.at.term)
    }

    /// If a leader has shown that it has lost entries: the highest term that it knows.
    pub(crate) const fn lost_in(&self) -> Option<u64> {
        self.lost_in
    }

    /// The first index at which a leader's message contradicts what is committed here. `raft` would answer that the logs agree.
    fn contradiction(&self, body: &Body) -> Option<u64> {
        let Body::Append { after, entries, .. } = body else { return None };
        let all = [*after].into_iter().chain(entries.iter().map(|entry| entry.at));
        let mut committed = all.take_while(|at| at.index <= self.committed());
        let log = &self.raw.raft.raft_log;
        // It gives 0 for an entry that is freed.
        let is_other = |at: &Position| log.term(at.index).is_ok_and(|of| of != 0 && of != at.term);
        committed.find(is_other).map(|at| at.index)
    }

    /// `raft` must know that all entries are durable: it asserts that of a lone voter, which wins at once. And it must know of the
    /// last snapshot, or it would read entries which that has replaced.
    fn may_campaign(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        log.persisted == log.last_index()
            && self.is_applied_durable()
            && self.store().covers_loss(log.last_term())
            && self.differs_at.is_none()
    }

    pub(crate) fn tick(&mut self) {
        // `raft` draws the timeout from the thread's random numbers, which no seed replays.
        let mixed = (self.seed ^ self.term()).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let mixed = (mixed ^ mixed >> 29).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 48;
        let extra = usize::try_from(mixed).unwrap_or(0) % ELECTION_TICKS;
        self.raw.raft.set_randomized_election_timeout(ELECTION_TICKS + extra);
        self.heard.values_mut().for_each(|ticks| *ticks += 1);
        self.heard.retain(|_, ticks| *ticks <= 2 * ELECTION_TICKS);
        let is_idle = self.store().writer.is_idle();
        if self.is_leader() {
            self.repeat_snapshots();
            self.raw.tick();
        } else if is_idle && self.may_campaign() {
            if self.members().has_majority(|copy| copy == self.me) {
                let _ = self.raw.campaign();
            } else {
                self.raw.tick();
            }
        }
        self.successor = self.successor.map(|(to, ticks)| (to, ticks + 1));
        if !self.is_handing_over()
            && let Some(to) = self.second_try.take()
            && self.is_leader()
        {
            self.hand_over(to, false);
        }
        // Under load the next entry carries the commit index, and it needs no sync of its own.
        let (last, applied) = (self.store().last_index(), self.applied.at.index);
        let is_unchanged = std::mem::replace(&mut self.last_at_tick, last) == last;
        self.unchanged_ticks =
            if is_unchanged { self.unchanged_ticks.saturating_add(1) } else { 0 };
        if is_unchanged && is_idle {
            self.store_mut().set_commit(applied);
        }
        self.store_mut().writer.tick();
        self.needed.1 = self.needed.1.saturating_add(1);
    }

    /// Takes the snapshot that had to wait, if the machine is ready for it.
    pub(crate) fn step_offered(&mut self, machine: &mut dyn Machine) {
        if let Some(message) = self.offered.take() {
            self.step(message, machine);
        }
    }

    /// Takes a message, or drops it as the network may.
    pub(crate) fn step(&mut self, mut message: Message, machine: &mut dyn Machine) {
        let (last, is_current) = (self.raw.raft.raft_log.last_index(), message.term >= self.term());
        if is_current && self.differs_at.is_none() {
            self.differs_at = self.contradiction(&message.body);
        }
        // After an unnoticed loss this log may differ below what it has confirmed. An entry of the leader's term proves that it does not.
        if let Body::Heartbeat { commit } = &mut message.body
            && *commit <= last
            && !self.raw.raft.raft_log.match_term(*commit, message.term)
        {
            *commit = 0;
        }
        let store = self.store();
        // The leader's window is no bound: `raft` opens it for one more message with each heartbeat.
        let held_max = self.tuning.pending_bytes + self.tuning.cache_bytes;
        let has_room = store.writer.is_idle()
            || store.cache_bytes() < held_max
            || planted::is(Fault::SlowFollowerTakesAll);
        let is_wanted = match &message.body {
            // A voter has had a snapshot. Without one it has lost its log, and its earlier votes with it.
            Body::Ask { last, .. } => {
                (store.snapshot().is_some() || planted::is(Fault::EmptyCopyVotes))
                    && store.covers_loss(last.term)
            }
            Body::TakeOver => self.may_campaign(),
            Body::Heartbeat { commit } if is_current && *commit > last => {
                self.lost_in = Some(message.term).filter(|term| *term < INDEX_MAX);
                false
            }
            Body::Append { after, entries, .. } => {
                has_room
                    && !machine.is_full()
                    && after.index < INDEX_MAX
                    && entries.iter().zip(after.index + 1..).all(|(of, index)| of.at.index == index)
            }
            Body::Snapshot(snapshot) => self.is_applied_durable() && snapshot.at.index < INDEX_MAX,
            Body::Appended { index, .. } => *index <= last,
            _ => true,
        };
        // Entries and answers would pile up behind a disk that hangs.
        let is_hung = self.store().writer.stalled_ticks() >= HUNG_TICKS && !self.is_leader();
        let is_valid = (1..INDEX_MAX).contains(&message.term) && message.from != self.me;
        if !is_wanted || !is_valid || is_hung || self.differs_at.is_some() {
            return;
        }
        let mut taking = Taking::FreesEntries;
        // If the log has its last entry, `raft` only commits that.
        if let Body::Snapshot(snapshot) = &message.body
            && is_current
            && snapshot.at.index > self.committed()
            && !self.raw.raft.raft_log.match_term(snapshot.at.index, snapshot.at.term)
        {
            // Under load the next one may always come before this one's data. The leader keeps the entries in between.
            if self.offered.take_if(|first| first.term < message.term).is_none()
                && self.offered.is_some()
            {
                return;
            }
            let Some(how) = self.taking(snapshot, machine) else {
                self.offered = Some(message);
                return;
            };
            taking = how;
        }
        if matches!(message.body, Body::Heard { .. }) {
            self.heard.insert(message.from, 0);
        }
        // The only error is an answer from one that is no member any more.
        let _ = self.raw.step(convert::to_message(&message));
        if let Body::Snapshot(snapshot) = message.body
            && self.raw.snap().is_some_and(|taken| taken.get_metadata().index == snapshot.at.index)
        {
            self.received = Some((snapshot, taking));
        }
    }

    /// # Errors
    /// What the log holds is not known any more.
    pub(crate) fn done(&mut self, outcome: Outcome) -> Result<(), String> {
        self.store_mut().writer.done(outcome)
    }

    /// Sends what a job has read to the followers that wait for it.
    ///
    /// # Errors
    /// Entries that should be there cannot be read.
    pub(crate) fn fetched(
        &mut self,
        index: u64,
        records: Result<Vec<(u64, Record)>, DiskFault>,
        read_ahead: u64,
    ) -> Result<(), String> {
        self.reading.remove(&index);
        if !self.is_leader() || index < self.store().first_index() {
            return Ok(());
        }
        let records = records.map_err(|why| why.to_string())?;
        self.raw.mut_store().fetched = self.store().pick(index, &records).map_err(|why| why.0)?;
        let all = self.raw.raft.prs().iter();
        let waiting = all.filter(|(_, of)| of.next_idx == index).map(|(id, _)| *id);
        for id in waiting.filter(|id| *id != self.raw.raft.id).collect::<Vec<_>>() {
            self.raw.raft.send_append(id);
            // This asks for the next read. `raft` would wait for the follower's answer, and so for its sync.
            if self.raw.raft.prs().get(id).is_some_and(|sent| {
                (index + 1..=self.store().last_index()).contains(&sent.next_idx)
                    && self.store().bytes_between(sent.matched, sent.next_idx - 1) < read_ahead
            }) {
                self.raw.raft.send_append(id);
            }
        }
        self.raw.mut_store().fetched = Vec::new();
        Ok(())
    }
}
