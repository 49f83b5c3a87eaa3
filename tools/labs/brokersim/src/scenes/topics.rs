//! A topic on disks that fill up, and in files that are damaged.

use super::damage::{Harm, holders, written};
use super::missing::restart_some;
use super::service::shard_of;
use super::storm::hold_full;
use crate::clients::topics::{Subscription, Tail, Topic};
use crate::clients::{declare, fill};
use crate::cluster::{Cluster, client};
use crate::node::Node;
use crate::os::BALANCER;
use crate::wait::{self, until};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};

const BATCH: [usize; 4] = [8_000; 4];

/// A name that no earlier scene has used.
fn name(stem: &str, chance: &mut Rng) -> String {
    format!("{stem}-{}", chance.u32(..))
}

async fn is_taken(topic: &Topic, lens: &[usize]) {
    let publish = async || topic.publish(&mut client(BALANCER), lens).await;
    until("a topic takes publishes", 60, publish).await;
}

/// Publishes until a topic refuses that for its size, and names this cause.
async fn is_refused(topic: &Topic, cause: &str) {
    let (mut client, path) = (client(BALANCER), format!("/api/v1/queue/{}/messages", topic.name));
    until("a large topic is refused above level hard", 30, async || {
        while topic.publish(&mut client, &BATCH).await.is_ok() {}
        let probe = topic.next_message(0).payload;
        let reply = client.raw(Method::POST, &path, &[], probe).await;
        let body: Value = serde_json::from_slice(&reply.map_err(|why| why.to_string())?.body)
            .map_err(|why| why.to_string())?;
        let is_named = body["code"] == "QUEUE_FULL" && body["details"]["setting"] == cause;
        is_named.then_some(()).ok_or(body.to_string())
    })
    .await;
}

/// A node's spare files count as free, so not each of them reaches level soft.
async fn is_soft_at_worst(nodes: &[&Node]) -> Result<(), String> {
    let mut soft = Err("no node is at level soft".to_owned());
    for node in nodes {
        if node.is_at("ok").await.is_err() {
            node.is_at("soft").await?;
            soft = Ok(());
        }
    }
    soft
}

/// Nobody reads a subscription until its topic is refused, while another queue goes on. Then it is deleted or drained, or with
/// `at_zero` drained on disks that have 0 bytes, after a crash of all nodes.
pub(super) async fn forgotten(cluster: &Cluster, at_zero: bool, chance: &mut Rng) {
    let topic = Topic::declare(&name("history", chance), json!({})).await;
    let forgotten = Subscription::declare(&topic, "forgotten", json!({})).await;
    let (other, nodes, purges) = (name("other", chance), cluster.shuffled(chance), chance.bool());
    declare(&other, json!({})).await;
    // Level soft begins at 25.6 MiB and hard at 12.8. A cluster refuses all publishes 8 MiB earlier, so its topic must be larger than that.
    let (free, batches) = if cluster.single().is_some() { (16 << 20, 1) } else { (25 << 20, 36) };
    for _ in 0..batches {
        is_taken(&topic, &[8_000; 32]).await;
    }
    // A journal and a reserve make their first files meanwhile.
    wait::millis(2_000).await;
    let short = &nodes[..chance.usize(1..=nodes.len())];
    hold_full(short, free, async {
        is_refused(&topic, "subscription").await;
        until("the disks stay above level hard", 30, async || is_soft_at_worst(short).await).await;
        fill(&other, 5).await;
        if !purges {
            topic.keep_nothing().await;
            is_refused(&topic, "subscription").await;
        }
        if at_zero {
            return;
        } else if chance.bool() {
            forgotten.drain().await;
        } else {
            until("a subscription is deleted", 30, async || {
                let path = format!("/api/v1/queue/{}", forgotten.name);
                let reply = client(BALANCER).raw(Method::DELETE, &path, &[], "".into()).await;
                match reply.ok().map(|reply| reply.status) {
                    Some(200..300 | 404) => Ok(()),
                    status => Err(format!("it gets {status:?}")),
                }
            })
            .await;
        }
        topic.empties(cluster, purges).await;
        is_taken(&topic, &BATCH).await;
    })
    .await;
    if at_zero {
        let crashes = async {
            for _ in 0..chance.u8(1..=2) {
                wait::millis(chance.u64(..1_500)).await;
                nodes.iter().for_each(|node| node.crash(chance));
                nodes.iter().for_each(|node| node.start());
            }
        };
        hold_full(&nodes, 0, async {
            wait::millis(1_500).await;
            tokio::join!(crashes, forgotten.drain());
            topic.empties(cluster, purges).await;
        })
        .await;
        is_taken(&topic, &BATCH).await;
    }
}

/// A topic's file is harmed on one replica, and all readers get everything. With `on_all` nodes, they lose only the one message.
pub(super) async fn damaged(cluster: &Cluster, on_all: bool, chance: &mut Rng) {
    let topic = Topic::declare(&name("damaged", chance), json!({})).await;
    let early = Subscription::declare(&topic, "early", json!({})).await;
    for _ in 0..10 {
        is_taken(&topic, &[4_000; 8]).await;
    }
    let start = until("a topic is read", 30, async || topic.position(chance).await).await;
    let mut nodes = holders(cluster, &topic.name).await;
    chance.shuffle(&mut nodes);
    if !on_all && chance.bool() {
        let shard = &cluster.healthy().await["shards"][shard_of(&topic.name).await];
        nodes[0] = cluster.numbered(&shard["owner"]).unwrap();
    }
    nodes.truncate(if on_all { 3 } else { 1 });
    let known = Vec::from_iter(topic.known.borrow().clone());
    // A search begins in the middle, or at an end.
    let (count, any) = (known.len(), chance.usize(..known.len()));
    let (id, payload) = &known[[0, count / 2, count - 1, any, any][chance.usize(..5)]];
    let mut places = Vec::new();
    for node in &nodes {
        places.push(written("a replica writes its messages", 30, node, &payload[..32]).await);
    }
    // Until their checkpoints, damage could pass for a torn write.
    wait::millis(12_000).await;
    say!("message {id} of {count} is damaged");
    topic.lost.set(on_all.then_some(*id));
    for (node, (file, at)) in nodes.iter().zip(places) {
        let harm = if on_all { Harm::Flipped } else { Harm::pick(chance) };
        harm.strike(node, &file, at + chance.usize(..payload.len()));
    }
    if chance.bool() {
        restart_some(cluster, chance).await;
    }
    let start = chance.bool().then_some(start);
    let late = async { Subscription::join(&topic, "late", start, true).await.drain().await };
    let (unseen, (), ()) = tokio::join!(Tail::new(&topic).finish(), early.drain(), late);
    let are_lost = unseen.iter().all(|id| Some(*id) == topic.lost.get());
    assert!(are_lost, "a tail cannot read {unseen:?}");
    let purges = chance.bool();
    if !purges {
        topic.keep_nothing().await;
    }
    topic.empties(cluster, purges).await;
}
