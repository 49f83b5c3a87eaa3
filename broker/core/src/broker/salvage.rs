//! Makes a backup from the data of stopped nodes, after their cluster has lost its majority.

use super::backup::{Export, opening};
use super::catalogue::load as load_catalogue;
use super::cluster::layout;
use crate::backup::Hash;
use crate::boot::Time;
use crate::logs::{self, Store};
use crate::outcome;
use crate::owner::{self, Files};
use plimsoll::clock::SystemClock;
use plimsoll::{LogName, Node, Offset};
use plimsoll_cluster::id::ShardId;
use plimsoll_cluster::mirror::{self, Lead};
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What was found of a shard.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct SalvagedShard {
    /// Its number.
    pub shard: u8,
    /// How many queues it has.
    pub queues: usize,
    /// Which of the nodes had its newest copy, from 0.
    pub node: Option<usize>,
    /// The term and the index of that copy's last entry.
    pub last_entry: Option<(u64, u64)>,
    /// The time of its newest record, Unix milliseconds.
    pub last_ms: Option<u64>,
    /// Why it is lost.
    pub lost: Option<String>,
}

/// The bytes of a backup, as they are read from stopped nodes. All calls block.
#[derive(Debug)]
pub struct Salvage {
    /// What was found of each shard.
    pub shards: Vec<SalvagedShard>,
    /// The leads need them.
    _copies: mirror::Salvaged,
    opening: Vec<u8>,
    export: Export,
    /// None after the last record.
    hash: Option<Hash>,
}

fn newest_ms(lead: &Lead) -> Option<u64> {
    let last = |name: String| {
        let log = lead.open(&LogName::new(&name).ok()?).ok()?;
        let mut reader = log.read_from(Offset(log.durable().0.checked_sub(1)?)).ok()?;
        reader.next_with(|_, millis, _| millis).ok()?
    };
    lead.logs().into_iter().filter_map(last).max()
}

impl Salvage {
    /// Takes each group from the node that has most of it, with the entries that are not known to be committed. It may write to the
    /// nodes, so give it copies.
    ///
    /// # Errors
    /// A sentence: no node has the cluster's list of queues, or they are of different clusters.
    pub fn open(nodes: &[Node]) -> Result<Self, String> {
        let copies = mirror::salvage(nodes, layout(u64::MAX))?;
        let (catalogue, time) =
            (load_catalogue(&copies.journal)?, Time::new(Arc::new(SystemClock)));
        let (mut export, mut shards) = (Export::default(), Vec::new());
        export.skips_damaged = true;
        for shard in 0..logs::SHARDS {
            let queues = catalogue.entries().filter(|queue| catalogue.shard(queue.id) == shard);
            let listed = Vec::from_iter(queues.map(|queue| (queue.clone(), None)));
            let mut found =
                SalvagedShard { shard, queues: listed.len(), ..SalvagedShard::default() };
            let load = |copy: &mirror::SalvagedCopy| {
                (found.node, found.last_ms) = (Some(copy.node), newest_ms(&copy.lead));
                found.last_entry = Some((copy.last.term, copy.last.index));
                if listed.is_empty() {
                    return Ok(Vec::new());
                }
                let node = &nodes[copy.node];
                let gate =
                    logs::open_whole(node, logs::DIRECTORY, true).map_err(|why| why.to_string())?;
                let store = Store::Replicated(copy.lead.clone(), gate);
                let read = |subject| outcome::read_all(subject, &store, shard, &time);
                let results = [outcome::RESULTS, outcome::TRACES].map(read).concat();
                let fs: Arc<dyn plimsoll::fs::FileSystem> = Arc::new(plimsoll::fs::OsFileSystem);
                let files =
                    Files { store, given_up: BTreeSet::new(), ..super::start::files(&fs, node) };
                let present =
                    copy.lead.logs().iter().filter_map(|name| logs::parse_queue(name)).collect();
                let key = catalogue.format().receipt_key;
                let layout = owner::Layout { dir: 0, shard, key, key_window_ms: 1_000 };
                let loaded = owner::load(&time, layout, listed.clone(), &present, files);
                Ok(owner::salvage(loaded.map_err(|why| why.to_string())?, &results, time.stamp()))
            };
            match copies.shard(ShardId(shard.into())).and_then(load) {
                Ok(cuts) => export.cuts.extend(cuts),
                Err(why) => {
                    let lost =
                        |(queue, _): &(_, _)| owner::lost(queue, format!("shard {shard}: {why}"));
                    export.cuts.extend(listed.iter().map(lost));
                    found.lost = Some(why);
                }
            }
            shards.push(found);
        }
        // The same data gives the same name, and `--shift-times` begins where the cluster ended.
        let created_ms = shards.iter().filter_map(|shard| shard.last_ms).max();
        let opening = opening(&catalogue, created_ms.unwrap_or(0), "");
        Ok(Self { shards, _copies: copies, opening, export, hash: Some(Hash::default()) })
    }

    /// The next bytes, or none after the last.
    ///
    /// # Errors
    /// A sentence. Damage is none: the file names the queues that lack messages.
    pub fn read(&mut self) -> Result<Option<Vec<u8>>, String> {
        let Some(hash) = &mut self.hash else { return Ok(None) };
        let mut bytes = std::mem::take(&mut self.opening);
        while bytes.is_empty() && !self.export.cuts.is_empty() {
            bytes = self.export.read(|_| true).map_err(|failed| failed.message)?;
        }
        if bytes.is_empty() {
            return Ok(self
                .hash
                .take()
                .map(|hash| hash.seal(std::mem::take(&mut self.export.end))));
        }
        hash.add(&bytes);
        Ok(Some(bytes))
    }
}
