//! One replica misses a backlog, because its disk is full. It then stands in for each of the other two in turn, or a second full
//! one stands in for it.

use super::service::shard_of;
use super::storm::hold_full;
use crate::clients::{declare, fill, receipts};
use crate::cluster::{Cluster, client, items};
use crate::node::Node;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Publish, Receive};
use fastrand::Rng;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const QUEUE: &str = "full:missed";
/// Messages that the full replica has confirmed and could not write, and those that it has missed.
const EARLY: usize = 20;
const MISSED: usize = 100;

pub(super) async fn leave(node: &Node, chance: &mut Rng) {
    if chance.bool() { node.stop().await } else { node.crash(chance) }
}

/// Settles messages until so many have come. With `error` it gives them back.
async fn work(seen: &mut BTreeSet<u64>, count: usize, error: Option<&str>) {
    let (mut client, ask) =
        (client(BALANCER), Receive { lease: Some(Duration::from_secs(5)), ..Receive::now(16) });
    until("workers go on with a full replica and one other", 90, async || {
        while seen.len() < count {
            let (messages, _) = done(client.receive(QUEUE, &ask).await)?;
            seen.extend(messages.iter().map(|message| message.id));
            match error {
                _ if messages.is_empty() => {
                    return Err(format!("{} of {count} have come", seen.len()));
                }
                None => drop(done(client.settle(QUEUE, "ack", &receipts(&messages)).await)?),
                Some(error) => {
                    for (nth, receipt) in receipts(&messages).iter().enumerate() {
                        let mut nack = json!({ "receipts": [receipt], "delay_ms": 10_000 });
                        nack["error"] = json!(format!("{nth} {error}"));
                        let path = format!("/api/v1/queue/{QUEUE}/nack");
                        done(client.call(http::Method::POST, &path, &nack).await)?;
                    }
                }
            }
        }
        Ok(())
    })
    .await;
}

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    declare(QUEUE, json!({})).await;
    let (shard, view) = (shard_of(QUEUE).await, cluster.healthy().await);
    let copies = items(&view["shards"][shard]["copies"]);
    let mut nodes = Vec::from_iter(copies.filter_map(|copy| cluster.numbered(&copy["node"])));
    chance.shuffle(&mut nodes);
    let [full, first, second] = nodes[..] else { panic!("a shard has three replicas") };
    fill(QUEUE, EARLY).await;
    let (mut count, mut acknowledged) = (EARLY + MISSED, BTreeSet::new());
    hold_full(&[full], 0, async {
        wait::millis(1_500).await;
        let mut client = client(BALANCER);
        for nth in 0..MISSED {
            let message = Publish {
                payload: vec![b'x'; 6_000].into(),
                key: Some(format!("late {nth}")),
                ..Publish::default()
            };
            until("publishes resume without a full replica", 90, async || {
                done(client.publish(QUEUE, &message).await)
            })
            .await;
        }

        if chance.u8(..4) == 0 {
            first.stop().await;
        } else {
            // It confirms one more message, and never hears that this is committed.
            wait::millis(1_000).await;
            second.disk.device.hangs.fetch_add(1, Relaxed);
            let crash = async {
                wait::millis(100).await;
                first.crash(chance);
                second.disk.device.hangs.fetch_sub(1, Relaxed);
            };
            let (mut client, last) = (self::client(second.machine), Publish::default());
            count += usize::from(matches!(
                tokio::join!(client.publish(QUEUE, &last), crash).0,
                Answer::Done(_)
            ));
            // A leader takes this before it misses the crashed node, whose unwritten messages are then not the last ones.
            count += usize::from(matches!(client.publish(QUEUE, &last).await, Answer::Done(_)));
        }

        work(&mut acknowledged, EARLY / 2, None).await;
        let rest = count - acknowledged.len();
        work(&mut BTreeSet::new(), rest, Some(&"x".repeat(900))).await;
        let schedule = json!({ "cron": "0 0 29 2 *", "message": { "payload": "x".repeat(7_000) } });
        for nth in 0.. {
            let path = format!("/api/v1/queue/{QUEUE}/schedules/s{nth}");
            match client.call(http::Method::PUT, &path, &schedule).await {
                Answer::Limited(_) => break,
                _ => assert!(nth < 100, "schedules take the reserve of a full replica"),
            }
        }
        declare_until_refused(second).await;
        let refused = client.publish(QUEUE, &Publish::default()).await;
        assert!(
            !matches!(refused, Answer::Done(_)),
            "a publish takes the reserve of a full replica"
        );
        if chance.bool() {
            leave(full, chance).await;
            full.start();
        }
        if chance.bool() {
            outrun().await;
            let stand_in = async {
                first.start();
                leave(full, chance).await;
                let more = acknowledged.len() + 1;
                work(&mut acknowledged, more, None).await;
                if chance.bool() {
                    leave(first, chance).await;
                    first.start();
                }
                // Each of the two lacks messages, and gets them from the other when space returns.
                leave(second, chance).await;
                full.start();
            };
            first.disk.fill(0);
            return hold_full(&[first], 0, stand_in).await;
        }
        // Now the full replica has the longest log, and only the other one has the messages.
        leave(second, chance).await;
        first.start();
        work(&mut acknowledged, count, None).await;
    })
    .await;
    work(&mut acknowledged, count, None).await;
    second.start();
    stall(cluster, shard).await;
}

