//! Messages that are stored in parts: given back, dead, moved to another shard, and relocated. Each is whole whenever it is delivered.

use super::queues::send_dead_letters;
use super::{declare, is_empty, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Message, Publish};
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use tokio::task::JoinSet;

/// Dead letters stay in the second one until the end, and keep its files.
const QUEUES: [&str; 2] = ["large", "large-letters"];
const MESSAGES: u8 = 60;

#[derive(Default)]
struct Book {
    confirmed: BTreeSet<u8>,
    /// An ack was sent for them.
    finished: BTreeSet<u8>,
}

/// Of one to three parts, and now and then of two appends. It begins with its number.
fn payload(number: u8) -> Vec<u8> {
    let mut chance = Rng::with_seed(number.into());
    let len = if number % 30 == 9 { 560_000 } else { chance.usize(9_000..60_000) };
    let pattern = format!("{number:03} {:032x} ", chance.u128(..));
    pattern.repeat(len / pattern.len()).into()
}

fn number(message: &Message) -> u8 {
    let number = message.payload.get(..3).and_then(|of| str::from_utf8(of).ok()?.parse().ok());
    let whole = number.filter(|number| message.payload == payload(*number));
    whole.unwrap_or_else(|| panic!("large message {} is not whole", message.id))
}

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    for queue in QUEUES {
        declare(queue, json!({ "max_payload_bytes": 1 << 20 })).await;
    }
    send_dead_letters(QUEUES[0], QUEUES[1]).await;
    let (book, mut tasks) = (Rc::new(RefCell::default()), JoinSet::new());
    tasks.spawn_local(publish(book.clone(), chance.fork()));
    for queue in QUEUES {
        tasks.spawn_local(work(queue, book.clone(), chance.fork()));
    }
    async move {
        tasks.shutdown().await;
        finish(&book).await;
    }
}

async fn publish(book: Rc<RefCell<Book>>, mut chance: Rng) {
    let mut client = client(BALANCER);
    for number in 0..MESSAGES {
        let message = Publish { payload: payload(number).into(), ..Publish::default() };
        if done(client.publish(QUEUES[0], &message).await).is_ok() {
            book.borrow_mut().confirmed.insert(number);
        }
        wait::millis(chance.u64(..1_200)).await;
    }
}

async fn work(queue: &str, book: Rc<RefCell<Book>>, mut chance: Rng) {
    let mut client = client(BALANCER);
    loop {
        let messages = receive(&mut client, queue, chance.usize(1..4), 2_000).await;
        wait::millis(chance.u64(..600)).await;
        for one in messages.chunks(1) {
            let number = number(&one[0]);
            let dies = number.is_multiple_of(if queue == QUEUES[0] { 3 } else { 24 });
            let verb = [if dies { "reject" } else { "ack" }, "nack"][chance.usize(..4) / 3];
            book.borrow_mut().finished.extend((verb == "ack").then_some(number));
            let _ = done(client.settle(queue, verb, &receipts(one)).await);
        }
    }
}

async fn finish(book: &RefCell<Book>) {
    let (mut client, path) = (client(BALANCER), format!("/api/v1/queue/{}/redrive", QUEUES[1]));
    until("the large messages are delivered", 90, async || {
        let _ = done(client.call(Method::POST, &path, &json!({ "all": true })).await);
        for queue in QUEUES {
            let messages = receive(&mut client, queue, 32, 10_000).await;
            book.borrow_mut().finished.extend(messages.iter().map(number));
            if !messages.is_empty() {
                done(client.settle(queue, "ack", &receipts(&messages)).await)?;
            }
        }
        let missing = &book.borrow().confirmed - &book.borrow().finished;
        match missing.is_empty() && is_empty(QUEUES[0]).await && is_empty(QUEUES[1]).await {
            true => Ok(()),
            false => Err(format!("missing: {missing:?}")),
        }
    })
    .await;
}
