//! The settings as values of the meta group. Pure.
//!
//! A change writes only the main value, so it takes effect whole or not at all. From format 3 on, tenants then move from there into
//! partitions, so that the next change need not write them again. Until a move is complete, the main value hides what it has written.

use super::value::Settings;
use crate::api::Fault;
use crate::broker::settings::rates::{put_tenants, take_tenants};
use plimsoll_cluster::meta::{self, Command, Meta, Role};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use siphasher::sip::SipHasher13;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const MAIN: &str = "settings";
const PREFIX: &str = "settings/";
/// With more tenants than this in the main value, they move.
const RECENT_MAX: usize = 32;
/// Of all partitions. Removed tenants take room too, and the catalogue needs the rest.
const BYTES_MAX: usize = 4 << 20;
/// Says that a tenant has no live change, whatever its partition has.
const TOMBSTONE: Value = Value::Bool(false);

/// The main value's revision, and the nodes that have not left.
pub(super) type Version = (Option<u64>, BTreeSet<u32>);

pub(super) fn version(meta: &Meta) -> Version {
    let members = meta.nodes.iter().filter(|(_, node)| node.role != Role::Left);
    (meta.values.get(MAIN).map(|of| of.revision), members.map(|(id, _)| id.0).collect())
}

/// The values at one moment. They are parsed later, as the meta group stands still while they are taken.
pub(super) struct Unparsed {
    version: Version,
    main: bytes::Bytes,
    partitions: Vec<(u8, meta::Value)>,
}

impl Unparsed {
    pub(super) fn of(meta: &Meta) -> Self {
        let partitions = meta.values.range(PREFIX.to_owned()..).map_while(|(name, value)| {
            Some((name.strip_prefix(PREFIX)?.parse().ok()?, value.clone()))
        });
        let main = meta.values.get(MAIN).map(|of| of.bytes.clone()).unwrap_or_default();
        Self { version: version(meta), main, partitions: partitions.collect() }
    }

    /// The same bytes as the main value and as a partition, for fuzzing.
    pub(super) fn any(bytes: &[u8]) -> Self {
        let main = bytes::Bytes::copy_from_slice(bytes);
        let partitions = vec![(0, meta::Value { revision: 1, bytes: main.clone() })];
        Self { version: (Some(2), [1, 2].into()), main, partitions }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Partition {
    /// The revision of the main value that tenants last came from.
    from: u64,
    tenants: Map<String, Value>,
    #[serde(skip)]
    revision: u64,
    #[serde(skip)]
    bytes: usize,
}

fn partition_of(tenant: &str) -> u8 {
    SipHasher13::new().hash(tenant.as_bytes()).to_le_bytes()[0]
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    pub(super) version: Version,
    pub(super) main: Settings,
    partitions: BTreeMap<u8, Arc<Partition>>,
}

impl Stored {
    /// Parses only the partitions that differ from its own.
    pub(super) fn updated(&self, new: Unparsed) -> Self {
        let Unparsed { version, main, partitions } = new;
        let parse = |(number, meta::Value { revision, bytes })| match self.partitions.get(&number) {
            Some(known) if known.revision == revision => (number, Arc::clone(known)),
            _ => {
                let read = serde_json::from_slice(&bytes).unwrap_or_default();
                (number, Arc::new(Partition { revision, bytes: bytes.len(), ..read }))
            }
        };
        let main = Settings::read(&main, version.0.unwrap_or(0), &version.1);
        Self { version, main, partitions: partitions.into_iter().map(parse).collect() }
    }

    /// None also if its changes have ended.
    fn partition(&self, number: u8) -> Option<&Partition> {
        let (partition, since) = (self.partitions.get(&number)?, self.main.since?);
        (partition.from > since).then_some(partition)
    }

    fn tenant(&self, name: &str) -> Option<&Value> {
        let older = || self.partition(partition_of(name))?.tenants.get(name);
        self.main.tenants.get(name).or_else(older).filter(|of| **of != TOMBSTONE)
    }

    /// The tenants of the main value, and of the partitions that `other` does not have alike.
    fn names_beyond<'a>(&'a self, other: &Self) -> impl Iterator<Item = &'a str> {
        let partitions = self.partitions.keys().filter_map(move |number| {
            let theirs = other.partition(*number).map(|of| of.revision);
            self.partition(*number).filter(|own| Some(own.revision) != theirs)
        });
        let older = partitions.flat_map(|of| of.tenants.keys());
        self.main.tenants.keys().chain(older).map(String::as_str)
    }

