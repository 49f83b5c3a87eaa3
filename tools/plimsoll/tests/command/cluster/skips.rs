//! Messages that are acknowledged soon are written to the Raft log only.

use super::nodes::Nodes;
use serde_json::{Value, json};
use std::path::Path;
use testkit::until_long as until;

/// Whether a log below `dir` begins behind offset 0, as its name says.
fn has_skipped(dir: &Path) -> bool {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut dirs = entries.filter(|of| of.path().is_dir());
    dirs.any(|of| of.file_name().to_string_lossy().contains('_') || has_skipped(&of.path()))
}

#[test]
#[ignore = "second tier"]
fn finished_messages_reach_no_queue_log_and_their_keys_outlast_a_takeover() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let publish = |nodes: &Nodes, key: usize| {
        let request = format!("POST /queue/jobs/messages\nIdempotency-Key: {key}");
        nodes.ask(other, &request, &"x".repeat(100_000)).json()
    };
    let mut count = 0;
    until("all copies have passed over messages", || {
        for _ in 0..4 {
            count += 1;
            assert_eq!(publish(&nodes, count)["id"], count.to_string());
        }
        let got = nodes.ask(owner, "POST /queue/jobs/receive", r#"{"max":4}"#).json();
        let receipts: Vec<&Value> =
            got["messages"].as_array().unwrap().iter().map(|of| &of["receipt"]).collect();
        nodes.ask(owner, "POST /queue/jobs/ack", &json!({ "receipts": receipts }).to_string());
        (1..=3).all(|node| has_skipped(&nodes.home(node).join("data/logs/broker/queue")))
    });
    nodes.ask(other, "POST /queue/jobs/messages", "kept").has(201);
    nodes.kill(owner);
    nodes.owner("jobs");
    for key in [1, count] {
        let again = publish(&nodes, key);
        assert_eq!((&again["id"], &again["duplicate"]), (&json!(key.to_string()), &json!(true)));
    }
    let new = nodes.ask(other, "POST /queue/jobs/messages", "new").json();
    assert_eq!(new["id"], (count + 2).to_string());
    assert_eq!(nodes.drain(other, "jobs"), ["kept", "new"]);
}
