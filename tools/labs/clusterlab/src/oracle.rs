//! What must hold in every run. It stands outside the nodes, and panics with a sentence.

use crate::chain::{self, Step};
use plimsoll_cluster::id::{CopyId, GroupId, LogId, NodeId, Position, ShardId};
use plimsoll_cluster::meta::Meta;
use plimsoll_cluster::wire::{Body, Frame, Message, Part};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    /// What any copy has applied, by index.
    applied: BTreeMap<ShardId, BTreeMap<u64, Step>>,
    confirmed: Vec<(ShardId, Position, u64)>,
    /// On which machines each entry was written, as bits.
    holders: BTreeMap<u64, u64>,
    leaders: BTreeMap<(GroupId, u64), CopyId>,
    votes: BTreeMap<(GroupId, u64, CopyId), CopyId>,
    /// The hash of each entry that was sent, by term and index.
    sent: BTreeMap<(GroupId, u64, u64), u64>,
    metas: BTreeMap<u64, Meta>,
    /// Values whose sender was told that they were not put.
    not_put: BTreeSet<u64>,
}

impl Oracle {
    pub(crate) fn confirmations(&self) -> u64 {
        self.confirmed.len() as u64
    }

    pub(crate) fn terms(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// The latest that any node knows.
    pub(crate) fn meta(&self) -> Option<&Meta> {
        self.metas.values().next_back()
    }

    /// The state after all that any copy has applied.
    pub(crate) fn state_of(&self, shard: ShardId) -> u64 {
        let last = self.applied.get(&shard).and_then(|steps| steps.values().next_back());
        last.map_or(0, |step| step.after)
    }

    pub(crate) fn applied(&mut self, step: Step) {
        let last = self.state_of(step.shard);
        let steps = self.applied.entry(step.shard).or_default();
        let is_next = steps.last_key_value().is_none_or(|(index, _)| *index < step.at.index);
        match steps.get(&step.at.index) {
            Some(known) => assert!(*known == step, "copies have applied different entries"),
            None => {
                assert!(is_next && step.before == last, "copies have applied different entries")
            }
        }
        steps.insert(step.at.index, step);
    }

    pub(crate) fn written(&mut self, machine: usize, data: &[u8]) {
        if let Some((_, id)) = chain::name_of(data) {
            *self.holders.entry(id).or_default() |= 1 << machine;
        }
    }

    /// `is_alone` tells whether the leader is the only voter.
    pub(crate) fn confirmed(
        &mut self,
        shard: ShardId,
        at: Position,
        id: u64,
        is_alone: impl Fn() -> bool,
    ) {
        let disks = self.holders.get(&id).map_or(0, |bits| bits.count_ones());
        assert!(disks >= 2 || (disks == 1 && is_alone()), "an entry is confirmed on {disks} disks");
        self.must_stay(shard, at, id);
    }

    pub(crate) fn must_stay(&mut self, shard: ShardId, at: Position, id: u64) {
        self.confirmed.push((shard, at, id));
    }

    pub(crate) fn deleted(&self, node: NodeId, log: &str) {
        let Some(LogId { group: GroupId::Shard(shard), copy }) = LogId::of_shard(log, node) else {
            return;
        };
        let placement = self.meta().and_then(|meta| meta.shards.get(&shard));
        let is_needed = placement.is_some_and(|of| of.holders().any(|holder| holder == copy));
        assert!(!is_needed, "a copy is deleted that its shard may need");
    }

    pub(crate) fn agreed(&mut self, meta: &Meta) {
        let known = self.metas.entry(meta.revision).or_insert_with(|| meta.clone());
        assert!(known == meta, "nodes agree on different things at one revision");
    }

    pub(crate) fn not_put(&mut self, value: u64) {
        self.not_put.insert(value);
    }

    pub(crate) fn sent(&mut self, frame: &Frame) {
        let Frame::Member(envelope) = frame else { return };
        for part in &envelope.parts {
            let Part::Raft(group, Message { from, to, term, body }) = part else { continue };
            let mut vote = |choice: CopyId| {
                let first = self.votes.entry((*group, *term, *from)).or_insert(choice);
                assert!(*first == choice, "a copy votes twice in one term");
            };
            match body {
                Body::Ask { is_pre_vote: false, .. } => vote(*from),
                Body::Vote { is_pre_vote: false, is_granted: true, .. } => vote(*to),
                // A report of health, which no copy gets.
                Body::Append { .. } if to.since == u32::MAX => {}
                Body::Append { entries, .. } => {
                    let leader = self.leaders.entry((*group, *term)).or_insert(*from);
                    assert!(leader == from, "two copies lead in one term");
                    for entry in entries {
                        let hash = chain::hash(0, &entry.data);
                        let known = self.sent.entry((*group, entry.at.term, entry.at.index));
                        assert!(*known.or_insert(hash) == hash, "two entries have one position");
                    }
                }
                _ => {}
            }
        }
    }

    /// When all copies have caught up.
    pub(crate) fn end(&self) {
        for (shard, at, id) in &self.confirmed {
            let step = self.applied.get(shard).and_then(|steps| steps.get(&at.index));
            assert!(
                step.is_some_and(|of| (of.at, of.id) == (*at, *id)),
                "a confirmed entry is lost"
            );
        }
        for value in self.metas.values().flat_map(|meta| meta.values.values()) {
            let is_refused =
                chain::name_of(&value.bytes).is_some_and(|(_, id)| self.not_put.contains(&id));
            assert!(!is_refused, "a value is there that was refused");
        }
    }
}
