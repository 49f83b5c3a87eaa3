//! The gauge by which workers are scaled. No test has a worker connected when it looks.

use broker_tests::served::Served;
use serde_json::{Value, json};
use testkit::asynchronous::until;

const HOUR_MS: u64 = 3_600_000;

/// A queue with 600 messages of three customers, one customer after the other.
async fn filled(settings: Value) -> Served {
    let served = Served::new().await;
    served.declare_with("jobs", settings).await;
    for customer in ["a", "b", "c"] {
        publish(&served, customer, 200).await;
    }
    served
}

async fn publish(served: &Served, customer: &str, count: usize) {
    let line = format!("{}\n", json!({ "payload": "x", "fairness_key": customer }));
    let kind = "Content-Type: application/x-ndjson\r\n";
    assert_eq!(
        served.ask_as(kind, "POST /queue/jobs/messages", &line.repeat(count)).await.status,
        200
    );
}

async fn startable(served: &Served) -> f64 {
    served.metric(r#"plimsoll_queue_messages_startable{queue="jobs"}"#).await
}

/// Takes as many as the gauge has promised, which must leave none.
async fn take_all(served: &Served, count: usize) -> Vec<Value> {
    until("the count", async || startable(served).await == count as f64).await;
    let mut held = Vec::new();
    while held.len() < count {
        let got = served.receive("jobs", json!({ "max": 32, "wait_ms": 20_000 })).await;
        assert_ne!(got["messages"], json!([]), "{got}");
        held.extend_from_slice(got["messages"].as_array().unwrap());
    }
    assert_eq!(held.len(), count);
    until("none", async || startable(served).await == 0.0).await;
    held
}

fn throttled(key: &[&str]) -> Value {
    json!({ "throttles": [{ "name": "api", "key": key, "limits": [{ "count": 5, "per_ms": HOUR_MS }] }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn it_counts_what_workers_then_get() {
    for (settings, count) in [
        (json!({}), 600),
        (json!({ "max_in_flight": 7 }), 7),
        (json!({ "max_in_flight_per_key": 2 }), 6),
        (json!({ "ordering_key": ["fairness_key"] }), 3),
        (throttled(&[]), 5),
        (throttled(&["fairness_key"]), 15),
    ] {
        take_all(&filled(settings).await, count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_backlog_stays_at_zero_after_a_restart_and_hides_no_new_customer() {
    let served = filled(throttled(&["fairness_key"])).await;
    take_all(&served, 15).await;
    let served = served.again(|_| {}).await;
    take_all(&served, 0).await;
    publish(&served, "d", 2).await;
    take_all(&served, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_and_a_hold_leave_none_and_an_ack_frees_its_key() {
    let served = filled(json!({ "ordering_key": ["fairness_key"] })).await;
    served.ask_as("", "POST /queue/jobs/pause", "").await.is(200, "");
    assert_eq!(startable(&served).await, 0.0);
    served.ask_as("", "POST /queue/jobs/resume", "").await.is(200, "");
    let held = take_all(&served, 3).await;
    let ack = json!({ "receipt": held[0]["receipt"] });
    served.ask_as("", "POST /queue/jobs/ack", &ack.to_string()).await.is(200, "");
    assert_eq!(startable(&served).await, 1.0);
    let hold = json!({ "receipt": held[1]["receipt"], "hold_ms": HOUR_MS, "hold": "queue" });
    served.ask_as("", "POST /queue/jobs/nack", &hold.to_string()).await.is(200, "");
    assert_eq!(startable(&served).await, 0.0);
}
