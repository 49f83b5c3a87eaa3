//! What the clients of a run do, and their checks. They know only the HTTP API.

pub(crate) mod ordered;
pub(crate) mod queues;
pub(crate) mod throttled;
pub(crate) mod transfers;
pub(crate) mod unique;

use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use brokerlab::client::{Answer, Client, Message, Publish, Receive};
use serde_json::Value;
use std::time::Duration;

/// Declares a queue with no limits but these settings.
pub(crate) async fn declare(queue: &str, settings: Value) {
    let mut all = brokerlab::client::settings();
    all.as_object_mut().unwrap().extend(settings.as_object().cloned().unwrap_or_default());
    until("a queue is declared", 30, async || done(client(BALANCER).declare(queue, &all).await))
        .await;
}

/// Publishes the numbers below `count`, each once.
pub(crate) async fn fill(queue: &str, count: usize) {
    let message = |number: usize| {
        let key = Some(number.to_string());
        Publish { payload: number.to_string().into(), key, ..Publish::default() }
    };
    let messages = Vec::from_iter((0..count).map(message));
    until("a queue is filled", 30, async || {
        let lines = done(client(BALANCER).publish_many(queue, &messages).await)?;
        lines.into_iter().try_for_each(|line| done(line).map(drop))
    })
    .await;
}

fn number(message: &Message) -> usize {
    let number = std::str::from_utf8(&message.payload).ok().and_then(|text| text.parse().ok());
    number.unwrap_or_else(|| panic!("nobody has published {message:?}"))
}

/// One receive that waits for a while. It gives nothing if it fails.
pub(crate) async fn receive(
    client: &mut Client,
    queue: &str,
    max: usize,
    lease_ms: u64,
) -> Vec<Message> {
    let (wait, lease) = (Duration::from_millis(500), Some(Duration::from_millis(lease_ms)));
    let answer = client.receive(queue, &Receive { wait, lease, ..Receive::now(max) }).await;
    assert!(!matches!(answer, Answer::Limited(_)), "a receive is refused: {answer:?}");
    let messages = done(answer).map(|(messages, _)| messages);
    if messages.is_err() {
        wait::millis(100).await;
    }
    messages.unwrap_or_default()
}

pub(crate) fn receipts(messages: &[Message]) -> Vec<String> {
    messages.iter().map(|message| message.receipt.clone()).collect()
}

/// Whether a queue holds no message of any kind.
pub(crate) async fn is_empty(queue: &str) -> bool {
    done(client(BALANCER).show(queue).await).is_ok_and(|view| {
        ["ready", "in_flight", "delayed", "dead"].iter().all(|kind| view["messages"][kind] == 0)
    })
}
