//! The names of nodes, shards, copies and entries.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A node, for its whole life. No number is given twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeId(pub u32);

/// A shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId(pub u32);

/// Random bytes that tell a node, or a cluster, from all others.
pub type Key = [u8; 16];

/// A Raft group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum GroupId {
    /// The one that holds what the cluster agrees on.
    Meta,
    /// That of a shard.
    Shard(ShardId),
}

/// A member of a group. A deleted copy has forgotten its votes, so a later one on the same node must be another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    /// Where it is.
    pub node: NodeId,
    /// The [epoch](crate::meta::Placement::epoch) in which it was placed there; 0 in the meta group.
    pub since: u32,
}

impl CopyId {
    /// A node's copy of the meta group.
    #[must_use]
    pub(crate) const fn of_meta(node: NodeId) -> Self {
        Self { node, since: 0 }
    }
}

/// An entry of a group's log. Two entries with one position are the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Its number.
    pub index: u64,
    /// The term of the leader that made it.
    pub term: u64,
}

/// The log of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    /// Its group.
    pub group: GroupId,
    /// The copy.
    pub copy: CopyId,
}

impl LogId {
    /// The log of a shard's copy on `node` that has this name, if it is one.
    #[must_use]
    pub fn of_shard(name: &str, node: NodeId) -> Option<Self> {
        let (shard, since) = name.strip_prefix("cluster/shard/")?.split_once('-')?;
        let group = GroupId::Shard(ShardId(shard.parse().ok()?));
        let log = Self { group, copy: CopyId { node, since: since.parse().ok()? } };
        (log.to_string() == name).then_some(log)
    }

    /// The same for any engine log of that copy: a later part of its log too, or the note of where that ends.
    #[must_use]
    pub fn owning(name: &str, node: NodeId) -> Option<Self> {
        let name = name.split('_').next()?.replacen("cluster/ends/", "cluster/shard/", 1);
        Self::of_shard(&name, node)
    }

    /// The engine log that has its records from `base` on.
    pub(crate) fn part(self, base: u64) -> String {
        if base == 0 { self.to_string() } else { format!("{self}_{base}") }
    }

    /// The engine log that notes where it ends.
    pub(crate) fn ends(self) -> String {
        let name = self.to_string();
        format!("cluster/ends/{}", name.rsplit('/').next().unwrap_or_default())
    }
}

/// Its name in the engine.
impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            GroupId::Meta => f.write_str("cluster/meta"),
            GroupId::Shard(shard) => write!(f, "cluster/shard/{}-{}", shard.0, self.copy.since),
        }
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {}", self.0)
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {}", self.0)
    }
}
