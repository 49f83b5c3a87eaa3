//! Files of one node are damaged, cut, emptied or removed. Nothing confirmed is lost, and the node repairs itself.

use super::missing::restart_some;
use super::storm::hold_full;
use crate::clients::queues::{BACKLOG, Queues};
use crate::clients::{declare, receipts, receive};
use crate::cluster::{Cluster, client, items};
use crate::node::Node;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::Publish;
use fastrand::Rng;
use plimsoll::fs::FileSystem;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Where logs are in a data directory: cluster/FORMAT.md and broker/FORMAT.md.
const RAFT: &[&str] = &["/cluster/shard/", "/cluster/meta"];
const QUEUES: &[&str] = &["/broker/queue/"];
const REPLICATED: &[&str] =
    &["/broker/queue/", "/broker/events/", "/broker/ends/", "/cluster/ends/"];
/// Where the records of a file begin: storage-format.md.
const RECORDS: usize = 8_192;

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm {
    Flipped,
    Cut,
    Emptied,
    Removed,
}

impl Harm {
    pub(super) fn pick(chance: &mut Rng) -> Self {
        [Self::Flipped, Self::Cut, Self::Emptied, Self::Removed][chance.usize(..4)]
    }

    pub(super) fn strike(self, node: &Node, file: &Path, at: usize) {
        say!("machine {}: {} is {self:?} at {at}", node.machine, file.display());
        let files = &node.disk.files;
        let cut =
            |len| files.open_write(file).and_then(|of| of.set_len(len).and_then(|()| of.sync()));
        match self {
            // One bit can be corrected, and three cannot.
            Self::Flipped => files.flip(file, at as u64, [1, 7][at % 2]),
            Self::Cut => cut(at as u64),
            Self::Emptied => cut(0),
            Self::Removed => files.remove_file(file).and(files.sync_dir(file.parent().unwrap())),
        }
        .unwrap();
    }
}

fn is_in(file: &Path, places: &[&str]) -> bool {
    places.iter().any(|place| file.to_string_lossy().contains(place))
}

/// The files of each log in these places, the oldest first.
fn logs(node: &Node, places: &[&str]) -> Vec<Vec<PathBuf>> {
    let mut logs = BTreeMap::<_, Vec<_>>::new();
    for file in node.disk.files.files().into_iter().filter(|file| is_in(file, places)) {
        if file.extension().is_some_and(|extension| extension == "seg") {
            logs.entry(file.parent().map(Path::to_owned)).or_default().push(file);
        }
    }
    logs.into_values().collect()
}

/// Waits until a Raft log of the node has a new file with a few confirmed messages in it, or for two seconds.
async fn begins_a_file(node: &Node) {
    let before = logs(node, RAFT).concat();
    for _ in 0..50 {
        let is_new = logs(node, RAFT).concat().iter().any(|file| !before.contains(file));
        wait::millis(40).await;
        if is_new {
            return;
        }
    }
}

/// The damaged node and one that lags are a majority for a while. Only a third has all that was confirmed.
pub(super) async fn while_down(
    cluster: &Cluster,
    backlog: &Queues,
    of_raft: bool,
    chance: &mut Rng,
) {
    let nodes = cluster.shuffled(chance);
    let (victim, lagging, whole) = (nodes[0], nodes[1], nodes[2]);
    lagging.crash(chance);
    wait::millis(chance.u64(2_000..6_000)).await;
    let harm = Harm::pick(chance);
    // The manual allows a node to miss that a file has lost its last second, so it gets nothing new for longer.
    let is_quiet = matches!(harm, Harm::Flipped | Harm::Cut);
    let partition = is_quiet.then(|| cluster.isolate(&[victim]));
    if is_quiet {
        wait::millis(2_500).await;
    } else if of_raft {
        backlog.grow(1, chance);
        begins_a_file(victim).await;
    }
    victim.crash(chance);
    whole.crash(chance);
    drop(partition);
    let places =
        if of_raft { RAFT } else { [REPLICATED, REPLICATED, &["/logs/"]][chance.usize(..3)] };
    let most = if places == ["/logs/"] { 1 } else { [chance.usize(1..10), 30][chance.usize(..2)] };
    for files in chance.choose_multiple(logs(victim, places), most) {
        let file = if chance.u8(..4) > 0 { files.last() } else { chance.choice(&files) }.unwrap();
        let bytes = victim.disk.files.cached(file).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        harm.strike(victim, file, chance.usize(if used > RECORDS { RECORDS } else { 0 }..=used));
        // A node ends if it needs one of its own logs, which no other node has.
        victim.state().may_fail |= !is_in(file, RAFT) && !is_in(file, REPLICATED);
    }
    victim.start();
    lagging.start();
    wait::millis(chance.u64(2_000..7_000)).await;
    whole.start();
    wait::millis(3_000).await;
    if !victim.state().is_running {
        cluster.replace(victim).await;
    }
    victim.state().may_fail = false;
}

/// A replica of the backlog is repaired although nobody reads it. If somebody does, another replica serves.
pub(super) async fn while_running(cluster: &Cluster, backlog: &Queues, chance: &mut Rng) {
    let shard = &cluster.healthy().await["shards"][super::service::shard_of(BACKLOG).await];
    let copies = Vec::from_iter(items(&shard["copies"]));
    let number =
        if chance.bool() { &shard["owner"] } else { &chance.choice(copies).unwrap()["node"] };
    let victim = cluster.numbered(number).unwrap();
    // One that the leader has not read ahead.
    let slots = backlog.grow(2, chance);
    let slot = chance.u64(slots.end - 20..slots.end);
    wait::millis(3_000).await;
    // A failover may have kept it from being stored.
    if !backlog.load.check().is_confirmed(slot) {
        return;
    }
    let start = brokerlab::content::payload(backlog.load.run, slot, 0);
    let (file, at) = written("a replica writes its messages", 30, victim, &start).await;
    Harm::pick(chance).strike(victim, &file, at);
    if chance.bool() {
        backlog.consume(0, false, chance);
        wait::millis(3_000).await;
    } else {
        written("a damaged file is repaired", 60, victim, &start).await;
    }
}

