//! A result that an ack has called kept can be read from then on, through any node.

use super::{declare, number, publish, receive};
use crate::cluster::client;
use crate::os::BALANCER;
use crate::wait::{self, done, until};
use fastrand::Rng;
use http::Method;
use serde_json::json;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::task::spawn_local;

const QUEUE: &str = "results";

/// Ids of messages, with their results.
type Kept = RefCell<Vec<(u64, usize)>>;

pub(super) async fn start(chance: Rng) -> impl Future<Output = ()> {
    declare(QUEUE, json!({ "result_retention_ms": 365 * 86_400_000_u64 })).await;
    let kept = Rc::<Kept>::default();
    let worker = spawn_local(work(kept.clone(), chance));
    async move {
        until("a result is kept", 60, async || {
            kept.borrow().first().copied().ok_or_else(String::new)
        })
        .await;
        worker.abort();
        for one in kept.take() {
            until("a result is read", 30, async || read(one).await).await;
        }
    }
}

async fn read((id, result): (u64, usize)) -> Result<(), String> {
    let outcome =
        done(client(BALANCER).get(&format!("/api/v1/queue/{QUEUE}/messages/{id}/result")).await)?;
    assert!(
        outcome["how"] == "acked" && outcome["result"] == result,
        "the result {result} is read as {outcome}"
    );
    Ok(())
}

async fn work(kept: Rc<Kept>, mut chance: Rng) {
    let (mut client, path) = (client(BALANCER), format!("/api/v1/queue/{QUEUE}/ack"));
    for nth in 0.. {
        publish(&mut client, QUEUE, nth).await;
        for message in receive(&mut client, QUEUE, 4, 2_000).await {
            let ack = json!({ "receipt": message.receipt, "result": number(&message) });
            let answer = client.call(Method::POST, &path, &ack).await.done();
            if answer.is_ok_and(|of| of["result_kept"] == true) {
                kept.borrow_mut().push((message.id, number(&message)));
            }
        }
        let last = kept.borrow().last().copied();
        if let Some(last) = last {
            let _ = read(last).await;
        }
        wait::millis(chance.u64(..1_500)).await;
    }
}
