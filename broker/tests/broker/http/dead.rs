//! Dead messages over HTTP.

use broker_tests::served::Served;
use serde_json::{Value, json};

/// Publishes a message and rejects it.
async fn reject(served: &Served, payload: &str, error: Value) {
    assert_eq!(served.publish("jobs", payload).await.status, 201);
    let got = served.receive("jobs", json!({ "wait_ms": 5_000 })).await;
    let ask = json!({ "receipt": got["messages"][0]["receipt"], "error": error }).to_string();
    assert_eq!(served.ask("POST", "/api/v1/queue/jobs/reject", ask).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_are_shown_page_by_page_with_why_and_when() {
    let served = Served::new().await;
    served.declare("jobs").await;
    reject(&served, "a", json!("no such address")).await;
    reject(&served, "b", json!(null)).await;
    reject(&served, "c", json!("x".repeat(300))).await;
    let dead = async |query: &str| {
        let reply = served.ask("GET", &format!("/api/v1/queue/jobs/dead{query}"), "").await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json()
    };
    let page = dead("?limit=2").await;
    assert_eq!((&page["total"], &page["next"]), (&json!(3), &json!("2")));
    let first = &page["dead"][0];
    assert_eq!((&first["id"], &first["reason"]), (&json!("1"), &json!("rejected")));
    assert_eq!((&first["attempts"], &first["error"]), (&json!(1), &json!("no such address")));
    assert!(first["died_ms"].as_u64().unwrap() > 1_700_000_000_000, "{first}");
    assert_eq!(page["dead"][1]["error"], Value::Null);
    let page = dead("?after=2").await;
    assert_eq!((page["dead"].as_array().unwrap().len(), &page["next"]), (1, &Value::Null));
    assert_eq!(page["dead"][0]["error"], "x".repeat(256));
    let page = dead("/messages?max=2").await;
    let payloads: Vec<_> =
        page["messages"].as_array().unwrap().iter().map(|one| &one["payload"]).collect();
    assert_eq!((payloads, &page["next"]), (vec![&json!("a"), &json!("b")], &json!("2")));
    let page = dead("/messages?after=2").await;
    assert_eq!((&page["messages"][0]["payload"], &page["next"]), (&json!("c"), &Value::Null));
    for wrong in ["?after=x", "?limit=0", "?limit=1001", "/messages?max=33", "/messages?limit=1"] {
        let path = format!("/api/v1/queue/jobs/dead{wrong}");
        served.ask("GET", &path, "").await.is(400, "INVALID_REQUEST");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_are_redriven_by_name_or_all_and_a_full_queue_takes_them() {
    let served = Served::new().await;
    let full = r#"{"max_queue_depth":1}"#;
    assert_eq!(served.ask("PUT", "/api/v1/queue/jobs", full).await.status, 201);
    for payload in ["a", "b", "c"] {
        reject(&served, payload, json!("bad")).await;
    }
    assert_eq!(served.publish("jobs", "new").await.status, 201);
    let path = "/api/v1/queue/jobs/redrive";
    for wrong in [r#"{}"#, r#"{"ids":["1"],"all":true}"#, r#"{"ids":[]}"#, r#"{"ids":["x"]}"#] {
        served.ask("POST", path, wrong).await.is(400, "INVALID_REQUEST");
    }
    let reply = served.ask("POST", path, r#"{"ids":["2","2","4","99"]}"#).await;
    assert_eq!((reply.status, reply.json()), (200, json!({ "redriven": 1, "dead": 2 })));
    let reply = served.ask("POST", path, r#"{"all":true}"#).await;
    assert_eq!((reply.status, reply.json()), (200, json!({ "redriven": 2, "dead": 0 })));
    let reply = served.ask("POST", path, r#"{"all":true}"#).await;
    assert_eq!((reply.status, reply.json()), (200, json!({ "redriven": 0, "dead": 0 })));
    served.publish("jobs", "more").await.is(429, "QUEUE_FULL");
    let mut seen = Vec::new();
    while seen.len() < 4 {
        let got = served.receive("jobs", json!({ "max": 4, "wait_ms": 5_000 })).await;
        let messages = got["messages"].as_array().unwrap();
        assert!(!messages.is_empty(), "{got}, after {seen:?}");
        seen.extend(messages.iter().map(|one| json!([one["payload"], one["attempts"]])));
    }
    assert_eq!(json!(seen), json!([["a", 1], ["b", 1], ["c", 1], ["new", 1]]));
}
