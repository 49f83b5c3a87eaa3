//! Makes a backup from the data of stopped nodes, after their cluster has lost its majority.

use super::backup_file::{Export, opening};
use super::catalogue::load as load_catalogue;
use super::cluster::layout;
use crate::api::QueueId;
use crate::backup::Hash;
use crate::boot::Time;
use crate::catalogue::{Catalogue, QueueMeta, Record};
use crate::logs::{self, Store};
use crate::outcome;
use crate::owner::{self, Files, Saved};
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
    /// What is missing beside the messages that the file names, in sentences.
    pub losses: Vec<String>,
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

/// The catalogue, with made-up names for the queues that only the shards know.
fn catalogue(copies: &mirror::Salvaged, losses: &mut Vec<String>) -> Result<Catalogue, String> {
    let mut catalogue = if copies.lacks_entries {
        losses.push("changes of queues, bindings or tokens may be lost".to_owned());
        let records = copies.journal.records.iter().filter_map(|of| Record::decode(of).ok());
        Catalogue::salvage(logs::SHARDS, records).ok_or("the list of queues cannot be read")?
    } else {
        load_catalogue(&copies.journal)?
    };
    let shards = (0..logs::SHARDS).filter_map(|shard| copies.shard(ShardId(shard.into())).ok());
    for (id, _) in shards.flat_map(|copy| copy.lead.logs()).filter_map(|of| logs::parse_queue(&of))
    {
        let was_deleted = !copies.lacks_entries && id < catalogue.next_id();
        if !was_deleted
            && catalogue.get_id(id).is_none()
            && let Some(name) = catalogue.adopt(id)
        {
            losses.push(format!("queue {:?} has lost its name and settings", name.as_str()));
        }
    }
    for name in catalogue.remove_orphans() {
        losses
            .push(format!("subscription {:?} is left out: its topic is not known", name.as_str()));
    }
    Ok(catalogue)
}

fn load(
    node: &Node,
    copy: &mirror::SalvagedCopy,
    layout: owner::Layout,
    queues: &[&QueueMeta],
    losses: &mut Vec<String>,
) -> Result<Vec<(QueueId, Saved)>, String> {
    let (shard, time) = (layout.shard, Time::new(Arc::new(SystemClock)));
    let gate = logs::open_whole(node, "salvaged/gate", true).map_err(|why| why.to_string())?;
    let store = Store::Replicated(copy.lead.clone(), gate);
    let fs: Arc<dyn plimsoll::fs::FileSystem> = Arc::new(plimsoll::fs::OsFileSystem);
    let load = || {
        let files = Files {
            store: store.clone(),
            given_up: BTreeSet::new(),
            ..super::start::files(&fs, node)
        };
        let present = copy.lead.logs().iter().filter_map(|name| logs::parse_queue(name)).collect();
        let listed = queues.iter().map(|queue| ((*queue).clone(), None)).collect();
        owner::load(&time, layout, listed, &present, files).map_err(|why| why.to_string())
    };
    let mut note = |what| losses.push(format!("shard {shard} has lost {what}"));
    if copy.lacks_entries || !copy.incomplete.is_empty() {
        // A backup needs neither, and both could fail a load.
        copy.put(&logs::dedup(shard), true, &[])?;
        copy.put(&logs::ends(shard), true, &[])?;
        if owner::mend_events(copy, shard)? {
            note("events: finished messages may come again, and schedules may be missing");
        }
    }
    if copy.lacks_entries {
        note("entries of its Raft log, which may have had messages");
        owner::pad_logs(copy, shard, &load()?)?;
    }
    if [logs::results, logs::failures].iter().any(|of| copy.incomplete.contains(&of(shard))) {
        note("results or stack traces");
    }
    let read = |subject| outcome::read_all(subject, &store, shard, &time);
    let results = [outcome::RESULTS, outcome::TRACES].map(read).concat();
    Ok(owner::salvage(load()?, &results, time.stamp()))
}

impl Salvage {
    /// Takes each record from any node that has it, with the entries that are not known to be committed. It writes to the nodes, so
    /// give it copies. What follows damage within a file is found only after [`plimsoll::repair`].
    ///
    /// # Errors
    /// A sentence: the nodes are of different clusters or of none, or one cannot be written.
    pub fn open(nodes: &[Node]) -> Result<Self, String> {
        let copies = mirror::salvage(nodes, layout(u64::MAX))?;
        let (mut export, mut shards, mut losses) = (Export::default(), Vec::new(), Vec::new());
        let catalogue = catalogue(&copies, &mut losses)?;
        export.skips_damaged = true;
        for shard in 0..logs::SHARDS {
            let queues =
                Vec::from_iter(catalogue.iter().filter(|queue| catalogue.shard(queue.id) == shard));
            let mut found =
                SalvagedShard { shard, queues: queues.len(), ..SalvagedShard::default() };
            let cuts = copies.shard(ShardId(shard.into())).and_then(|copy| {
                (found.node, found.last_ms) = (Some(copy.node), newest_ms(&copy.lead));
                found.last_entry = Some((copy.last.term, copy.last.index));
                if queues.is_empty() {
                    return Ok(Vec::new());
                }
                let key = catalogue.format().receipt_key;
                let layout = owner::Layout { dir: 0, shard, key, key_window_ms: 1_000 };
                load(&nodes[copy.node], copy, layout, &queues, &mut losses)
            });
            match cuts {
                Ok(cuts) => export.cuts.extend(cuts),
                Err(why) => {
                    let lost = |queue| owner::lost(queue, format!("shard {shard}: {why}"));
                    export.cuts.extend(queues.into_iter().map(lost));
                    found.lost = Some(why);
                }
            }
            shards.push(found);
        }
        // The same data gives the same name, and `--shift-times` begins where the cluster ended.
        let created_ms = shards.iter().filter_map(|shard| shard.last_ms).max();
        let opening = opening(&catalogue, created_ms.unwrap_or(0), "");
        Ok(Self { shards, losses, _copies: copies, opening, export, hash: Some(Hash::default()) })
    }

    /// The next bytes, or none after the last.
    ///
    /// # Errors
    /// A sentence. Damage is none: the file names the queues that lack messages.
    pub fn read(&mut self) -> Result<Option<Vec<u8>>, String> {
        let Some(hash) = &mut self.hash else { return Ok(None) };
        let mut bytes = std::mem::take(&mut self.opening);
        while bytes.is_empty() && !self.export.cuts.is_empty() {
            bytes = self.export.read(|_| true, drop).map_err(|failed| failed.message)?;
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
