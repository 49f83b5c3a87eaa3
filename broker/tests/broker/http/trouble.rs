//! Queues that cannot be read: everything that shows queues says so.

use broker_tests::served::Served;
use serde_json::{Value, json};

/// It looked like an empty queue in good health.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_whose_files_are_missing_is_not_shown_as_empty() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.declare("well").await;
    for queue in ["jobs", "well"] {
        assert_eq!(served.publish(queue, "a").await.status, 201);
    }
    let lost = "logs/broker/queue/0000000000000001";
    let served = served.again(|data| std::fs::remove_dir_all(data.join(lost)).unwrap()).await;
    let reply = served.publish("jobs", "b").await.is(503, "QUEUE_NOT_SERVED");
    assert_eq!(reply.header("retry-after"), None, "a retry does not help");
    let list = served.ask("GET", "/api/v1/queue", "").await.json();
    let [jobs, well] = list["queues"].as_array().unwrap().as_slice() else { panic!("{list}") };
    let missing = |text: &Value| text.as_str().is_some_and(|text| text.contains("missing"));
    assert!(missing(&jobs["trouble"]), "{jobs}");
    assert_eq!(jobs["messages"], json!({}), "what is not known is not 0");
    assert_eq!((&well["trouble"], &well["messages"]["ready"]), (&Value::Null, &json!(1)));
    let view = served.show("jobs").await;
    assert!(missing(&view["trouble"]), "{view}");
    assert_eq!((&view["messages"], &view["depth"]), (&json!({}), &Value::Null));
    served.ask_as("", "DELETE /queue/jobs?if_empty=true", "").await.is(503, "QUEUE_NOT_SERVED");
    let attention = served.ask("GET", "/api/v1/attention", "").await.json();
    let item = &attention["items"][0];
    assert_eq!((&item["reason"], &item["queue"]), (&json!("storage"), &json!("jobs")));
    assert!(missing(&item["detail"]) && item["since_ms"].is_u64(), "{item}");
    let explained = served.ask("GET", "/api/v1/queue/jobs/explain", "").await.json();
    for side in ["publish", "receive"] {
        assert!(missing(&explained[side][0]["detail"]), "{explained}");
    }
    let metrics = served.ask("GET", "/metrics", "").await;
    let metrics = String::from_utf8(metrics.body.to_vec()).unwrap();
    for line in [
        "plimsoll_queues_troubled 1",
        "plimsoll_queue_troubled{queue=\"jobs\"} 1",
        "plimsoll_queue_ready{queue=\"well\"} 1",
    ] {
        assert!(metrics.lines().any(|had| had == line), "{line} is not in {metrics}");
    }
    assert!(!metrics.contains("plimsoll_queue_ready{queue=\"jobs\"}"));
    for (queue, messages) in [("jobs", json!({})), ("well", well["messages"].clone())] {
        let reply = served.ask("DELETE", &format!("/api/v1/queue/{queue}"), "").await;
        assert_eq!((reply.status, reply.json()), (200, json!({ "messages": messages })));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_with_a_prefix_sees_trouble_without_the_names_of_files() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.publish("jobs", "a").await;
    let lost = "logs/broker/queue/0000000000000001";
    let served = served.again(|data| std::fs::remove_dir_all(data.join(lost)).unwrap()).await;
    let grant = json!({ "rights": ["watch", "consume"], "prefix": "j" });
    let (token, _) = served.token(&served.admin().await, grant).await;
    for path in ["queue/jobs/messages", "queue/jobs", "queue/jobs/explain", "queue", "attention"] {
        let said = served.ask_as(&token, &format!("GET /{path}"), "").await.json().to_string();
        assert!(said.contains("to see why") && !said.contains("broker/"), "{path}: {said}");
    }
}
