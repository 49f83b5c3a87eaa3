//! What the cluster agrees on: its nodes, where each shard's copies should be, and named values. A pure function from state and
//! command to state. Who leads a shard, and its entries, never come here.

use crate::id::{CopyId, Key, NodeId, ShardId};
use crate::members::Members;
use crate::planted::{self, Fault};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most nodes of a cluster. Each sends heartbeats to all others.
pub(crate) const NODES_MAX: usize = 64;
/// The most shards of a cluster.
pub(crate) const SHARDS_MAX: usize = 1_024;
/// The most bytes of an address, a zone, or the name of a value.
pub(crate) const TEXT_MAX: usize = 512;
/// The most bytes of one value.
pub(crate) const VALUE_MAX: usize = 1 << 20;
/// The most bytes of records that are appended at once. They must fit an entry.
pub const RECORDS_MAX: usize = 15 << 20;
/// The most bytes of all values with their names, and of the journal. They must fit a snapshot.
pub(crate) const VALUES_MAX: usize = 48 << 20;

/// The newest format of frames, entries and records that this version reads. A version that adds a kind raises it, and writes that kind
/// only when [`Meta::format`] has reached it.
pub const FORMAT: u32 = 4;

/// What a node says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Where other nodes reach it.
    pub address: String,
    /// Nodes that may fail together have the same one. It may be empty.
    pub zone: String,
    /// The version of its program, for operators.
    pub version: String,
    /// Its [`FORMAT`].
    pub format: u32,
}

impl About {
    /// A node of this version.
    #[must_use]
    pub fn new(address: String, zone: String) -> Self {
        Self { address, zone, version: env!("CARGO_PKG_VERSION").to_owned(), format: FORMAT }
    }
}

/// What a node is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It holds copies, and leads shards.
    Active,
    /// Its copies move to active nodes, as far as there are any. It leads only what nobody else can.
    Draining,
    /// It gives up its copies, even if that leaves fewer.
    Leaving,
    /// It has no part any more, and cannot come back.
    Left,
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// By this it is known when it asks to join again.
    pub key: Key,
    /// What it says of itself.
    pub about: About,
    /// What it is there for.
    pub role: Role,
}

impl Node {
    pub(crate) const fn stays(&self) -> bool {
        matches!(self.role, Role::Active | Role::Draining)
    }
}

/// Where a shard's copies should be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// It rises with each change of `copies`, from 1.
    pub epoch: u32,
    /// The last epoch that the shard has reached; 0 before its first.
    pub reached: u32,
    /// The copies that it should have.
    pub copies: BTreeSet<CopyId>,
    /// Those of earlier epochs that it may still have. They stay until it has reached this one.
    pub former: BTreeSet<CopyId>,
}

impl Placement {
    /// All copies that may be members.
    pub fn holders(&self) -> impl Iterator<Item = CopyId> {
        self.copies.union(&self.former).copied()
    }

    pub(crate) fn nodes(&self) -> BTreeSet<NodeId> {
        self.copies.iter().map(|copy| copy.node).collect()
    }

    pub(crate) fn target(&self) -> Members {
        Members { epoch: self.epoch, voters: self.copies.clone(), ..Members::default() }
    }

    /// Whether a copy may be deleted. One of a later epoch may not: then this placement is old.
    pub(crate) fn has_retired(&self, copy: CopyId) -> bool {
        let is_former = self.former.contains(&copy) && !planted::is(Fault::CopyDeletedDuringMove);
        copy.since <= self.epoch && !self.copies.contains(&copy) && !is_former
    }
}

/// A declaration, a setting, or whatever else all nodes must know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    /// The revision of the cluster at which it was put.
    pub revision: u64,
    /// Its content.
    pub bytes: Bytes,
}

/// Numbered records that all nodes read in the same order. The broker keeps its catalogue there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Journal {
    /// The number of the first record.
    pub first: u64,
    /// The records.
    pub records: Vec<Bytes>,
}

impl Journal {
    /// The number of the next record.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.first + self.records.len() as u64
    }
}

