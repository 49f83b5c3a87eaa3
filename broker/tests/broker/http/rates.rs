//! Rates and quotas as publishers meet them. The broker's clock moves only when a test moves it.

use broker_tests::served::Served;
use broker_tests::still::StillClock;
use plimsoll_broker::http::RateHeaders;
use plimsoll_broker_core::broker::Broker;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use testkit::http::Reply;

const WALL_MS: u64 = 1_800_000_000_000;
const PUBLISH: &str = "POST /queue/jobs/messages";
const LINES: &str = "Content-Type: application/x-ndjson\r\n";

/// A queue `jobs`, and the default tier `free`.
async fn with_tier(tier: Value, headers: RateHeaders) -> (Served, Arc<StillClock>) {
    let (directory, clock) = (tempfile::tempdir().unwrap(), Arc::new(StillClock::new(WALL_MS)));
    let mut options = broker_tests::common::defaults(vec![directory.path().join("data")]);
    clock.set_in(&mut options);
    let rates = json!({ "default_tier": "free", "tiers": { "free": tier } });
    options.rates = serde_json::from_value(rates).unwrap();
    let broker = Broker::start(options).await.unwrap();
    let served = Served::over(broker, directory, |http| http.ratelimit_headers = headers);
    served.declare("jobs").await;
    (served, clock)
}

async fn with_rate(per_second: u64, burst: u64) -> (Served, Arc<StillClock>) {
    with_tier(json!({ "per_second": per_second, "burst": burst }), RateHeaders::Both).await
}

async fn remaining(served: &Served) -> Value {
    served.get("/budget").await["limits"][0]["remaining"].clone()
}

fn told(reply: &Reply) -> [&str; 5] {
    let names = ["x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"];
    let [limit, left, reset] = names;
    [limit, left, reset, "ratelimit-policy", "ratelimit"].map(|of| reply.header(of).unwrap_or(""))
}

/// How many of so many publishes are stored.
async fn stored(served: &Served, headers: &str, tries: usize) -> usize {
    let mut stored = 0;
    for _ in 0..tries {
        stored += usize::from(served.ask_as(headers, PUBLISH, "x").await.status == 201);
    }
    stored
}

