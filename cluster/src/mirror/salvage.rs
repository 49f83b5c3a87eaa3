//! Reads what stopped nodes have of their groups, without a majority. No group runs, and no entry is written.

mod records;

use super::files::Local;
use super::logs::{List, Logs};
use super::op::{self, Op};
use super::{Layout, Lead, Mirror, Mirrors};
use crate::disk::read_last;
use crate::id::{CopyId, GroupId, LogId, NodeId, Position, ShardId};
use crate::identity::Identity;
use crate::meta::{Command, Journal, Meta};
use crate::store::Ends;
use crate::store::salvage::{Merged, Remains, merge};
use crate::wire;
use bytes::Bytes;
use plimsoll::{LogName, NewRecord, Node};
use records::{Sources, readable};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// A node with its engine logs.
type Opened<'a> = (&'a Node, BTreeMap<String, Vec<Local>>);

/// The newest copy of a shard, with what it lacks from the others. Its lead only reads.
#[derive(Debug)]
pub struct SalvagedCopy {
    /// Which of the nodes has it.
    pub node: usize,
    /// Its last entry, committed or not.
    pub last: Position,
    /// Its logs.
    pub lead: Lead,
    /// Some entries are in no copy.
    #[doc(hidden)]
    pub lacks_entries: bool,
    /// The logs with records that are in no copy. An empty record stands for each.
    #[doc(hidden)]
    pub incomplete: BTreeSet<String>,
    mirror: Arc<Mirror>,
}

impl SalvagedCopy {
    /// Appends records to a log in memory. With `anew` they replace it.
    #[doc(hidden)]
    pub fn put(&self, name: &str, anew: bool, payloads: &[Vec<u8>]) -> Result<(), String> {
        self.append(name, anew, payloads.iter().map(|payload| (0, NewRecord::new(payload))))
    }

    fn append<'a>(
        &self,
        name: &str,
        anew: bool,
        records: impl ExactSizeIterator<Item = (u64, NewRecord<'a>)>,
    ) -> Result<(), String> {
        let (log, mut entry) = (LogName::new(name).map_err(|why| why.to_string())?, Vec::new());
        let state = &mut *self.mirror.state();
        let logs = state.logs.get_or_insert_default();
        if anew {
            logs.all.remove(name);
            state.locals.remove(name);
        }
        self.lead.staged().ends.remove(&log);
        op::put_append(&mut entry, &log, logs.all.get(name).map_or(0, |held| held.end), records);
        logs.apply(self.last.index, entry.into(), |_| ()).map(drop)
    }
}

