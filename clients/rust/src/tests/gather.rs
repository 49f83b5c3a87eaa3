//! Requests that callers share.

use super::scripted::{Answer, Asked, Server};
use crate::{Client, Error, Message, Published, Settled};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

/// Stores each message under the number that is its payload, and gives each receipt itself as its result.
fn echo(asked: &Asked) -> Answer {
    let stored = |line: &Value| json!({ "status": 201, "id": line["payload"] });
    let results = match asked.what.ends_with("/ack") {
        true => asked.json()["receipts"].take(),
        false => asked.lines().iter().map(stored).collect(),
    };
    Answer::Said(200, json!({ "results": results }))
}

fn publish(client: &Client, queue: &str, id: u64) -> JoinHandle<Result<Published, Error>> {
    let queue = client.queue(queue);
    tokio::spawn(async move { queue.publish(id.to_string()).await })
}

#[tokio::test(start_paused = true)]
async fn callers_share_requests_without_a_timer_and_each_gets_its_own_result() {
    let server = Server::new(echo);
    let (client, begun) = (server.client(), Instant::now());
    let queues = ["b", "a \"\\", "c"].into_iter().cycle();
    let all = (0..2_500).zip(queues.clone()).map(|(id, queue)| (id, publish(&client, queue, id)));
    for (id, published) in all.collect::<Vec<_>>() {
        assert_eq!(published.await.unwrap().unwrap().id, id);
    }
    let results = [
        ("done", Ok(Settled::Done)),
        ("gone", Err(Some(410))),
        ("late", Ok(Settled::Late)),
        ("foreign", Err(Some(404))),
    ];
    let acks = results.into_iter().cycle().zip(queues).map(|((receipt, expected), queue)| {
        let queue = client.queue(queue);
        (expected, tokio::spawn(async move { queue.ack(receipt).await }))
    });
    for (expected, acked) in acks.take(2_500).collect::<Vec<_>>() {
        assert_eq!(acked.await.unwrap().map_err(|error| error.status()), expected);
    }
    assert!((40..60).contains(&server.requests()), "{}", server.requests());
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_hangs_holds_up_no_other() {
    let server = Server::new(|asked| match asked.what.contains("hangs") {
        true => Answer::None,
        false => echo(asked),
    });
    let (client, begun) = (server.client(), Instant::now());
    let hanging = publish(&client, "hangs", 0);
    for id in 1..10 {
        assert_eq!(publish(&client, "jobs", id).await.unwrap().unwrap().id, id);
    }
    assert!(begun.elapsed() < Duration::from_millis(20), "{:?}", begun.elapsed());
    assert!(hanging.await.unwrap().unwrap_err().is_unknown());
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_or_is_wrong_takes_no_other_along() {
    let server = Server::new(|asked| match asked.lines().iter().any(|of| of["priority"] == 77) {
        true => Answer::error(400, "INVALID_REQUEST"),
        false if asked.what.contains("hangs") => Answer::None,
        false => echo(asked),
    });
    let client = server.client();
    let _hanging = publish(&client, "hangs", 0);
    sleep(Duration::from_millis(1)).await;
    let (leaves, stays) = (publish(&client, "jobs", 1), publish(&client, "jobs", 2));
    sleep(Duration::from_millis(1)).await;
    leaves.abort();
    let wrong = client.queue("other").publish(Message::new("3").priority(77)).await;
    assert_eq!(wrong.unwrap_err().code(), Some("INVALID_REQUEST"));
    assert_eq!(stays.await.unwrap().unwrap().id, 2);
    assert!(server.asked().iter().flat_map(Asked::lines).all(|line| line["payload"] != "1"));
}

#[tokio::test(start_paused = true)]
async fn a_strict_proxy_is_asked_for_the_routes_of_many_queues_once() {
    for refusal in [Answer::error(404, "NOT_FOUND"), Answer::Said(403, json!("<html>"))] {
        let server = Server::new(echo).without_gathering(refusal);
        let client = server.client();
        for id in 0..5 {
            assert_eq!(publish(&client, "jobs", id).await.unwrap().unwrap().id, id);
            assert_eq!(client.queue("jobs").ack("late").await.unwrap(), Settled::Late);
        }
        assert_eq!(server.requests(), 12);
    }
}
