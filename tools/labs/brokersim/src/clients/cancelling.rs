//! A running job whose cancelling is confirmed is never delivered again, and its lease is not extended. Its neighbours are all delivered.

use super::{declare, is_empty, number, publish, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::task::spawn_local;

const QUEUE: &str = "cancelling";
const LEASE_MS: u64 = 5_000;

/// It makes one request at a time, so each receive begins after the cancellings that it knows.
struct Worker {
    client: Client,
    chance: Rng,
    cancelled: BTreeSet<u64>,
    /// Numbers that nobody has tried to cancel or to acknowledge.
    open: BTreeSet<usize>,
}

pub(super) async fn start(chance: Rng) -> impl Future<Output = ()> {
    declare(QUEUE, json!({ "max_attempts": 1_000 })).await;
    let (cancelled, open) = Default::default();
    let mut worker = Worker { client: client(BALANCER), chance, cancelled, open };
    let is_over = Rc::new(Cell::new(false));
    let stops = is_over.clone();
    let task = spawn_local(async move {
        for nth in (0..usize::MAX).take_while(|_| !stops.get()) {
            publish(&mut worker.client, QUEUE, nth).await;
            worker.open.insert(nth);
            worker.work().await;
            wait::millis(worker.chance.u64(..1_000)).await;
        }
        worker
    });
    async move {
        is_over.set(true);
        let mut worker = task.await.unwrap();
        until("cancelled jobs end", 120, async || {
            worker.work().await;
            is_empty(QUEUE).await.then_some(()).ok_or_else(String::new)
        })
        .await;
        assert!(worker.open.is_empty(), "jobs that nobody cancelled are lost: {:?}", worker.open);
    }
}

impl Worker {
    async fn work(&mut self) {
        for message in receive(&mut self.client, QUEUE, 4, LEASE_MS).await {
            assert!(
                !self.cancelled.contains(&message.id),
                "a cancelled job is delivered: {message:?}"
            );
            if self.chance.u8(..3) > 0 {
                self.cancel(&message).await;
            }
            match self.chance.u8(..6) {
                0 => {
                    self.open.remove(&number(&message));
                    self.settle(&message, "ack", json!({})).await
                }
                1 => self.settle(&message, "nack", json!({})).await,
                2 => self.settle(&message, "nack", json!({ "hold_ms": 1 })).await,
                _ => None,
            };
        }
    }

    async fn cancel(&mut self, message: &Message) {
        self.open.remove(&number(message));
        let path = format!("/api/v1/queue/{QUEUE}/messages/{}?running=true", message.id);
        let answer = self.client.call(Method::DELETE, &path, &Value::Null).await;
        // An earlier request that got no response may have finished it.
        if matches!(answer, Answer::Wrong(404, _)) || done(answer).is_err() {
            return;
        }
        self.cancelled.insert(message.id);
        let renewal = json!({ "lease_ms": LEASE_MS, "progress": [1] });
        if let Some(told) = self.settle(message, "extend", renewal).await {
            assert!(told["results"][0] == "gone", "a cancelled job is extended: {told}");
        }
    }

    async fn settle(&mut self, message: &Message, verb: &str, mut body: Value) -> Option<Value> {
        body["receipts"] = json!([message.receipt]);
        let path = format!("/api/v1/queue/{QUEUE}/{verb}");
        done(self.client.call(Method::POST, &path, &body).await).ok()
    }
}
