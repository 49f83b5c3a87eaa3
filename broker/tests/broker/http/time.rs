//! What waits for its time, over HTTP.

use broker_tests::served::Served;
use serde_json::json;
use testkit::asynchronous::until;

const JOBS: &str = "/api/v1/queue/jobs";

#[tokio::test(flavor = "multi_thread")]
async fn q7_who_waits_for_a_retry_is_told_until_when() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.publish("jobs", "a").await;
    let got = served.receive("jobs", json!({ "wait_ms": 5_000 })).await;
    let receipt = got["messages"][0]["receipt"].clone();
    let nack = format!("{JOBS}/nack");
    for wrong in [json!(-1), json!(1_296_000_001), json!("1")] {
        let wrong = json!({ "receipt": receipt, "delay_ms": wrong }).to_string();
        served.ask("POST", &nack, wrong).await.is(400, "INVALID_REQUEST");
    }
    let later = json!({ "receipts": [receipt], "delay_ms": 1_296_000_000 }).to_string();
    assert_eq!(served.ask("POST", &nack, later).await.json(), json!({ "results": ["done"] }));
    let none = served.receive("jobs", json!({})).await;
    assert_eq!(none["reason"], "delayed");
    let ends_in = 1_295_000_000..=1_296_000_000;
    assert!(ends_in.contains(&none["ends_in_ms"].as_u64().unwrap()), "{none}");
    let explained = served.ask("GET", &format!("{JOBS}/explain"), "").await.json();
    assert_eq!(explained["would"], "delayed");
    let why = &explained["receive"][0];
    assert!(ends_in.contains(&why["ends_in_ms"].as_u64().unwrap()), "{explained}");
    let shown = served.show("jobs").await;
    assert_eq!((&shown["messages"]["delayed"], &shown["depth"]), (&json!(1), &json!(0)));
    let purged = served.ask("POST", &format!("{JOBS}/purge"), "").await.json();
    assert_eq!(purged, json!({ "purged": 1, "in_flight": 0 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_to_live_comes_back_as_the_time_of_its_end() {
    let served = Served::new().await;
    let settings = json!({ "message_ttl_ms": 3_600_000 }).to_string();
    assert_eq!(served.ask("PUT", JOBS, settings).await.status, 201);
    let path = format!("{JOBS}/messages");
    let mut conn = served.connect().await;
    for wrong in ["0", "31536000001", "-1", "+5", "1.5", ""] {
        let header = format!("Plimsoll-Ttl-Ms: {wrong}\r\n");
        conn.ask_with("POST", &path, &header, "a").await.is(400, "INVALID_REQUEST");
    }
    // The shorter one counts.
    for (ttl, want) in [("60000", 60_000), ("31536000000", 3_600_000)] {
        let header = format!("Plimsoll-Ttl-Ms: {ttl}\r\n");
        assert_eq!(conn.ask_with("POST", &path, &header, "a").await.status, 201);
        let got = served.receive("jobs", json!({ "wait_ms": 5_000 })).await;
        let message = &got["messages"][0];
        let time = |name: &str| message[name].as_u64().unwrap();
        assert_eq!(time("expires_ms") - time("published_ms"), want);
    }
    let line = "{\"payload\":\"a\",\"ttl_ms\":20}\n";
    let headers = "Content-Type: application/x-ndjson\r\n";
    assert_eq!(conn.ask_with("POST", &path, headers, line).await.status, 200);
    until("the last one expires", async || served.show("jobs").await["messages"]["ready"] == 0)
        .await;
}