/// What records count as.
pub(crate) fn size_of_records(records: &[Bytes]) -> usize {
    records.iter().map(|record| 8 + record.len()).sum()
}

/// A change of what the cluster agrees on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant explains its fields")]
pub enum Command {
    /// Adds a node, or changes what is known about the one with this key.
    Join(Key, About),
    /// Drains a node, makes it active again, or lets it leave. The meta group's leader ends that with [`Role::Left`].
    SetRole(NodeId, Role),
    /// Begins a shard on a node. Its other copies follow. It can be begun again if that node leaves before the shard has run.
    AddShard(ShardId, NodeId),
    /// Moves a shard's copy between nodes.
    Move { shard: ShardId, from: NodeId, to: NodeId },
    /// Gives a shard these nodes, if its placement still has that epoch.
    Place { shard: ShardId, epoch: u32, nodes: BTreeSet<NodeId> },
    /// A shard's members are those of this epoch, and a majority knows it.
    Reached { shard: ShardId, epoch: u32 },
    /// Sets or deletes a value, if it has the `expected` revision. None expects that there is no such value.
    Put { name: String, expected: Option<u64>, value: Option<Bytes> },
    /// Adds records to the [`Journal`], if it ends `at` this number. With `replaces` they stand for all before them, which go.
    Append { at: u64, records: Vec<Bytes>, replaces: bool },
    /// Changes nothing. A node that has applied its own barrier knows all that was agreed before it asked.
    Barrier,
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs, reason = "each has its sentence")]
pub enum Refused {
    #[error("there is no {0}")]
    NoNode(NodeId),
    #[error("there is no {0}")]
    NoShard(ShardId),
    #[error("{0} is leaving, or has left; only an empty node can join")]
    Gone(NodeId),
    #[error("{0} is not active")]
    NotActive(NodeId),
    #[error("{0} is the last node")]
    LastNode(NodeId),
    #[error("{0} exists")]
    ShardExists(ShardId),
    #[error("{0} has a copy of {1}")]
    HasCopy(NodeId, ShardId),
    #[error("{0} has no copy of {1}")]
    HasNoCopy(NodeId, ShardId),
    #[error("{0} is being moved")]
    Moving(ShardId),
    #[error("the value was changed by another request")]
    OtherRevision(Option<u64>),
    #[error("{0}")]
    Invalid(String),
    #[error(
        "the cluster writes format {writes}, and this node reads up to {reads}: upgrade this node"
    )]
    TooOld { writes: u32, reads: u32 },
}

fn check(holds: bool, refusal: impl FnOnce() -> Refused) -> Result<(), Refused> {
    if holds { Ok(()) } else { Err(refusal()) }
}

fn at_most(what: &str, count: usize, max: usize) -> Result<(), Refused> {
    check(count <= max, || Refused::Invalid(format!("{count} {what}; at most {max} are allowed")))
}

impl Command {
    /// Checks what does not depend on the state, so that nothing huge is proposed.
    ///
    /// # Errors
    /// Something is too large.
    pub fn check(&self) -> Result<(), Refused> {
        match self {
            Self::Join(_, about) => {
                at_most("bytes in the address", about.address.len(), TEXT_MAX)?;
                at_most("bytes in the version", about.version.len(), TEXT_MAX)?;
                at_most("bytes in the zone", about.zone.len(), TEXT_MAX)
            }
            Self::Put { name, value, .. } => {
                at_most("bytes in the name", name.len(), TEXT_MAX)?;
                at_most("bytes in the value", value.as_ref().map_or(0, Bytes::len), VALUE_MAX)
            }
            Self::Append { records, .. } => {
                at_most("bytes of records", size_of_records(records), RECORDS_MAX)
            }
            Self::Place { nodes, .. } => at_most("nodes", nodes.len(), NODES_MAX),
            _ => Ok(()),
        }
    }
}

