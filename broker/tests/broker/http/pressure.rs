//! What goes on while publishes are refused.

use broker_tests::common::options;
use broker_tests::served::Served;
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::share::Use;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use testkit::asynchronous::until;
use testkit::http::request;

const PUBLISH: &str = "/api/v1/queue/jobs/messages";
const ACK: &str = "/api/v1/queue/jobs/ack";

/// Limits by which every disk is at hard that has anything on it.
const HARD: &str =
    r#"{"disk":{"soft":{"share":"99.99%"},"hard":{"share":"99.98%"},"clear":"0.0001%"}}"#;

/// A queue with so many messages in flight, on a disk at hard; their receipts.
async fn at_hard(served: &Served, count: usize) -> Vec<Value> {
    served.declare("jobs").await;
    for at in 0..count {
        assert_eq!(served.publish("jobs", at.to_string()).await.status, 201);
    }
    let mut receipts = Vec::new();
    while receipts.len() < count {
        let got = served.receive("jobs", json!({ "max": 32 })).await;
        let messages = got["messages"].as_array().unwrap();
        assert!(!messages.is_empty(), "{got}");
        receipts.extend(messages.iter().map(|message| message["receipt"].clone()));
    }
    assert_eq!(served.ask("PATCH", "/api/v1/limits", HARD).await.status, 200);
    receipts
}

