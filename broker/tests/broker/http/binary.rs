//! Binary connections.

use broker_tests::binary::{ACK, Binary, PUBLISH, binary, frame};
use broker_tests::checks::http as checks;
use broker_tests::served::Served;
use serde_json::json;
use std::time::Duration;
use testkit::asynchronous::until;

fn job(payload: &[u8]) -> Vec<u8> {
    frame(&json!({ "queue": "jobs" }), payload)
}

async fn budget_is_free(served: &Served) {
    until("the budget is free", async || {
        let http = served.ask("GET", "/api/v1/node", "").await.json()["http"].take();
        http["body_budget_free_bytes"] == http["body_budget_bytes"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_answered_in_order_however_their_bytes_arrive() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut conn = Binary::open(&served, "").await;
    let payloads = [1, 4_070, 0, 200_000, 7].map(|len| "x".repeat(len));
    let requests = payloads.each_ref().map(|of| binary(PUBLISH, &job(of.as_bytes())));
    for byte in &requests[0] {
        conn.0.send([*byte]).await;
    }
    conn.0.send(requests[1..].concat()).await;
    for id in 1..=5 {
        assert_eq!(conn.reply().await.by_queue()["jobs"]["results"][0]["id"], id.to_string());
    }
    for payload in payloads {
        let got = served.receive("jobs", json!({})).await["messages"][0].take();
        assert_eq!(got["payload"], payload);
        let acks = json!({ "queues": [{ "queue": "jobs", "receipts": [got["receipt"], "x"] }] });
        let lines = conn.ask(ACK, acks.to_string().as_bytes()).await.by_queue();
        assert_eq!(lines["jobs"]["results"], json!(["done", "foreign"]));
    }
    // The error of one queue leaves the connection open.
    let lines = conn.ask(PUBLISH, &frame(&json!({ "queue": "jbos" }), b"")).await.by_queue();
    assert_eq!(lines["jbos"]["code"], "QUEUE_NOT_FOUND");
    conn.ask(PUBLISH, &job(b"")).await.has(200);
    budget_is_free(&served).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_request_is_named_and_ends_the_connection() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.ask("GET", "/api/v1/connection", "").await.is(400, "INVALID_REQUEST");
    let huge = [PUBLISH, u32::MAX].map(u32::to_le_bytes).concat();
    for (wrong, status, says) in [
        (b"POST / HTTP/1.1\r\n\r\n".to_vec(), 400, "there is no request of kind"),
        (huge, 413, "at most 262144 are allowed"),
        (binary(PUBLISH, b""), 400, "the body has no lines"),
        (binary(PUBLISH, &[job(b"a"), vec![0xff; 8]].concat()), 400, "ends within frame 2"),
        (binary(ACK, br#"{"queues":[]}"#), 400, "0 receipts"),
    ] {
        let mut conn = Binary::open(&served, "").await;
        conn.0.send([wrong, binary(PUBLISH, &job(b"behind it"))].concat()).await;
        let reply = conn.reply().await.has(status);
        assert!(reply.text().contains(says), "{reply:?}");
        assert!(conn.0.ends().await, "{says}");
    }
    assert_eq!(served.show("jobs").await["depth"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_needs_its_right_and_a_valid_login() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let mut anonymous = Binary::open(&served, "").await;
    let admin = served.admin().await;
    anonymous.ask(PUBLISH, &job(b"")).await.has(401);
    let (token, id) = served.token(&admin, json!({ "rights": ["publish"], "prefix": "j" })).await;
    Binary::open(&served, &token).await.ask(ACK, b"{}").await.has(403);
    let mut conn = Binary::open(&served, &token).await;
    let both = [job(b""), frame(&json!({ "queue": "other" }), b"")].concat();
    let lines = conn.ask(PUBLISH, &both).await.by_queue();
    assert_eq!(["jobs", "other"].map(|of| &lines[of]["status"]), [200, 403]);
    served.ask_as(&admin, &format!("DELETE /tokens/{id}"), "").await.has(200);
    conn.ask(PUBLISH, &job(b"")).await.has(401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_counts_its_publishes() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let rates = r#"{"default_tier":"t","tiers":{"t":{"per_second":1,"burst":2}}}"#;
    served.ask_as("", "PATCH /rates", rates).await.is(200, "");
    let mut conn = Binary::open(&served, "").await;
    let lines = conn.ask(PUBLISH, &job(b"").repeat(3)).await.by_queue();
    assert_eq!([0, 1, 2].map(|at| &lines["jobs"]["results"][at]["status"]), [201, 201, 429]);
    assert!(lines["jobs"]["results"][2]["retry_after_ms"].is_u64(), "{lines}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stalls_loses_its_connection() {
    let short = Duration::from_millis(500);
    let served = Served::with(|http| {
        (http.timers.header, http.timers.body_idle, http.timers.idle) =
            (short * 4, short, short * 4)
    })
    .await;
    let request = binary(PUBLISH, &job(&[0; 9_000]));
    let stall = async |len: usize| {
        let mut conn = Binary::open(&served, "").await;
        conn.0.send(&request[..len]).await;
        if len > 8 {
            conn.reply().await.is(408, "BODY_TOO_SLOW");
        }
        assert!(conn.0.ends().await, "{len}");
    };
    tokio::join!(stall(0), stall(3), stall(5_000));
    budget_is_free(&served).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_an_idle_connection() {
    let served = Served::with(|http| http.timers.stop = Duration::from_secs(3_600)).await;
    let mut conn = Binary::open(&served, "").await;
    served.again(|_| {}).await;
    assert!(conn.0.ends().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_queues_get_their_lines_too() {
    checks::slow_queues_get_their_lines_too().await;
}
