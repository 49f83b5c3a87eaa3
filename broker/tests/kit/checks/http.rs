//! Checks of the rules for gathered requests and streams. `tests/failpoints.rs` shows that each finds its planted fault.

use crate::binary::{Binary, CANCEL, Numbered, PUBLISH, frame};
use crate::served::Served;
use plimsoll::fs::sim::{Seeded, SimFileSystem};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event_loop::EventLoop;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::sync::oneshot;

pub async fn each_ack_gets_its_own_result() {
    let served = Served::new().await;
    let mut receipts = Vec::new();
    for queue in ["a", "b"] {
        served.declare(queue).await;
        served.publish(queue, "x").await;
        receipts.push(served.receive(queue, json!({})).await["messages"][0]["receipt"].take());
    }
    let [a, b] = &receipts[..] else { unreachable!() };
    let body = json!({ "queues": [
        { "queue": "b", "receipts": [a, b] },
        { "queue": "c", "receipts": [a] },
        { "queue": "a", "receipts": [a, a, b] },
    ] });
    let lines = served.http2().await.ask("POST", "/api/v1/ack", body.to_string()).await.by_queue();
    assert_eq!(lines["a"]["results"], json!(["done", "already", "foreign"]));
    assert_eq!(lines["b"]["results"], json!(["foreign", "done"]));
    assert_eq!(
        (&lines["c"]["status"], &lines["c"]["code"]),
        (&json!(404), &json!("QUEUE_NOT_FOUND"))
    );
}

/// Each first publish makes a log, so together they take longer than lines wait for each other.
pub async fn slow_queues_get_their_lines_too() {
    let (served, mut body) = (Served::new().await, Vec::new());
    for queue in (0..100).map(|nth| format!("q{nth}")) {
        served.declare(&queue).await;
        body.extend(frame(&json!({ "queue": queue }), b"x"));
    }
    let mut conn = Binary::open(&served, "").await;
    for id in ["1", "2"] {
        let lines = conn.ask(PUBLISH, &body).await.by_queue();
        let stored = lines.as_object().unwrap().values().filter(|of| of["results"][0]["id"] == id);
        assert_eq!(stored.count(), 100, "lines are missing");
    }
}

pub async fn a_cancelled_stream_takes_nothing_more() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut conn = Numbered::open(&served, "").await;
    let first = conn.stream(1, "jobs", 5).await;
    conn.send(CANCEL, 1, json!({})).await;
    conn.reply(1).await.has(200);
    // Its number is free, and one that is not running is no error.
    conn.send(CANCEL, 2, json!({})).await;
    conn.stream(1, "jobs", 5).await;
    let ended = async || {
        let end = json!({ "stream": first }).to_string();
        served.ask("POST", "/api/v1/queue/jobs/stream/end", end).await.json()["ended"] == true
    };
    served.publish("jobs", "x").await;
    let message = conn.line(1, "receipt").await;
    assert!(!ended().await, "the cancelled stream still runs");
    assert_eq!(message["attempts"], 1);
}

pub async fn an_ack_amid_a_batch_leaves_the_other_leases() {
    let served = Served::new().await;
    served.declare("jobs").await;
    for _ in 0..3 {
        served.publish("jobs", "x").await;
    }
    let got = served.receive("jobs", json!({ "max": 3, "lease_ms": 1_000 })).await;
    let middle = json!({ "receipt": got["messages"][1]["receipt"] }).to_string();
    served.ask("POST", "/api/v1/queue/jobs/ack", middle).await.has(200);
    let again = served.receive("jobs", json!({ "wait_ms": 20_000 })).await;
    assert_eq!(again["messages"][0]["id"], "1", "its lease never ends");
}

pub async fn a_stream_gets_its_credit_and_no_more() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut stream = served.stream("jobs", json!({ "credit": 2 })).await.0;
    for _ in 0..9 {
        served.publish("jobs", "x").await;
    }
    let mut held = stream.message().await;
    stream.message().await;
    for (verb, next) in [("ack", "3"), ("nack", "3"), ("reject", "4")] {
        assert_eq!(served.show("jobs").await["messages"]["in_flight"], 2, "before the {verb}");
        // Neither a longer lease nor a repeat gives credit.
        let extend = json!({ "receipt": held["receipt"], "lease_ms": 90_000 });
        served.ask("POST", "/api/v1/queue/jobs/extend", extend.to_string()).await;
        let twice = json!({ "receipts": [held["receipt"], held["receipt"]] });
        served.ask("POST", &format!("/api/v1/queue/jobs/{verb}"), twice.to_string()).await;
        held = stream.message().await;
        assert_eq!(held["id"], next, "after the {verb}");
    }
    assert_eq!(served.show("jobs").await["messages"]["in_flight"], 2);
}

/// A broker whose owners and commits run in an event loop, until the sender is dropped.
async fn in_event_loop(fs: &SimFileSystem) -> (Served, oneshot::Sender<()>) {
    let mut options = crate::common::defaults(vec!["/data".into()]);
    options.node.segment_size = 64 << 10;
    options.fs = Some(Arc::new(fs.process()));
    let ((tell, started), (end, ended)) = (oneshot::channel(), oneshot::channel());
    let event_loop = EventLoop::default();
    std::thread::spawn(move || {
        event_loop.clone().run(async move {
            let broker = Broker::start(options).await.unwrap();
            event_loop.commit_for(broker.nodes());
            tell.send(broker).unwrap();
            let _ = ended.await;
        })
    });
    (Served::over(started.await.unwrap(), tempfile::tempdir().unwrap(), |_| {}), end)
}

pub async fn what_is_answered_survives_a_power_cut() {
    let fs = SimFileSystem::new(1);
    fs.prepare_dir("/data").unwrap();
    let held = |shown: Value| shown["depth"].as_u64().unwrap();
    for life in 0..6 {
        let (served, end) = in_event_loop(&fs).await;
        let mut conn = served.http2().await;
        for queue in ["a", "b"] {
            served.ask("PUT", &format!("/api/v1/queue/{queue}"), "").await;
        }
        let found = (held(served.show("a").await), held(served.show("b").await));
        assert_eq!(found, (life * 2 - life / 2, life), "life {life}");
        let [a, b] = ["a", "b"].map(|queue| json!({ "queue": queue, "payload": "x" }));
        for body in [format!("{a}\n{b}"), a.to_string()] {
            assert_eq!(
                conn.ask("POST", "/api/v1/messages", body).await.by_queue()["a"]["status"],
                200
            );
        }
        if life % 2 == 1 {
            let receipt = served.receive("a", json!({})).await["messages"][0]["receipt"].take();
            let body = json!({ "queues": [{ "queue": "a", "receipts": [receipt] }] });
            conn.ask("POST", "/api/v1/ack", body.to_string()).await;
        }
        fs.power_cut(&mut Seeded::new(life));
        drop((end, served));
    }
}
