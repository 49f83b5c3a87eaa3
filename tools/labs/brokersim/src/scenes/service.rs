//! What the manual promises about service while all nodes run.

use super::storm::drain;
use crate::clients::throttled::{share, take, take_all, throttle};
use crate::clients::{declare, fill, receipts, receive, schedules};
use crate::cluster::{Cluster, Partition, both_ways, client, items};
use crate::os::{self, BALANCER, Cut};
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Publish, Settled};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) async fn shard_of(queue: &str) -> usize {
    let path = format!("/api/v1/queue/{queue}");
    until("a queue shows its shard", 30, async || {
        let reply = client(BALANCER).raw(Method::GET, &path, &[], Default::default()).await;
        let headers = reply.map_err(|why| why.to_string())?.headers;
        let shard = headers.get("plimsoll-shard").and_then(|of| of.to_str().ok()?.parse().ok());
        shard.ok_or("no header".into())
    })
    .await
}

/// After about 10 s, a node either serves a queue or is not ready.
pub(super) async fn broken_link(cluster: &Cluster, chance: &mut Rng) {
    declare("link", json!({})).await;
    let (shard, mut view) = (shard_of("link").await, cluster.healthy().await);
    // The hard case is a link that the meta group's leader does not miss. The founder leads all groups at first.
    for _ in 0..3 {
        if view["shards"][shard]["owner"] == view["meta"]["leader"] {
            let node = cluster.numbered(&view["meta"]["leader"]).unwrap();
            node.crash(chance);
            node.start();
            view = cluster.healthy().await;
        }
    }
    let owner = cluster.numbered(&view["shards"][shard]["owner"]).unwrap().machine;
    let spared = cluster.numbered(&view["meta"]["leader"]).filter(|_| chance.u8(..4) > 0);
    let others = cluster.shuffled(chance).into_iter().map(|node| node.machine);
    let mut others = others.filter(|of| spared.is_none_or(|spared| spared.machine != *of));
    let _partition = Partition::new(both_ways(owner, others.find(|of| *of != owner).unwrap()));
    wait::millis(10_000).await;
    until("each node that is ready serves a queue across a broken link", 20, async || {
        let mut serving = 0;
        for node in &cluster.nodes {
            let mut client = client(node.machine);
            if matches!(client.status("/readyz").await, Ok(200)) {
                let stored = done(client.publish("link", &Publish::default()).await);
                stored.map_err(|why| format!("machine {}: {why}", node.machine))?;
                serving += 1;
            }
        }
        if serving > 0 { Ok(()) } else { Err("none is ready".into()) }
    })
    .await;
}

const WINDOW: &str = "window:minute";

/// A failover delays a throttle's deliveries by its own duration and a second or two, and does not begin the window anew.
async fn keeps_window(cluster: &Cluster, failover: impl Future<Output = ()>) {
    let (begun, before) = (os::when_and_where().0, take(WINDOW, 1).await.1);
    failover.await;
    let (after, took) = (take(WINDOW, 1).await.1, os::when_and_where().0 - begun);
    if let Some((before, after)) = before.zip(after) {
        // A delivery is noted as handed over a good second late, and the last note may be as old.
        let most = before + took + Duration::from_secs(3);
        assert!(after <= most, "a failover of {took:?} delays a throttle by {:?}", after - before);
    }
    cluster.healthy().await;
}

pub(super) async fn handovers(cluster: &Cluster, chance: &mut Rng) {
    // A longer window in the same shard must not make the failover lose more.
    throttle("window:hour", (2, 3_600_000), 4).await;
    assert_eq!(take_all("window:hour", 1).await, 1);
    throttle(WINDOW, (2, 60_000), 4).await;
    assert_eq!(take_all(WINDOW, 4).await, 2);
    // One shard counts this at first, and then shares it with another.
    share("window:shared", "shared", (2, 3_600_000), 4).await;
    assert_eq!(take_all("window:shared", 1).await, 1);
    share("sharing", "shared", (2, 3_600_000), 4).await;
    assert_eq!(take_all("sharing", 4).await, 1, "what is left of a shared limit of 2");
    let is_used_up = async || {
        for queue in ["window:shared", "sharing"] {
            assert_eq!(take_all(queue, 4).await, 0, "a shared limit is used up");
        }
    };
    is_used_up().await;
    let shard = shard_of(WINDOW).await;
    let owner = async || {
        let view = done(client(BALANCER).get("/api/v1/cluster").await)?;
        cluster.numbered(&view["shards"][shard]["owner"]).ok_or("it has no leader".to_owned())
    };
    for _ in 0..chance.u8(2..5) {
        wait::millis(chance.u64(2_000..4_000)).await;
        let old = until("a shard has a leader", 30, owner).await;
        let is_other = async || match owner().await?.machine == old.machine {
            true => Err("it has the same".into()),
            false => Ok(()),
        };
        let failover = async {
            if chance.bool() {
                drain(cluster, old, until("a drained node hands over", 30, is_other)).await;
            } else {
                old.stop().await;
                old.start();
            }
        };
        keeps_window(cluster, failover).await;
    }
    if chance.bool() {
        // The leader comes last, so its successor has been up for less time than the deliveries are old.
        let (leader, mut nodes) =
            (until("a shard has a leader", 30, owner).await, cluster.shuffled(chance));
        nodes.sort_by_key(|node| node.machine == leader.machine);
        for node in nodes {
            let reboot = async {
                node.stop().await;
                say!("machine {} is rebooted", node.machine);
                os::with(|os| os.reboot(node.machine));
                node.start();
            };
            keeps_window(cluster, reboot).await;
        }
    }
    is_used_up().await;
    assert_eq!(take_all("window:hour", 4).await, 1, "what is left of a throttle's limit of 2");
    late_deletion(cluster).await;
}

