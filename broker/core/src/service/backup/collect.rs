//! Collects the records of a backup from the leaders of its queues, whichever those are at the time.
//!
//! The start needs one moment without a change of leader, and is repeated until it has one. After that this node has the cut of each
//! queue, and all nodes keep its records. So any later leader can go on from a bookmark.

use super::nodes::{Node, Nodes};
use crate::api::QueueId;
use crate::backup::{self, CHUNK, End, Failed};
use crate::broker::backup::{
    BRIEF, Bookmark, FINAL, IDLE_MAX, Question, Reply, failed, failed_in, shard_of,
};
use crate::broker::backup_file::close;
use crate::broker::{Cluster, Route};
use crate::name::QueueName;
use crate::service::Caller;
use crate::task::boxed;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Between two tries, and two looks at who leads.
const AGAIN: Duration = Duration::from_millis(100);

/// For how long a cluster tries again after a failure.
fn patience(failed: &Failed) -> Duration {
    Duration::from_secs(match failed.reason.as_str() {
        "disk" | FINAL => 0,
        BRIEF => 10,
        _ => 45,
    })
}

/// Waits before the next try, or gives up. `since` has when each reason first came.
async fn pause(
    caller: &Caller,
    since: &mut BTreeMap<String, Instant>,
    why: Failed,
) -> Result<(), Failed> {
    let waited = since.entry(why.reason.clone()).or_insert_with(Instant::now).elapsed();
    let node = caller.broker().node_number().filter(|_| waited < patience(&why)).ok_or(why)?;
    // Two nodes that begin backups together must not keep in step.
    sleep(AGAIN * (1 + node % 7)).await;
    Ok(())
}

fn node_of(route: Route) -> Node {
    match route {
        Route::Here => None,
        Route::There(peer) => Some(peer),
    }
}

async fn leader(caller: &Caller, shard: u8) -> Result<Node, Failed> {
    let Some(cluster) = caller.broker().cluster() else { return Ok(None) };
    cluster.route(Some(shard), Cluster::deadline()).await.map(node_of).map_err(failed)
}

