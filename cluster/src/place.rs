//! Which copies go where, and who votes in the meta group. Pure.

use crate::id::{CopyId, NodeId, ShardId};
use crate::members::Members;
use crate::meta::{Command, Meta, Placement, Refused, Role};
use crate::wire;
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

/// How many pairs of these nodes share a zone.
fn crowding(meta: &Meta, nodes: &BTreeSet<NodeId>) -> usize {
    nodes.iter().map(|node| neighbours(meta, *node, nodes).saturating_sub(1)).sum::<usize>() / 2
}

fn replaced(nodes: &BTreeSet<NodeId>, from: NodeId, to: NodeId) -> BTreeSet<NodeId> {
    nodes.iter().map(|node| if *node == from { to } else { *node }).collect()
}

/// The nodes to which a shard is moving.
fn incoming(placement: &Placement) -> impl Iterator<Item = NodeId> {
    placement.copies.iter().filter(|copy| copy.since > placement.reached).map(|copy| copy.node)
}

/// The value that has the epoch up to which a shard stays where an operator has put it, whatever the zones.
fn pin(shard: ShardId) -> String {
    format!("pinned/{}", shard.0)
}

fn is_pinned(meta: &Meta, shard: ShardId, placement: &Placement) -> bool {
    let until = meta.values.get(&pin(shard)).and_then(|of| wire::decode("a pin", &of.bytes).ok());
    until >= Some(placement.epoch)
}

/// The commands for an operator's move. Moving a copy that is still on its way cancels that move, or gives it another target.
pub(crate) fn manual_move(
    meta: &Meta,
    shard: ShardId,
    (from, to): (NodeId, NodeId),
    is_from_alive: bool,
) -> Result<Vec<Command>, Refused> {
    let placement = meta.shards.get(&shard).ok_or(Refused::NoShard(shard))?;
    let (old, epoch) = (placement.nodes(), placement.epoch);
    let nodes = replaced(&old, from, to);
    // A move off a node that is down says nothing about where the operator wants the shard.
    let is_worse = is_from_alive && crowding(meta, &nodes) > crowding(meta, &old);
    let stays_pinned = is_pinned(meta, shard, placement) && crowding(meta, &nodes) > 0;
    let pinning = (is_worse || stays_pinned).then(|| Command::Put {
        name: pin(shard),
        expected: meta.values.get(&pin(shard)).map(|value| value.revision),
        value: Some(wire::encode(&epoch.saturating_add(1), Vec::new()).into()),
    });
    let command = match incoming(placement).any(|node| node == from) && !old.contains(&to) {
        true => Command::Place { shard, epoch, nodes },
        false => Command::Move { shard, from, to },
    };
    if pinning.is_some() {
        meta.clone().apply(command.clone())?;
    }
    Ok(pinning.into_iter().chain([command]).collect())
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
    let all = || meta.shards.iter().map(|(shard, placement)| (*shard, placement));
    let needed = all().find_map(|of| Some((of, nodes_of(meta, of.1, &loads, &has_room)?)));
    let ((shard, placement), nodes) =
        needed.or_else(|| all().find_map(|of| Some((of, spread(meta, of, &loads, &has_room)?))))?;
    Some(Command::Place { shard, epoch: placement.epoch, nodes })
}