#[tokio::test(flavor = "multi_thread")]
async fn case_f8_refused_publishes_hold_up_no_ack_on_the_same_http_2_connection() {
    let served = Served::new().await;
    let receipts = at_hard(&served, 100).await;
    let mut conn = served.http2().await;
    let publishes: Vec<_> = (0..100)
        .map(|_| {
            let mut conn = conn.clone();
            tokio::spawn(async move { conn.ask("POST", PUBLISH, vec![b'x'; 10_000]).await })
        })
        .collect();
    let acks: Vec<_> = receipts
        .into_iter()
        .map(|receipt| {
            let mut conn = conn.clone();
            let body = json!({ "receipt": receipt }).to_string();
            tokio::spawn(async move { conn.ask("POST", ACK, body).await })
        })
        .collect();
    for ack in acks {
        assert_eq!(ack.await.unwrap().json()["result"], "done");
    }
    for publish in publishes {
        let reply = publish.await.unwrap().is(429, "ERR_LIMITED");
        let body = reply.json();
        assert_eq!((&body["reason"], &body["details"]["level"]), (&json!("disk"), &json!("hard")));
        assert!(body["details"]["free"].as_u64() < body["details"]["threshold"].as_u64());
        let hint: u64 = reply.header("retry-after").unwrap().parse().unwrap();
        assert!(hint >= 1 && hint * 1_000 >= body["retry_after_ms"].as_u64().unwrap());
    }
    let attention = conn.ask("GET", "/api/v1/attention", "").await.json();
    assert_eq!(attention["items"][0]["level"], "hard");
    let explained = conn.ask("GET", "/api/v1/queue/jobs/explain", "").await.json();
    assert_eq!(explained["publish"][0]["reason"], "disk");
    // It ends by itself with its cause, on the same connection.
    assert_eq!(conn.ask("PATCH", "/api/v1/limits", r#"{"disk":null}"#).await.status, 200);
    until("publishes are admitted again", async || {
        conn.clone().ask("POST", PUBLISH, "x").await.status == 201
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn case_f8_refused_publishes_in_the_pipe_do_not_end_a_kept_connection() {
    let served = Served::new().await;
    let receipts = at_hard(&served, 100).await;
    let mut conn = served.connect().await;
    let mut pipe = request("POST", PUBLISH, "", &[b'x'; 1_000]).repeat(100);
    for receipt in receipts {
        let body = json!({ "receipt": receipt }).to_string();
        pipe.extend(request("POST", ACK, "", body.as_bytes()));
    }
    conn.send(pipe).await;
    for _ in 0..100 {
        let reply = conn.reply().await.is(429, "ERR_LIMITED");
        assert_eq!(reply.header("connection"), None);
    }
    for _ in 0..100 {
        assert_eq!(conn.reply().await.json()["result"], "done");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q3_everything_but_publishes_goes_on_at_hard() {
    let served = Served::new().await;
    let receipts = at_hard(&served, 3).await;
    let mut conn = served.connect().await;
    let lines = "{\"payload\":\"a\"}\n{\"payload\":\"b\"}\n";
    let media = "Content-Type: application/x-ndjson\r\n";
    let reply = conn.ask_with("POST", PUBLISH, media, lines).await.is(429, "ERR_LIMITED");
    assert_eq!(reply.json()["results"][1]["status"], 429);
    assert!(reply.header("retry-after").is_some());
    for (path, body) in [
        ("/api/v1/queue/jobs/nack", json!({ "receipt": receipts[0] })),
        ("/api/v1/queue/jobs/reject", json!({ "receipt": receipts[1] })),
        ("/api/v1/queue/jobs/extend", json!({ "receipt": receipts[2], "lease_ms": 1_000 })),
        ("/api/v1/queue/jobs/receive", json!({})),
        ("/api/v1/queue/jobs/pause", json!({})),
        ("/api/v1/queue/jobs/resume", json!({})),
        ("/api/v1/queue/jobs/purge", json!({ "dead": true })),
    ] {
        let reply = conn.ask("POST", path, body.to_string()).await;
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
    }
    assert_eq!(conn.ask("PUT", "/api/v1/queue/new", "").await.status, 201);
    assert_eq!(conn.ask("DELETE", "/api/v1/queue/new", "").await.status, 200);
}

/// A full disk under a queue that drops its oldest was a 500; dropping first would lose messages for a publish that is refused.
#[tokio::test(flavor = "multi_thread")]
async fn case_f11_a_queue_that_drops_its_oldest_refuses_for_the_disk_before_it_drops() {
    let served = Served::new().await;
    let settings = json!({ "max_messages": 2, "overflow": "drop_oldest" }).to_string();
    assert_eq!(served.ask("PUT", "/api/v1/queue/latest", settings).await.status, 201);
    for payload in ["a", "b", "c"] {
        assert_eq!(served.publish("latest", payload).await.status, 201);
    }
    at_hard(&served, 1).await;
    served.publish("latest", "d").await.is(429, "ERR_LIMITED");
    let got = served.receive("latest", json!({ "max": 5 })).await;
    let payloads = got["messages"].as_array().unwrap().iter().map(|one| &one["payload"]);
    assert_eq!(payloads.collect::<Vec<_>>(), ["b", "c"]);
}

/// Publishers that went on as if they had not been told to wait were refused some 50,000 times a second, and took the
/// processors from those who acknowledge.
#[tokio::test(flavor = "multi_thread")]
async fn q3_who_publishes_before_it_was_told_to_is_refused_slowly() {
    let served = Served::new().await;
    let receipts = at_hard(&served, 1).await;
    let mut conn = served.connect().await;
    let begun = Instant::now();
    for _ in 0..11 {
        conn.ask("POST", PUBLISH, "x").await.is(429, "ERR_LIMITED");
    }
    assert!(begun.elapsed() >= Duration::from_millis(10 * 20), "{:?}", begun.elapsed());
    // All else is not held up, there either.
    let ack = json!({ "receipt": receipts[0] }).to_string();
    assert_eq!(conn.ask("POST", ACK, ack).await.json()["result"], "done");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_with_a_prefix_learns_nothing_about_the_disk() {
    const LINES: &str = "Content-Type: application/x-ndjson\r\n";
    let served = Served::new().await;
    served.declare("jobs2").await;
    let receipt = at_hard(&served, 1).await.remove(0);
    served.ask_as("", "POST /queue/jobs/reject", &json!({ "receipt": receipt }).to_string()).await;
    let admin = served.admin().await;
    let grant = json!({ "rights": ["publish", "declare"], "prefix": "j" });
    let (narrow, _) = served.token(&admin, grant).await;
    for (line, media, body, kept) in [
        ("POST /queue/jobs/messages", "", "a", "retry_after_ms"),
        ("POST /queue/jobs/messages", LINES, r#"{"payload":"a"}"#, "retry_after_ms"),
        ("POST /messages", LINES, r#"{"queue":"jobs","payload":"a"}"#, "retry_after_ms"),
        ("GET /queue/jobs/explain", "", "", "disk"),
        ("POST /queue/jobs/redrive", "", r#"{"all":true,"to":"jobs2"}"#, "stay"),
    ] {
        for (token, sees) in [(&admin, true), (&narrow, false)] {
            let said =
                served.ask_as(&format!("{token}{media}"), line, body).await.json().to_string();
            let has = ["/data", "free", kept].map(|text| said.contains(text));
            assert_eq!(has, [sees, sees, true], "{line}: {said}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn wide_json_and_long_responses_get_503_while_memory_is_critical() {
    // The broker measures this process, which alone fills the limit.
    let _ballast = std::hint::black_box(vec![1_u8; 32 << 20]);
    let directory = tempfile::tempdir().unwrap();
    let mut options = options(directory.path());
    options.node.limits.memory.limit = Some("32MiB".parse().unwrap());
    let served = Served::over(Broker::start(options).await.unwrap(), directory, |_| {});
    until("the service is there", async || served.server.service().is_some()).await;
    let service = served.server.service().unwrap();
    until("memory is critical", async || service.memory_account().is_critical()).await;

    let wide = json!({ "throttles": vec![json!({}); 1_000] }).to_string();
    let reply = served.ask("PUT", "/api/v1/queue/jobs", &wide).await.is(503, "ERR_UNAVAILABLE");
    assert!(reply.json()["message"].as_str().unwrap().contains("no memory to parse"));
    assert!(service.check_json(wide.as_bytes()).unwrap_err().is_orderly, "it is not logged");

    let unread = service.memory_account().charge(Use::Deliveries, 1 << 20);
    served.ask("GET", "/metrics", "").await.is(503, "ERR_UNAVAILABLE");
    assert_eq!(served.ask("GET", "/healthz", "").await.status, 200, "a short response");
    drop(unread);
    assert_eq!(served.ask("GET", "/metrics", "").await.status, 200);
}
