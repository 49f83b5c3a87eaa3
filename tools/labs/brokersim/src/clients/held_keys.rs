//! A relay that repeats its rows. A dead message frees an ordinary key at once, so only the hold keeps such a row from coming twice.

use super::{declare, number, numbered, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Client, Publish};
use fastrand::Rng;
use http::Method;
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use tokio::task::spawn_local;

const QUEUE: &str = "held-keys";

/// The id of each row that was delivered.
type Seen = Rc<RefCell<BTreeMap<usize, u64>>>;

fn message(row: usize) -> Publish {
    Publish { key: Some(format!("plimsoll-held:{row}")), ..numbered(row) }
}

async fn hold(client: &mut Client, body: Value) -> Value {
    let path = format!("/api/v1/queue/{QUEUE}/held-keys");
    loop {
        match done(client.call(Method::POST, &path, &body).await) {
            Ok(mut answer) => return answer["held"].take(),
            Err(_) => wait::millis(250).await,
        }
    }
}

async fn relay(client: &mut Client, row: usize, chance: &mut Rng) {
    let (keys, release) = (json!({ row.to_string(): message(row).key }), row.checked_sub(1));
    let body = json!({ "holder": "table", "hold": keys, "release": Vec::from_iter(release) });
    let held = hold(client, body).await;
    assert!(held.as_array().unwrap().contains(&json!(row)), "row {row} is not held: {held}");
    let mut first = None;
    for _ in 0..chance.u8(1..5) {
        let stored = loop {
            match done(client.publish(QUEUE, &message(row)).await) {
                Ok(stored) => break stored,
                Err(_) => wait::millis(250).await,
            }
        };
        assert!(*first.get_or_insert(stored.id) == stored.id, "row {row} is stored twice");
        wait::millis(chance.u64(..3_000)).await;
    }
    let never_held = done(client.publish(QUEUE, &message(usize::MAX)).await);
    assert!(never_held.is_err(), "a row is taken whose key is not held");
}

async fn work(seen: Seen, mut chance: Rng) {
    let mut client = client(BALANCER);
    loop {
        let messages = receive(&mut client, QUEUE, 4, 2_000).await;
        for message in &messages {
            let (row, id) = (number(message), message.id);
            assert!(*seen.borrow_mut().entry(row).or_insert(id) == id, "row {row} is stored twice");
        }
        if !messages.is_empty() {
            let verb = if chance.bool() { "ack" } else { "reject" };
            let _ = done(client.settle(QUEUE, verb, &receipts(&messages)).await);
        }
    }
}

pub(super) async fn start(mut chance: Rng) -> impl Future<Output = ()> {
    declare(QUEUE, json!({ "max_attempts": 1_000 })).await;
    let (seen, is_over) = (Seen::default(), Rc::new(Cell::new(false)));
    spawn_local(work(seen.clone(), chance.fork()));
    let stops = is_over.clone();
    let task = spawn_local(async move {
        let (mut client, mut rows) = (client(BALANCER), 0);
        while !stops.get() {
            relay(&mut client, rows, &mut chance).await;
            rows += 1;
        }
        rows
    });
    async move {
        is_over.set(true);
        until("the relay's last row is stored", 60, async || {
            task.is_finished().then_some(()).ok_or_else(String::new)
        })
        .await;
        let rows = task.await.unwrap();
        until("each row of the relay comes", 120, async || {
            let count = seen.borrow().len();
            (count == rows).then_some(()).ok_or(format!("{count} of {rows} have come"))
        })
        .await;
    }
}
