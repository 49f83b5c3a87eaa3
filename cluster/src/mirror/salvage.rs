//! Reads what stopped nodes have of their groups, without a majority. No group runs, and no entry is written.

use super::{Layout, Lead, Mirrors};
use crate::disk::{Disk, Job, Outcome, Unopened, Work};
use crate::group::{Machine, Replay};
use crate::id::{CopyId, GroupId, LogId, NodeId, Position, ShardId};
use crate::identity::Identity;
use crate::member::Agreed;
use crate::meta::Journal;
use crate::store::Store;
use crate::witness::Witnesses;
use plimsoll::Node;

/// The newest copy of a shard. Its lead only reads.
#[derive(Debug)]
pub struct SalvagedCopy {
    /// Which of the nodes has it.
    pub node: usize,
    /// Its last entry, committed or not.
    pub last: Position,
    /// Its logs.
    pub lead: Lead,
    _mirrors: Mirrors,
}

/// What is left of a cluster.
#[derive(Debug)]
pub struct Salvaged {
    /// That of the meta group.
    pub journal: Journal,
    shards: Vec<Result<SalvagedCopy, String>>,
}

impl Salvaged {
    /// A shard's copy.
    ///
    /// # Errors
    /// A sentence: no node has one that can be read.
    pub fn shard(&self, shard: ShardId) -> Result<&SalvagedCopy, String> {
        let copy = self.shards.get(shard.0 as usize).ok_or("there is no such shard")?;
        copy.as_ref().map_err(Clone::clone)
    }
}

fn open(disk: &Node, log: LogId) -> Result<(Position, Store), String> {
    let store = match (Job { log, work: Work::Open(None) }).run(disk).outcome {
        Outcome::Opened(Ok(store)) if store.snapshot().is_some() => *store,
        Outcome::Opened(Err(Unopened::Disk(why))) => return Err(format!("{log}: {why}")),
        Outcome::Opened(Err(Unopened::Lost(_, why))) => return Err(format!("{log}: {why}")),
        _ => return Err(format!("{log} is empty")),
    };
    let index = store.last_index();
    Ok((Position { index, term: store.term(index).unwrap_or(0) }, store))
}

/// Applies all entries. A leader may have confirmed those that this copy does not know to be committed.
fn replay(
    disk: &Node,
    log: LogId,
    mut store: Store,
    machine: &mut dyn Machine,
) -> Result<(), String> {
    store.set_commit(store.last_index());
    let mut replay = Replay::new(store, machine)?;
    while let Some(work) = replay.work() {
        let Outcome::Read { records, .. } = (Job { log, work }).run(disk).outcome else { break };
        replay.take(records, machine)?;
    }
    Ok(())
}

/// Gives `take` the copies of a group, the newest first, until one can be read. A witness comes after those that have its data.
fn newest<T>(
    nodes: &[Node],
    group: GroupId,
    witnesses: &Witnesses,
    mut take: impl FnMut(usize, LogId, Position, Store) -> Result<T, String>,
) -> Result<T, String> {
    let (mut copies, mut why) = (Vec::new(), "no directory has a copy".to_owned());
    let meta = LogId { group: GroupId::Meta, copy: CopyId { node: NodeId(0), since: 0 } };
    for (at, node) in nodes.iter().enumerate() {
        let names = node.list().map_err(|why| why.to_string())?;
        let log_of = |name: &String| match name.split('_').next()? {
            name if name == meta.to_string() => Some(meta),
            name => LogId::of_shard(name, NodeId(0)),
        };
        // Only the last copy on a node has its mirrored logs.
        let log = names.iter().filter_map(log_of).filter(|log| log.group == group).max();
        match log.map(|log| (log, open(node, log))) {
            Some((log, Ok((last, store)))) => copies.push((at, log, last, store)),
            Some((_, Err(error))) => why = error,
            None => {}
        }
    }
    copies.sort_by_cached_key(|(at, log, last, _)| {
        let seat = Identity::seat_of(&nodes[*at]).ok().flatten();
        let listed =
            seat.and_then(|seat| witnesses.all.get(&CopyId { node: seat.node, ..log.copy }));
        let end = listed.filter(|at| at.index <= last.index).unwrap_or(last);
        std::cmp::Reverse((end.term, end.index, listed.is_none()))
    });
    for (at, log, last, store) in copies {
        match take(at, log, last, store) {
            Ok(taken) => return Ok(taken),
            Err(error) => why = error,
        }
    }
    Err(why)
}

/// Takes each group from the node that has most of it. Opening a log may write to it, so the nodes should be copies. Blocks.
///
/// # Errors
/// A sentence: the nodes are of different clusters, or none has the meta group.
pub fn salvage(nodes: &[Node], layout: Layout) -> Result<Salvaged, String> {
    let clusters = Vec::from_iter(
        nodes.iter().filter_map(|node| Some(Identity::seat_of(node).ok()??.cluster)),
    );
    if clusters.is_empty() {
        return Err(
            "no directory is that of a cluster's node; a single broker needs only to be started"
                .to_owned(),
        );
    } else if clusters.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err("the directories belong to different clusters".to_owned());
    }
    let meta = newest(nodes, GroupId::Meta, &Witnesses::default(), |at, log, _, store| {
        let mut agreed = Agreed::new(NodeId(0));
        replay(&nodes[at], log, store, &mut agreed).map(|()| agreed.meta)
    });
    let meta = meta.map_err(|why| format!("the list of queues is lost: {why}"))?;
    let mirrors = Vec::from_iter(nodes.iter().map(|node| Mirrors::open(node, layout)));
    let shard = |shard| {
        newest(
            nodes,
            GroupId::Shard(shard),
            &Witnesses::of(&meta, shard).map_err(|why| why.to_string())?,
            |node, log, last, store| {
                let mirrors = mirrors[node].clone()?;
                let mut replica = mirrors.machine(shard, log.copy);
                replay(&nodes[node], log, store, &mut replica)?;
                replica.set_lead(Some(last.term));
                let lead = mirrors.present_lead(shard).ok_or("it has no logs")?;
                lead.staged().is_read_only = true;
                Ok(SalvagedCopy { node, last, lead, _mirrors: mirrors })
            },
        )
    };
    let shards = (0..layout.shards).map(ShardId).map(shard).collect();
    Ok(Salvaged { journal: meta.journal, shards })
}
