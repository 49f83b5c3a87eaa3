//! A queue with a unique key: no key has two unfinished messages, and the last one of each is delivered. A debounce stores
//! every repeat, and delivers it only after the message in flight.

use super::{declare, is_empty, number, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::Publish;
use fastrand::Rng;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::Instant;

const QUEUE: &str = "unique";
const KEYS: usize = 3;
const LEASE_MS: u64 = 1_500;

#[derive(Debug, Default)]
pub(crate) struct Unique {
    mode: &'static str,
    /// For each key the message whose lease certainly runs, and until when.
    leased: RefCell<[Option<(u64, Instant)>; KEYS]>,
    /// For each key the newest id that a publish got.
    newest: RefCell<[Option<u64>; KEYS]>,
    /// The same that an ack was sent for.
    acked: RefCell<[Option<u64>; KEYS]>,
    publishers: Cell<usize>,
    is_ending: Cell<bool>,
}

impl Unique {
    pub(crate) async fn start(chance: &mut Rng) -> Rc<Self> {
        let mode = ["keep", "replace", "debounce"][chance.usize(..3)];
        let settings = json!({
            "unique_key": ["fairness_key"], "when_duplicate": mode, "max_queue_depth": 100, "max_delayed": 100,
        });
        declare(QUEUE, settings).await;
        let unique = Rc::new(Self { mode, publishers: KEYS.into(), ..Self::default() });
        for key in 0..KEYS {
            spawn_local(unique.clone().publish(key, chance.fork()));
        }
        // Only a second worker could get a repeat while the first has its key.
        for _ in 0..=u8::from(mode == "debounce") {
            spawn_local(unique.clone().work(chance.fork()));
        }
        unique
    }

    async fn publish(self: Rc<Self>, key: usize, mut chance: Rng) {
        let mut client = client(BALANCER);
        while !self.is_ending.get() {
            let message = Publish {
                payload: key.to_string().into(),
                fairness_key: Some(key.to_string()),
                delay_ms: chance.bool().then(|| chance.u64(1..4_000)),
                ..Publish::default()
            };
            if let Ok(stored) = done(client.publish(QUEUE, &message).await) {
                let old = self.newest.borrow_mut()[key].replace(stored.id);
                assert!(
                    old <= Some(stored.id),
                    "unique key {key} is back at message {}",
                    stored.id
                );
                assert!(
                    self.mode != "debounce" || old < Some(stored.id),
                    "a change with unique key {key} is dropped"
                );
                assert!(
                    self.mode != "keep"
                        || old == Some(stored.id)
                        || old <= self.acked.borrow()[key],
                    "messages {old:?} and {} have unique key {key}",
                    stored.id
                );
            }
            wait::millis(chance.u64(..2_000)).await;
        }
        self.publishers.set(self.publishers.get() - 1);
    }

    async fn work(self: Rc<Self>, mut chance: Rng) {
        let mut client = client(BALANCER);
        loop {
            let newest = *self.newest.borrow();
            let until = Instant::now() + Duration::from_millis(LEASE_MS);
            let messages = receive(&mut client, QUEUE, 4, LEASE_MS).await;
            for message in &messages {
                let (id, key) = (message.id, number(message));
                assert!(
                    newest[key] <= Some(id),
                    "message {id} comes after a newer one took unique key {key}"
                );
                // A response that was long on its way may be older than the other worker's.
                if Instant::now() < until {
                    let other = self.leased.borrow_mut()[key].replace((id, until));
                    assert!(
                        other.is_none_or(|(_, end)| end <= Instant::now()),
                        "message {id} runs beside {other:?} with unique key {key}"
                    );
                }
            }
            wait::millis(chance.u64(..1_000)).await;
            if messages.is_empty() {
                continue;
            }
            let verb = if chance.u8(..4) == 0 { "nack" } else { "ack" };
            for message in &messages {
                let key = number(message);
                self.leased.borrow_mut()[key].take_if(|lease| *lease == (message.id, until));
                let acked = &mut self.acked.borrow_mut()[key];
                *acked = (*acked).max((verb == "ack").then_some(message.id));
            }
            // If this fails, the lease ends.
            let _ = done(client.settle(QUEUE, verb, &receipts(&messages)).await);
        }
    }

    pub(crate) async fn finish(self: Rc<Self>) {
        self.is_ending.set(true);
        until("all messages with unique keys are done", 120, async || {
            let is_done = self.publishers.get() == 0 && is_empty(QUEUE).await;
            is_done.then_some(()).ok_or("some are left".to_owned())
        })
        .await;
        for (key, newest) in self.newest.borrow().iter().enumerate() {
            // A publish without an answer may have replaced it.
            assert!(
                self.acked.borrow()[key] >= *newest,
                "the last message with unique key {key} is lost"
            );
        }
    }
}
