//! The account of a data directory's reserve: who needs how much of it, and what is left for others.
//!
//! `docs/internals/reserve.md` explains the rules.

mod balance;
mod class;

pub(crate) use balance::{Balance, Claim, Needs, Shares};
pub(crate) use class::{Class, growth, reduced};

use crate::api::Fault;
use crate::boot::Time;
use crate::share::{Disks, Growth, JobRoom};
use parking_lot::Mutex;
use plimsoll::{Level, Node};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The reserve shrinks only after so long, so that a backlog which comes and goes does not make and delete files all the time.
const PEAK_KEPT: Duration = Duration::from_secs(10);
/// What it takes to delete one thing from the catalogue.
const DELETION_BYTES: u64 = 128;
/// A cluster's catalogue may gain so many small records on a full disk, whatever its Raft logs have taken of the shared part.
const OWN_RECORDS: u64 = 64;
const SMALL_RECORD: u64 = 2 << 10;

#[derive(Debug)]
pub(crate) struct Account {
    node: Node,
    time: Time,
    shards: usize,
    is_replicated: bool,
    state: Mutex<State>,
    pub(crate) growth: Arc<Growth>,
}

#[derive(Debug, Default)]
struct State {
    /// In a cluster also those of shards that other nodes lead.
    claims: BTreeMap<u8, Claim>,
    catalogue: u64,
    /// The same at this node's first write while a disk of the cluster is full.
    catalogue_before: Option<u64>,
    /// The least that other nodes have told, less what was taken since.
    peers: Option<Shares>,
    /// The same of all nodes, for copies of large messages.
    for_parts: u64,
    /// The size that it should have, and when that was last needed.
    target: (u64, Duration),
    /// What the engine was asked for. Until then it keeps every reserved file that is freed.
    asked: Option<u64>,
}

impl Disks for Account {
    fn job_room(&self) -> JobRoom {
        let own = JobRoom::on(&self.node).unwrap_or(JobRoom::NONE);
        self.state.lock().peers.and_then(|peers| peers.job_room).map_or(own, |room| room.least(own))
    }
}

impl Account {
    /// The node must have [kept its reserve](plimsoll::NodeBuilder::keep_reserve).
    pub(crate) fn new(node: Node, time: Time, shards: u8, is_replicated: bool) -> Self {
        let state = State { target: (node.reserve(0).target, time.elapsed()), ..State::default() };
        Self {
            node,
            time,
            shards: shards.into(),
            is_replicated,
            state: state.into(),
            growth: Arc::default(),
        }
    }

    pub(crate) fn balance(&self) -> Balance {
        self.balance_of(&self.state.lock())
    }

    fn balance_of(&self, state: &State) -> Balance {
        Balance::new(
            self.node.reserve(0),
            self.is_replicated,
            state.claims.values(),
            state.catalogue,
        )
    }

    pub(crate) fn claims(&self) -> BTreeMap<u8, Claim> {
        self.state.lock().claims.clone()
    }

    pub(crate) fn is_peer_low(&self) -> bool {
        self.state.lock().peers.is_some_and(|of| of.is_low)
    }

    /// Whether this node's disk is at level soft or worse.
    pub(crate) fn is_short(&self) -> bool {
        self.node.pressure().disks.iter().any(|disk| disk.level > Level::Ok)
    }

    /// The same of another node, while no disk is full. That node's files end at other offsets than this one's, so a leader
    /// frees what it can, even where that frees no file of its own.
    pub(crate) fn is_peer_short(&self) -> bool {
        let state = self.state.lock();
        state.peers.is_some_and(|peers| peers.is_short) && !self.is_any_full(&state)
    }

    pub(crate) fn shares(&self) -> Shares {
        self.balance().shares(self.is_short(), JobRoom::on(&self.node))
    }

    /// The other nodes tell their room only once a second.
    pub(crate) fn take_job_room(&self, bytes: u64) {
        if let Some(Shares { job_room: Some(room), .. }) = &mut self.state.lock().peers {
            room.take(bytes);
        }
    }

