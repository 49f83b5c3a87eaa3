//! The broker's retention through a storm: no message goes early, and all go, also from full disks. Postponed ones count from later.

use super::storm::{Fault, hold_full, storm};
use crate::clients::{declare, fill, is_empty, receipts, receive};
use crate::cluster::{Cluster, client};
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) const RETENTION: Duration = Duration::from_secs(30);
const POSTPONED: Duration = Duration::from_secs(15);
/// For clocks that run at different rates.
const SLACK: Duration = Duration::from_millis(200);
const QUEUE: &str = "retained";

pub(crate) async fn play(cluster: &Rc<Cluster>, chance: &mut Rng) {
    let mut client = client(BALANCER);
    declare(QUEUE, json!({ "max_attempts": 1 })).await;
    let begun = Instant::now();
    fill(QUEUE, 30).await;
    let mut held = Vec::new();
    while held.len() < 20 {
        held.extend(receipts(&receive(&mut client, QUEUE, 20 - held.len(), 60_000).await));
    }
    let nack = json!({ "receipts": held[..10], "hold_ms": POSTPONED.as_millis(), "alone": true });
    let path = format!("/api/v1/queue/{QUEUE}/nack");
    until("a nack works", 30, async || done(client.call(Method::POST, &path, &nack).await)).await;
    let reject = async || done(client.settle(QUEUE, "reject", &held[10..]).await);
    until("a rejection works", 30, reject).await;
    let watch = async {
        while begun.elapsed() < RETENTION + POSTPONED {
            if let Ok(view) = done(client.show(QUEUE).await) {
                let age = begun.elapsed() + SLACK;
                let [ready, delayed, dead] =
                    ["ready", "delayed", "dead"].map(|of| view["messages"][of].as_u64().unwrap());
                let holds = (age >= POSTPONED || delayed == 10)
                    && (age >= RETENTION || (ready + delayed, dead) == (20, 10))
                    && (age >= RETENTION + POSTPONED || ready + delayed >= 10);
                assert!(holds, "after {age:?} the queue has {}", view["messages"]);
            }
            wait::millis(250).await;
        }
    };
    let faults = async {
        let mut faults = vec![Fault::Crash, Fault::Stop, Fault::Pause];
        if cluster.single().is_none() {
            faults.extend([Fault::Partition, Fault::Drain]);
        }
        storm(cluster, &faults, chance).await;
        cluster.healthy().await;
        let is_gone = async || is_empty(QUEUE).await.then_some(()).ok_or_else(String::new);
        hold_full(&cluster.shuffled(chance), 0, until("old messages go", 90, is_gone)).await;
    };
    tokio::join!(watch, faults);
}
