//! Two tenants of one queue: each sees and touches only its own messages.

use crate::http::routes::{body, operations};
use broker_tests::served::Served;
use serde_json::{Value, json};

const ALL_BUT_CONSUME: [&str; 3] = ["watch", "publish", "declare"];
const THROTTLE: &str =
    r#"[{"name":"t","key":["fairness_key"],"limits":[{"count":5,"per_ms":3600000}]}]"#;

async fn tenant(served: &Served, admin: &str, name: &str) -> String {
    served.token(admin, json!({ "rights": ALL_BUT_CONSUME, "tenant": name })).await.0
}

/// Leaves messages 1 to 6 acknowledged, dead, retrying, running, acknowledged and throttled. Each text of theirs has `SECRET`.
async fn fill(served: &Served, admin: &str, acme: &str) {
    let work = async |verb: &str, mut fields: Value| {
        let ask = json!({ "consumer": "SECRET-worker", "max": 1 }).to_string();
        let got = served.ask_as(admin, "POST /queue/jobs/receive", &ask).await.json();
        fields["receipt"] = got["messages"][0]["receipt"].clone();
        served
            .ask_as(admin, &format!("POST /queue/jobs/{verb}"), &fields.to_string())
            .await
            .is(200, "");
    };
    let headers = format!(
        "{acme}Plimsoll-Fairness-Key: SECRET-key\r\nPlimsoll-Headers: {{\"job\":\"SECRET-job\"}}\r\n"
    );
    for _ in 0..6 {
        served.ask_as(&headers, "POST /queue/jobs/messages", "SECRET-payload").await.is(201, "");
    }
    work("ack", json!({ "result": "SECRET-result" })).await;
    work("reject", json!({ "error": "SECRET-death", "trace": "SECRET-trace" })).await;
    work("nack", json!({ "error": "SECRET-retry", "delay_ms": 600_000 })).await;
    work("extend", json!({ "progress": "SECRET-progress", "lease_ms": 600_000 })).await;
    work("ack", json!({})).await;
    let schedule = r#"{"cron":"@yearly","message":{"payload":"SECRET-schedule"}}"#;
    served.ask_as(acme, "PUT /queue/jobs/schedules/yearly", schedule).await.is(201, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_shows_or_changes_what_belongs_to_the_other_tenant() {
    for retention_ms in [0, 3_600_000] {
        let served = Served::new().await;
        let operations = operations(&served).await;
        let throttles: Value = serde_json::from_str(THROTTLE).unwrap();
        served
            .declare_with(
                "jobs",
                json!({ "result_retention_ms": retention_ms, "throttles": throttles }),
            )
            .await;
        let admin = served.admin().await;
        let (acme, globex) =
            (tenant(&served, &admin, "acme").await, tenant(&served, &admin, "globex").await);
        fill(&served, &admin, &acme).await;
        let state = async || {
            let queue = served.ask_as(&admin, "GET /queue/jobs", "").await.json();
            let schedule = served.ask_as(&admin, "GET /queue/jobs/schedules/yearly", "").await;
            json!([queue["messages"], queue["paused"], queue["revision"], schedule.json()])
        };
        let before = state().await;
        for (method, pattern, operation) in &operations {
            // These add its own messages, or never end.
            if ["Publish", "Events", "EventSocket"].iter().any(|id| operation["operationId"] == *id)
            {
                continue;
            }
            for id in (1..=6).take(if pattern.contains("{id}") { 6 } else { 1 }) {
                let path = pattern
                    .replace("{queue}", "jobs")
                    .replace("{id}", &id.to_string())
                    .replace("{name}", "yearly")
                    .replace("{token_id}", "1")
                    .replace("{throttle}", "t");
                let mut conn = served.connect().await;
                let reply = conn.ask_with(method, &path, &globex, body(method, &path)).await;
                let text = String::from_utf8_lossy(&reply.body);
                assert!(!text.contains("SECRET"), "{method} {path}: {text}");
                assert_eq!(state().await, before, "{method} {path}");
            }
        }
        for line in
            ["DELETE /queue/jobs/messages/4?running=true", "GET /queue/jobs/messages/6/result"]
        {
            served.ask_as(&globex, line, "").await.is(404, "MESSAGE_NOT_FOUND");
        }
        let surveyed = served.ask_as(&globex, "GET /queue?sort=trouble", "").await.json();
        assert!(!surveyed.to_string().contains("SECRET"), "{surveyed}");
        let changing = format!("{globex}If-Match: *\r\n");
        served.ask_as(&changing, "PUT /queue/jobs", "{}").await.is(403, "FORBIDDEN");

        for (id, text) in [(1, "result"), (2, "death"), (3, "retry"), (4, "progress")] {
            let own =
                served.ask_as(&acme, &format!("GET /queue/jobs/messages/{id}/result"), "").await;
            let is_shown = own.json().to_string().contains(&format!("SECRET-{text}"));
            assert_eq!(is_shown, id > 1 || retention_ms > 0, "{own:?}");
        }
        served.ask_as(&acme, "DELETE /queue/jobs/messages/6", "").await.is(200, "");
        served.ask_as(&acme, "DELETE /queue/jobs/schedules/yearly", "").await.is(200, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_hears_nothing_of_a_queue_that_another_tenant_shares() {
    let served = Served::new().await;
    for queue in ["acme.jobs", "own"] {
        served.declare(queue).await;
    }
    let admin = served.admin().await;
    let globex = tenant(&served, &admin, "globex").await;
    let grant = json!({ "rights": ["publish"], "tenant": "acme", "prefix": "acme." });
    let (acme, _) = served.token(&admin, grant).await;
    let mut conn = served.connect().await;
    let head = conn.ask_with("GET", "/api/v1/events?kinds=published", &globex, "").await;
    assert_eq!(head.status, 200);
    served.ask_as(&acme, "POST /queue/acme.jobs/messages", "x").await.is(201, "");
    served.ask_as(&globex, "POST /queue/own/messages", "x").await.is(201, "");
    let mut text = String::new();
    while !text.contains("\"own\"") {
        text += &conn.text_line().await;
    }
    assert!(!text.contains("acme"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_idempotency_keys_also_after_a_restart() {
    let mut served = Served::new().await;
    served.declare("fair").await;
    served.declare_with("plain", json!({ "tenant_fairness": false })).await;
    let admin = served.admin().await;
    let tokens =
        [tenant(&served, &admin, "acme").await, tenant(&served, &admin, "globex").await, admin];
    for status in [201, 200, 200] {
        for queue in ["fair", "plain"] {
            for (token, id) in tokens.iter().zip(["1", "2", "3"]) {
                let (headers, line) = (
                    format!("{token}Idempotency-Key: order-7\r\n"),
                    format!("POST /queue/{queue}/messages"),
                );
                assert_eq!(
                    served.ask_as(&headers, &line, "x").await.is(status, "").json()["id"],
                    id
                );
            }
        }
        if status == 200 {
            served = served.again(|_| {}).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_counts_of_a_throttle_that_two_teams_share_are_hidden_from_each() {
    let served = Served::new().await;
    let throttles: Value = serde_json::from_str(&THROTTLE.replace("\"t\"", "\"a.t\"")).unwrap();
    served.declare_with("a.jobs", json!({ "throttles": throttles })).await;
    let admin = served.admin().await;
    let (team, _) =
        served.token(&admin, json!({ "rights": ["watch", "consume"], "prefix": "a." })).await;
    for status in [200, 403] {
        for path in ["/throttle/a.t", "/throttle/a.t/bucket?key=x"] {
            assert_eq!(
                served.ask_as(&team, &format!("GET {path}"), "").await.status,
                status,
                "{path}"
            );
        }
        for path in ["/api/v1/throttle", "/metrics"] {
            let reply = served.connect().await.ask_with("GET", path, &team, "").await;
            assert_eq!(
                String::from_utf8_lossy(&reply.body).contains("\"a.t\""),
                status == 200,
                "{path}"
            );
        }
        served
            .ask_as(&admin, "PUT /queue/b.jobs", &json!({ "throttles": throttles }).to_string())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_one_fairness_key_has_filled_takes_the_share_of_another() {
    let mut served = Served::new().await;
    served.declare_with("jobs", json!({ "max_queue_depth": 20 })).await;
    for (key, expected) in [("acme", 20), ("globex", 10), ("acme", 0), ("initech", 6), ("", 0)] {
        let header = if key.is_empty() {
            String::new()
        } else {
            format!("Plimsoll-Fairness-Key: {key}\r\n")
        };
        let mut stored = 0;
        while served.ask_as(&header, "POST /queue/jobs/messages", "x").await.status == 201 {
            stored += 1;
        }
        assert_eq!(stored, expected, "{key}");
        served = served.again(|_| {}).await;
    }
}
