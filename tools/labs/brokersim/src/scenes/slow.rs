//! A leader that is slow, and not dead.

use super::service::shard_of;
use crate::clients::{declare, fill, receive};
use crate::cluster::{Cluster, client, items};
use crate::node::Node;
use crate::os::{self, BALANCER};
use crate::wait::{self, done, until};
use fastrand::Rng;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;

const QUEUE: &str = "slow-leader";

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    declare(QUEUE, json!({})).await;
    fill(QUEUE, 30).await;
    let work = async {
        loop {
            receive(&mut client(BALANCER), QUEUE, 1, 1_000).await;
            wait::millis(200).await;
        }
    };
    tokio::select! {
        () = work => {}
        () = strike(cluster, chance) => {}
    }
}

async fn strike(cluster: &Cluster, chance: &mut Rng) {
    let (shard, view) = (shard_of(QUEUE).await, cluster.healthy().await);
    let number = &view["shards"][shard]["owner"];
    let Node { machine, disk, .. } = cluster.numbered(number).unwrap();
    let other = cluster.nodes.iter().find(|of| of.machine != *machine).unwrap().machine;
    let look = async || done(client(other).get("/api/v1/cluster").await);
    let leads = |view: &Value| {
        view["meta"]["leader"] == *number || items(&view["shards"]).any(|of| of["owner"] == *number)
    };
    let is_named = |view: &Value| {
        items(&view["nodes"]).any(|of| of["node"] == *number && of["slow"].is_string())
    };
    let (part, ms) = (chance.choice(["disk", "link", "processor"]).unwrap(), chance.u64(200..700));
    let delay = |ms| {
        say!("the {part} of machine {machine} is slower by {ms} ms");
        match part {
            "disk" => disk.device.slow_ms.store(ms, Relaxed),
            "link" => os::with(|os| os.machines[*machine].latency_ms = ms),
            // A request needs several turns.
            _ => os::with(|os| os.machines[*machine].busy_ms = ms / 2),
        }
    };
    delay(ms);
    until("a slow node is named, and leads nothing", 15, async || {
        let view = look().await?;
        if is_named(&view) && !leads(&view) { Ok(()) } else { Err(view.to_string()) }
    })
    .await;
    wait::millis(5_000).await;
    delay(0);
    until("a node is no longer called slow", 20, async || {
        let view = look().await?;
        assert!(!leads(&view), "a slow node leads again: {view}");
        if is_named(&view) { Err(view.to_string()) } else { Ok(()) }
    })
    .await;
}
