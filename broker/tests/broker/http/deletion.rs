//! Queues that are deleted only if they are empty, and queues that take the name of a deleted one.

use broker_tests::served::Served;
use futures_util::future::join_all;
use serde_json::json;

const IF_EMPTY: &str = "DELETE /queue/jobs?if_empty=true";

#[tokio::test(flavor = "multi_thread")]
async fn a_message_in_any_state_keeps_its_queue() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.publish("jobs", "x").await;
    for (verb, fields) in [("extend", json!({ "lease_ms": 100 })), ("reject", json!({}))] {
        served.ask_as("", IF_EMPTY, "").await.is(409, "QUEUE_NOT_EMPTY");
        let (got, mut fields) =
            (served.receive("jobs", json!({ "wait_ms": 30_000 })).await, fields);
        served.ask_as("", IF_EMPTY, "").await.is(409, "QUEUE_NOT_EMPTY");
        fields["receipt"] = got["messages"][0]["receipt"].clone();
        served
            .ask_as("", &format!("POST /queue/jobs/{verb}"), &fields.to_string())
            .await
            .is(200, "");
    }
    served.ask_as("", IF_EMPTY, "").await.is(409, "QUEUE_NOT_EMPTY");
    served.publish("jobs", "it is still open").await.is(201, "");
    served.ask_as("", "POST /queue/jobs/purge", r#"{"dead":true}"#).await.is(200, "");
    served.ask_as("", IF_EMPTY, "").await.is(200, "");
    served.ask_as("", IF_EMPTY, "").await.is(404, "QUEUE_NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_and_the_deletion_never_both_succeed() {
    let served = &Served::new().await;
    for round in 0..40 {
        served.declare("jobs").await;
        served.publish("jobs", "opens the log").await;
        served.work("jobs", "ack", json!({})).await;
        let publish = |nth: u64| async move {
            tokio::time::sleep(std::time::Duration::from_micros(nth * round * 100)).await;
            served.publish("jobs", "x").await.status
        };
        let (deleted, published) =
            tokio::join!(served.ask_as("", IF_EMPTY, ""), join_all((1..4).map(publish)));
        assert_eq!(deleted.status == 409, published.contains(&201), "{deleted:?} {published:?}");
        served.ask_as("", "DELETE /queue/jobs", "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_queue_repeats_no_id_of_its_name_whenever_the_broker_restarts() {
    let (mut served, mut last) = (Served::new().await, 0);
    for restarts_at in 0..4 {
        for step in 0..3 {
            if step == restarts_at {
                served = served.again(|_| {}).await;
            }
            match step {
                0 => served.declare("jobs").await,
                1 => {
                    let id = served.publish("jobs", "x").await.json()["id"]
                        .as_str()
                        .unwrap()
                        .parse()
                        .unwrap();
                    assert!(id > last && id < 1_u64 << 53, "{id} after {last}");
                    last = id;
                }
                _ => drop(served.ask_as("", "DELETE /queue/jobs", "").await.is(200, "")),
            }
        }
    }
    served.declare("other").await;
    assert_eq!(served.publish("other", "x").await.json()["id"], "1");
}