/// What the cluster agrees on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// How many commands have taken effect.
    pub revision: u64,
    /// The format that may be written. It rises when all nodes read a later one, and never falls.
    pub format: u32,
    /// All nodes that have ever joined.
    pub nodes: BTreeMap<NodeId, Node>,
    /// All shards.
    pub shards: BTreeMap<ShardId, Placement>,
    /// All values, by name.
    pub values: BTreeMap<String, Value>,
    /// The journal.
    pub journal: Journal,
    values_bytes: usize,
}

impl Meta {
    /// The number of the node with this key.
    #[must_use]
    pub fn find(&self, key: &Key) -> Option<NodeId> {
        self.nodes.iter().find(|(_, node)| node.key == *key).map(|(id, _)| *id)
    }

    pub(crate) fn role(&self, node: NodeId) -> Option<Role> {
        self.nodes.get(&node).map(|node| node.role)
    }

    /// A shard of which a node may have a copy.
    pub(crate) fn shard_on(&self, node: NodeId) -> Option<ShardId> {
        let is_there = |placement: &Placement| placement.holders().any(|copy| copy.node == node);
        self.shards.iter().find(|(_, placement)| is_there(placement)).map(|(shard, _)| *shard)
    }

    /// Refuses a node that could not read what may be written.
    ///
    /// # Errors
    /// It needs an upgrade.
    pub fn check_format(&self, reads: u32) -> Result<(), Refused> {
        check(self.format <= reads, || Refused::TooOld { writes: self.format, reads })
    }

    fn raise_format(&mut self) {
        let present = self.nodes.values().filter(|node| node.role != Role::Left);
        self.format = self.format.max(present.map(|node| node.about.format).min().unwrap_or(0));
    }

    /// The number that the node with this key has, or would get.
    pub(crate) fn admit(&self, key: &Key, about: &About) -> Result<NodeId, Refused> {
        self.check_format(about.format)?;
        if let Some(id) = self.find(key) {
            return check(self.role(id) != Some(Role::Left), || Refused::Gone(id)).map(|()| id);
        }
        let present = self.nodes.values().filter(|node| node.role != Role::Left);
        at_most("nodes", present.count() + 1, NODES_MAX)?;
        Ok(NodeId(self.nodes.last_key_value().map_or(1, |(last, _)| last.0.saturating_add(1))))
    }

    /// Applies a command, and gives the new revision.
    ///
    /// # Errors
    /// It does not fit. Nothing has changed.
    pub fn apply(&mut self, command: Command) -> Result<u64, Refused> {
        command.check()?;
        match command {
            Command::Join(key, about) => {
                let id = self.admit(&key, &about)?;
                let role = self.role(id).unwrap_or(Role::Active);
                self.nodes.insert(id, Node { key, about, role });
                self.raise_format();
            }
            Command::SetRole(node, role) => self.set_role(node, role)?,
            Command::AddShard(shard, node) => {
                self.check_active(node)?;
                let old = self.shards.get(&shard);
                let is_leaving = |copy: CopyId| self.role(copy.node) == Some(Role::Leaving);
                let is_free =
                    old.is_none_or(|old| old.reached == 0 && old.holders().all(is_leaving));
                check(is_free, || Refused::ShardExists(shard))?;
                at_most("shards", self.shards.len() + usize::from(old.is_none()), SHARDS_MAX)?;
                let epoch = old.map_or(1, |old| old.epoch.saturating_add(1));
                let (copies, former) = ([CopyId { node, since: epoch }].into(), BTreeSet::new());
                self.shards.insert(shard, Placement { epoch, reached: 0, copies, former });
            }
            Command::Move { shard, from, to } => {
                let placement = self.shards.get(&shard).ok_or(Refused::NoShard(shard))?;
                let (epoch, mut nodes) = (placement.epoch, placement.nodes());
                check(placement.reached == epoch, || Refused::Moving(shard))?;
                check(nodes.insert(to), || Refused::HasCopy(to, shard))?;
                check(from != to && nodes.remove(&from), || Refused::HasNoCopy(from, shard))?;
                self.place(shard, epoch, &nodes)?;
            }
            Command::Place { shard, epoch, nodes } => self.place(shard, epoch, &nodes)?,
            Command::Reached { shard, epoch } => {
                let placement = self.shards.get_mut(&shard).ok_or(Refused::NoShard(shard))?;
                check(placement.epoch == epoch, || Refused::Moving(shard))?;
                placement.reached = epoch;
                placement.former.clear();
            }
            Command::Put { name, expected, value } => self.put(name, expected, value)?,
            Command::Append { at, records, replaces } => self.append(at, records, replaces)?,
            Command::Barrier => {}
        }
        self.revision += 1;
        Ok(self.revision)
    }

