//! A queue passes a message without a cause. The broker must say so, keep the message, and deliver it when the operator asks.

use super::storm::hold_full;
use super::witness::leave;
use crate::clients::{declare, is_empty, queues::note_return, receipts, receive};
use crate::cluster::{Cluster, client, items};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::Publish;
use fastrand::Rng;
use http::Method;
use plimsoll_broker_core::failpoints::fail;
use serde_json::json;

const QUEUE: &str = "missing";
/// The planted fault passes the message with this payload whenever it is read.
const PASSED: &str = "passed by mistake";
const FAULT: &str = "planted_passes_marked_message";

async fn publish(payload: String, count: usize) {
    let messages = vec![Publish { payload: payload.into(), ..Publish::default() }; count];
    until("messages are published", 30, async || {
        let lines = done(client(BALANCER).publish_many(QUEUE, &messages).await)?;
        lines.into_iter().try_for_each(|line| done(line).map(drop))
    })
    .await;
}

/// Acknowledges all messages, and says whether the passed one was among them.
async fn drain() -> bool {
    let (mut client, mut has_come) = (client(BALANCER), false);
    until("the queue is drained", 90, async || {
        loop {
            let messages = receive(&mut client, QUEUE, 32, 2_000).await;
            if messages.is_empty() {
                return is_empty(QUEUE).await.then_some(()).ok_or("it holds messages".to_owned());
            }
            has_come |= messages.iter().any(|message| message.payload == PASSED);
            let _ = client.settle(QUEUE, "ack", &receipts(&messages)).await;
        }
    })
    .await;
    has_come
}

pub(super) async fn restart_some(cluster: &Cluster, chance: &mut Rng) {
    for node in cluster.shuffled(chance).into_iter().take(chance.usize(..=3)) {
        leave(node, chance).await;
        node.start();
        cluster.healthy().await;
    }
}

pub(super) async fn play(cluster: &Cluster, chance: &mut Rng) {
    if !plimsoll_cluster::planted::ARE_BUILT {
        return;
    }
    declare(QUEUE, json!({})).await;
    publish("before".into(), chance.usize(1..10)).await;
    publish(PASSED.into(), 1).await;
    fail::cfg(FAULT, "return").unwrap();
    // So many that the first files could go.
    for _ in 0..chance.u8(1..5) {
        publish("x".repeat(4_000), 32).await;
        assert!(!drain().await, "the planted fault has no effect");
    }
    wait::millis(chance.u64(..5_000)).await;
    restart_some(cluster, chance).await;
    // A start without a snapshot has the message again, and passes it once more.
    drain().await;
    until("an alert names the queue", 30, async || {
        let alerts = done(client(BALANCER).get("/api/v1/attention").await)?;
        let mut all = items(&alerts["items"]);
        all.any(|item| item["reason"] == "balance").then_some(()).ok_or(alerts.to_string())
    })
    .await;
    fail::remove(FAULT);

    let (path, body) =
        (format!("/api/v1/queue/{QUEUE}/reconcile"), json!({ "action": "redeliver" }));
    let ask = async || done(client(BALANCER).call(Method::POST, &path, &body).await);
    let reconcile = async {
        assert_eq!(until("a redelivery", 60, ask).await["missing"], 0);
        // The shard is loaded again in a moment, and its leases then run as after a restart.
        note_return();
        wait::millis(1_000).await;
        note_return();
    };
    match chance.bool() {
        true => hold_full(&cluster.shuffled(chance), 0, reconcile).await,
        false => reconcile.await,
    }
    restart_some(cluster, chance).await;
    assert!(drain().await, "the missing message is not delivered again");
    // Its balance may have gaps now, where finished messages had become stubs.
    until("the queue is deleted", 30, async || {
        let is_gone = |status| status == 404;
        let _ = client(BALANCER).delete(QUEUE).await;
        let status = client(BALANCER).status(&format!("/api/v1/queue/{QUEUE}")).await;
        status.is_ok_and(is_gone).then_some(()).ok_or("it is there".to_owned())
    })
    .await;
}
