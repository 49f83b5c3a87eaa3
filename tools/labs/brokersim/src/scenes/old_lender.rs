//! A lender of shared throttles is paused and replaced. When it runs again, a shard that knows no later one asks it for tokens.

use super::service::shard_of;
use crate::clients::receive;
use crate::clients::throttled::{share, take_all};
use crate::cluster::{Cluster, Partition, both_ways, client, items};
use crate::node::Node;
use crate::os;
use crate::wait::{self, done, until};
use fastrand::Rng;
use serde_json::{Value, json};

const QUEUES: [&str; 2] = ["lent-one", "lent-other"];

/// It needs five nodes, because the replicas of the lender's shard know of its successor.
pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    let mut shards = Vec::new();
    for queue in QUEUES {
        share(queue, "lent", (2, 3_600_000), 4).await;
        shards.push((shard_of(queue).await, queue));
    }
    let Some((shard, queue)) = shards.into_iter().find(|(shard, _)| *shard > 0) else { return };
    let holders = |view: &Value, shard: usize| {
        let all = items(&view["shards"][shard]["copies"]);
        Vec::from_iter(all.map(|copy| cluster.numbered(&copy["node"]).unwrap()))
    };
    let is_among = |node: &Node, all: &[&Node]| all.iter().any(|of| of.machine == node.machine);
    let lenders = holders(&cluster.healthy().await, 0);
    let outside = Vec::from_iter(cluster.nodes.iter().filter(|of| !is_among(of, &lenders)));
    for to in &outside {
        let held = holders(&cluster.healthy().await, shard);
        let from = held.iter().find(|of| is_among(of, &lenders)).unwrap();
        if !is_among(to, &held) {
            let (from, to) = (from.state().number, to.state().number);
            let _ = cluster.change("move", json!({ "shard": shard, "from": from, "to": to })).await;
        }
    }
    let old = cluster.numbered(&cluster.healthy().await["shards"][0]["owner"]).unwrap();
    assert_eq!(take_all(queue, 1).await, 1);

    // By then its spare leases are back.
    wait::millis(500).await;
    say!("machine {} is paused until it is replaced", old.machine);
    os::with(|os| os.machines[old.machine].is_paused = true);
    let others = lenders.iter().filter(|of| of.machine != old.machine);
    let _partition = Partition::new(others.flat_map(|of| both_ways(old.machine, of.machine)));
    let take = async || receive(&mut client(outside[0].machine), queue, 1, 3_600_000).await.len();
    let leader = async |shard: usize, not: &Node| {
        until("a shard has another leader", 30, async || {
            let view = done(client(outside[0].machine).get("/api/v1/cluster").await)?;
            let leader = cluster.numbered(&view["shards"][shard]["owner"]);
            leader.filter(|of| of.machine != not.machine).ok_or_else(String::new)
        })
        .await
    };
    leader(shard, old).await;
    until("the new lender grants the rest", 30, async || {
        (take().await == 1).then_some(()).ok_or_else(String::new)
    })
    .await;

    let new = leader(0, old).await;
    new.crash(chance);
    // Its heartbeats are forgotten meanwhile.
    wait::millis(4_000).await;
    let gathered = leader(shard, new).await;
    gathered.crash(chance);
    gathered.start();
    wait::millis(5_000).await;
    os::with(|os| os.machines[old.machine].is_paused = false);
    for _ in 0..4 {
        assert_eq!(take().await, 0, "a replaced lender grants what its successor has used");
    }
    new.start();
}