#[tokio::test(flavor = "multi_thread")]
async fn without_rates_nothing_is_limited_or_told() {
    let served = Served::new().await;
    served.declare("jobs").await;
    assert_eq!(told(&served.publish("jobs", "x").await.is(201, "")), [""; 5]);
    let budget = json!({ "tenant": "address:127.0.0.1", "tier": null, "limits": [] });
    assert_eq!(served.get("/budget").await, budget);
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_neg_02_07_a_refusal_is_typed_and_counted_and_its_hint_is_exact() {
    let (served, clock) = with_rate(3, 2).await;
    let first = served.publish("jobs", "x").await.is(201, "");
    assert_eq!(told(&first), ["2", "1", "1800000001", r#""free";q=2;w=1"#, r#""free";r=1;t=1"#]);
    served.publish("jobs", "x").await.is(201, "");
    let refused = served.publish("jobs", "x").await.is(429, "rate_limited");
    assert_eq!(told(&refused), ["2", "0", "1800000001", r#""free";q=2;w=1"#, r#""free";r=0;t=1"#]);
    assert_eq!(refused.header("retry-after"), Some("1"));
    let body = refused.json();
    assert_eq!((&body["error"], &body["reason"]), (&json!("ERR_LIMITED"), &json!("rate_limited")));
    assert_eq!(body["details"]["setting"], "rates.tiers.free.per_second");
    assert_eq!(body["retry_after_ms"], 334);
    clock.advance(Duration::from_millis(333));
    served.publish("jobs", "x").await.is(429, "rate_limited");
    clock.advance(Duration::from_millis(1));
    served.publish("jobs", "x").await.is(201, "");
    assert_eq!(served.show("jobs").await["depth"], 3);
    for (name, value) in [
        (r#"plimsoll_rate_limited_total{surface="publish",tier="free"}"#, 2.0),
        (r#"plimsoll_tenant_rate_limited_total{tenant="address:127.0.0.1"}"#, 2.0),
        (r#"plimsoll_tenant_cost_total{tenant="address:127.0.0.1"}"#, 3.0),
        ("plimsoll_publish_cost_total", 3.0),
        (r#"plimsoll_bucket_fill_ratio_bucket{tier="free",le="0"}"#, 1.0),
    ] {
        assert_eq!(served.metric(name).await, value, "{name}");
    }
    // What frees space costs nothing.
    served.work("jobs", "ack", json!({})).await.is(200, "");
    served.ask_as("", "POST /queue/jobs/purge", "").await.is(200, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_neg_03_each_tenant_has_a_bucket_for_all_of_its_tokens() {
    let (served, _) = with_rate(1, 3).await;
    let admin = served.admin().await;
    let token = async |tenant: Option<&str>, tier: Option<&str>| {
        let grant = json!({ "rights": ["publish"], "tenant": tenant, "tier": tier });
        served.token(&admin, grant).await.0
    };
    let pro = r#"{"tiers":{"pro":{"per_second":5}},"tenants":{"moved":"pro"}}"#;
    served.ask_as(&admin, "PATCH /rates", pro).await.is(200, "");
    for (tenant, tier, expected) in [
        (Some("noisy"), None, 3),
        (Some("noisy"), Some("free"), 0),
        (Some("quiet"), Some("gold"), 3),
        (Some("paying"), Some("pro"), 5),
        (Some("moved"), Some("free"), 5),
        (None, None, 3),
        (None, None, 3),
    ] {
        assert_eq!(stored(&served, &token(tenant, tier).await, 6).await, expected, "{tenant:?}");
    }
    let attention = served.ask_as(&admin, "GET /attention", "").await.json().to_string();
    assert!(attention.contains("the tier \\\"gold\\\", which does not exist"), "{attention}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_neg_10_clients_behind_a_proxy_have_a_bucket_each() {
    let (mut served, _) = with_rate(1, 2).await;
    crate::http::access::listen(&mut served, "127.0.0.1:0", "127.0.0.1").await;
    let admin = served.admin().await;
    for client in ["192.0.2.1", "192.0.2.2"] {
        let (token, _) = served.token(&admin, json!({ "rights": ["publish"] })).await;
        let headers = format!("{token}X-Forwarded-For: {client}\r\n");
        assert_eq!(stored(&served, &headers, 3).await, 2, "{client}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_neg_05_cost_goes_by_size_and_a_later_refusal_gives_it_back() {
    let (served, _) = with_rate(1, 40).await;
    served.declare_with("small", json!({ "max_queue_depth": 1 })).await;
    let (large, key) = ("x".repeat(100 << 10), "Idempotency-Key: k\r\n");
    for (headers, line, body, status, left) in [
        ("", PUBLISH, &large[..16 << 10], 201, 39),
        ("", PUBLISH, &large[..=16 << 10], 201, 37),
        (key, PUBLISH, &*large, 201, 30),
        (key, PUBLISH, &*large, 200, 29),
        (key, PUBLISH, "other", 409, 29),
        ("", "POST /queue/missing/messages", &*large, 404, 29),
        (LINES, PUBLISH, &*large, 400, 29),
        ("", "POST /queue/small/messages", "x", 201, 28),
        ("", "POST /queue/small/messages", &*large, 429, 28),
        ("", "GET /queue/jobs/messages", "", 200, 18),
        ("", "GET /queue/missing/dead", "", 404, 18),
        ("", "GET /queue/jobs/dead", "", 200, 8),
        ("", "GET /queue/jobs/dead", "", 429, 8),
    ] {
        let reply = served.ask_as(headers, line, body).await;
        assert_eq!((reply.status, remaining(&served).await), (status, json!(left)), "{line}");
        let is_told = status < 300 || reply.code() == "rate_limited";
        assert_eq!(reply.header("ratelimit").is_some(), is_told, "{line}: {status}");
    }
    // One more token is there in a second, and the whole burst in 33.
    let reply = served.publish("jobs", "x").await.is(201, "");
    assert_eq!(told(&reply)[2..], ["1800000033", r#""free";q=40;w=40"#, r#""free";r=7;t=1"#]);
    // The refusal comes before the body.
    let mut conn = served.connect().await;
    let head = "Host: localhost\r\nExpect: 100-continue\r\nContent-Length: 200000";
    conn.send(format!("POST /api/v1/queue/jobs/messages HTTP/1.1\r\n{head}\r\n\r\n")).await;
    assert_eq!(conn.reply().await.is(429, "rate_limited").json()["retry_after_ms"], 6_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lines_that_fit_are_stored_and_each_other_one_has_its_own_hint() {
    let (served, clock) = with_rate(10, 3).await;
    let hints = |line: &Value| -> Value {
        line["results"].as_array().unwrap().iter().map(|of| of["retry_after_ms"].clone()).collect()
    };
    let expected = json!([null, null, null, 100, 200, 300, 300]);
    let reply = served.ask_as(LINES, PUBLISH, &"{\"payload\":\"x\"}\n".repeat(7)).await;
    assert_eq!((reply.status, hints(&reply.json())), (207, expected.clone()));
    clock.advance(Duration::from_millis(300));
    let lines = "{\"queue\":\"jobs\",\"payload\":\"x\"}\n".repeat(7);
    let reply = served.ask_as(LINES, "POST /messages", &lines).await;
    assert_eq!((hints(&reply.by_queue()["jobs"]), told(&reply)[1]), (expected, "0"));
    served.ask_as(LINES, "POST /messages", &lines).await.is(429, "rate_limited");
    assert_eq!(served.show("jobs").await["depth"], 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_refuses_until_its_hint_and_each_kind_of_header_can_be_off() {
    let tier = json!({ "messages_per_day": 2, "bytes_per_day": "1KiB" });
    let (served, clock) = with_tier(tier, RateHeaders::Ietf).await;
    served.publish("jobs", [0; 1_025]).await.is(413, "PAYLOAD_TOO_LARGE");
    let reply = served.publish("jobs", [0; 1_000]).await.is(201, "");
    let policies = r#""free.messages_per_day";q=2;w=86400, "free.bytes_per_day";q=1024;qu="content-bytes";w=86400"#;
    assert_eq!(told(&reply)[..4], ["", "", "", policies]);
    let refused = served.publish("jobs", [0; 25]).await.is(429, "rate_limited").json();
    assert_eq!(refused["details"]["reasons"], json!(["bytes_per_day"]));
    served.publish("jobs", [0; 24]).await.is(201, "");
    // Setting the wall clock gives nothing.
    clock.0.set_wall(WALL_MS * 2);
    let hint = refused["retry_after_ms"].as_u64().unwrap();
    clock.advance(Duration::from_millis(hint - 1));
    // Not to the disk: its last sample is a day old, so it would slow the publish, for ever on this clock.
    served.publish("missing", [0; 25]).await.is(429, "rate_limited");
    clock.advance(Duration::from_millis(1));
    served.publish("missing", [0; 25]).await.is(404, "QUEUE_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_refuses_neither_a_repeat_nor_for_lines_that_a_full_queue_refused() {
    let (served, _) = with_tier(json!({ "messages_per_day": 3 }), RateHeaders::Both).await;
    let statuses = async |queue: &str, keys: &str| -> Value {
        let line = |key: char| format!("{}\n", json!({ "payload": "x", "idempotency_key": key }));
        let (path, lines) = (format!("POST /queue/{queue}/messages"), keys.chars().map(line));
        let reply = served.ask_as(LINES, &path, &lines.collect::<String>()).await.json();
        let told = |of: &Value| of.get("code").unwrap_or(&of["status"]).clone();
        reply["results"].as_array().unwrap().iter().map(told).collect()
    };
    served.declare_with("small", json!({ "max_queue_depth": 1 })).await;
    assert_eq!(
        statuses("small", "abcd").await,
        json!([201, "QUEUE_FULL", "QUEUE_FULL", "QUEUE_FULL"])
    );
    assert_eq!(statuses("jobs", "a").await, json!([201]));
    assert_eq!(statuses("jobs", "abc").await, json!([200, 201, "rate_limited"]));
    served.ask_as("Idempotency-Key: b\r\n", PUBLISH, "x").await.is(200, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn kept_rates_and_used_quotas_outlast_a_restart_and_changes_are_audited() {
    let mut served = Served::new().await;
    served.declare("jobs").await;
    let kept = r#"{"default_tier":"free","tiers":{"free":{"messages_per_day":3}}}"#;
    served.ask_as("", "PATCH /rates?keep=true", kept).await.is(200, "");
    assert_eq!(stored(&served, "", 2).await, 2);
    served.ask_as("", "PATCH /rates", r#"{"node":{"per_second":500}}"#).await.is(200, "");
    let settings = served.get("/settings").await;
    let source = |name: &str| {
        let mut all = settings["settings"].as_array().unwrap().iter();
        all.find(|of| of["name"] == name).unwrap()["source"].clone()
    };
    assert_eq!([source("rates.default_tier"), source("rates.node.per_second")], ["kept", "live"]);
    for (patch, says) in [
        (r#"{"tiers":{"free":null}}"#, "rates.default_tier: there is no tier \"free\""),
        (r#"{"tiers":{"free":{"per_sec":1}}}"#, "rates.tiers.free.per_sec: unknown field"),
        (r#"{"tiers":{"a\r\nb":{}}}"#, "rates.tiers.a\\r\\nb: the name of a tier"),
        (r#"{"tiers":{"free":[1]}}"#, "an array is not allowed"),
        (r#"{"demote_for":5}"#, "rates.demote_for: expected a time"),
    ] {
        let reply = served.ask_as("", "PATCH /rates", patch).await.is(400, "INVALID_REQUEST");
        assert!(reply.json()["message"].as_str().unwrap().contains(says), "{reply:?}");
    }
    served = served.again(|_| {}).await;
    assert_eq!(served.get("/rates").await["node"]["per_second"], 0);
    assert_eq!(stored(&served, "", 2).await, 1);
    let audit = served.get("/audit").await;
    let changes = audit["entries"].as_array().unwrap().iter().filter(|of| of["action"] == "rates");
    assert_eq!(changes.count(), 2);
    let forget = r#"{"default_tier":null,"tiers":null}"#;
    served.ask_as("", "PATCH /rates?keep=true", forget).await.is(200, "");
    assert_eq!(stored(&served, "", 2).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_ten_06_a_demotion_is_told_and_audited() {
    let (served, clock) = with_rate(1, 1).await;
    served.ask_as("", "PATCH /rates", r#"{"demote_after":"1s"}"#).await.is(200, "");
    for _ in 0..6 {
        stored(&served, "", 5).await;
        clock.advance(Duration::from_millis(200));
    }
    let refused = served.publish("jobs", "x").await.is(429, "rate_limited");
    assert_eq!(refused.json()["details"]["demoted_for_ms"], 299_800);
    assert_eq!(told(&refused)[3], r#""free";q=1;w=2"#);
    assert!(served.get("/attention").await.to_string().contains("\"demoted\""));
    assert!(served.get("/audit").await.to_string().contains("\"demote\""));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_belongs_to_the_tenant_of_its_token() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_queue_depth": 4 })).await;
    let admin = served.admin().await;
    for (tenant, expected) in [("noisy", 4), ("quiet", 2), ("noisy", 0)] {
        let token = served.token(&admin, json!({ "rights": ["publish"], "tenant": tenant })).await;
        assert_eq!(stored(&served, &token.0, 6).await, expected, "{tenant}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prefetch_shrinks_with_failures_and_grows_with_acks() {
    let (served, clock) = with_rate(1_000, 0).await;
    served.ask_as(LINES, PUBLISH, &"{\"payload\":\"x\"}\n".repeat(40)).await.is(200, "");
    let round = async |consumer: &str, verb: &str| {
        let got = served.receive("jobs", json!({ "consumer": consumer, "max": 8 })).await;
        let got = got["messages"].as_array().unwrap().iter().map(|of| &of["receipt"]);
        let receipts: Vec<_> = got.collect();
        if !verb.is_empty() {
            let (line, body) =
                (format!("POST /queue/jobs/{verb}"), json!({ "receipts": receipts }));
            served.ask_as("", &line, &body.to_string()).await.is(200, "");
        }
        receipts.len()
    };
    let prefetch = async || served.get("/queue/jobs/consumers").await.to_string();
    assert_eq!([round("w", "nack").await, round("w", "ack").await], [8, 8], "off by default");
    served.ask_as("", "PATCH /queue/jobs", r#"{"adaptive_prefetch":true}"#).await.is(200, "");
    assert_eq!([round("w", "nack").await, round("w", "nack").await], [8, 4]);
    assert!(prefetch().await.contains("\"prefetch\":2"));
    assert_eq!(round("other", "ack").await, 8);
    assert_eq!([round("w", "ack").await, round("w", "ack").await], [2, 4]);
    assert!(!prefetch().await.contains("prefetch"));
    assert_eq!(round("w", "").await, 8);
    testkit::asynchronous::until("the leases end", async || {
        clock.advance(Duration::from_secs(60));
        prefetch().await.contains("\"prefetch\":4")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_are_listed_by_how_busy_they_are() {
    let (served, _clock) = with_rate(1, 2).await;
    served.ask_as("", "PATCH /rates", r#"{"tenants":{"Acme":"free"}}"#).await.is(200, "");
    assert_eq!(stored(&served, "", 3).await, 2);
    let row = |of: &Value| json!([of["tenant"], of["limits"][0]["remaining"], of["refused"]]);
    let (busy, idle) = (json!(["address:127.0.0.1", 0, 1]), json!(["Acme", 2, 0]));
    for (query, total, rows) in
        [("", 2, vec![&busy, &idle]), ("?limit=1", 2, vec![&busy]), ("?q=aC", 1, vec![&idle])]
    {
        let list = served.get(&format!("/tenants{query}")).await;
        let found: Vec<_> = list["tenants"].as_array().unwrap().iter().map(row).collect();
        assert_eq!((json!(found), &list["total"]), (json!(rows), &json!(total)), "{query}");
    }
    served.ask_as("", "GET /tenants?limit=1001", "").await.is(400, "INVALID_REQUEST");
}
