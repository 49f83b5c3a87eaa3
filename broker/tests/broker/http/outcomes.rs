//! What became of messages, and the results of their acks.

use broker_tests::scene::Scene;
use broker_tests::served::Served;
use plimsoll_broker_core::broker::Broker;
use serde_json::{Value, json};
use std::time::Duration;
use testkit::asynchronous::until;
use testkit::http::Reply;

pub(super) const HARD: &str =
    r#"{"disk":{"soft":{"share":"99.99%"},"hard":{"share":"99.98%"},"clear":"0.0001%"}}"#;

async fn outcome(served: &Served, queue: &str, id: u64, wait_ms: u64) -> Reply {
    served
        .ask_as("", &format!("GET /queue/{queue}/messages/{id}/result?wait_ms={wait_ms}"), "")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_waits_for_its_result_which_outlasts_a_restart_and_not_its_queue() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "result_retention_ms": 3_600_000 })).await;
    served.publish("jobs", "x").await;
    assert_eq!(outcome(&served, "jobs", 1, 20).await.is(202, "").json()["state"], "ready");
    let receipt =
        served.receive("jobs", json!({ "consumer": "w" })).await["messages"][0]["receipt"].clone();
    // More digits than a float has.
    let result = r#"{"sum":123456789012345678901234567890}"#;
    let ack = async |result: &str| {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let body = format!(r#"{{"receipt":{receipt},"result":{result}}}"#);
        served.ask_as("", "POST /queue/jobs/ack", &body).await.json()
    };
    let (waited, acked) = tokio::join!(outcome(&served, "jobs", 1, 60_000), ack(result));
    assert_eq!(acked, json!({ "result": "done", "result_kept": true }));
    assert_eq!(ack("2").await, json!({ "result": "already", "result_kept": true }));
    let served = served.again(|_| {}).await;
    for reply in [waited, outcome(&served, "jobs", 1, 0).await] {
        assert!(std::str::from_utf8(&reply.body).unwrap().contains(result), "{reply:?}");
        let of = reply.is(200, "").json();
        assert_eq!(json!([of["how"], of["consumer"], of["attempts"]]), json!(["acked", "w", 1]));
    }
    served.ask_as("", "DELETE /queue/jobs", "").await.is(200, "");
    served.declare("jobs").await;
    let served = served.again(|_| {}).await;
    outcome(&served, "jobs", 1, 0).await.is(404, "MESSAGE_NOT_FOUND");
    assert_eq!(served.metric("plimsoll_results_bytes").await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_that_is_said_to_be_kept_survives_a_power_cut() {
    let mut scene = Scene::with(json!({ "result_retention_ms": 60_000 }), |_| ()).await;
    for id in 1..=3 {
        let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
        served.publish("jobs", "x").await;
        assert_eq!(
            served.work("jobs", "ack", json!({ "result": id })).await.json()["result_kept"],
            true
        );
        scene.crash().await;
        served.leave_broker();
        let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
        assert_eq!(outcome(&served, "jobs", id, 0).await.json()["result"], id);
        served.leave_broker();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_goes_when_its_time_is_over_and_costs_nothing_without_a_retention() {
    let served = Served::new().await;
    served.declare("plain").await;
    served.publish("plain", "x").await;
    assert_eq!(
        served.work("plain", "ack", json!({ "result": 1 })).await.json()["result_kept"],
        false
    );
    let of = outcome(&served, "plain", 1, 0).await.json();
    assert_eq!(json!([of["how"], of["result"]]), json!(["acked", null]));
    assert!(!served.below().contains(&"results".to_owned()));
    served.declare_with("brief", json!({ "result_retention_ms": 700 })).await;
    served.publish("brief", "x").await;
    served.work("brief", "ack", json!({ "result": 1 })).await.is(200, "");
    until("the result is gone", async || served.metric("plimsoll_results_bytes").await == 0.0)
        .await;
    assert_eq!(outcome(&served, "brief", 1, 0).await.json()["result"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_holds_up_no_ack_and_its_result_is_written_later() {
    // Results may take the first half of the space between the levels hard and reserve, so the test needs a disk of its own.
    let mut scene = Scene::with(json!({ "result_retention_ms": 3_600_000 }), |options| {
        (options.clock, options.node.segment_size) = (None, 1 << 20);
    })
    .await;
    scene.fs.set_capacity(Some(1 << 30));
    scene.publish("x y z").await;
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    served.ask_as("", "PATCH /limits", HARD).await.is(200, "");
    until("the disk refuses", async || served.get("/node").await["level"] == "hard").await;
    let result = |len: usize| json!({ "result": "x".repeat(len - 2) });
    let said = served.work("jobs", "ack", result(65_537)).await.is(400, "INVALID_REQUEST").json();
    assert!(said["message"].as_str().unwrap().contains("65537 bytes"), "{said}");
    served
        .ask_as("", "POST /queue/jobs/ack", r#"{"receipts":["x"],"result":1}"#)
        .await
        .is(400, "INVALID_REQUEST");
    assert_eq!(served.work("jobs", "ack", result(65_536)).await.json()["result_kept"], true);
    assert_eq!(outcome(&served, "jobs", 1, 0).await.json()["state"], "in_flight");

    let free = || scene.broker.nodes()[0].pressure().disks[0].free;
    let capacity = scene.fs.used() * 3 / 2;
    scene.fs.set_capacity(Some(capacity));
    until("less than half is free", async || free() < capacity / 2).await;
    let acked = served.work("jobs", "ack", result(100)).await.json();
    assert_eq!(acked, json!({ "result": "done", "result_kept": false }));
    scene.fs.set_capacity(Some(1 << 30));
    served.ask_as("", "PATCH /limits", r#"{"disk":null}"#).await.is(200, "");
    until("the disk has room", async || served.get("/node").await["level"] == "ok").await;
    served.leave_broker();
    scene.broker.stop().await;
    scene.broker = Broker::start(scene.options.clone()).await.unwrap();
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    for (id, len) in [(2, 65_536), (3, 100)] {
        assert_eq!(outcome(&served, "jobs", id, 0).await.json()["result"], result(len)["result"]);
    }
    served.leave_broker();
}

#[tokio::test(flavor = "multi_thread")]
async fn every_end_wakes_who_waits_and_a_redriven_message_is_open_again() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "result_retention_ms": 60_000 })).await;
    served.publish("jobs", "x").await;
    served.work("jobs", "reject", json!({ "error": "no" })).await;
    let of = outcome(&served, "jobs", 1, 60_000).await.json();
    assert_eq!(
        json!([of["how"], of["reason"], of["error"], of["consumer"]]),
        json!(["dead", "rejected", "no", "w"])
    );
    served.ask_as("", "POST /queue/jobs/redrive", r#"{"all":true}"#).await;
    outcome(&served, "jobs", 1, 0).await.is(202, "");
    let ends = [
        ("DELETE /queue/jobs/messages/2", 200, ""),
        ("POST /queue/jobs/purge", 404, "MESSAGE_NOT_FOUND"),
        ("DELETE /queue/jobs", 404, "QUEUE_NOT_FOUND"),
    ];
    for ((line, status, code), id) in ends.into_iter().zip(2..) {
        served.publish("jobs", "x").await;
        let end = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            served.ask_as("", line, "").await.is(200, "");
        };
        tokio::join!(outcome(&served, "jobs", id, 60_000), end).0.is(status, code);
    }
    outcome(&served, "jobs", 1, 60_001).await.is(400, "INVALID_REQUEST");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_ten_thousand_are_listed_the_newest_first_and_by_prefix() {
    let served = Served::new().await;
    served
        .declare_with("a.jobs", json!({ "max_messages": 1_000, "overflow": "drop_oldest" }))
        .await;
    served.declare("b.jobs").await;
    let (media, lines) =
        ("Content-Type: application/x-ndjson\r\n", "{\"payload\":\"a\"}\n".repeat(1_000));
    for _ in 0..12 {
        served.ask_as(media, "POST /queue/a.jobs/messages", &lines).await.is(200, "");
    }
    served.publish("b.jobs", "x").await;
    served.work("b.jobs", "ack", json!({})).await;
    let (mut all, mut query) = (Vec::new(), String::new());
    loop {
        let page = served.get(&format!("/finished?limit=1000{query}")).await;
        all.extend(
            page["finished"]
                .as_array()
                .unwrap()
                .iter()
                .map(|of| json!([of["id"], of["how"], of["consumer"]])),
        );
        let Some(next) = page["next"].as_u64() else { break };
        query = format!("&after={next}");
    }
    assert_eq!(all.len(), 10_000);
    assert_eq!(all[..2], [json!(["1", "acked", "w"]), json!(["11000", "dropped", null])]);
    assert_eq!(all[9_999][0], "1002");
    let (own, _) =
        served.token(&served.admin().await, json!({ "rights": ["watch"], "prefix": "b." })).await;
    assert_eq!(
        served.ask_as(&own, "GET /finished", "").await.json()["finished"].as_array().unwrap().len(),
        1
    );
    served.ask_as(&own, "GET /finished?queue=a.jobs", "").await.is(403, "FORBIDDEN");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_death_that_was_undone_is_never_told_and_one_that_is_final_is_kept() {
    let served = Served::new().await;
    served.declare("letters").await;
    let settings = json!({ "result_retention_ms": 3_600_000, "dead_letter_queue": "letters" });
    served.declare_with("moves", settings).await;
    served.declare_with("jobs", json!({ "result_retention_ms": 3_600_000 })).await;
    for queue in ["moves", "jobs", "jobs"] {
        served.publish(queue, "x").await;
        served.work(queue, "reject", json!({ "error": "no" })).await;
    }
    served.ask_as("", "POST /queue/jobs/redrive", r#"{"all":true}"#).await.is(200, "");
    // Like a crash that loses the record of the ack.
    served.ask_as("", "PATCH /queue/jobs", r#"{"result_retention_ms":0}"#).await.is(200, "");
    served.work("jobs", "ack", json!({})).await;
    served.ask_as("", "POST /queue/jobs/purge", "").await;
    assert_eq!(outcome(&served, "jobs", 1, 0).await.json()["how"], "acked");
    outcome(&served, "jobs", 2, 0).await.is(404, "MESSAGE_NOT_FOUND");
    until("the letter has moved", async || served.show("moves").await["messages"]["dead"] == 0)
        .await;
    let served = served.again(|_| {}).await;
    outcome(&served, "jobs", 1, 0).await.is(404, "MESSAGE_NOT_FOUND");
    let of = outcome(&served, "moves", 1, 0).await.json();
    assert_eq!(json!([of["how"], of["error"], of["consumer"]]), json!(["dead", "no", "w"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_behind_a_living_message_ends_the_wait() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.publish("jobs", "lives").await;
    served.ask_as("Plimsoll-Ttl-Ms: 300\r\n", "POST /queue/jobs/messages", "x").await;
    assert_eq!(outcome(&served, "jobs", 2, 60_000).await.is(200, "").json()["how"], "expired");
}
