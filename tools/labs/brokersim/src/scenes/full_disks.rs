//! Another program holds all disks at 0 bytes, from just after a publish on. Receives, extends, retries, acks and purges go on
//! while schedules are due, and while each node in turn is away.

use super::storm::hold_full;
use super::witness::leave;
use crate::clients::{declare, fill};
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Receive, Settled};
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::time::Duration;

const LEASE: Duration = Duration::from_secs(3_600);
const HELD: usize = 500;
const RETRIES: usize = 100;
const SCHEDULES: usize = 20;
/// The events of so many extends of all leases are more than the reserved files hold.
const ROUNDS: usize = 500;

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    let mut client = client(BALANCER);
    for queue in ["full:held", "full:late", "full:timed"] {
        declare(queue, json!({})).await;
    }
    fill("full:held", HELD).await;
    let mut receipts = Vec::new();
    let ask = Receive { lease: Some(LEASE), ..Receive::now(32) };
    while receipts.len() < HELD {
        let receive = async || match done(client.receive("full:held", &ask).await)?.0 {
            messages if messages.is_empty() => Err(format!("{} have come", receipts.len())),
            messages => Ok(messages),
        };
        let messages = until("a receive works", 30, receive).await;
        receipts.extend(messages.into_iter().map(|message| message.receipt));
    }
    let schedule = json!({ "every_ms": 1_000, "skip_if_unfinished": true, "message": { "payload": "x".repeat(3_000) } });
    for nth in 0..SCHEDULES {
        let path = format!("/api/v1/queue/full:timed/schedules/s{nth}");
        let set = async || done(client.call(Method::PUT, &path, &schedule).await);
        until("a schedule is set", 30, set).await;
    }
    // Replicas have these only in their Raft logs for some seconds.
    fill("full:late", 20).await;
    let nodes = cluster.shuffled(chance);
    hold_full(&nodes, 0, async {
        wait::millis(1_500).await;
        let mut extend = async |rounds| {
            for _ in 0..rounds {
                let extend = async || done(client.extend("full:held", &receipts, LEASE).await);
                let results = until("an extend works on full disks", 30, extend).await;
                assert!(
                    results.iter().all(|of| *of == Settled::Done),
                    "an extend gets {results:?}"
                );
            }
        };
        extend(if chance.u8(..3) == 0 { ROUNDS } else { ROUNDS / 10 }).await;
        if cluster.single().is_none() && chance.bool() {
            // The others free the entries that it lacks, so it needs a snapshot, and cannot write the last messages.
            for node in &nodes {
                leave(node, chance).await;
                extend(ROUNDS / 10).await;
                node.start();
            }
        }
        let retries = receipts.split_off(receipts.len().saturating_sub(RETRIES));
        let nack = async || done(client.nack_after("full:held", &retries, 2_000).await);
        until("a nack works on full disks", 30, nack).await;
        if chance.bool() {
            nodes.iter().for_each(|node| node.crash(chance));
            nodes.iter().for_each(|node| node.start());
        }
        let ack = async || done(client.settle("full:held", "ack", &receipts).await);
        until("an ack works on full disks", 60, ack).await;
        for (queue, count) in [("full:late", 20), ("full:held", retries.len())] {
            let (mut ids, ask) = (std::collections::BTreeSet::new(), Receive::now(32));
            until(
                "the last messages and the retries are delivered from full disks",
                90,
                async || {
                    ids.extend(done(client.receive(queue, &ask).await)?.0.iter().map(|of| of.id));
                    if ids.len() == count {
                        Ok(())
                    } else {
                        Err(format!("{} of {count} have come", ids.len()))
                    }
                },
            )
            .await;
        }
        let purge = async || done(client.command("full:late", "purge").await);
        until("a purge works on full disks", 30, purge).await;
    })
    .await;
}
