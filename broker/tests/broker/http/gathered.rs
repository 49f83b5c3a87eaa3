//! Publishes and acks for many queues in one request.

use broker_tests::binary::frame;
use broker_tests::checks::http as checks;
use broker_tests::served::Served;
use serde_json::json;

const MESSAGES: &str = "/api/v1/messages";
const FRAMES: &str = "Content-Type: application/vnd.plimsoll.frames\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn each_queue_has_its_own_order_and_its_own_refusals() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.ask("PUT", "/api/v1/queue/small", r#"{"max_messages":1}"#).await;
    let queues = ["small", "jobs", "small", "jbos", "jobs"].into_iter().enumerate();
    let body: String = queues
        .map(|(at, queue)| format!("{}\n", json!({ "queue": queue, "payload": at.to_string() })))
        .collect();
    let lines = served.http2().await.ask("POST", MESSAGES, body).await.by_queue();
    assert_eq!(["jobs", "small", "jbos"].map(|of| &lines[of]["status"]), [200, 207, 404]);
    assert_eq!(lines["small"]["results"][1]["details"]["setting"], "max_messages");
    let got = served.receive("jobs", json!({ "max": 9 })).await;
    assert_eq!([0, 1].map(|at| &got["messages"][at]["payload"]), ["1", "4"]);
    let metrics = served.ask("GET", "/metrics", "").await.body;
    assert!(String::from_utf8_lossy(&metrics).contains("reason=\"queue_full\"} 1\n"));
    let http = served.ask("GET", "/api/v1/node", "").await.json()["http"].take();
    assert_eq!(http["body_budget_free_bytes"], http["body_budget_bytes"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn q2_a_malformed_body_is_named_and_nothing_of_it_is_stored() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let good = frame(&json!({ "queue": "jobs", "priority": 9 }), b"\xff\n\0");
    let mut conn = served.connect().await;
    for (wrong, says) in [
        (good[..good.len() - 1].to_vec(), "the body ends within frame 2"),
        (vec![0xff; 8], "the body ends within frame 2"),
        (frame(&json!({}), b""), "line 2: queue is missing"),
        (frame(&json!({ "queue": ".." }), b""), "line 2: \"..\""),
        (frame(&json!({ "queue": "jobs", "payload": "a" }), b""), "line 2: a frame has its"),
        (good.repeat(1_000), "more than 1000 messages"),
    ] {
        let reply = conn.ask_with("POST", MESSAGES, FRAMES, [&good[..], &wrong].concat()).await;
        assert_eq!(reply.status, 400, "{says}");
        assert!(reply.json()["message"].as_str().unwrap().starts_with(says), "{reply:?}");
    }
    let (lines, named) =
        ("Content-Type: application/x-ndjson\r\n", r#"{"queue":"b","payload":""}"#);
    let own = conn.ask_with("POST", "/api/v1/queue/jobs/messages", lines, named).await;
    own.is(400, "INVALID_REQUEST");
    assert_eq!(conn.ask_with("POST", MESSAGES, FRAMES, good).await.json()["results"][0]["id"], "1");
    let got = served.receive("jobs", json!({})).await["messages"][0].take();
    assert_eq!((&got["payload_base64"], &got["priority"]), (&json!("/woA"), &json!(9)));
    let ack = |count| json!({ "queue": "jobs", "receipts": vec![&got["receipt"]; count] });
    for queues in [json!([]), json!([ack(1), ack(1)]), json!([ack(1_001)])] {
        let body = json!({ "queues": queues }).to_string();
        conn.ask("POST", "/api/v1/ack", body).await.is(400, "INVALID_REQUEST");
    }
    assert_eq!(served.show("jobs").await["messages"]["in_flight"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn q6_each_ack_gets_its_own_result() {
    checks::each_ack_gets_its_own_result().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn q1_what_is_answered_survives_a_power_cut() {
    checks::what_is_answered_survives_a_power_cut().await;
}