/// What is left of a cluster.
#[derive(Debug)]
pub struct Salvaged {
    /// That of the meta group.
    pub journal: Journal,
    /// Some entries of the meta group are in no copy.
    #[doc(hidden)]
    pub lacks_entries: bool,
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

/// What the nodes have of a group's log.
fn entries(nodes: &[Opened<'_>], group: GroupId) -> Merged {
    let meta = LogId { group: GroupId::Meta, copy: CopyId { node: NodeId(0), since: 0 } };
    let remains = |(node, logs): &Opened<'_>| {
        let copies = logs.keys().filter_map(|name| LogId::owning(name, NodeId(0))).chain([meta]);
        let mut remains = Remains::default();
        if let Some(log) = copies.filter(|log| log.group == group).max() {
            let parts = logs.get(&log.to_string()).map_or(&[][..], Vec::as_slice);
            for record in parts.iter().flat_map(|part| readable(part, 0)) {
                remains.push(record.offset.0, &record.headers, &record.payload);
            }
            let noted = read_last::<Ends>(*node, &log.ends()).ok().flatten().unwrap_or_default();
            let is_longer = |of: &Local| of.end > remains.end || of.log.stopped().is_some();
            remains.is_cut = noted.end > remains.end || parts.last().is_some_and(is_longer);
        }
        remains
    };
    merge(&Vec::from_iter(nodes.iter().map(remains)))
}

fn journal(merged: &Merged) -> Result<Journal, wire::Unreadable> {
    let meta = merged.snapshot.as_ref().map(|of| wire::decode::<Meta>("the cluster's state", of));
    let mut meta = meta.transpose()?.unwrap_or_default();
    for data in merged.after.iter().filter(|data| !data.is_empty()) {
        let (_, _, command): (NodeId, u64, Command) = wire::decode("a command", data)?;
        // Else one lost entry would void all later ones. Empty records stand for its own.
        if let Command::Append { at, .. } = command {
            let lost = meta.journal.end()..at;
            meta.journal.records.extend(lost.map(|_| Bytes::new()));
        }
        let _ = meta.apply(command);
    }
    Ok(meta.journal)
}

/// The range of each log after all entries. Their records go to `sources`.
fn ranges(
    merged: &Merged,
    sources: &mut BTreeMap<String, Sources>,
) -> Result<BTreeMap<String, Range<u64>>, String> {
    let list = merged.snapshot.as_deref().map(List::decode).transpose()?.unwrap_or_default();
    let mut ranges = BTreeMap::from_iter(list.logs);
    for (nth, mut entry) in merged.before.iter().chain(&merged.after).cloned().enumerate() {
        while let Some(start) = entry.iter().position(|kind| *kind != op::NOTHING) {
            entry = entry.slice(start..);
            let (name, op) =
                op::take_op(&mut entry).ok_or("an entry was written by a newer version")?;
            let name = String::from_utf8_lossy(&name).into_owned();
            let (floor, end) = match op {
                Op::Append { first, records } => {
                    let end = first + records.len() as u64;
                    sources.entry(name.clone()).or_default().entries.extend((first..).zip(records));
                    (0, end)
                }
                Op::Truncate { before } => (before, before),
                Op::Delete => {
                    sources.remove(&name);
                    ranges.remove(&name);
                    continue;
                }
            };
            if nth >= merged.before.len() {
                let range = ranges.entry(name).or_default();
                *range = range.start.max(floor)..range.end.max(end);
            }
        }
    }
    Ok(ranges)
}

/// None if no node has anything of it.
fn shard(
    nodes: &[Opened<'_>],
    layout: Layout,
    mirror: Arc<Mirror>,
) -> Result<Option<SalvagedCopy>, String> {
    let (merged, mut sources) =
        (entries(nodes, GroupId::Shard(mirror.shard)), BTreeMap::<_, Sources>::new());
    let mut newest = merged.newest;
    for (nth, (_, logs)) in nodes.iter().enumerate() {
        for (name, parts) in logs.iter().filter(|of| (layout.shard_of)(of.0) == Some(mirror.shard))
        {
            sources.entry(name.clone()).or_default().files.extend(parts.iter().cloned());
            newest.get_or_insert((nth, Position::default()));
        }
    }
    let Some((node, last)) = newest else { return Ok(None) };
    let mut ranges = ranges(&merged, &mut sources)?;
    // Engine logs hold only committed records, so they show some of what the lost entries did.
    for (name, of) in sources.iter().filter(|_| !merged.is_whole) {
        let Some(found) = of.extent() else { continue };
        let range = ranges.entry(name.clone()).or_default();
        let floor = if merged.snapshot.is_some() { 0 } else { found.start };
        *range = range.start.max(floor)..range.end.max(found.end);
    }
    let (mut list, mut tails, mut incomplete) = (List::default(), Vec::new(), BTreeSet::new());
    for (name, range) in ranges {
        let of = sources.remove(&name).unwrap_or_default();
        let (local, lost) = of.join(&name, &range, nodes[node].0)?;
        let written = local.as_ref().map_or(range.start, |local| local.end);
        mirror.state().locals.extend(local.map(|local| (name.as_str().into(), local)));
        incomplete.extend((lost > 0).then(|| name.clone()));
        list.logs.push((name.clone(), range.start..written));
        tails.push((
            name,
            Vec::from_iter(of.entries.range(written..range.end).map(|of| of.1.clone())),
        ));
    }
    mirror.state().logs = Some(Logs::new(list));
    let (lead, lacks_entries) = (Lead::new(&mirror, last.term), !merged.is_whole);
    lead.staged().is_read_only = true;
    let copy = SalvagedCopy { node, last, lead, lacks_entries, incomplete, mirror };
    for (name, tail) in tails {
        copy.append(&name, false, tail.iter().map(|record| (record.millis, record.content())))?;
    }
    Ok(Some(copy))
}

/// Takes each entry and each record from any node that has it. It writes to the nodes, so they should be copies. What follows damage
/// within a file is found only after [`plimsoll::repair`]. Blocks.
///
/// # Errors
/// A sentence: the nodes are of different clusters or of none, or one cannot be written.
pub fn salvage(nodes: &[Node], layout: Layout) -> Result<Salvaged, String> {
    let clusters = Vec::from_iter(
        nodes.iter().filter_map(|node| Some(Identity::seat_of(node).ok()??.cluster)),
    );
    if clusters.windows(2).any(|pair| pair[0] != pair[1]) {
        return Err("the directories belong to different clusters".to_owned());
    }
    let opened = nodes.iter().map(|node| Ok((node, records::open_all(node)?)));
    let mut opened = opened.collect::<Result<Vec<_>, String>>()?;
    // A single broker has logs of the same names, with other records.
    for (_, logs) in &mut opened {
        if !logs.keys().any(|name| name.starts_with("cluster/")) {
            logs.clear();
        }
    }
    let Some((first, _)) = opened.iter().find(|(_, logs)| !logs.is_empty()) else {
        return Err(
            "none of the directories belongs to a cluster node; to use a single broker's directory, just start the broker on it"
                .to_owned(),
        );
    };
    let meta = entries(&opened, GroupId::Meta);
    let journal = journal(&meta).map_err(|why| format!("the list of queues is lost: {}", why.0))?;
    let mut shards = Vec::new();
    for mirror in &*Mirrors::open(first, Layout { shard_of: |_| None, ..layout })?.0 {
        let copy = shard(&opened, layout, mirror.clone())?;
        shards.push(copy.ok_or_else(|| "no directory has a copy".to_owned()));
    }
    Ok(Salvaged { journal, lacks_entries: !meta.is_whole, shards })
}
