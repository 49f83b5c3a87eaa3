//! The power fails while a message and its lease are on their way to the disks together.

use super::service::shard_of;
use crate::clients::{declare, fill, receipts, receive};
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Publish, Settled};
use fastrand::Rng;
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::timeout;

const ROUNDS: usize = 6;
/// Much longer than a packet takes, so the power fails before, during and after the syncs.
const SYNC_MS: u64 = 20;

/// The result of a request whose node may have lost power.
async fn answer<T: Default>(mut request: JoinHandle<T>) -> T {
    let answer = timeout(Duration::from_secs(1), &mut request).await;
    request.abort();
    answer.map(Result::unwrap).unwrap_or_default()
}

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    for round in 0..ROUNDS {
        let queue = format!("waiting{round}");
        declare(&queue, json!({})).await;
        // A queue's first message waits for a new log, and is leased only when it is durable.
        fill(&queue, 1).await;
        let purge = async || done(client(BALANCER).command(&queue, "purge").await);
        until("the queue is purged", 30, purge).await;
        let leader = match cluster.single() {
            Some(broker) => broker,
            None => {
                let shard = shard_of(&queue).await;
                cluster.numbered(&cluster.healthy().await["shards"][shard]["owner"]).unwrap()
            }
        };
        let victims = if chance.bool() { vec![leader] } else { cluster.shuffled(chance) };

        let name = queue.clone();
        let worker =
            spawn_local(async move { receive(&mut client(BALANCER), &name, 1, 3_600_000).await });
        wait::millis(200).await;
        let slow_down = |ms| {
            cluster.nodes.iter().for_each(|node| node.disk.device.slow_ms.store(ms, Relaxed));
        };
        slow_down(SYNC_MS);
        let name = queue.clone();
        let publisher = spawn_local(async move {
            done(client(BALANCER).publish(&name, &Publish::default()).await).is_ok()
        });
        wait::millis(chance.u64(..4 * SYNC_MS)).await;
        victims.iter().for_each(|node| node.lose_power(chance));
        slow_down(0);
        let (delivered, is_confirmed) = (receipts(&answer(worker).await), answer(publisher).await);
        say!("confirmed: {is_confirmed}, delivered: {}", !delivered.is_empty());
        victims.iter().for_each(|node| node.start());
        cluster.healthy().await;

        let show = async || done(client(BALANCER).show(&queue).await);
        let counts = until("the queue is shown", 30, show).await["messages"].take();
        let is_stored = counts["ready"] != 0 || counts["in_flight"] != 0;
        assert!(is_stored || !is_confirmed, "a confirmed message is lost");
        if !delivered.is_empty() {
            assert!(is_stored, "a message was delivered before it was durable");
            assert_eq!(counts["in_flight"], 1, "a delivery came before its lease was durable");
            let ack = async || done(client(BALANCER).settle(&queue, "ack", &delivered).await);
            let settled = until("the job is acknowledged", 30, ack).await;
            assert!(matches!(settled[..], [Settled::Done | Settled::Already]), "{settled:?}");
        }
    }
}
