//! What one tenant stores pushes out nothing of another's, and stays its own.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run, until};
use serde_json::{Value, json};
use testkit::http::Reply;

fn by(url: &str, token: &str, line: &str, body: &str) -> Reply {
    let separator = if line.contains('\n') { "\r\n" } else { "\n" };
    ask(url, &format!("{line}{separator}Authorization: Bearer {token}"), body)
}

/// Those of an admin, and of `a` and `b` as the tenant or the prefix.
fn tokens(url: &str, field: &str) -> [String; 3] {
    let text = |reply: Reply| reply.has(201).json()["token"].as_str().unwrap().to_owned();
    let admin = text(ask(url, "POST /tokens", r#"{"rights":["admin"]}"#));
    let [a, b] = ["a", "b"].map(|name| {
        let grant = json!({ "rights": ["declare", "publish", "consume"], field: name });
        text(by(url, &admin, "POST /tokens", &grant.to_string()))
    });
    [admin, a, b]
}

fn start(dir: &Dir, setting: &str) -> Running {
    Running::new(&format!("--listen 127.0.0.1:0 --set {setting}"), &dir.path(""), &[])
}

fn settle(url: &str, token: &str, (queue, verb): (&str, &str), mut body: Value) -> Value {
    let got =
        by(url, token, &format!("POST /queue/{queue}/receive"), r#"{"max":1,"wait_ms":9000}"#);
    let message = got.json()["messages"][0].take();
    body["receipt"] = message["receipt"].clone();
    by(url, token, &format!("POST /queue/{queue}/{verb}"), &body.to_string()).has(200);
    message
}

#[test]
fn results_outlast_a_start_and_a_restore_with_a_smaller_bound() {
    results_outlast(false);
}

#[test]
#[ignore = "second tier"]
fn results_outlast_a_restore_into_a_cluster() {
    results_outlast(true);
}

fn results_outlast(into_cluster: bool) {
    for field in ["prefix", "tenant"] {
        let (dir, other, small) = (Dir::new(), Dir::new(), "broker.results_max=1MiB");
        let broker = start(&dir, "broker.results_max=64MiB");
        let (url, [admin, a, b]) = (broker.url(), tokens(broker.url(), field));
        for nth in 0..40 {
            let token = if nth < 3 { &a } else { &b };
            let queue =
                if nth < 3 || field == "tenant" { "a".to_owned() } else { format!("b{}", nth % 8) };
            by(url, token, &format!("PUT /queue/{queue}"), r#"{"result_retention_ms":3600000}"#);
            by(url, token, &format!("POST /queue/{queue}/messages"), "x").has(201);
            settle(url, token, (&queue, "ack"), json!({ "result": "x".repeat(60_000) }));
        }
        run(&format!("backup save {{}} --url {url} --token {admin}"), &dir.path("file")).exits(0);
        broker.stop();
        let check = |url: &str| {
            let outcome = by(url, &admin, "GET /queue/a/messages/1/result", "").has(200);
            assert!(outcome.json()["result"].is_string(), "{field}");
        };
        for _ in 0..2 {
            let broker = start(&dir, small);
            check(broker.url());
            broker.stop();
        }
        let restore = |url: &str| {
            run(&format!("backup restore {{}} --url {url}"), &dir.path("file")).exits(0);
            check(url);
        };
        if into_cluster {
            let mut nodes = Nodes::none();
            (1..=3).for_each(|node| nodes.start_with(node, &format!("--set {small}")));
            restore(nodes.url(3));
        } else {
            restore(start(&other, small).url());
        }
    }
}

#[test]
fn the_queues_of_a_prefix_store_no_more_than_it_is_allowed() {
    let (dir, payload) = (Dir::new(), "x".repeat(6_000));
    let broker = start(&dir, "broker.prefix_bytes=a=10kB");
    let publish =
        |url: &str, queue: &str| ask(url, &format!("POST /queue/{queue}/messages"), &payload);
    let is_full = |url: &str| ask(url, "GET /queue/a1/explain", "").text().contains("prefix_bytes");
    for queue in ["a1", "a2", "b"] {
        ask(broker.url(), &format!("PUT /queue/{queue}"), "").has(201);
        publish(broker.url(), queue).has(201);
    }
    settle(broker.url(), "", ("a1", "reject"), json!({}));
    drop(broker);
    let broker = start(&dir, "broker.prefix_bytes=a=10kB");
    let url = broker.url();
    until("it is counted", || is_full(url));
    publish(url, "a1").is(429, "QUEUE_FULL");
    publish(url, "b").has(201);
    run(&format!("queue redrive a1 --all --to a2 --url {url}"), &dir.data()).exits(0);
    ask(url, "DELETE /queue/a2", "").has(200);
    until("there is room", || !is_full(url));
    publish(url, "a1").has(201);
}

#[test]
fn a_tenant_without_a_prefix_leaves_queues_to_others() {
    let dir = Dir::new();
    let broker = start(&dir, "broker.queues_max=8");
    let [admin, a, _] = tokens(broker.url(), "tenant");
    let declare = |token, nth| by(broker.url(), token, &format!("PUT /queue/{nth}"), "").status;
    assert_eq!((0..8).filter(|nth| declare(&a, *nth) == 201).count(), 6);
    assert_eq!(declare(&admin, 9), 201);
}

#[test]
fn a_redrive_keeps_the_tenant_where_tenants_take_no_turns() {
    let (dir, other) = (Dir::new(), Dir::new());
    let broker = Running::over(&dir.data());
    let (url, [admin, a, b]) = (broker.url(), tokens(broker.url(), "tenant"));
    let sources = [
        ("ordered", r#"{"ordering_key":["fairness_key"]}"#),
        ("unfair", r#"{"tenant_fairness":false}"#),
        (
            "failing",
            r#"{"ordering_key":["fairness_key"],"on_enqueue":"function on_enqueue() error() end"}"#,
        ),
    ];
    let line =
        |to: &str, key: &str| format!("POST /queue/{to}/messages\nPlimsoll-Fairness-Key: {key}");
    by(url, &admin, "PUT /queue/unique", r#"{"unique_key":["fairness_key"]}"#).has(201);
    for (queue, settings) in sources {
        by(url, &admin, &format!("PUT /queue/{queue}"), settings).has(201);
        for token in [&a, &b] {
            by(url, token, &line(queue, queue), "x").has(201);
            let got = settle(url, token, (queue, "reject"), json!({}));
            assert!(!got.to_string().contains("tenant") && got["attributes"].is_null(), "{got}");
            assert_eq!(got["unclassified"] == true, queue == "failing");
        }
    }
    run(&format!("backup save {{}} --url {url} --token {admin}"), &dir.path("file")).exits(0);
    let broker = Running::over(&other.data());
    let url = broker.url();
    run(&format!("backup restore {{}} --url {url}"), &dir.path("file")).exits(0);
    for (queue, _) in sources {
        run(
            &format!("queue redrive {queue} --all --to unique --url {url} --token {admin}"),
            &dir.data(),
        )
        .exits(0);
        for token in [&a, &b] {
            assert_eq!(by(url, token, &line("unique", queue), "x").json()["duplicate"], true);
        }
    }
}

/// Publishes thousands of messages with idempotency keys.
fn flood(url: &str, token: &str, thousands: std::ops::Range<u32>) {
    for batch in thousands {
        let lines =
            (0..1_000).map(|nth| format!(r#"{{"payload":"","idempotency_key":"{batch}-{nth}"}}"#));
        let head = "POST /queue/q/messages\nContent-Type: application/x-ndjson";
        let body = Vec::from_iter(lines).join("\n");
        // A busy machine may cause a failover.
        until("all are stored", || by(url, token, head, &body).status == 200);
    }
}

const KEYED: &str = "POST /queue/q/messages\nIdempotency-Key: quiet";

#[test]
#[ignore = "second tier"]
fn idempotency_keys_outlast_a_flood_and_a_crash() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let (url, [_, a, b]) = (broker.url(), tokens(broker.url(), "tenant"));
    by(url, &a, "PUT /queue/q", r#"{"max_queue_depth":0}"#).has(201);
    by(url, &a, KEYED, "x").has(201);
    flood(url, &b, 0..610);
    assert_eq!(by(url, &a, KEYED, "x").json()["duplicate"], true);
    drop(broker);
    assert_eq!(by(Running::over(&dir.data()).url(), &a, KEYED, "x").json()["duplicate"], true);
}

#[test]
#[ignore = "second tier"]
fn idempotency_keys_outlast_a_flood_and_a_failover() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/q", r#"{"max_queue_depth":0}"#).has(201);
    let (leader, other) = nodes.owner_and_other("q");
    let (url, [_, a, b]) = (nodes.url(leader), tokens(nodes.url(leader), "tenant"));
    by(url, &a, KEYED, "x").has(201);
    flood(url, &b, 0..900);
    nodes.stop(leader);
    assert_eq!(by(nodes.url(other), &a, KEYED, "x").json()["duplicate"], true);
}

#[test]
#[ignore = "second tier"]
fn the_key_of_a_purged_dead_message_stays_free_beside_many_others() {
    let dir = Dir::new();
    let broker = start(&dir, "broker.receive_max=125");
    let (url, [_, a, b]) = (broker.url(), tokens(broker.url(), "tenant"));
    by(url, &a, "PUT /queue/q", r#"{"max_dead":1,"max_queue_depth":0}"#).has(201);
    by(url, &a, KEYED, "x").has(201);
    settle(url, &a, ("q", "reject"), json!({}));
    flood(url, &b, 0..90);
    for _ in 0..720 {
        let got = by(url, &b, "POST /queue/q/receive", r#"{"max":125}"#).json();
        let receipts =
            Vec::from_iter(got["messages"].as_array().unwrap().iter().map(|of| &of["receipt"]));
        by(url, &b, "POST /queue/q/reject", &json!({ "receipts": receipts }).to_string()).has(200);
    }
    drop(broker);
    assert_ne!(by(Running::over(&dir.data()).url(), &a, KEYED, "x").json()["duplicate"], true);
}
