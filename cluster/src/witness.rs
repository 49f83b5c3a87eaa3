//! Witnesses: voters that have taken a snapshot without all its data, because their disks are full. Pure.
//!
//! `docs/internals/cluster.md` explains why nothing confirmed is lost that way.

use crate::id::{CopyId, GroupId, Position};
use crate::meta::{Command, Meta};
use crate::wire;
use std::collections::BTreeMap;

/// What a copy that has no room would lack after a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortfall {
    /// Nothing, if it keeps the entries whose data it cannot write.
    Unwritten,
    /// Data that it never had.
    Missing,
    /// Also data that it has confirmed.
    Confirmed,
}

/// How a copy takes a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taking {
    FreesEntries,
    KeepsEntries,
}

/// A group's witnesses, as the meta group knows them. Each has the last snapshot that it may have taken without data.
#[derive(Debug, Default)]
pub(crate) struct Witnesses(pub(crate) BTreeMap<CopyId, Position>);

fn name(group: GroupId) -> Option<String> {
    let GroupId::Shard(shard) = group else { return None };
    Some(format!("witnesses/{}", shard.0))
}

impl Witnesses {
    pub(crate) fn of(meta: &Meta, group: GroupId) -> Self {
        let read = || {
            let GroupId::Shard(shard) = group else { return None };
            let (value, placement) = (meta.values.get(&name(group)?)?, meta.shards.get(&shard)?);
            let mut all = Self(wire::decode("a list of witnesses", &value.bytes).ok()?);
            all.0.retain(|copy, _| !placement.has_retired(*copy));
            Some(all)
        };
        read().unwrap_or_default()
    }

    /// The command that enters a copy, or removes it. It fails if the list has changed meanwhile.
    pub(crate) fn change(
        meta: &Meta,
        group: GroupId,
        copy: CopyId,
        at: Option<Position>,
    ) -> Option<Command> {
        let (Self(mut all), name) = (Self::of(meta, group), name(group)?);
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
        self.0.contains_key(&copy)
    }

    /// How a copy that lacks data may take a snapshot, once it is listed with that. A majority has committed the snapshot without it,
    /// and has all the data unless one of them is a witness too.
    pub(crate) fn allow(&self, copy: CopyId, shortfall: Shortfall) -> Option<Taking> {
        match self.0.keys().all(|witness| *witness == copy) {
            true => Some(Taking::FreesEntries),
            false => (shortfall < Shortfall::Confirmed).then_some(Taking::KeepsEntries),
        }
    }
}
