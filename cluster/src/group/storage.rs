//! The store as `raft` reads it. It never waits for the disk: what is not in memory is noted, and read by a job.

use super::convert;
use crate::members::Members;
use crate::store::{Store, weight};
use crate::wire::Entry;
use raft::eraftpb::{self as pb, HardState};
use raft::{GetEntriesContext, RaftState, StorageError};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

#[derive(Debug)]
pub(super) struct Storage {
    pub(super) store: Store,
    /// As far as entries are applied.
    pub(super) members: Members,
    /// What a job has just read.
    pub(super) fetched: Vec<Entry>,
    /// Indexes from which followers need entries.
    pub(super) wanted: RefCell<BTreeSet<u64>>,
    /// A follower needs a snapshot, and would refuse the last one: it is not among its members.
    pub(super) wants_snapshot: Cell<bool>,
}

impl raft::Storage for Storage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let (ballot, commit) = (self.store.ballot(), self.store.commit());
        let vote = ballot.vote.map_or(raft::INVALID_ID, convert::id);
        let hard = HardState { term: ballot.term, vote, commit, ..Default::default() };
        Ok(RaftState::new(hard, convert::conf_state(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<pb::Entry>> {
        let (max, mut bytes) = (max.into().unwrap_or(u64::MAX), 0);
        let fits = |entry: &&Entry| {
            bytes += weight(&entry.data);
            entry.at.index < high && (entry.at.index == low || bytes <= max)
        };
        if let Some(cached) = self.store.cached(low) {
            return Ok(cached.take_while(fits).map(convert::to_entry).collect());
        }
        if self.fetched.first().is_some_and(|first| first.at.index == low) {
            return Ok(self.fetched.iter().take_while(fits).map(convert::to_entry).collect());
        }
        self.wanted.borrow_mut().insert(low);
        Err(StorageError::LogTemporarilyUnavailable.into())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.store.term(index).ok_or(match index < self.store.first_index() {
            true => StorageError::Compacted.into(),
            false => StorageError::Unavailable.into(),
        })
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.store.first_index())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.store.last_index())
    }

    fn snapshot(&self, _: u64, to: u64) -> raft::Result<pb::Snapshot> {
        let latest = self.store.snapshot().zip(convert::copy(to));
        let fitting = latest.filter(|(snapshot, to)| snapshot.members.contains(*to));
        fitting.map(|(snapshot, _)| convert::to_snapshot(snapshot)).ok_or_else(|| {
            self.wants_snapshot.set(true);
            StorageError::SnapshotTemporarilyUnavailable.into()
        })
    }
}
