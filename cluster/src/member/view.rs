//! The whole cluster as one node sees it. It asks nobody: heartbeats bring all of it.

use super::Member;
use crate::group::Machine;
use crate::health::Slow;
use crate::id::{CopyId, GroupId, LogId, NodeId, Position, ShardId};
use crate::levels::{Label, Standing};
use crate::members::Members;
use crate::meta::{About, Role};
use crate::slot::Slot;
use std::collections::BTreeMap;

/// A cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The nodes that have not left.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// The groups that have a leader which was heard lately.
    pub groups: BTreeMap<GroupId, GroupView>,
    /// The copies on this node.
    pub copies: BTreeMap<LogId, CopyView>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// Its address and zone.
    pub about: About,
    /// What it is there for.
    pub role: Role,
    /// None if it is silent.
    pub label: Option<Label>,
    /// The groups whose machines there [could not serve](Machine::is_unfit).
    pub unfit: Vec<GroupId>,
}

/// A group, as its leader has last told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The leader.
    pub leader: NodeId,
    /// Its term, and the index up to which all is committed.
    pub committed: Position,
    /// How each copy is doing.
    pub copies: Vec<Standing>,
}

/// A copy on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyView {
    /// How far it has applied its log, and its members there. None while it is opened.
    pub applied: Option<(Position, Members)>,
    /// Bytes of entries that it holds in memory.
    pub cached_bytes: u64,
    /// Why it takes no part.
    pub trouble: Option<String>,
    /// The meta group names it, as far as this node knows. A copy is kept either way.
    pub is_listed: bool,
}

fn copy_view<M: Machine>(slot: &Slot<M>, is_listed: bool) -> (LogId, CopyView) {
    let applied = slot.group().map(|group| (group.applied(), group.members().clone()));
    let cached_bytes = slot.group().map_or(0, |group| group.store().cache_bytes());
    (slot.log, CopyView { applied, cached_bytes, trouble: slot.trouble(), is_listed })
}

impl<M: Machine> Member<M> {
    /// The node that leads a shard, as far as this one knows.
    #[must_use]
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        let own = self.slot(shard).and_then(|slot| slot.group()?.leader());
        own.map(|copy| copy.node).or_else(|| {
            let beats = self
                .peers
                .heard
                .keys()
                .filter_map(|node| Some((*node, self.alive(*node)?.beat.as_ref()?)));
            let claims = beats.filter_map(|(node, beat)| {
                let led = beat.leads.iter().find(|led| led.group == GroupId::Shard(shard))?;
                Some((led.committed.term, node))
            });
            claims.max().map(|(_, node)| node)
        })
    }

    /// The last index in this node's log of the meta group. None unless that has all that it has ever confirmed.
    #[must_use]
    pub fn last_meta_index(&self) -> Option<u64> {
        let store = self.meta.group().filter(|group| group.is_repaired())?.store();
        store.snapshot().map(|_| store.last_index())
    }

    /// Whether this node has applied all that was agreed before other nodes told it their [last indexes](Member::last_meta_index). A
    /// majority holds each committed entry, so it is enough that a majority has nothing newer.
    #[must_use]
    pub fn has_applied(&self, told: &BTreeMap<NodeId, u64>) -> bool {
        let last = |node| {
            if node == self.id() { self.last_meta_index() } else { told.get(&node).copied() }
        };
        self.meta.group().is_some_and(|group| {
            let applied = group.applied().index;
            group.members().has_majority(|copy| last(copy.node).is_some_and(|last| last <= applied))
        })
    }

    /// What takes much longer on a node than on its peers: `writes` or `responses`.
    #[doc(hidden)]
    #[must_use]
    pub fn slowness(&self, node: NodeId) -> Option<&'static str> {
        let slow =
            if node == self.id() { self.health.slow() } else { self.health.report_of(node).slow };
        slow.map(|slow| match slow {
            Slow::Writes => "writes",
            Slow::Responses => "responses",
        })
    }

    /// All that this node knows.
    #[must_use]
    pub fn view(&self) -> View {
        let (meta, me) = (self.meta(), self.id());
        let present = meta.nodes.iter().filter(|(_, node)| node.role != Role::Left);
        let nodes = present.map(|(id, node)| {
            let label = (*id == me).then_some(self.context.label);
            let label = label.or_else(|| self.alive(*id).map(|peer| peer.label));
            (
                *id,
                NodeView {
                    about: node.about.clone(),
                    role: node.role,
                    label,
                    unfit: self.unfit(*id),
                },
            )
        });
        let mut claims: Vec<_> = self.leads().map(|led| (me, led)).collect();
        for node in self.peers.heard.keys() {
            let beat = self.alive(*node).and_then(|peer| peer.beat.as_ref());
            claims.extend(beat.iter().flat_map(|beat| &beat.leads).map(|led| (*node, led.clone())));
        }
        // Of two that say they lead, the later term is right.
        claims.sort_by_key(|(_, led)| led.committed.term);
        let groups = claims.into_iter().map(|(leader, led)| {
            (led.group, GroupView { leader, committed: led.committed, copies: led.copies })
        });
        let is_listed = |group, copy: CopyId| match group {
            GroupId::Meta => true,
            GroupId::Shard(shard) => {
                meta.shards.get(&shard).is_some_and(|of| of.holders().any(|of| of == copy))
            }
        };
        let shards =
            self.shards.iter().map(|(log, slot)| copy_view(slot, is_listed(log.group, log.copy)));
        let copies = shards.chain([copy_view(&self.meta, true)]).collect();
        View { nodes: nodes.collect(), groups: groups.collect(), copies }
    }
}
