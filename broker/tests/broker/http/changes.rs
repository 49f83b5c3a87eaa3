//! Changes of settings, and changes that hold for one revision only.

use broker_tests::served::Served;
use serde_json::json;

const JOBS: &str = "/api/v1/queue/jobs";

#[tokio::test(flavor = "multi_thread")]
async fn a_patch_changes_the_settings_that_it_names() {
    let served = Served::new().await;
    let mut conn = served.connect().await;
    conn.ask("PATCH", JOBS, "{}").await.is(404, "QUEUE_NOT_FOUND");
    let settings = r#"{"max_attempts":9,"lease_ms":500}"#;
    assert_eq!(conn.ask("PUT", JOBS, settings).await.status, 201);
    let reply = conn.ask("PATCH", JOBS, r#"{"max_dead":7,"lease_ms":null}"#).await;
    assert_eq!((reply.status, reply.header("etag")), (200, Some("\"2\"")));
    assert_eq!(
        (&reply.json()["result"], &reply.json()["revision"]),
        (&json!("changed"), &json!(2))
    );
    let now = served.show("jobs").await["settings"].clone();
    assert_eq!(now, reply.json()["settings"]);
    let named = [&now["max_attempts"], &now["lease_ms"], &now["max_dead"]];
    assert_eq!(named, [&json!(9), &json!(30_000), &json!(7)]);
    assert_eq!(conn.ask("PATCH", JOBS, r#"{"max_dead":7}"#).await.json()["result"], "same");
    for wrong in [r#"{"max_ded":7}"#, r#"{"max_dead":"7"}"#, r#"{"data_dir":5}"#, "[]", ""] {
        conn.ask("PATCH", JOBS, wrong).await.is(400, "INVALID_REQUEST");
    }
    let old = "If-Match: \"1\"\r\n";
    conn.ask_with("PATCH", JOBS, old, r#"{"max_dead":8}"#).await.is(412, "REVISION_MISMATCH");
    let either = "If-Match: \"1\", \"2\"\r\n";
    assert_eq!(conn.ask_with("PATCH", JOBS, either, r#"{"max_dead":8}"#).await.status, 200);
}

/// Only what changes settings looked at it; anything else was done whatever it said.
#[tokio::test(flavor = "multi_thread")]
async fn every_change_is_held_to_if_match() {
    let served = Served::new().await;
    let mut conn = served.connect().await;
    let any = "If-Match: *\r\n";
    conn.ask_with("PUT", JOBS, any, "").await.is(412, "REVISION_MISMATCH");
    conn.ask_with("DELETE", JOBS, any, "").await.is(404, "QUEUE_NOT_FOUND");
    served.declare("jobs").await;
    assert_eq!(served.publish("jobs", "a").await.status, 201);
    let document = conn.ask("GET", "/openapi.json", "").await.json();
    let mut changes = 0;
    // The sender of a webhook must not learn a revision.
    let paths = document["paths"].as_object().unwrap().iter();
    for (path, methods) in paths.filter(|(path, _)| !path.contains("/webhook/")) {
        for method in methods.as_object().unwrap().keys().filter(|method| *method != "get") {
            let at = path.replace("{queue}", "jobs").replace("{id}", "1");
            let body = if path.ends_with("limits") || path.ends_with("rates") { "{}" } else { "" };
            for tag in ["\"7\"", "W/\"1\"", "\"x\", \"7\""] {
                let header = format!("If-Match: {tag}\r\n");
                let reply = conn.ask_with(&method.to_uppercase(), &at, &header, body).await;
                // Those that need a body are told so first, or find that nothing is to be done.
                assert_eq!(
                    reply.status,
                    if body.is_empty() && method == "patch" { 400 } else { 412 }
                );
            }
            changes += 1;
        }
    }
    assert!(changes >= 14, "{changes}");
    assert_eq!(served.show("jobs").await["messages"]["ready"], 1);
    for tag in ["*", "1", "\"7\", \"1\""] {
        let header = format!("If-Match: {tag}\r\n");
        assert_eq!(conn.ask_with("PUT", JOBS, &header, "").await.status, 200, "{tag}");
        let reply = conn.ask_with("POST", &format!("{JOBS}/pause"), &header, "").await;
        assert_eq!(reply.status, 200, "{tag}");
    }
    conn.ask_with("PUT", JOBS, "If-Match: x\r\n", "").await.is(400, "INVALID_REQUEST");
    let limits = conn.ask("GET", "/api/v1/limits", "").await;
    let header = format!("If-Match: {}\r\n", limits.header("etag").unwrap());
    let patch = r#"{"slow":{"max_delay":"7ms"}}"#;
    assert_eq!(conn.ask_with("PATCH", "/api/v1/limits", &header, patch).await.status, 200);
    let again = conn.ask_with("PATCH", "/api/v1/limits", &header, patch).await;
    again.is(412, "REVISION_MISMATCH");
    assert_eq!(conn.ask_with("DELETE", JOBS, any, "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_queue_backs_off_and_one_without_a_delay_stays_so() {
    let mut served = Served::new().await;
    served.ask("PUT", JOBS, "").await.is(201, "");
    served.declare_with("older", json!({ "retry_delay_ms": 0 })).await;
    served = served.again(|_| {}).await;
    for (queue, delay_ms, again) in [("jobs", 10_000, 0), ("older", 0, 1)] {
        let declared = served.ask("PUT", &format!("/api/v1/queue/{queue}"), "").await;
        assert_eq!(declared.is(200, "").json()["settings"]["retry_delay_ms"], delay_ms);
        served.publish(queue, "x").await.is(201, "");
        served.work(queue, "nack", json!({})).await.is(200, "");
        let got = served.receive(queue, json!({})).await;
        assert_eq!(got["messages"].as_array().unwrap().len(), again, "{got}");
    }
}