/// Gives up as soon as one of these shards has another leader. The old one may never answer.
async fn while_led<T>(
    caller: &Caller,
    leaders: &BTreeMap<u8, Node>,
    work: impl Future<Output = Result<T, Failed>>,
) -> Result<T, Failed> {
    let now = |shard| caller.broker().cluster()?.route_now(Some(shard)).map(node_of);
    let changed = async {
        while leaders.iter().all(|(shard, node)| now(*shard).is_none_or(|now| now == *node)) {
            sleep(AGAIN).await;
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        () = changed => Err(failed("a shard keeps changing its leader")),
    }
}

/// Dropping it ends the backup on all nodes.
#[derive(Debug)]
pub(super) struct Collector {
    nodes: Arc<Nodes>,
    heartbeat: JoinSet<()>,
    skips_damaged: bool,
    /// The queues that are left, each with its cut, and how far the first has been read.
    queues: VecDeque<(QueueId, QueueName, Bytes)>,
    at: Bookmark,
    end: End,
}

impl Collector {
    /// Also gives what the file has before its messages.
    pub(super) async fn begin(
        caller: &Caller,
        prefix: &str,
        skips_damaged: bool,
    ) -> Result<(Self, Bytes), Failed> {
        let mut since = BTreeMap::new();
        loop {
            let (heartbeat, queues, at, end) = Default::default();
            let mut new =
                Self { nodes: Nodes::new(caller), heartbeat, skips_damaged, queues, at, end };
            match new.try_begin(caller, prefix).await {
                Ok(opening) => return Ok((new, opening)),
                Err(why) => {
                    new.end().await;
                    pause(caller, &mut since, why).await?;
                }
            }
        }
    }

    /// The start of the file, and its queues as of now. All nodes are to keep those.
    async fn plan(&self, prefix: &str) -> Result<(Vec<u8>, BTreeMap<QueueId, QueueName>), Failed> {
        let (opening, queues) =
            self.nodes.caller.broker().backup_plan(prefix).await.map_err(failed)?;
        let mut beat = self.nodes.beat.lock();
        beat.needed.extend(queues.keys());
        beat.last = beat.needed.last().copied();
        Ok((opening, queues))
    }

    async fn try_begin(&mut self, caller: &Caller, prefix: &str) -> Result<Bytes, Failed> {
        let (mut leaders, mut nodes) = (BTreeMap::new(), vec![None]);
        for shard in BTreeSet::from_iter(self.plan(prefix).await?.1.into_keys().map(shard_of)) {
            let node = leader(caller, shard).await?;
            nodes.extend((!nodes.contains(&node)).then(|| node.clone()));
            leaders.insert(shard, node);
        }
        self.nodes.ask(&None, Question::Begin).await?;
        self.heartbeat.spawn(boxed(Arc::clone(&self.nodes).keep()));
        let start = async {
            let begun = self.nodes.ask_all(&nodes, Question::Begin).await?;
            let mut opening = self.cut(&nodes, prefix).await?;
            for (node, begun) in nodes.iter().zip(begun) {
                self.fetch(node, |_| Question::Read, &mut opening).await?;
                match begun.resumes {
                    true => self.fetch_cuts(node).await?,
                    false => self.nodes.beat.lock().earlier.push(node.clone()),
                }
            }
            Ok(opening)
        };
        let opening = while_led(caller, &leaders, boxed(start)).await?;
        let mut beat = self.nodes.beat.lock();
        beat.needed = self.queues.iter().map(|(id, ..)| *id).collect();
        beat.until = Some(Instant::now() + IDLE_MAX);
        Ok(opening.into())
    }

    /// Pins all queues, also those that are declared meanwhile, and then cuts them.
    async fn cut(&self, nodes: &[Node], prefix: &str) -> Result<Vec<u8>, Failed> {
        let (mut pinned, until) = (BTreeSet::new(), Instant::now() + IDLE_MAX / 3);
        loop {
            let replies = self.nodes.ask_all(nodes, Question::Pin(prefix.to_owned())).await?;
            let before = pinned.len();
            pinned.extend(replies.into_iter().flat_map(|reply| reply.pinned));
            let (opening, queues) = self.plan(prefix).await?;
            let Some((_, name)) = queues.iter().find(|(id, _)| !pinned.contains(*id)) else {
                self.nodes.ask_all(nodes, Question::Cut(self.skips_damaged)).await?;
                return self.nodes.ask_all(nodes, Question::GoOn).await.map(|_| opening);
            };
            let is_stuck = pinned.len() == before && self.nodes.caller.broker().cluster().is_some();
            if is_stuck || Instant::now() >= until {
                return Err(failed_in(name, "it has no leader"));
            }
        }
    }

    fn records_of(&mut self, reply: Reply) -> Bytes {
        let End { counts, damaged, .. } = reply.end.unwrap_or_default();
        self.end.counts.extend(counts);
        self.end.damaged.extend(damaged);
        reply.records
    }

    /// Asks until a reply is empty.
    async fn fetch(
        &mut self,
        node: &Node,
        question: fn(usize) -> Question,
        into: &mut Vec<u8>,
    ) -> Result<(), Failed> {
        loop {
            let reply = self.nodes.ask(node, question(into.len())).await?;
            match self.records_of(reply) {
                bytes if bytes.is_empty() => return Ok(()),
                bytes => into.extend_from_slice(&bytes),
            }
        }
    }

    async fn fetch_cuts(&mut self, node: &Node) -> Result<(), Failed> {
        let mut bytes = Vec::new();
        self.fetch(node, Question::Cuts, &mut bytes).await?;
        let mut bytes = Bytes::from(bytes);
        while !bytes.is_empty() {
            let cut = backup::take_cut(&mut bytes)
                .ok_or_else(|| failed("a queue's snapshot for the backup cannot be read"))?;
            self.queues.push_back(cut);
        }
        Ok(())
    }

    /// The next records. None before the last one.
    pub(super) async fn read(&mut self) -> Result<Bytes, Failed> {
        if self.nodes.is_idle() {
            return Err(failed(format_args!(
                "the client has not read the backup for {IDLE_MAX:?}"
            )));
        }
        self.nodes.beat.lock().until = None;
        let mut records = self.read_earlier().await.map_err(Failed::try_anew)?;
        while records.is_empty()
            && let Some(queue) = self.queues.front()
        {
            (records, self.at) = self.read_queue(queue).await?;
            if let Some((id, name, _)) = self.queues.pop_front_if(|_| self.at.is_at_end) {
                close(&mut self.end, &name, std::mem::take(&mut self.at));
                self.nodes.beat.lock().needed.remove(&id);
            }
        }
        self.nodes.beat.lock().until = Some(Instant::now() + IDLE_MAX);
        Ok(records)
    }

    /// Nobody can stand in for a node of version 0.2, so those come first.
    async fn read_earlier(&mut self) -> Result<Bytes, Failed> {
        loop {
            let Some(node) = self.nodes.beat.lock().earlier.last().cloned() else {
                return Ok(Bytes::new());
            };
            let reply = self.nodes.ask(&node, Question::Read).await?;
            match self.records_of(reply) {
                records if records.is_empty() => self.nodes.beat.lock().earlier.pop(),
                records => return Ok(records),
            };
        }
    }

    async fn read_queue(
        &self,
        queue: &(QueueId, QueueName, Bytes),
    ) -> Result<(Bytes, Bookmark), Failed> {
        let (caller, mut since) = (&self.nodes.caller, BTreeMap::new());
        loop {
            match self.ask_leader(queue).await {
                Err(why) if why.reason == "storage" && caller.broker().cluster().is_some() => {
                    pause(caller, &mut since, why.try_anew()).await?
                }
                Err(why) => return Err(why),
                Ok(read) => {
                    let Some(why) = read.1.damage.as_ref().filter(|_| self.at.damage.is_none())
                    else {
                        return Ok(read);
                    };
                    // A leader that finds damage hands over to a replica that has none.
                    let why = failed_in(&queue.1, why).because(BRIEF);
                    if let Err(why) = pause(caller, &mut since, why).await {
                        return if self.skips_damaged { Ok(read) } else { Err(why) };
                    }
                }
            }
        }
    }

    async fn ask_leader(
        &self,
        (id, name, cut): &(QueueId, QueueName, Bytes),
    ) -> Result<(Bytes, Bookmark), Failed> {
        let (nodes, shard) = (&self.nodes, shard_of(*id));
        let node = leader(&nodes.caller, shard).await?;
        let read = |has_sent| {
            nodes.ask(&node, Question::ReadFrom(*id, name.clone(), self.at.clone(), has_sent))
        };
        let work = async {
            let mut reply = read(false).await?;
            if reply.bookmark.is_none() {
                for (nth, part) in cut.chunks(CHUNK).enumerate() {
                    nodes.ask(&node, Question::TakeCut(nth * CHUNK, cut.slice_ref(part))).await?;
                }
                reply = read(true).await?;
            }
            Ok((
                reply.records,
                reply
                    .bookmark
                    .ok_or_else(|| failed_in(name, "its snapshot for the backup is lost"))?,
            ))
        };
        while_led(&nodes.caller, &[(shard, node.clone())].into(), boxed(work)).await
    }

    /// Frees all that it has pinned, and gives the counts.
    pub(super) async fn end(&mut self) -> End {
        if !self.heartbeat.is_empty() {
            self.heartbeat.abort_all();
            self.nodes.end().await;
            self.heartbeat.detach_all();
        }
        std::mem::take(&mut self.end)
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        if let (Ok(runtime), false) =
            (tokio::runtime::Handle::try_current(), self.heartbeat.is_empty())
        {
            let nodes = Arc::clone(&self.nodes);
            runtime.spawn(boxed(async move { nodes.end().await }));
        }
    }
}
