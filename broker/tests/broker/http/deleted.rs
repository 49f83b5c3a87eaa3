//! Nothing shows the data of a message that was cancelled, purged or deleted.

use broker_tests::served::Served;
use serde_json::{Value, json};
use std::io::BufReader;
use testkit::http::{Reply, send};

const KEEPS: u64 = 3_600_000;

/// Publishes a message, and fails it once. Each of its texts has `mark`. It has a worker of its own.
async fn fail(served: &Served, login: &str, admin: &str, verb: &str, mark: &str) {
    let headers = format!("{login}Plimsoll-Headers: {{\"job\":\"send\",\"to\":\"{mark}\"}}\r\n");
    served.ask_as(&headers, "POST /queue/jobs/messages", mark).await.is(201, "");
    let mut fields = json!({ "error": mark, "trace": mark });
    if verb == "nack" {
        fields["delay_ms"] = json!(KEEPS);
    }
    settle(served, admin, &mark.to_lowercase(), verb, fields).await;
}

async fn settle(served: &Served, admin: &str, worker: &str, verb: &str, mut fields: Value) {
    let ask = json!({ "consumer": worker, "wait_ms": 20_000 }).to_string();
    let got = served.ask_as(admin, "POST /queue/jobs/receive", &ask).await.json();
    fields["receipt"] = got["messages"][0]["receipt"].clone();
    served
        .ask_as(admin, &format!("POST /queue/jobs/{verb}"), &fields.to_string())
        .await
        .is(200, "");
}

/// The paths whose answers have `mark`.
async fn showing(served: &Served, admin: &str, mark: &str) -> Vec<String> {
    let mut paths =
        Vec::from(["/finished", "/jobs", "/attention", "/audit", "/backup"].map(String::from));
    paths.extend(
        ["search", "explain", "dead", "dead/groups"].map(|end| format!("/queue/jobs/{end}")),
    );
    for id in 1..=3 {
        paths.extend(["result", "trace"].map(|end| format!("/queue/jobs/messages/{id}/{end}")));
    }
    let mut found = Vec::new();
    for path in paths {
        let mut conn =
            BufReader::new(send(&served.url(), "GET", &format!("/api/v1{path}"), admin, &""));
        let reply = tokio::task::block_in_place(|| Reply::read(&mut conn)).unwrap();
        assert!(reply.status < 500, "{path}: {reply:?}");
        found.extend(String::from_utf8_lossy(&reply.body).contains(mark).then_some(path));
    }
    found
}

async fn assert_only_gone(mut served: Served, admin: &str) -> Served {
    for _ in 0..2 {
        assert_eq!(showing(&served, admin, "GONE").await, [""; 0]);
        let stays = showing(&served, admin, "STAYS").await;
        for path in ["/backup", "/queue/jobs/messages/2/trace", "/queue/jobs/search"] {
            assert!(stays.iter().any(|found| found == path), "{stays:?}");
        }
        served = served.again(|_| {}).await;
    }
    served
}

async fn with_queue() -> Served {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "result_retention_ms": KEEPS })).await;
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancel_or_a_purge_leaves_nothing_also_after_a_restart() {
    const PURGE: &str = "POST /queue/jobs/purge";
    for (verb, other, line, body) in [
        ("nack", "nack", "DELETE /queue/jobs/messages/1", ""),
        ("reject", "reject", "DELETE /queue/jobs/messages/1", ""),
        ("nack", "reject", PURGE, "{}"),
        ("reject", "nack", PURGE, r#"{"only":"dead"}"#),
        ("reject", "reject", PURGE, r#"{"only":"dead","filter":{"error":"GONE"}}"#),
    ] {
        let served = with_queue().await;
        fail(&served, "", "", verb, "GONE").await;
        fail(&served, "", "", other, "STAYS").await;
        assert!(showing(&served, "", "GONE").await.contains(&"/jobs".to_owned()));
        served.ask_as("", line, body).await.is(200, "");
        assert_only_gone(served, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_that_then_fails_leaves_nothing() {
    let served = with_queue().await;
    fail(&served, "", "", "nack", "GONE").await;
    fail(&served, "", "", "nack", "STAYS").await;
    served.ask_as("", "POST /queue/jobs/messages/1/run", "").await.is(200, "");
    let held = served.receive("jobs", json!({ "wait_ms": 20_000 })).await;
    served.ask_as("", "DELETE /queue/jobs/messages/1?running=true", "").await.is(202, "");
    let nack =
        json!({ "receipt": held["messages"][0]["receipt"], "error": "GONE", "trace": "GONE" });
    served.ask_as("", "POST /queue/jobs/nack", &nack.to_string()).await;
    let served = assert_only_gone(served, "").await;
    assert_eq!(served.get("/queue/jobs/messages/1/result").await["how"], "cancelled");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_leaves_no_error_and_a_cancel_none_of_a_hold() {
    let served = with_queue().await;
    fail(&served, "", "", "reject", "GONE").await;
    served.ask_as("", "DELETE /queue/jobs", "").await.is(200, "");
    served.declare("jobs").await;
    assert_eq!(showing(&served, "", "GONE").await, [""; 0]);

    let first = served.publish("jobs", "x").await.json();
    served.publish("jobs", "y").await.is(201, "");
    settle(&served, "", "w", "nack", json!({ "error": "GONE", "hold_ms": KEEPS })).await;
    let explained = async || served.get("/queue/jobs/explain").await.to_string();
    assert!(explained().await.contains("GONE"));
    let cancel = format!("DELETE /queue/jobs/messages/{}", first["id"].as_str().unwrap());
    served.ask_as("", &cancel, "").await.is(200, "");
    assert_eq!(showing(&served, "", "GONE").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_message_is_deleted_only_on_request_and_only_by_its_own_tenant() {
    const DELETE: &str = "DELETE /queue/jobs/messages/1?finished=true";
    let served = with_queue().await;
    let admin = served.admin().await;
    let token = async |tenant: &str, rights: &[&str]| {
        served.token(&admin, json!({ "rights": rights, "tenant": tenant })).await.0
    };
    let (acme, globex) = (
        token("acme", &["publish", "declare"]).await,
        token("globex", &["publish", "declare"]).await,
    );
    for (id, mark) in [(1, "GONE"), (2, "STAYS")] {
        fail(&served, &acme, &admin, "nack", mark).await;
        served
            .ask_as(&globex, &DELETE.replace('1', &id.to_string()), "")
            .await
            .is(404, "MESSAGE_NOT_FOUND");
        served.ask_as(&admin, &format!("POST /queue/jobs/messages/{id}/run"), "").await.is(200, "");
        settle(&served, &admin, "w", "ack", json!({ "result": mark })).await;
    }
    let before = showing(&served, &admin, "GONE").await;
    served.ask_as(&acme, "DELETE /queue/jobs/messages/1", "").await.is(404, "MESSAGE_NOT_FOUND");
    served.ask_as(&globex, DELETE, "").await.is(404, "MESSAGE_NOT_FOUND");
    served.ask_as(&token("acme", &["publish"]).await, DELETE, "").await.is(403, "FORBIDDEN");
    assert_eq!(showing(&served, &admin, "GONE").await, before);

    assert_eq!(served.ask_as(&acme, DELETE, "").await.is(200, "").json()["was"], "finished");
    served.ask_as(&acme, DELETE, "").await.is(404, "MESSAGE_NOT_FOUND");
    served
        .ask_as(&acme, "GET /queue/jobs/messages/1/result", "")
        .await
        .is(404, "MESSAGE_NOT_FOUND");
    assert_only_gone(served, &admin).await;
}