/// A shard's nodes after a move to a zone that has fewer of its copies. That can wait until all of them are well.
fn spread(
    meta: &Meta,
    (shard, placement): (ShardId, &Placement),
    loads: &BTreeMap<NodeId, (usize, usize)>,
    has_room: impl Fn(NodeId) -> bool,
) -> Option<BTreeSet<NodeId>> {
    let old = placement.nodes();
    let is_free = placement.reached == placement.epoch
        && old.len() >= COPIES
        && old.iter().all(|node| has_room(*node));
    if !is_free || crowding(meta, &old) == 0 || is_pinned(meta, shard, placement) {
        return None;
    }
    let load = |node| loads.get(&node).copied().unwrap_or_default();
    let from = *old.iter().max_by_key(|node| (neighbours(meta, **node, &old), load(**node).0))?;
    let after = |to| crowding(meta, &replaced(&old, from, to));
    // A node without a zone may only be waiting for its restart with one.
    let zoned =
        meta.nodes.iter().filter(|(_, of)| of.role == Role::Active && !of.about.zone.is_empty());
    let free = zoned.map(|(node, _)| *node).filter(|node| !old.contains(node) && has_room(*node));
    let to = free.min_by_key(|node| (after(*node), load(*node).0))?;
    (after(to) < crowding(meta, &old) && load(to).1 < INCOMING_MAX)
        .then(|| replaced(&old, from, to))
}

fn nodes_of(
    meta: &Meta,
    placement: &Placement,
    loads: &BTreeMap<NodeId, (usize, usize)>,
    has_room: impl Fn(NodeId) -> bool,
) -> Option<BTreeSet<NodeId>> {
    let old = placement.nodes();
    let with = |role| old.iter().copied().filter(move |node| meta.role(*node) == Some(role));
    // A move ends before the next begins, unless it would wait for a node that leaves, or goes to one that drains.
    let is_free = placement.reached == placement.epoch
        || with(Role::Leaving).next().is_some()
        || incoming(placement).any(|node| meta.role(node) == Some(Role::Draining));
    let has_copy = |node| placement.former.iter().any(|copy| copy.node == node);
    let wanted = meta.nodes.values().filter(|node| node.stays()).count().min(COPIES);
    let mut nodes: BTreeSet<_> = with(Role::Active).collect();
    let load = |node| loads.get(&node).copied().unwrap_or_default();
    while is_free && nodes.len() < wanted {
        let active =
            meta.nodes.keys().copied().filter(|node| meta.role(*node) == Some(Role::Active));
        let free = active.filter(|node| !nodes.contains(node) && has_room(*node));
        let best = free
            .min_by_key(|node| (neighbours(meta, *node, &nodes), !has_copy(*node), load(*node).0));
        // A busy node is waited for. Another one would stay the worse choice for good.
        let next = best.filter(|node| load(*node).1 < INCOMING_MAX);
        let kept = with(Role::Draining).chain(with(Role::Leaving)).find(|of| !nodes.contains(of));
        // A new copy that cannot catch up is no better than the one that it was to replace, even if that is down.
        let is_stuck =
            kept.is_some_and(|of| !has_room(of) && incoming(placement).any(|new| new == of));
        let mut former = placement.former.iter().map(|copy| copy.node).filter(|_| is_stuck);
        let back = former.find(|of| meta.role(*of) == Some(Role::Active) && !nodes.contains(of));
        let Some(next) = next.or(back).or(kept) else { break };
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
    let choose = |count, keeps_up: &dyn Fn(CopyId) -> bool| {
        let mut voters = BTreeSet::new();
        for _ in 0..count {
            let best =
                staying.iter().copied().filter(|node| !voters.contains(node)).min_by_key(|node| {
                    let copy = CopyId::of_meta(*node);
                    let (is_new, lags) = (!present.voters.contains(&copy), !keeps_up(copy));
                    (
                        is_new && lags,
                        neighbours(meta, *node, &voters),
                        is_new,
                        *node != leader,
                        lags,
                    )
                });
            voters.extend(best);
        }
        voters
    };
    let survives_a_zone = |count| {
        let voters = choose(count, &|_| true);
        voters.iter().all(|node| 2 * neighbours(meta, *node, &voters) < count)
    };
    // In the zones a, a, a, b and c, three voters survive the loss of any zone, and five do not.
    let is_three_safer = wanted == 5 && !survives_a_zone(5) && survives_a_zone(3);
    let voters = choose(if is_three_safer { 3 } else { wanted }, &keeps_up);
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
