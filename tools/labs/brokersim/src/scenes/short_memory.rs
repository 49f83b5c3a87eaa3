//! All jobs of several queues fail under a small memory limit, while each node in turn crashes.

use crate::clients::{declare, fill, receipts, receive};
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{done, until};
use brokerlab::client::Publish;
use fastrand::Rng;
use http::Method;
use serde_json::json;

pub(crate) const LIMIT: u64 = 32 << 20;
/// What a third of the limit holds, by the manual.
const RETRIES_MAX: usize = 35_000;
/// Queues with a common prefix would share a shard, and so a leader that knows all their retries.
const QUEUES: [&str; 3] = ["mail", "exports", "images"];
const HEALTHY: &str = "healthy";

/// Until the queue delivers no more. Says how many have failed.
async fn fail(queue: &str) -> usize {
    let (mut worker, mut count, mut misses) = (client(BALANCER), 0, 0);
    while misses < 8 {
        let jobs = receipts(&receive(&mut worker, queue, 32, 3_600_000).await);
        (count, misses) = (count + jobs.len(), if jobs.is_empty() { misses + 1 } else { 0 });
        if !jobs.is_empty() {
            let nack = async || done(worker.nack_after(queue, &jobs, 3_600_000).await);
            until("failed jobs are given back", 60, nack).await;
        }
    }
    count
}

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    let jobs = Vec::from_iter((0..1_000).map(|_| Publish::default()));
    declare(HEALTHY, json!({})).await;
    fill(HEALTHY, 100).await;
    let mut failed = 0;
    for (queue, node) in QUEUES.into_iter().zip(cluster.shuffled(chance)) {
        declare(queue, json!({})).await;
        for _ in 0..15 {
            let publish = async || done(client(BALANCER).publish_many(queue, &jobs).await);
            until("a backlog is published", 60, publish).await;
        }
        failed += fail(queue).await;
        say!("{failed} jobs have failed");
        node.crash(chance);
        until("a healthy queue delivers", 60, async || {
            receive(&mut client(BALANCER), HEALTHY, 1, 1_000)
                .await
                .pop()
                .ok_or("none came".to_owned())
        })
        .await;
        node.start();
    }
    assert!(failed <= RETRIES_MAX, "{failed} retries do not fit into the memory of one node");
    for queue in QUEUES {
        let path = format!("/api/v1/queue/{queue}");
        until("a queue with retries is deleted", 60, async || {
            let reply = client(BALANCER).raw(Method::DELETE, &path, &[], "".into()).await;
            match reply.ok().map(|reply| reply.status) {
                Some(200 | 404) => Ok(()),
                status => Err(format!("it gets {status:?}")),
            }
        })
        .await;
    }
}
