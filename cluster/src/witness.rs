//! Witnesses: voters that have taken a snapshot without all its data, because their disks are full. Pure.
//!
//! `docs/internals/cluster.md` explains why nothing confirmed is lost that way.

use crate::id::{CopyId, Position, ShardId};
use crate::meta::{Command, Meta};
use crate::wire;
use std::collections::BTreeMap;

/// What a copy that has no room would lack after a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// Nothing, if it keeps the entries whose data it cannot write.
    Unwritten,
    /// Data of entries that it has not applied.
    Missing,
}

/// How a copy takes a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taking {
    FreesEntries,
    KeepsEntries,
}

/// A group's witnesses, as the meta group knows them.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    /// Each with the last snapshot that it may have taken without data.
    pub(crate) all: BTreeMap<CopyId, Position>,
    /// All copies run a version that follows these rules. A new format would show that too, and prevent a rollback.
    pub(crate) are_supported: bool,
    /// The list cannot be read, so any copy may lack data.
    pub(crate) are_unknown: bool,
}

fn name(shard: ShardId) -> String {
    format!("witnesses/{}", shard.0)
}

impl Witnesses {
    pub(crate) fn of(meta: &Meta, shard: ShardId) -> Result<Self, wire::Unreadable> {
        let Some(placement) = meta.shards.get(&shard) else { return Ok(Self::default()) };
        let value = meta.values.get(&name(shard));
        let mut all: BTreeMap<_, _> = value
            .map(|value| wire::decode("a list of witnesses", &value.bytes))
            .transpose()?
            .unwrap_or_default();
        all.retain(|copy, _| !placement.has_retired(*copy));
        let mut nodes = placement.holders().filter_map(|copy| meta.nodes.get(&copy.node));
        let are_supported = nodes.all(|node| !node.about.version.starts_with("0.2."));
        Ok(Self { all, are_supported, are_unknown: false })
    }

    /// The command that enters a copy, or removes it. It fails if the list has changed meanwhile.
    pub(crate) fn change(
        meta: &Meta,
        shard: ShardId,
        copy: CopyId,
        at: Option<Position>,
    ) -> Option<Command> {
        let (mut all, name) = (Self::of(meta, shard).ok()?.all, name(shard));
        let old = match at {
            Some(at) => all.insert(copy, at),
            None => all.remove(&copy),
        };
        (old != at).then(|| Command::Put {
            expected: meta.values.get(&name).map(|value| value.revision),
            value: (!all.is_empty()).then(|| wire::encode(&all, Vec::new()).into()),
            name,
        })
    }

    pub(crate) fn contains(&self, copy: CopyId) -> bool {
        self.all.contains_key(&copy)
    }

    /// How a copy that lacks data may take a snapshot, once it is listed with that. A majority has committed the snapshot without it,
    /// and has all the data unless one of them is a witness too. Such a one lacks only data up to its own snapshot, so this copy first
    /// applies those entries, and keeps them.
    pub(crate) fn allow(&self, copy: CopyId, applied: u64) -> Option<Taking> {
        let others = self.all.iter().filter(|(witness, _)| **witness != copy);
        match others.map(|(_, at)| at.index).max() {
            None => Some(Taking::FreesEntries),
            Some(index) => (index <= applied).then_some(Taking::KeepsEntries),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_witness_keeps_what_the_first_may_lack() {
        let [first, second] = [1, 2].map(|node| CopyId::of_meta(crate::id::NodeId(node)));
        let all = [(first, Position { index: 9, term: 1 })].into();
        let listed = Witnesses { all, ..Witnesses::default() };
        assert_eq!(listed.allow(first, 3), Some(Taking::FreesEntries));
        assert_eq!(listed.allow(second, 8), None);
        assert_eq!(listed.allow(second, 9), Some(Taking::KeepsEntries));
    }

    #[test]
    fn an_unreadable_list_is_not_replaced() {
        let mut meta = crate::meta::tests::cluster(&["", "", ""], &[1, 2, 3]);
        let (&shard, placement) = meta.shards.first_key_value().unwrap();
        let (copy, at) = (placement.holders().next().unwrap(), Position { index: 9, term: 1 });
        assert!(Witnesses::change(&meta, shard, copy, Some(at)).is_some());
        meta.apply(Command::Put { name: name(shard), expected: None, value: Some("?".into()) })
            .unwrap();
        assert!(Witnesses::change(&meta, shard, copy, Some(at)).is_none());
    }
}
