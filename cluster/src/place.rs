//! Which copies go where, and who votes in the meta group. Pure.

use crate::id::{CopyId, NodeId};
use crate::members::Members;
use crate::meta::{Command, Meta, Placement, Role};
use std::collections::{BTreeMap, BTreeSet};

/// Copies of a shard, where there are so many nodes.
const COPIES: usize = 3;
/// Shards that catch up on one node at a time.
const INCOMING_MAX: usize = 2;

/// How many of `others` are in the zone of a node. Nodes without a zone share none.
fn neighbours(meta: &Meta, node: NodeId, others: &BTreeSet<NodeId>) -> usize {
    let zone = |node| meta.nodes.get(node).map(|of| &of.about.zone).filter(|zone| !zone.is_empty());
    others.iter().filter(|other| zone(other).is_some() && zone(other) == zone(&node)).count()
}

/// For each node: how many copies it should have, and how many of these are new.
fn loads(meta: &Meta) -> BTreeMap<NodeId, (usize, usize)> {
    let mut loads = BTreeMap::<_, (usize, usize)>::new();
    for placement in meta.shards.values() {
        for copy in &placement.copies {
            let load = loads.entry(copy.node).or_default();
            *load = (load.0 + 1, load.1 + usize::from(copy.since > placement.reached.max(1)));
        }
    }
    loads
}

/// The next placement to change, if any. `has_room` holds for nodes that are alive and below soft.
pub(crate) fn next_placement(meta: &Meta, has_room: impl Fn(NodeId) -> bool) -> Option<Command> {
    let loads = loads(meta);
    meta.shards.iter().find_map(|(shard, placement)| {
        let nodes = nodes_of(meta, placement, &loads, &has_room)?;
        Some(Command::Place { shard: *shard, epoch: placement.epoch, nodes })
    })
}

fn nodes_of(
    meta: &Meta,
    placement: &Placement,
    loads: &BTreeMap<NodeId, (usize, usize)>,
    has_room: impl Fn(NodeId) -> bool,
) -> Option<BTreeSet<NodeId>> {
    let old = placement.nodes();
    let with = |role| old.iter().copied().filter(move |node| meta.role(*node) == Some(role));
    // A move ends before the next begins, unless it would wait for a node that leaves.
    let is_free = placement.reached == placement.epoch || with(Role::Leaving).next().is_some();
    let wanted = meta.nodes.values().filter(|node| node.stays()).count().min(COPIES);
    let mut nodes: BTreeSet<_> = with(Role::Active).collect();
    let load = |node| loads.get(&node).copied().unwrap_or_default();
    while is_free && nodes.len() < wanted {
        let active =
            meta.nodes.keys().copied().filter(|node| meta.role(*node) == Some(Role::Active));
        let free = active.filter(|node| !nodes.contains(node) && has_room(*node));
        let best = free.min_by_key(|node| (neighbours(meta, *node, &nodes), load(*node).0));
        // A busy node is waited for. Another one would stay the worse choice for good.
        let next = best.filter(|node| load(*node).1 < INCOMING_MAX);
        let kept = with(Role::Draining).chain(with(Role::Leaving)).find(|of| !nodes.contains(of));
        let Some(next) = next.or(kept) else { break };
        nodes.insert(next);
    }
    (is_free && placement.reached > 0 && nodes != old && !nodes.is_empty()).then_some(nodes)
}

/// The members that the meta group should have: 1, 3 or 5 voters, and all other nodes as learners.
pub(crate) fn meta_members(
    meta: &Meta,
    present: &Members,
    leader: NodeId,
    keeps_up: impl Fn(CopyId) -> bool,
) -> Members {
    let staying: Vec<_> =
        meta.nodes.iter().filter(|(_, of)| of.stays()).map(|(id, _)| *id).collect();
    let wanted = (staying.len().saturating_sub(1) | 1).min(5);
    let mut voters = BTreeSet::new();
    while voters.len() < wanted {
        let best = staying.iter().filter(|node| !voters.contains(*node)).min_by_key(|node| {
            let copy = CopyId::of_meta(**node);
            let is_new = !present.voters.contains(&copy);
            (is_new, **node != leader, !keeps_up(copy), neighbours(meta, **node, &voters))
        });
        let Some(best) = best else { break };
        voters.insert(*best);
    }
    let others =
        meta.nodes.iter().filter(|(id, of)| of.role != Role::Left && !voters.contains(*id));
    Members {
        learners: others.map(|(id, _)| CopyId::of_meta(*id)).collect(),
        voters: voters.into_iter().map(CopyId::of_meta).collect(),
        ..Members::default()
    }
}

#[cfg(test)]
mod tests;
