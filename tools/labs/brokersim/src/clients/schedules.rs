//! Schedules under faults. Each due time must give one message, no more and no less.

use super::{declare, is_empty, receipts, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{done, until};
use http::Method;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) const QUEUE: &str = "scheduled";
/// The intervals are in milliseconds. Together they are due at many different moments.
const SCHEDULES: [(&str, u64); 4] = [("cron", 2_000), ("a", 1_000), ("b", 1_013), ("c", 1_171)];

/// The id of the message for each schedule and due time.
type Seen = RefCell<BTreeMap<(String, u64), u64>>;

async fn ask(method: Method, below: &str, body: &Value) -> Value {
    let path = format!("/api/v1/queue/{QUEUE}/schedules/{below}");
    let call = async || done(client(BALANCER).call(method.clone(), &path, body).await);
    until("a schedule answers", 60, call).await
}

async fn consume(seen: Rc<Seen>) {
    let mut client = client(BALANCER);
    loop {
        let messages = receive(&mut client, QUEUE, 32, 2_000).await;
        for message in &messages {
            let header = |name: &str| message.headers[name].clone();
            let due = (header("plimsoll-schedule"), header("plimsoll-due-ms").parse().unwrap());
            let first = *seen.borrow_mut().entry(due.clone()).or_insert(message.id);
            assert_eq!(first, message.id, "the due time {due:?} has come twice");
        }
        if !messages.is_empty() {
            let _ = done(client.settle(QUEUE, "ack", &receipts(&messages)).await);
        }
    }
}

pub(super) async fn start(skips_an_hour: bool) -> impl Future<Output = ()> {
    // A schedule makes up for 1,000 missed times, so an hour must not have more.
    let schedules = SCHEDULES.map(|(name, ms)| (name, if skips_an_hour { 5 * ms } else { ms }));
    declare(QUEUE, json!({})).await;
    let mut firsts = Vec::new();
    for (name, every_ms) in schedules {
        let mut definition = json!({ "missed": "all", "message": { "payload": name } });
        match name {
            "cron" => definition["cron"] = json!(format!("*/{} * * * * *", every_ms / 1_000)),
            _ => definition["every_ms"] = json!(every_ms),
        }
        firsts.push(ask(Method::PUT, name, &definition).await["next_ms"][0].as_u64().unwrap());
    }
    let seen = Rc::<Seen>::default();
    tokio::task::spawn_local(consume(seen.clone()));
    async move {
        // Whatever the clocks did, all times up to now must come.
        let end = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        for ((name, every_ms), first) in schedules.into_iter().zip(firsts) {
            until("each due time is published", 90, async || {
                let mut due = (first..=end.max(first)).step_by(every_ms as usize);
                let missing = due.find(|at| !seen.borrow().contains_key(&(name.to_owned(), *at)));
                missing.map_or(Ok(()), |at| Err(format!("{at} of {name} has never come")))
            })
            .await;
            let is_due =
                |(of, at): &(String, u64)| of != name || *at >= first && at % every_ms == 0;
            assert!(seen.borrow().keys().all(is_due), "{name} has published when it was not due");
            ask(Method::POST, &format!("{name}/pause"), &json!({})).await;
        }
        let drained = async || is_empty(QUEUE).await.then_some(()).ok_or_else(String::new);
        until("the scheduled messages are consumed", 60, drained).await;
    }
}
