//! What a token does not allow: each route with each right and prefix, and each place where a name could show.

use crate::http::routes::{body, operations};
use broker_tests::served::Served;
use serde_json::json;
use testkit::asynchronous::until;

/// Who may use each route beside `admin`, by the first letters of the rights. `!` needs a token without a prefix.
pub(crate) const ALLOWED: [(&str, &str); 19] = [
    ("anybody", "Index Health Ready Webhook"),
    ("wpcd", "OpenApi Queues Show Explain QueueHistory Budget Session LogIn LogOut Connection"),
    ("w", "Metrics Consumers Attention Audit Finished Jobs JobHistory Workers Events EventSocket"),
    ("pc", "Outcome"),
    ("w!", "Node Limits History Rates Tenants Cluster"),
    ("wcd", "Dead DeadGroups Search Throttles Throttle Bucket"),
    ("c", "DeclareThrottles Trace ReadLog"),
    ("wpcd", "Schedules QueueSchedules Schedule"),
    // To set one, `publish` is needed too. Without a body it is refused before that.
    ("d", "SetSchedule DeleteSchedule PauseSchedule"),
    // No right is enough alone: see `charges`.
    ("", "ResumeSchedule RunSchedule"),
    // It needs `declare` and `consume`: see `topics`.
    ("", "Replay"),
    ("w", "AmqpConnections"),
    ("wcd", "Routing"),
    ("cd", "Hold"),
    ("p", "Publish PublishToQueues HoldKeys"),
    ("c", "Peek PeekDead Message Receive Stream EndStream Ack AckInQueues Nack Reject Extend"),
    ("pcd", "Declare"),
    ("d", "Change Delete Purge Reconcile Pause Resume Cancel Redrive RunNow"),
    (
        "",
        "SetLimits SetRates Settings Tokens CreateToken RevokeToken Drain Activate Leave MoveCopy \
         Backup CheckRestore Restore FinishRestore AbortRestore AddRouting RemoveRouting",
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_route_with_every_right_and_prefix() {
    let served = Served::new().await;
    let operations = operations(&served).await;
    served.declare("a.jobs").await;
    let admin = served.admin().await;
    let mut holders = vec![("nobody", "", String::new()), ("admin", "", admin.clone())];
    for right in ["watch", "publish", "consume", "declare"] {
        for prefix in ["", "a.", "b."] {
            let grant = json!({ "rights": [right], "prefix": prefix });
            holders.push((right, prefix, served.token(&admin, grant).await.0));
        }
    }
    for (method, pattern, operation) in operations {
        let row =
            ALLOWED.iter().find(|(_, ids)| ids.split(' ').any(|id| operation["operationId"] == id));
        let (who, _) = *row.unwrap_or_else(|| panic!("{method} {pattern} has no row"));
        let path = pattern
            .replace("{queue}", "a.jobs")
            .replace("{id}", "1")
            .replace("{name}", "s")
            .replace("{token_id}", "1")
            .replace("{throttle}", "a.t");
        for (right, prefix, token) in &holders {
            let expected = match (*right, *prefix) {
                _ if who == "anybody" => None,
                ("admin", _) => None,
                ("nobody", _) => Some(401),
                (_, "b.") if path.contains("/a.") => Some(403),
                (_, "a." | "b.") if who.contains('!') => Some(403),
                _ => (!who.contains(&right[..1])).then_some(403),
            };
            let reply =
                served.connect().await.ask_with(&method, &path, token, body(&method, &path)).await;
            let refused = Some(reply.status).filter(|status| matches!(status, 401 | 403 | 429..));
            assert_eq!(refused, expected, "{method} {path} as {right} of {prefix:?}: {reply:?}");
            assert!(operation["responses"][reply.status.to_string()].is_object(), "{reply:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_is_bytes_in_paths_and_in_lines() {
    let served = Served::new().await;
    for queue in ["%C3%A4.", "%C3%A4.x", "%C3%A4-", "%C3%A4%2F", "b"] {
        served.declare(queue).await;
    }
    let admin = served.admin().await;
    let (own, _) =
        served.token(&admin, json!({ "rights": ["publish", "consume"], "prefix": "ä." })).await;
    for (name, status) in [
        ("%c3%a4%2Ex", 201),
        ("%C3%A4.%2F..%2Fb", 404),
        ("%C3%84.x", 403),
        ("a%CC%88.x", 403),
        ("%C3%A4%252Ex", 403),
        ("%20%C3%A4.x", 403),
        ("%C3%A4", 403),
        ("b", 403),
    ] {
        let reply = served.ask_as(&own, &format!("POST /queue/{name}/messages"), "x").await;
        assert_eq!(reply.status, status, "{name}");
    }
    let names = ["ä.x", "b", "missing"];
    let lines = names.map(|queue| json!({ "queue": queue, "payload": "x" }).to_string()).join("\n");
    let acks = json!({ "queues": names.map(|queue| json!({ "queue": queue, "receipts": ["x"] })) });
    for (line, body) in [("POST /messages", lines), ("POST /ack", acks.to_string())] {
        // HTTP/1.0, so that a slow line does not make the response chunked.
        let mut conn = served.connect().await;
        let (line, len) = (line.replace(' ', " /api/v1"), body.len());
        conn.send(format!(
            "{line} HTTP/1.0\r\nHost: localhost\r\n{own}Content-Length: {len}\r\n\r\n{body}"
        ))
        .await;
        let lines = conn.reply_to_end().await.by_queue();
        assert_eq!(names.map(|name| lines[name]["status"].clone()), [200, 403, 403], "{line}");
    }
    assert_eq!(served.ask_as(&admin, "GET /queue/b", "").await.json()["messages"]["ready"], 0);
    for (after, name, next) in [("a", "ä.", json!("ä.")), ("%C3%A4.", "ä.x", json!(null))] {
        let page =
            served.ask_as(&own, &format!("GET /queue?limit=1&after={after}"), "").await.json();
        assert_eq!((&page["queues"][0]["name"], &page["next"]), (&json!(name), &next));
    }
    served.ask_as(&own, "PUT /queue/%C3%A4.new", "").await.is(403, "FORBIDDEN");
    let changing = format!("{own}If-Match: *\r\n");
    served
        .ask_as(&changing, "PUT /queue/%C3%A4.x", r#"{"max_attempts":9}"#)
        .await
        .is(403, "FORBIDDEN");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_queues_are_neither_shown_nor_reached_through_dead_letters() {
    let served = Served::new().await;
    let admin = served.admin().await;
    let all = async |line: &str, body: &str| served.ask_as(&admin, line, body).await.json();
    all("PUT /queue/a.letters", "").await;
    all("PUT /queue/b.secret", r#"{"dead_letter_queue":"a.letters"}"#).await;
    all("PUT /queue/b.secret2", "").await;
    all("PUT /queue/a.jobs", r#"{"dead_letter_queue":"b.secret2"}"#).await;
    all("PUT /queue/b.secret3", r#"{"dead_letter_queue":"b.secret2"}"#).await;
    all("DELETE /queue/b.secret2", "").await;
    for queue in ["b.secret", "b.secret3", "a.jobs"] {
        all(&format!("POST /queue/{queue}/messages"), "x").await;
        let got = all(&format!("POST /queue/{queue}/receive"), "").await;
        let reject = json!({ "receipt": got["messages"][0]["receipt"] });
        all(&format!("POST /queue/{queue}/reject"), &reject.to_string()).await;
    }
    until("one dead letter has moved, and two wait", || async {
        all("GET /queue/a.letters", "").await["messages"]["ready"] == 1
            && served.broker.waiting_letters().len() == 2
    })
    .await;
    let (own, _) =
        served.token(&admin, json!({ "rights": ["watch", "declare"], "prefix": "a." })).await;
    let changed =
        served.ask_as(&own, "PATCH /queue/a.jobs", r#"{"max_attempts":9}"#).await.is(200, "");
    assert!(!changed.json().to_string().contains("b.secret"));
    for (path, shown) in [
        ("/api/v1/queue", "a.jobs"),
        ("/api/v1/queue/a.jobs", "max_attempts"),
        ("/api/v1/queue/a.jobs/explain", "dead-letter queue"),
        ("/api/v1/queue/a.secret", "QUEUE_NOT_FOUND"),
        ("/api/v1/attention", "a.jobs"),
        ("/api/v1/audit", "a.jobs"),
        ("/metrics", "a.jobs"),
        ("/metrics?queue=b", "build_info"),
    ] {
        for (token, sees_all) in [(&admin, true), (&own, false)] {
            let reply = served.connect().await.ask_with("GET", path, token, "").await;
            let text = String::from_utf8_lossy(&reply.body);
            assert_eq!(text.contains("b.secret"), sees_all, "{path}: {text}");
            assert!(sees_all || text.contains(shown), "{path}: {text}");
        }
    }
    for (line, body) in [
        ("PUT /queue/a.new", r#"{"dead_letter_queue":"b.secret"}"#),
        ("PATCH /queue/a.jobs", r#"{"dead_letter_queue":"b.missing"}"#),
        ("POST /queue/a.jobs/redrive", r#"{"all":true,"to":"b.secret"}"#),
    ] {
        served.ask_as(&own, line, body).await.is(403, "FORBIDDEN");
    }
    let back = served.ask_as(&own, "POST /queue/a.letters/redrive", r#"{"all":true}"#).await.json();
    assert_eq!((&back["redriven"], &back["stay"][0]["messages"]), (&json!(0), &json!(1)));
}
