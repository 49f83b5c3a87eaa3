//! An ordered queue: the messages of a key are delivered one at a time, in order, and all of them.

use super::{declare, number, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Message, Publish};
use fastrand::Rng;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use tokio::task::spawn_local;
use tokio::time::Instant;

const QUEUE: &str = "ordered";
/// A message's number is `KEYS` times its place in its key, plus the key.
const KEYS: usize = 2;

#[derive(Debug, Default)]
struct Key {
    sent: usize,
    /// The id of each message that has come, and when it first came.
    delivered: Vec<(u64, Instant)>,
    /// An ack was sent for so many.
    acked: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Ordered {
    keys: RefCell<[Key; KEYS]>,
    is_ending: Cell<bool>,
}

impl Ordered {
    pub(crate) async fn start(chance: &mut Rng) -> Rc<Self> {
        declare(QUEUE, json!({ "ordering_key": ["fairness_key"] })).await;
        let ordered = Rc::<Self>::default();
        for key in 0..KEYS {
            spawn_local(ordered.clone().publish(key, chance.fork()));
            spawn_local(ordered.clone().work(chance.fork()));
        }
        ordered
    }

    async fn publish(self: Rc<Self>, key: usize, mut chance: Rng) {
        let mut client = client(BALANCER);
        while !self.is_ending.get() {
            let number = (self.keys.borrow()[key].sent * KEYS + key).to_string();
            self.keys.borrow_mut()[key].sent += 1;
            let message = Publish {
                payload: number.clone().into(),
                key: Some(number),
                fairness_key: Some(key.to_string()),
                ..Publish::default()
            };
            while done(client.publish(QUEUE, &message).await).is_err() {
                wait::millis(250).await;
            }
            wait::millis(chance.u64(..2_000)).await;
        }
    }

    async fn work(self: Rc<Self>, mut chance: Rng) {
        let mut client = client(BALANCER);
        loop {
            let asked = Instant::now();
            let messages = receive(&mut client, QUEUE, 4, 1_500).await;
            messages.iter().for_each(|message| self.delivered(message, asked));
            wait::millis(chance.u64(..400)).await;
            if messages.is_empty() {
                continue;
            }
            let verb = if chance.u8(..5) == 0 { "nack" } else { "ack" };
            for number in messages.iter().map(number).filter(|_| verb == "ack") {
                let key = &mut self.keys.borrow_mut()[number % KEYS];
                key.acked = key.acked.max(number / KEYS + 1);
            }
            // If this fails, the lease ends.
            let _ = done(client.settle(QUEUE, verb, &receipts(&messages)).await);
        }
    }

    fn delivered(&self, message: &Message, asked: Instant) {
        let (number, place) = (number(message), number(message) / KEYS);
        let key = &mut self.keys.borrow_mut()[number % KEYS];
        assert!(
            place <= key.acked,
            "ordered message {number} comes before the ack of the one before"
        );
        if place == key.delivered.len() {
            key.delivered.push((message.id, Instant::now()));
        }
        assert_eq!(key.delivered[place].0, message.id, "ordered message {number} is stored twice");
        let is_passed = key.delivered.get(place + 1).is_some_and(|(_, next)| *next < asked);
        assert!(!is_passed, "ordered message {number} comes again after the next one");
    }

    pub(crate) async fn finish(self: Rc<Self>) {
        self.is_ending.set(true);
        until("all ordered messages are delivered", 120, async || {
            let keys = self.keys.borrow();
            let late = keys.iter().find(|key| key.acked < key.sent);
            late.map_or(Ok(()), |key| Err(format!("{} of {} of a key", key.acked, key.sent)))
        })
        .await;
    }
}
