//! Every route as it is documented, and no other.

use broker_tests::served::Served;
use serde_json::{Value, json};

/// A body with which a route succeeds, or is refused for what it names.
pub(crate) fn body(method: &str, path: &str) -> &'static str {
    match path.rsplit('/').next().unwrap() {
        _ if path == "/api/v1/ack" => r#"{"queues":[{"queue":"x","receipts":["x"]}]}"#,
        _ if path == "/api/v1/messages" => r#"{"queue":"x","payload":"x"}"#,
        "end" => r#"{"stream":"x"}"#,
        "ack" | "nack" | "reject" => r#"{"receipts":["x"]}"#,
        "extend" => r#"{"receipts":["x"],"lease_ms":1000}"#,
        "throttles" => r#"{"throttles":[{"name":"a.t","limits":[{"count":99,"per_ms":1}]}]}"#,
        "yearly" if method == "PUT" => r#"{"cron":"@yearly"}"#,
        "add" | "remove" => r#"{"exchanges":{"a.x":{}}}"#,
        "hold" => r#"{"for_ms":0}"#,
        "held-keys" => r#"{"holder":"x"}"#,
        "reconcile" => r#"{"action":"release"}"#,
        "redrive" => r#"{"all":true}"#,
        "replay" => r#"{"from":"earliest"}"#,
        _ if method == "PATCH" && path.contains("/queue/") => r#"{"max_attempts":5}"#,
        "limits" if method == "PATCH" => r#"{"slow":{"max_delay":"40ms"}}"#,
        "rates" if method == "PATCH" => r#"{"demote_for":"1m"}"#,
        _ => "",
    }
}