    /// The tenants whose live changes differ between the two.
    pub(super) fn changed_tenants<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let names = BTreeSet::from_iter(self.names_beyond(other).chain(other.names_beyond(self)));
        names.into_iter().filter(|name| self.tenant(name) != other.tenant(name)).collect()
    }

    /// The live changes of rates, as a merge patch with only these tenants, or with all for `None`.
    pub(super) fn rates(&self, tenants: Option<&[&str]>) -> Map<String, Value> {
        let names =
            tenants.map_or_else(|| self.names_beyond(&Self::default()).collect(), Vec::from);
        let found = names.into_iter().filter_map(|of| Some((of.into(), self.tenant(of)?.clone())));
        let mut rates = self.main.rates.clone();
        put_tenants(&mut rates, found.collect());
        rates
    }

    /// Replaces what [`Self::rates`] gives for these tenants.
    pub(super) fn set_rates(
        &mut self,
        tenants: Option<&[&str]>,
        mut rates: Map<String, Value>,
    ) -> Result<(), Fault> {
        let (old, new) = (take_tenants(&mut self.rates(tenants)), take_tenants(&mut rates));
        let sizes = self.partitions.keys().filter_map(|of| Some(self.partition(*of)?.bytes));
        if sizes.sum::<usize>() > BYTES_MAX && new.keys().any(|name| !old.contains_key(name)) {
            let said = "rates.tenants: live changes, removals included, have reached their limit of 4 MiB; persist changes with keep=true";
            return Err(Fault::Invalid(said.into()));
        }
        self.main.rates = rates;
        if tenants.is_none() && new.is_empty() && !old.is_empty() {
            self.main.forget_tenants();
            return Ok(());
        }
        let ended = old.keys().filter(|name| !new.contains_key(*name));
        self.main.tenants.extend(ended.map(|name| (name.clone(), TOMBSTONE)));
        self.main.tenants.extend(new.into_iter().filter(|(name, to)| old.get(name) != Some(to)));
        Ok(())
    }

    /// Writes the main value, unless another node has done so meanwhile.
    pub(super) fn put(&self) -> Command {
        let mut main = self.main.clone();
        main.since.get_or_insert(0);
        let value = Some(json!(main).to_string().into());
        Command::Put { name: MAIN.to_owned(), expected: self.version.0, value }
    }

    /// Only once `since` is stored. A value of format 2 lacks it.
    pub(super) fn is_move_due(&self) -> bool {
        self.main.since.is_some() && self.main.tenants.len() > RECENT_MAX
    }

    /// Takes the tenants out of the main value, which may be [written](Self::put) when all these commands have succeeded.
    pub(super) fn move_tenants(&mut self) -> Vec<Command> {
        let from = self.version.0.unwrap_or(0);
        let mut moved = BTreeMap::new();
        for (name, to) in std::mem::take(&mut self.main.tenants) {
            let number = partition_of(&name);
            let old = self.partition(number);
            // A partition is written even if its tenants stay the same, so that a slow node's older write is refused.
            if old.is_none_or(|of| of.from != from) {
                let tenants = || old.map(|of| of.tenants.clone()).unwrap_or_default();
                moved.entry(number).or_insert_with(tenants).insert(name, to);
            }
        }
        let put = |(number, mut tenants): (u8, Map<String, Value>)| {
            tenants.retain(|_, to| *to != TOMBSTONE);
            let value = json!(Partition { from, tenants, ..Partition::default() });
            Command::Put {
                name: format!("{PREFIX}{number}"),
                expected: self.partitions.get(&number).map(|of| of.revision),
                value: Some(value.to_string().into()),
            }
        };
        moved.into_iter().map(put).collect()
    }
}

#[cfg(test)]
mod tests;