/// Writes so many entries that a full replica which is away needs a snapshot.
async fn outrun() {
    let (mut client, lease) = (client(BALANCER), Duration::from_secs(5));
    let ask = Receive { lease: Some(lease), ..Receive::now(32) };
    wait::millis(10_000).await;
    let receive = async || done(client.receive(QUEUE, &ask).await);
    let held = receipts(&until("the retries are delivered", 30, receive).await.0);
    for _ in 0..300 {
        let extend = async || done(client.extend(QUEUE, &held, lease).await);
        until("an extend works with a full replica", 30, extend).await;
    }
}

/// The catalogue takes the reserve of a full node too, whichever node is asked.
async fn declare_until_refused(node: &Node) {
    let mut client = client(node.machine);
    let key = json!(["a", "b", "c", "d"].map(|name| json!({ "header": name.repeat(120) })));
    let limits = json!([{ "count": 1, "per_ms": 1 }]);
    for nth in 0..300 {
        let throttle = |of| json!({ "name": format!("{nth}-{of}"), "key": key, "limits": limits });
        let large = json!({ "throttles": Vec::from_iter((0..8).map(throttle)) });
        let path = format!("/api/v1/queue/full:{nth}");
        if let Answer::Limited(_) = client.call(http::Method::PUT, &path, &large).await {
            return;
        }
    }
    panic!("declarations take the reserve of a full replica");
}

/// A leader whose followers answer, but write nothing, resigns or is not ready.
async fn stall(cluster: &Cluster, shard: usize) {
    let view = cluster.healthy().await;
    let Some(leader) = cluster.numbered(&view["shards"][shard]["owner"]) else {
        panic!("a healthy shard has a leader")
    };
    let others = || cluster.nodes.iter().filter(|node| node.machine != leader.machine);
    others().for_each(|node| _ = node.disk.device.hangs.fetch_add(1, Relaxed));
    let (mut asker, mut prober) = (client(leader.machine), client(leader.machine));
    let probe = async {
        wait::millis(4_500).await;
        let status = prober.status("/readyz").await;
        let now = done(prober.call(http::Method::GET, "/api/v1/cluster", &json!(null)).await);
        let has_resigned = now.is_ok_and(|now| now["shards"][shard]["owner"].is_null());
        assert!(matches!(status, Ok(503)) || has_resigned, "a leader that cannot commit is ready");
        others().for_each(|node| _ = node.disk.device.hangs.fetch_sub(1, Relaxed));
    };
    tokio::join!(asker.command(QUEUE, "pause"), probe);
}
