//! All disks are at level hard. A running job enqueues its next steps through a crash of each node, while new work is refused.

use super::storm::hold_full;
use crate::clients::{declare, fill};
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{done, until};
use brokerlab::client::Receive;
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const FIRST: &str = "steps:first";
const NEXT: &str = "steps:next";
/// Level hard begins at 12.8 MiB, and the room for all jobs ends at 8 MiB.
const FREE: u64 = 11 << 20;

/// Repeats a publish until it gets a status that is `wanted`.
async fn publish(what: &str, queue: &str, headers: &[(&'static str, &str)], wanted: &[u16]) {
    let path = format!("/api/v1/queue/{queue}/messages");
    until(what, 60, async || {
        let reply = client(BALANCER).raw(Method::POST, &path, headers, "step".into()).await;
        match reply.ok().map(|reply| reply.status) {
            Some(status) if wanted.contains(&status) => Ok(()),
            status => Err(format!("it gets {status:?}")),
        }
    })
    .await;
}

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    declare(FIRST, json!({})).await;
    declare(NEXT, json!({ "max_queue_depth": 1 })).await;
    fill(FIRST, 5).await;
    let ask = Receive { lease: Some(Duration::from_secs(3_600)), ..Receive::now(1) };
    let job = until("a job starts", 30, async || {
        done(client(BALANCER).receive(FIRST, &ask).await)?.0.pop().ok_or("none came".to_owned())
    })
    .await;
    let nodes = cluster.shuffled(chance);
    hold_full(&nodes, FREE, async {
        for node in &nodes {
            publish("new work is refused", FIRST, &[], &[429]).await;
            node.crash(chance);
            cluster.single().inspect(|broker| broker.start());
            let key = node.machine.to_string();
            let headers = [
                ("job-receipt", job.receipt.as_str()),
                ("job-queue", FIRST),
                ("job-serves-queue", "true"),
                ("idempotency-key", &key),
            ];
            publish("a job enqueues its next step", NEXT, &headers, &[200, 201]).await;
            if cluster.single().is_none() {
                node.start();
            }
        }
        let mut ids = BTreeSet::new();
        until("all next steps are delivered", 90, async || {
            let steps = done(client(BALANCER).receive(NEXT, &Receive::now(32)).await)?.0;
            ids.extend(steps.iter().map(|step| step.id));
            (ids.len() >= nodes.len()).then_some(()).ok_or(format!("{} have come", ids.len()))
        })
        .await;
    })
    .await;
}