pub(crate) async fn operations(served: &Served) -> Vec<(String, String, Value)> {
    let document = served.ask("GET", "/openapi.json", "").await.json();
    let paths = document["paths"].as_object().unwrap().clone();
    let mut all = Vec::new();
    for (path, methods) in paths {
        for (method, operation) in methods.as_object().unwrap() {
            all.push((method.to_uppercase(), path.clone(), operation.clone()));
        }
    }
    // What deletes comes last, so that all others find their queue; the queue itself at the very end.
    all.sort_by_key(|(method, path, _)| {
        let deletes = method == "DELETE";
        (deletes, deletes && path.ends_with("{queue}"))
    });
    assert!(all.len() >= 25, "{}", all.len());
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_answers_as_it_is_documented() {
    let served = Served::new().await;
    // So that the headers of a budget are there.
    let rates = r#"{"default_tier":"t","tiers":{"t":{"per_second":100000}}}"#;
    served.ask_as("", "PATCH /rates", rates).await.is(200, "");
    served.ask_as("", "PUT /queue/orders", r#"{"topic":{}}"#).await.is(201, "");
    served
        .ask_as("", "PUT /queue/billing", r#"{"subscription":{"topic":"orders"}}"#)
        .await
        .is(201, "");
    served.ask_as("", "POST /queue/billing/pause", "").await.is(200, "");
    for queue in ["a%2Fb", "jobs"] {
        for (method, path, operation) in operations(&served).await {
            // Tokens would lock this test out, and events never end. `access`, `events` and `binary` have them, and the command's tests a cluster
            // and backups and webhooks.
            let is_elsewhere =
                path.contains("/tokens") || path.contains("/cluster") || path.contains("/restore");
            if is_elsewhere && method != "GET"
                || path.ends_with("/events")
                || path.ends_with("/connection")
                || path.ends_with("/backup")
                || path.contains("/webhook/")
            {
                continue;
            }
            let queue = match path.rsplit('/').next() {
                Some("log") => "orders",
                Some("replay") => "billing",
                _ => queue,
            };
            let mut path = path.replace("{queue}", queue).replace("{throttle}", "a.t");
            if path.contains("{id}") {
                let id = served.publish(queue, "one").await.json()["id"].clone();
                path = path.replace("{id}", id.as_str().unwrap());
            }
            if path.contains("{name}") {
                served.ask("PUT", &format!("/api/v1/queue/{queue}"), "").await;
                let schedule = format!("/api/v1/queue/{queue}/schedules/yearly");
                served.ask("PUT", &schedule, body("PUT", &schedule)).await;
                path = path.replace("{name}", "yearly");
            }
            if method != "PUT" && path.ends_with(queue) && method == "GET" {
                served.ask("PUT", &path, "").await;
            }
            let mut conn = served.connect().await;
            let reply = conn.ask(&method, &path, body(&method, &path)).await;
            let answers = &operation["responses"];
            let documented = &answers[reply.status.to_string()];
            assert!(documented.is_object(), "{method} {path}: {reply:?}");
            assert!(reply.status < 300, "{method} {path}: {reply:?}");
            assert!(reply.header("x-request-id").is_some_and(|id| !id.is_empty()));
            for header in documented["headers"].as_object().unwrap().keys() {
                let optional = header == "Retry-After";
                let there = reply.header(&header.to_ascii_lowercase()).is_some();
                assert!(there || optional, "{path}: {header}");
            }
            if method == "GET" {
                let head = conn.ask("HEAD", &path, "").await;
                assert_eq!((head.status, head.body.len()), (reply.status, 0), "{path}");
                assert!(head.header("content-length").is_some());
                let next = conn.ask("GET", "/healthz", "").await;
                assert_eq!(&next.body[..], b"ok\n", "HEAD has no body");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn case_j4_no_other_spelling_and_no_other_method_reaches_a_route() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let operations = operations(&served).await;
    let mut conn = served.connect().await;
    for (method, path, _) in &operations {
        let path = path
            .replace("{queue}", "jobs")
            .replace("{id}", "1")
            .replace("{token_id}", "1")
            .replace("{throttle}", "a.t");
        let variants = [
            format!("{path}/"),
            format!("{path}//"),
            format!("{path}/."),
            format!("{path}/x/.."),
            format!("/{path}"),
            format!("/.{path}"),
            format!("/x/..{path}"),
            format!("{path};a=b"),
            path.to_uppercase(),
            path.replace("/api", "/%61pi"),
            path.replace("/v1/", "/v1%2f"),
            path.replace("/v1/", "/v1//"),
            path.replace("/v1/", "/v1/./"),
        ];
        // `//` is `/` with a slash too many, and `/` has no variant in capitals.
        for variant in variants.iter().filter(|variant| **variant != path) {
            let reply = conn.ask(method, variant, body(method, &path)).await;
            assert_eq!(reply.status, 404, "{method} {variant}: {reply:?}");
            assert_eq!(reply.code(), "NOT_FOUND");
        }
    }
    for path in operations.iter().map(|(_, path, _)| path) {
        let has = |wanted: &str| {
            operations.iter().any(|(method, other, _)| (method.as_str(), other) == (wanted, path))
        };
        let at = path
            .replace("{queue}", "jobs")
            .replace("{id}", "1")
            .replace("{token_id}", "1")
            .replace("{throttle}", "a.t");
        for method in ["GET", "PUT", "POST", "PATCH", "DELETE", "OPTIONS", "TRACE", "X-NEW"] {
            let probed = method == "OPTIONS" && matches!(at.as_str(), "/" | "/healthz" | "/readyz");
            if has(method) || probed {
                continue;
            }
            let override_header = "X-HTTP-Method-Override: GET\r\nX-Method-Override: DELETE\r\n";
            let reply = conn.ask_with(method, &at, override_header, "").await;
            let reply = reply.is(405, "METHOD_NOT_ALLOWED");
            let allow: Vec<&str> = reply.header("allow").unwrap().split(", ").collect();
            assert!(
                allow.iter().all(|method| matches!(*method, "HEAD" | "OPTIONS") || has(method))
            );
            assert_eq!(allow.contains(&"HEAD"), has("GET"));
        }
    }
    assert_eq!(served.show("jobs").await["revision"], 1, "nothing has touched it");
}

#[tokio::test(flavor = "multi_thread")]
async fn case_j4_a_request_is_for_this_server_or_for_none() {
    let hosts = ["queue.example:8080", "192.0.2.7"].map(str::to_owned);
    let served = Served::with(|http| http.hosts = hosts.to_vec()).await;
    let admin = served.admin().await;
    let ask = async |bytes: &str| {
        let mut conn = served.connect().await;
        conn.send(bytes).await;
        let reply = conn.reply().await;
        (reply.status, reply.code())
    };
    let get = async |host: &str| {
        ask(&format!("GET /api/v1/queue HTTP/1.1\r\nHost: {host}\r\n{admin}\r\n")).await.0
    };
    for host in ["localhost:1", "127.0.0.1", "[::1]:7272", "QUEUE.example", "192.0.2.7:80"] {
        assert_eq!(get(host).await, 200, "{host}");
    }
    for host in ["evil.example", "192.0.2.1", "localhost.evil.example:7272"] {
        assert_eq!(get(host).await, 421, "{host}");
    }
    let misdirected = (421, "MISDIRECTED".to_owned());
    let bad = (400, "BAD_HOST".to_owned());
    assert_eq!(ask("GET /openapi.json HTTP/1.0\r\n\r\n").await, misdirected);
    assert_eq!(ask("GET / HTTP/1.1\r\n\r\n").await, bad);
    assert_eq!(ask("GET / HTTP/1.1\r\nHost: localhost\r\nHost: localhost\r\n\r\n").await, bad);
    // The whole address as the target, as clients of a proxy send it: that counts, not `Host` (RFC 9112, 3.2.2).
    let whole = async |target: &str, host: &str| {
        ask(&format!("GET {target} HTTP/1.1\r\nHost: {host}\r\n{admin}\r\n")).await.0
    };
    assert_eq!(whole("http://localhost/api/v1/queue?limit=1", "proxy.example").await, 200);
    assert_eq!(whole("http://evil.example/api/v1/queue", "localhost").await, 421);
    let mut other = served.http2().await;
    assert_eq!(other.ask("GET", "/healthz", "").await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_page_changes_nothing() {
    let served = Served::new().await;
    let mut conn = served.connect().await;
    for headers in [
        "Origin: http://evil.example\r\n",
        "Origin: null\r\n",
        "Origin: http://localhost:3000\r\n",
        "Sec-Fetch-Site: cross-site\r\n",
    ] {
        let reply = conn.ask_with("PUT", "/api/v1/queue/jobs", headers, "").await;
        reply.is(403, "FOREIGN_ORIGIN");
        let reply = conn.ask_with("GET", "/api/v1/queue/jobs", headers, "").await;
        let reply = reply.is(404, "QUEUE_NOT_FOUND");
        assert!(reply.headers.iter().all(|(name, _)| !name.starts_with("access-control")));
    }
    let own = "Origin: http://localhost\r\nSec-Fetch-Site: same-origin\r\n";
    assert_eq!(conn.ask_with("PUT", "/api/v1/queue/jobs", own, "").await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_declared_changed_listed_and_deleted() {
    let served = Served::new().await;
    let mut conn = served.connect().await;
    let path = "/api/v1/queue/jobs";
    let reply = conn.ask("PUT", path, r#"{"max_attempts":3}"#).await;
    assert_eq!((reply.status, reply.header("etag")), (201, Some("\"1\"")));
    let reply = conn.ask("PUT", path, r#"{"max_attempts":3}"#).await;
    assert_eq!((reply.status, reply.json()["result"].clone()), (200, json!("same")));
    let reply = conn.ask("PUT", path, r#"{"max_attempts":4}"#).await.is(409, "QUEUE_EXISTS");
    let differs = json!({ "max_attempts": { "is": 3, "asked": 4 } });
    let details = json!({ "queue": "jobs", "revision": 1, "differs": differs });
    assert_eq!(reply.json()["details"], details);
    let message = reply.json()["message"].as_str().unwrap().to_owned();
    assert!(message.ends_with("at revision 1: max_attempts is 3, not 4"), "{message}");
    let other = "If-Match: \"7\"\r\n";
    conn.ask_with("PUT", path, other, r#"{"max_attempts":4}"#).await.is(412, "REVISION_MISMATCH");
    conn.ask_with("PUT", "/api/v1/queue/x", other, "").await.is(412, "REVISION_MISMATCH");
    let reply = conn.ask_with("PUT", path, "If-Match: \"1\"\r\n", r#"{"max_attempts":4}"#).await;
    assert_eq!((reply.status, reply.header("etag")), (200, Some("\"2\"")));
    assert_eq!(served.show("jobs").await["settings"]["max_attempts"], 4);
    for wrong in [r#"{"max_attempts":1001}"#, r#"{"attempts":1}"#, "[]", "{", r#"{"lease_ms":-1}"#]
    {
        conn.ask("PUT", "/api/v1/queue/y", wrong).await.is(400, "INVALID_REQUEST");
    }
    for queue in ["a", "b", "c"] {
        served.declare(queue).await;
    }
    let page = conn.ask("GET", "/api/v1/queue?limit=2&after=a", "").await.json();
    let names: Vec<&Value> =
        page["queues"].as_array().unwrap().iter().map(|q| &q["name"]).collect();
    assert_eq!((names, &page["next"]), (vec![&json!("b"), &json!("c")], &json!("c")));
    let page = conn.ask("GET", "/api/v1/queue?after=c", "").await.json();
    assert_eq!((page["queues"].as_array().unwrap().len(), &page["next"]), (1, &Value::Null));
    conn.ask("GET", "/api/v1/queue?limit=0", "").await.is(400, "INVALID_REQUEST");
    conn.ask_with("DELETE", path, "If-Match: 1\r\n", "").await.is(412, "REVISION_MISMATCH");
    let reply = conn.ask("DELETE", path, "").await;
    assert_eq!((reply.status, &reply.json()["messages"]["ready"]), (200, &json!(0)));
    conn.ask("DELETE", path, "").await.is(404, "QUEUE_NOT_FOUND");
    served.declare("invoices").await;
    let reply = conn.ask("GET", "/api/v1/queue/Invoice", "").await.is(404, "QUEUE_NOT_FOUND");
    assert_eq!(reply.json()["details"], json!({ "queue": "Invoice", "near": "invoices" }));
    assert_eq!(
        reply.json()["message"],
        "there is no queue \"Invoice\"; did you mean \"invoices\"?"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_read_and_changed_live() {
    let served = Served::new().await;
    let mut conn = served.connect().await;
    let patch = r#"{"slow":{"max_delay":"7ms"}}"#;
    let reply = conn.ask("PATCH", "/api/v1/limits", patch).await;
    assert_eq!((reply.status, &reply.json()["slow"]["max_delay"]), (200, &json!("7ms")));
    assert_eq!(served.broker.nodes()[0].limits().slow.max_delay.as_millis(), 7);
    let wrong = r#"{"slow":{"max_delay":"7h"},"disk":{"soft":{"share":"50%"}}}"#;
    conn.ask("PATCH", "/api/v1/limits", wrong).await.is(400, "INVALID_REQUEST");
    let now = conn.ask("GET", "/api/v1/limits", "").await.json();
    assert_eq!(
        (&now["slow"]["max_delay"], &now["disk"]["soft"]["share"]),
        (&json!("7ms"), &json!("10%"))
    );
}

/// Routes without a body passed over what was in it, and did what nobody had asked for.
#[tokio::test(flavor = "multi_thread")]
async fn no_route_passes_over_a_field_that_it_does_not_know() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.publish("jobs", "one").await;
    for (method, path, _) in operations(&served).await {
        let path = path
            .replace("{queue}", "jobs")
            .replace("{id}", "1")
            .replace("{token_id}", "1")
            .replace("{throttle}", "a.t");
        // A publish and a webhook take any bytes, a restore takes records, and health checks look at nothing.
        if path.ends_with("/messages") && method == "POST"
            || path.contains("/restore")
            || path.contains("/webhook/")
            || matches!(path.as_str(), "/" | "/healthz" | "/readyz")
        {
            continue;
        }
        let reply = served.ask(&method, &path, r#"{"no_such_field":1}"#).await;
        let reply = reply.is(400, "INVALID_REQUEST");
        let message = reply.json()["message"].to_string();
        assert!(message.contains("no_such_field"), "{method} {path}: {message}");
    }
    let now = served.show("jobs").await;
    assert_eq!(
        (&now["revision"], &now["paused"], &now["messages"]["ready"]),
        (&json!(1), &json!(false), &json!(1))
    );
    for (path, body) in [("pause", "{}"), ("resume", ""), ("pause", "null"), ("resume", " ")] {
        let path = format!("/api/v1/queue/jobs/{path}");
        assert_eq!(served.ask("POST", &path, body).await.status, 200, "{path} {body}");
    }
}
