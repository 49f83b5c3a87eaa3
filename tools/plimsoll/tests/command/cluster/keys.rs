//! Unique keys and the limit for each key, through a takeover and a restore.

use super::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, feed, run};
use serde_json::json;
use testkit::until_long as until;

#[test]
fn keys_count_after_a_takeover_and_after_a_restore() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let settings = json!({ "unique_key": [{ "header": "order" }], "max_in_flight_per_key": 1, "lease_ms": 3_600_000 });
    nodes.ask(1, "PUT /queue/jobs", &settings.to_string()).has(201);
    let publish = |url: &str, order: u8| {
        let headers =
            format!("Plimsoll-Fairness-Key: acme\nPlimsoll-Headers: {{\"order\":\"{order}\"}}");
        let reply = ask(url, &format!("POST /queue/jobs/messages\n{headers}"), "x").json();
        json!([reply["id"], reply["duplicate"]])
    };
    let (owner, other) = nodes.owner_and_other("jobs");
    let ids = [1, 2].map(|order| publish(nodes.url(other), order)[0].clone());
    let receive = |url: &str| ask(url, "POST /queue/jobs/receive", r#"{"max":9}"#).has(200).json();
    assert_eq!(receive(nodes.url(other))["messages"].as_array().unwrap().len(), 1);
    let (file, save) = (dir.path("backup"), format!("backup save {{}} --url {}", nodes.url(other)));
    until("a backup", || run(&save, &file).code == 0);
    nodes.kill(owner);
    nodes.owner("jobs");
    assert_eq!(receive(nodes.url(other))["reason"], "key_in_flight_cap");

    let restored = Running::over(&dir.path("restored"));
    run(&format!("backup restore {{}} --resume --url {}", restored.url()), &file).exits(0);
    for url in [nodes.url(other), restored.url()] {
        assert_eq!(
            [1, 2].map(|order| publish(url, order)),
            ids.clone().map(|id| json!([id, true]))
        );
        assert_eq!(publish(url, 3)[1], false);
    }
}

#[test]
fn a_redrive_to_another_shard_keeps_repeats_and_a_debounce_holds_after_a_takeover() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    until("format 3", || (1..=3).all(|node| nodes.view(node)["format"].as_u64() >= Some(3)));
    let settings = json!({ "unique_key": ["fairness_key"], "lease_ms": 3_600_000 });
    nodes.ask(1, "PUT /queue/jobs", &settings.to_string()).has(201);
    nodes.ask(1, "PUT /queue/old", "{}").has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other).to_owned();
    let command =
        |words: &str| feed(&format!("queue {words} --url {url}"), &dir.data(), b"a\nb\nc");
    let receive = |queue| ask(&url, &format!("POST /queue/{queue}/receive"), "{}").has(200).json();
    let settle = |path, got: serde_json::Value| {
        let body = json!({ "receipt": got["messages"][0]["receipt"] });
        ask(&url, &format!("POST /queue/{path}"), &body.to_string()).has(200);
    };
    command("publish old --lines --fairness-key k").exits(0);
    (0..3).for_each(|_| settle("old/reject", receive("old")));
    let redriven =
        command("redrive old --all --to jobs").exits(3).says(&["2 messages", "unique key"]);
    assert_eq!(redriven.text(), "1 message moved to jobs; 2 are still dead\n");
    let repeats = command("publish jobs --lines --fairness-key k").exits(0);
    assert!(repeats.text().starts_with("0 messages are stored in jobs; 3 lines had the key"));

    let running = receive("jobs");
    command("declare jobs --change when_duplicate=debounce").exits(0);
    command("publish jobs --lines --fairness-key k").exits(0);
    nodes.kill(owner);
    nodes.owner("jobs");
    assert_eq!(receive("jobs")["reason"], "key_in_flight_cap");
    settle("jobs/nack", running);
    assert_eq!(nodes.drain(other, "jobs"), ["c"]);
}

#[test]
fn the_retention_frees_the_key_of_a_forgotten_message() {
    let mut nodes = Nodes::none();
    nodes.start_with(1, "--set broker.retention=1s");
    nodes.ask(1, "PUT /queue/jobs", r#"{"unique_key":["fairness_key"]}"#).has(201);
    let publish = || nodes.ask(1, "POST /queue/jobs/messages\nPlimsoll-Fairness-Key: k", "x");
    publish().has(201);
    let outcome = nodes.ask(1, "GET /queue/jobs/messages/1/result?wait_ms=20000", "").json();
    assert_eq!(outcome["error"], "unchanged for longer than broker.retention");
    publish().has(201);
}

#[test]
#[ignore = "second tier"]
fn a_replacement_in_a_full_queue_costs_no_other_message_before_or_after_a_takeover() {
    let mut nodes = Nodes::three();
    let queues =
        [("drops", "drop_oldest", 0), ("rejects", "reject", 0), ("late", "drop_oldest", 3_600_000)];
    let publish = |nodes: &Nodes, texts: &str| {
        let node = nodes.alive().next().unwrap();
        for (queue, _, delay_ms) in queues {
            nodes.owner(queue);
            for text in texts.split(' ') {
                let headers =
                    format!("Plimsoll-Fairness-Key: {}\nPlimsoll-Delay-Ms: {delay_ms}", &text[..1]);
                let line = format!("POST /queue/{queue}/messages\n{headers}");
                nodes.ask(node, &line, text).has(201);
            }
        }
    };
    for (queue, overflow, _) in queues {
        let settings = json!({ "unique_key": ["fairness_key"], "when_duplicate": "replace", "max_messages": 3, "overflow": overflow });
        nodes.ask(1, &format!("PUT /queue/{queue}"), &settings.to_string()).has(201);
    }
    publish(&nodes, "a1 b1 c1 c2");
    for (queue, ..) in queues {
        let owner = nodes.owner(queue);
        nodes.kill(owner);
        publish(&nodes, "b2");
        nodes.start(owner);
        nodes.whole();
    }
    for queue in ["drops", "rejects"] {
        let mut left = nodes.drain(1, queue);
        left.sort();
        assert_eq!(left, ["a1", "b2", "c2"], "{queue}");
    }
    assert_eq!(nodes.ask(1, "GET /queue/late/messages/1", "").json()["payload"], "a1");
    until("three wait", || nodes.ask(1, "GET /queue/late", "").json()["messages"]["delayed"] == 3);
}