/// Waits until a queue's file has these bytes, and says where.
pub(super) async fn written(
    what: &str,
    seconds: u64,
    node: &Node,
    wanted: &[u8],
) -> (PathBuf, usize) {
    let at = |file: PathBuf| {
        let bytes = node.disk.files.cached(&file).unwrap();
        Some((file, bytes.windows(wanted.len()).position(|bytes| bytes == wanted)?))
    };
    until(what, seconds, async || {
        wait::millis(1_000).await;
        let found = logs(node, QUEUES).into_iter().flatten().find_map(at);
        found.ok_or(format!("machine {} lacks a message", node.machine))
    })
    .await
}

/// A message is damaged on both followers, so one of them must lead without its idempotency key. A retry is still stored once.
pub(super) async fn of_successors(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "retried";
    const PAYLOAD: &str = "a publish that is retried";
    declare(QUEUE, serde_json::json!({})).await;
    let job = Publish { payload: PAYLOAD.into(), key: Some("key".into()), ..Publish::default() };
    let publish = async || done(client(BALANCER).publish(QUEUE, &job).await);
    until("a message is published", 30, publish).await;
    let shard = &cluster.healthy().await["shards"][super::service::shard_of(QUEUE).await];
    let mut places = Vec::new();
    for copy in items(&shard["copies"]).filter(|copy| copy["node"] != shard["owner"]) {
        let node = cluster.numbered(&copy["node"]).unwrap();
        places.push((
            node,
            written("a replica writes its messages", 30, node, PAYLOAD.as_bytes()).await,
        ));
    }
    let leader = cluster.numbered(&shard["owner"]).unwrap();
    leader.crash(chance);
    places.iter().for_each(|(node, (file, at))| Harm::Flipped.strike(node, file, *at));
    let (retried, ()) = tokio::join!(until("a retry is answered", 60, publish), async {
        wait::millis(chance.u64(2_000..7_000)).await;
        leader.start();
    });
    assert!(retried.duplicate, "a retried publish is stored twice");
    for (node, _) in places {
        written("a damaged file is repaired", 60, node, PAYLOAD.as_bytes()).await;
    }
}

/// The nodes that have a queue's files. A single broker is restarted, which empties its journal.
pub(super) async fn holders<'a>(cluster: &'a Cluster, queue: &str) -> Vec<&'a Node> {
    if let Some(node) = cluster.single() {
        node.stop().await;
        node.start();
        cluster.healthy().await;
        return vec![node];
    }
    let shard = &cluster.healthy().await["shards"][super::service::shard_of(queue).await];
    items(&shard["copies"]).map(|copy| cluster.numbered(&copy["node"]).unwrap()).collect()
}

/// A message is damaged on each node. It may die only if no node has a good copy, and all others are delivered.
pub(super) async fn on_all_nodes(cluster: &Cluster, chance: &mut Rng) {
    const QUEUE: &str = "flipped";
    const COUNT: usize = 100;
    // No snapshot covers the short ones.
    let len = [100, 3_000][chance.usize(..2)];
    let payload = |nth: usize| format!("<flipped {nth}>{:len$}", "");
    declare(QUEUE, serde_json::json!({})).await;
    let jobs = Vec::from_iter((0..COUNT).map(|nth| Publish {
        payload: payload(nth).into(),
        key: Some(nth.to_string()),
        ..Publish::default()
    }));
    until("messages are published", 30, async || {
        let lines = done(client(BALANCER).publish_many(QUEUE, &jobs).await)?;
        lines.into_iter().try_for_each(|line| done(line).map(drop))
    })
    .await;
    let holders = holders(cluster, QUEUE).await;
    let (first, step) = (chance.usize(..COUNT - 10), chance.usize(..3));
    let mut places = Vec::new();
    for (nth, node) in holders.iter().enumerate() {
        let text = payload(first + nth * step);
        places.push(written("a replica writes its messages", 30, node, text.as_bytes()).await);
    }
    // Until their checkpoints, damage could pass for a torn write.
    wait::millis(12_000).await;
    for (node, (file, at)) in holders.iter().zip(places) {
        Harm::Flipped.strike(node, &file, at + chance.usize(..len));
    }
    let may_die = (step == 0 || holders.len() == 1).then(|| payload(first));
    let (mut lacking, is_full) = (BTreeSet::from_iter((0..COUNT).map(payload)), chance.bool());
    wait::millis(chance.u64(..15_000)).await;
    restart_some(cluster, chance).await;
    let work = until("each message is delivered or dead", 90, async || {
        let mut client = client(BALANCER);
        while let messages = receive(&mut client, QUEUE, 32, 2_000).await
            && !messages.is_empty()
        {
            lacking.retain(|text| messages.iter().all(|message| message.payload != **text));
            let _ = client.settle(QUEUE, "ack", &receipts(&messages)).await;
        }
        let page = done(client.get(&format!("/api/v1/queue/{QUEUE}/dead")).await)?;
        let dead = items(&page["dead"]).filter(|dead| dead["reason"] == "damaged").count();
        let is_done =
            lacking.len() == dead && lacking.iter().all(|text| Some(text) == may_die.as_ref());
        is_done.then_some(()).ok_or(format!("{} have not come; {page}", lacking.len()))
    });
    if is_full { hold_full(&holders, 0, work).await } else { work.await }
}
