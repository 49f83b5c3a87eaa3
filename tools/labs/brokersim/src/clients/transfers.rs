//! Messages that go back and forth between two shards, as dead letters and by redrives. In the end each is there once.

use super::queues::send_dead_letters;
use super::{declare, fill, is_empty, number, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

/// Two queues that are declared one after the other get different shards.
pub(super) const QUEUES: [&str; 2] = ["there", "back"];
pub(super) const MESSAGES: usize = 12;

#[derive(Debug)]
pub(crate) struct Transfers(JoinSet<()>);

impl Transfers {
    pub(crate) async fn start(chance: &mut Rng) -> Self {
        for queue in QUEUES {
            declare(queue, json!({})).await;
        }
        send_dead_letters(QUEUES[0], QUEUES[1]).await;
        fill(QUEUES[0], MESSAGES).await;
        let mut tasks = JoinSet::new();
        tasks.spawn_local(reject(chance.fork()));
        tasks.spawn_local(redrive(chance.fork()));
        Self(tasks)
    }

    pub(crate) async fn finish(mut self) {
        self.0.shutdown().await;
        // For each message, the queues and ids under which it was acknowledged.
        let (mut acked, mut client) = (vec![BTreeSet::new(); MESSAGES], client(BALANCER));
        until("the messages that were moved are delivered", 90, async || {
            for queue in QUEUES {
                let messages = receive(&mut client, queue, 32, 10_000).await;
                if !messages.is_empty() {
                    let receipts = receipts(&messages);
                    let ack = async || done(client.settle(queue, "ack", &receipts).await);
                    until("an ack works", 30, ack).await;
                }
                messages.iter().for_each(|of| _ = acked[number(of)].insert((queue, of.id)));
            }
            let twice = acked.iter().enumerate().find(|(_, places)| places.len() > 1);
            assert!(twice.is_none(), "a transfer has duplicated a message: {twice:?}");
            let missing = acked.iter().position(BTreeSet::is_empty);
            match missing.is_none() && is_empty(QUEUES[0]).await && is_empty(QUEUES[1]).await {
                true => Ok(()),
                false => Err(format!("missing: {missing:?}")),
            }
        })
        .await;
    }
}

async fn reject(mut chance: Rng) {
    let mut client = client(BALANCER);
    loop {
        let messages = receive(&mut client, QUEUES[0], chance.usize(1..6), 1_000).await;
        if !messages.is_empty() {
            let _ = done(client.settle(QUEUES[0], "reject", &receipts(&messages)).await);
        }
        wait::millis(chance.u64(..600)).await;
    }
}

async fn redrive(mut chance: Rng) {
    let (mut client, path) = (client(BALANCER), format!("/api/v1/queue/{}/redrive", QUEUES[1]));
    loop {
        let _ = done(client.call(Method::POST, &path, &json!({ "all": true })).await);
        wait::millis(chance.u64(..1_500)).await;
    }
}
