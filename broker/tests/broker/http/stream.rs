//! Deliveries over one open response.

use broker_tests::checks::http as checks;
use broker_tests::served::Served;
use serde_json::json;
use std::time::Duration;
use testkit::asynchronous::until;
use testkit::http::request;

const STREAM: &str = "/api/v1/queue/jobs/stream";

async fn with_jobs(count: usize) -> Served {
    let served = Served::new().await;
    served.declare("jobs").await;
    for _ in 0..count {
        served.publish("jobs", "x").await;
    }
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn q4_a_stream_gets_its_credit_and_no_more() {
    checks::a_stream_gets_its_credit_and_no_more().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_without_credit_holds_up_nobody_of_its_name() {
    let served = with_jobs(3).await;
    let mut first = served.stream("jobs", json!({ "consumer": "w" })).await.0;
    assert_eq!(first.message().await["id"], "1");
    let mut second = served.stream("jobs", json!({ "consumer": "w" })).await.0;
    assert_eq!(second.message().await["id"], "2");
    assert_eq!(served.receive("jobs", json!({})).await["messages"][0]["id"], "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_hangs_loses_its_stream_and_costs_one_attempt() {
    let served = with_jobs(1).await;
    let mut stream = served.stream("jobs", json!({ "credit": 5, "lease_ms": 100 })).await.0;
    stream.message().await;
    assert_eq!(stream.line().await, json!({ "end": "lease_ended" }));
    assert_eq!(served.receive("jobs", json!({})).await["messages"][0]["attempts"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_says_why_it_ends() {
    let served = with_jobs(3).await;
    let (mut stream, name) = served.stream("jobs", json!({})).await;
    stream.message().await;
    for ended in [true, false] {
        let reply = served.ask("POST", &format!("{STREAM}/end"), name.to_string()).await;
        assert_eq!(reply.json()["ended"], ended);
    }
    assert_eq!(stream.line().await, json!({ "end": "requested" }));
    let mut stream = served.stream("jobs", json!({})).await.0;
    stream.message().await;
    served.ask("DELETE", "/api/v1/queue/jobs", "").await;
    assert_eq!(stream.line().await["code"], "QUEUE_NOT_FOUND");
    served.ask("POST", STREAM, "").await.is(404, "QUEUE_NOT_FOUND");
    served.declare("jobs").await;
    for credit in [0, 10_001] {
        let body = json!({ "credit": credit }).to_string();
        served.ask("POST", STREAM, body).await.is(400, "INVALID_REQUEST");
    }
    let mut stream = served.stream("jobs", json!({})).await.0;
    assert_eq!(stream.line().await, json!({ "reason": "empty" }));
    served.server.stop().await;
    assert_eq!(stream.line().await["message"], "the broker is stopping");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_left_is_leased_nothing() {
    let served = with_jobs(0).await;
    let mut stream = served.stream("jobs", json!({})).await.0;
    stream.line().await;
    drop(stream);
    served.publish("jobs", "x").await;
    let got = served.receive("jobs", json!({ "wait_ms": 20_000 })).await;
    assert_eq!(got["messages"][0]["attempts"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_stream_stays_and_one_that_is_not_read_is_cut() {
    let short = Duration::from_millis(200);
    let served =
        Served::with(|http| (http.timers.idle, http.timers.answer_idle) = (short, short * 5)).await;
    served.declare("jobs").await;
    let mut quiet = served.stream("jobs", json!({})).await.0;
    tokio::time::sleep(short * 8).await;
    // So small that the socket takes it, however late this test reads.
    served.publish("jobs", "x").await;
    assert_eq!(quiet.message().await["id"], "1");
    for _ in 0..30 {
        served.publish("jobs", vec![b'x'; 200 << 10]).await;
    }
    let mut deaf = served.connect_small().await;
    deaf.send(request("POST", STREAM, "", br#"{"credit":100}"#)).await;
    until("the cut", async || served.broker.stats().undone > 0).await;
    assert!(served.broker.stats().delivered < 20, "{:?}", served.broker.stats());
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_a_stream_does_not_keep_lose_no_attempt() {
    let served = with_jobs(6).await;
    let _other = served.stream("jobs", json!({ "credit": 2 })).await;
    let (mut stream, mut end) = served.stream("jobs", json!({ "credit": 3 })).await;
    stream.message().await;
    let stale = json!({ "receipt": stream.message().await["receipt"] }).to_string();
    end["keep"] = 1.into();
    served.ask("POST", &format!("{STREAM}/end"), end.to_string()).await;
    while stream.line().await["end"].is_null() {}
    let got = served.receive("jobs", json!({ "max": 9 })).await["messages"].take();
    let got = got.as_array().unwrap().iter().map(|one| json!([one["id"], one["attempts"]]));
    assert_eq!(got.collect::<serde_json::Value>(), json!([["4", 1], ["5", 1], ["6", 1]]));
    served.ask_as("", "POST /queue/jobs/ack", &stale).await.is(410, "GONE");
}

/// More than a connection takes at once is on its way, and the client leaves after the first message.
#[tokio::test(flavor = "multi_thread")]
async fn q5_q6_t5_a_message_that_was_read_stays_leased_when_later_ones_are_undone() {
    let served = with_jobs(0).await;
    for _ in 0..100 {
        served.publish("jobs", vec![b'x'; 20_000]).await;
    }
    served.publish("jobs", "one more than the throttle allows").await;
    let throttles = json!([{ "name": "api", "limits": [{ "count": 100, "per_ms": 3_600_000 }] }]);
    let ask =
        json!({ "credit": 100, "lease_ms": 600_000, "consumer": "w", "throttles": throttles });
    let mut slow = served.connect_small().await;
    slow.send(request("POST", STREAM, "", ask.to_string().as_bytes())).await;
    slow.head().await;
    slow.line().await;
    assert_eq!(slow.message().await["id"], "1");
    drop(slow);
    until("the rest is undone", async || served.broker.stats().undone > 0).await;
    // The throttle counts those that stay leased, and has the tokens of the others back.
    until("100 in flight", async || {
        let got = served.receive("jobs", json!({ "max": 32, "lease_ms": 600_000 })).await;
        assert_ne!(got["messages"][0]["id"], "1", "a message that was read is taken back");
        got["reason"] == "throttled" && served.show("jobs").await["messages"]["in_flight"] == 100
    })
    .await;
}