/// A leader is cut off and replaced while it deletes a queue. Then it returns, and its successor no longer hears the meta group's leader.
/// If the queue is deleted by then, the successor must confirm no publish to it.
async fn late_deletion(cluster: &Cluster) {
    const PATH: &str = "/api/v1/queue/deleted";
    declare("deleted", json!({})).await;
    let (shard, view) = (shard_of("deleted").await, cluster.healthy().await);
    let old = cluster.numbered(&view["shards"][shard]["owner"]).unwrap();
    let (partition, old) = (cluster.isolate(&[old]), old.machine);
    let delete = async { client(old).call(Method::DELETE, PATH, &Value::Null).await };
    let check = async {
        let (new, meta) = until("a leader that is cut off is replaced", 30, async || {
            let view = done(client(old % cluster.nodes.len() + 1).get("/api/v1/cluster").await)?;
            let other = |node| cluster.numbered(node).map(|of| of.machine).filter(|of| *of != old);
            let new = other(&view["shards"][shard]["owner"]);
            new.zip(other(&view["meta"]["leader"])).ok_or("it still leads".into())
        })
        .await;
        let publish = async || client(new).publish("deleted", &Publish::default()).await;
        publish().await;
        drop(partition);
        let _partition = Partition::new((meta != new).then_some(Cut::Packets(meta, new)));
        for _ in 0..30 {
            let listed = done(client(meta).get("/api/v1/queue?limit=1000").await);
            if listed.is_ok_and(|of| items(&of["queues"]).all(|of| of["name"] != "deleted")) {
                let stored = publish().await;
                return assert!(!matches!(stored, Answer::Done(_)), "a deleted queue confirms");
            }
            wait::millis(50).await;
        }
    };
    tokio::join!(delete, check);
}

/// A step of a wall clock makes no node look dead, changes no leader, and ends no lease.
pub(super) async fn clock_steps(cluster: &Cluster) {
    declare("leased", json!({})).await;
    fill("leased", 1).await;
    let mut worker = client(BALANCER);
    let leased = receipts(&receive(&mut worker, "leased", 1, 600_000).await);
    let standing = async |machine| {
        let view = done(client(machine).get("/api/v1/cluster").await).unwrap();
        let levels = Vec::from_iter(items(&view["nodes"]).map(|node| &node["level"]));
        let terms = Vec::from_iter(items(&view["shards"]).map(|shard| &shard["term"]));
        json!([view["trouble"], view["meta"]["term"], terms, levels])
    };
    cluster.healthy().await;
    let before = standing(BALANCER).await;
    for node in &cluster.nodes {
        for (hours, millis) in [(1, 500), (-2, 2_500), (1, 0)] {
            say!("the wall clock of machine {} moves by {hours:+} h", node.machine);
            os::with(|os| os.machines[node.machine].wall_ahead_ms += hours * 3_600_000);
            wait::millis(millis).await;
            for viewer in &cluster.nodes {
                assert_eq!(standing(viewer.machine).await, before, "after a step of a clock");
            }
        }
    }
    let acked = done(worker.settle("leased", "ack", &leased).await);
    assert_eq!(acked, Ok(vec![Settled::Done]), "an ack within its lease");
}

/// Anybody can ask for a queue that does not exist, so that must not make the cluster write.
pub(crate) async fn missing_queues(cluster: &Cluster) {
    const REQUESTS: u64 = 10;
    let syncs = || cluster.nodes.iter().map(|of| of.disk.device.syncs.load(Relaxed)).sum::<u64>();
    let mut client = client(BALANCER);
    // Other work syncs too, so one quiet try is enough.
    until("requests for a missing queue write nothing", 30, async || {
        let before = syncs();
        for _ in 0..REQUESTS {
            if !matches!(client.show("missing").await, Answer::Wrong(404, _)) {
                return Err("it gets no 404".into());
            }
        }
        let count = syncs() - before;
        if count < REQUESTS { Ok(()) } else { Err(format!("{count} syncs")) }
    })
    .await;
}

/// Kills the schedules' leader a few milliseconds after a due time, while it publishes.
pub(super) async fn due_time(cluster: &Cluster, chance: &mut Rng) {
    let view = cluster.healthy().await;
    let leader = match cluster.single() {
        None => cluster.numbered(&view["shards"][shard_of(schedules::QUEUE).await]["owner"]),
        broker => broker,
    };
    let Some(node) = leader else { return };
    if cluster.single().is_none() && chance.u8(..4) == 0 {
        return drain(cluster, node, wait::millis(chance.u64(..2_000))).await;
    }
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let now = now + os::with(|os| os.machines[node.machine].wall_ahead_ms);
    wait::millis(1_000 - now as u64 % 1_000 + chance.u64(..30)).await;
    node.crash(chance);
    wait::millis(chance.u64(..4_000)).await;
    node.start();
}