    pub(crate) fn set_peers(&self, own: Shares, peers: Option<Shares>) {
        let mut state = self.state.lock();
        (state.peers, state.for_parts) = (
            peers,
            peers.map_or(own, |of| of.least(own)).for_parts(self.node.pressure().memory.limit),
        );
    }

    /// Whether every node can pay for copies of `all` bytes of large messages. If so, the `first` are counted.
    pub(crate) fn admit_parts(&self, first: u64, all: u64, room: u64) -> bool {
        let mut state = self.state.lock();
        let is_paid = self.balance_of(&state).allows(Class::Copy, all, room)
            && (!self.is_replicated || all <= state.for_parts);
        if is_paid {
            state.for_parts = state.for_parts.saturating_sub(first);
        }
        is_paid
    }

    /// Refuses a write that the reserve of a full follower cannot pay for. If this disk is full too, its own balance decides.
    pub(crate) fn admit_for_follower(&self, class: Class, bytes: u64) -> Result<(), Fault> {
        let mut state = self.state.lock();
        let has_room = !self.balance_of(&state).is_disk_full();
        state.peers.as_mut().filter(|_| has_room).map_or(Ok(()), |of| of.take(class, bytes))
    }

    pub(crate) fn set_catalogue(&self, records: usize) {
        let mut state = self.state.lock();
        state.catalogue = records as u64 * DELETION_BYTES;
        let before = state.catalogue_before.unwrap_or(state.catalogue);
        state.catalogue_before = self.is_any_full(&state).then_some(before);
    }

    fn is_any_full(&self, state: &State) -> bool {
        state.peers.is_some_and(|of| of.is_full) || self.balance_of(state).is_disk_full()
    }

    /// Refuses settings that let the state grow by more than the reserve can pay for. With room, the reserve follows them.
    pub(crate) fn admit_growth(&self, bytes: u64) -> Result<(), Fault> {
        let is_unpaid = bytes > 0 && self.is_any_full(&self.state.lock());
        if is_unpaid { self.admit_record(Class::NewWork, bytes, 0) } else { Ok(()) }
    }

    /// Refuses a write to the catalogue that the reserve cannot pay for.
    pub(crate) fn admit_record(&self, class: Class, bytes: u64, room: u64) -> Result<(), Fault> {
        let state = self.state.lock();
        let balance = self.balance_of(&state);
        let most = state.catalogue_before.unwrap_or(0) + OWN_RECORDS * DELETION_BYTES;
        let is_own = self.is_replicated && bytes <= SMALL_RECORD && state.catalogue < most;
        let is_peer_full = state.peers.is_some_and(|of| of.is_full);
        drop(state);
        if is_own && !balance.is_low(0) {
            return Ok(());
        } else if is_peer_full {
            self.admit_for_follower(class, bytes)?;
        }
        balance.admit(class, bytes, room)
    }

    /// Replaces a shard's claim, and lets the reserve follow.
    pub(crate) fn set_claim(&self, shard: u8, claim: Claim) -> Balance {
        let (mut state, now) = (self.state.lock(), self.time.elapsed());
        if state.claims.len() < self.shards {
            // Loading a shard may have returned files to the reserve.
            state.target.0 = state.target.0.max(self.node.reserve(0).target);
        }
        state.claims.insert(shard, claim);
        let balance = self.balance_of(&state);
        let (target, (old, needed_at)) = (balance.target(), state.target);
        // On a full disk, what is given back too early may never return.
        let knows_all = state.claims.len() >= self.shards;
        let may_shrink = knows_all && now >= needed_at + PEAK_KEPT;
        if target >= old || may_shrink {
            state.target = (target, now);
            let may_ask = knows_all || state.asked.is_some() || !balance.is_disk_full();
            if may_ask
                && state.asked.replace(target) != Some(target)
                && !planted!("reserve_does_not_grow")
            {
                self.node.set_reserve(0, target);
            }
        }
        balance
    }
}