    fn check_active(&self, node: NodeId) -> Result<(), Refused> {
        let role = self.role(node).ok_or(Refused::NoNode(node))?;
        check(role == Role::Active, || Refused::NotActive(node))
    }

    fn set_role(&mut self, id: NodeId, role: Role) -> Result<(), Refused> {
        let others_stay = self.nodes.iter().any(|(other, node)| *other != id && node.stays());
        let held = self.shard_on(id);
        let node = self.nodes.get_mut(&id).ok_or(Refused::NoNode(id))?;
        match (node.role, role, held) {
            (Role::Leaving, Role::Left, Some(shard)) => return Err(Refused::HasCopy(id, shard)),
            (Role::Leaving, Role::Leaving | Role::Left, _) => {}
            (Role::Leaving | Role::Left, _, _) => return Err(Refused::Gone(id)),
            (_, Role::Left, _) => return Err(Refused::Invalid(format!("{id} is not leaving"))),
            (_, Role::Leaving, _) => check(others_stay, || Refused::LastNode(id))?,
            _ => {}
        }
        node.role = role;
        self.raise_format();
        Ok(())
    }

    fn place(
        &mut self,
        shard: ShardId,
        epoch: u32,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), Refused> {
        let old = self.shards.get(&shard).ok_or(Refused::NoShard(shard))?;
        check(old.epoch == epoch && old.reached > 0, || Refused::Moving(shard))?;
        check(!nodes.is_empty(), || {
            Refused::Invalid("a shard needs at least one copy".to_owned())
        })?;
        nodes.difference(&old.nodes()).try_for_each(|node| self.check_active(*node))?;
        let since = epoch.saturating_add(1);
        // A former copy is still whole, and its node must not get a second vote.
        let copy =
            |node| old.holders().find(|of| of.node == node).unwrap_or(CopyId { node, since });
        let copies: BTreeSet<_> = nodes.iter().copied().map(copy).collect();
        let former = old.holders().filter(|copy| !copies.contains(copy)).collect();
        self.shards.insert(shard, Placement { epoch: since, reached: old.reached, copies, former });
        Ok(())
    }

    fn append(&mut self, at: u64, records: Vec<Bytes>, replaces: bool) -> Result<(), Refused> {
        let end = self.journal.end();
        check(at == end, || Refused::OtherRevision(Some(end)))?;
        let freed = if replaces { size_of_records(&self.journal.records) } else { 0 };
        let all = self.values_bytes.saturating_sub(freed) + size_of_records(&records);
        at_most("bytes of values", all, VALUES_MAX)?;
        self.values_bytes = all;
        if replaces {
            self.journal = Journal { first: end, records: Vec::new() };
        }
        self.journal.records.extend(records);
        Ok(())
    }

    fn put(
        &mut self,
        name: String,
        expected: Option<u64>,
        value: Option<Bytes>,
    ) -> Result<(), Refused> {
        let old = self.values.get(&name);
        let revision = old.map(|old| old.revision);
        check(revision == expected, || Refused::OtherRevision(revision))?;
        let size = |bytes: Option<&Bytes>| bytes.map_or(0, |bytes| 32 + name.len() + bytes.len());
        let others = self.values_bytes.saturating_sub(size(old.map(|old| &old.bytes)));
        let all = others.saturating_add(size(value.as_ref()));
        at_most("bytes of values", all, VALUES_MAX)?;
        self.values_bytes = all;
        match value {
            Some(bytes) => self.values.insert(name, Value { revision: self.revision + 1, bytes }),
            None => self.values.remove(&name),
        };
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
