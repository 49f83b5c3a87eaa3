//! A delivery that stays in the cluster uses neither an attempt nor a token. The simulator has more cases.

use super::nodes::{Nodes, send};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::until_long as until;

/// The attempts of a job that was first offered to a paused node. None after an election, which may waste a token.
fn attempts(nodes: &Nodes, queue: &str, settings: &Value) -> Option<u64> {
    nodes.whole();
    nodes.ask(1, &format!("PUT /queue/{queue}"), &settings.to_string()).has(201);
    let (owner, other) = nodes.owner_and_other(queue);
    let shown = nodes.ask(owner, &format!("GET /queue/{queue}"), "");
    let shard: usize = shown.header("plimsoll-shard").unwrap().parse().unwrap();
    let term = || nodes.view(owner)["shards"][shard]["term"].as_u64();
    let (before, receive) = (term()?, format!("POST /queue/{queue}/receive"));
    let _waiting = send(nodes.url(other), &receive, r#"{"wait_ms":30000,"consumer":"far"}"#);
    until("it waits", || {
        nodes.ask(owner, &format!("GET /queue/{queue}/consumers"), "").text().contains("far")
    });
    nodes.signal(other, Signal::SIGSTOP);
    nodes.ask(owner, &format!("POST /queue/{queue}/messages"), "job").has(201);
    let mut attempts = None;
    until(&format!("another worker gets the job of {queue}"), || {
        let got = nodes.ask(owner, &receive, r#"{"wait_ms":500}"#).json();
        attempts = got["messages"][0]["attempts"].as_u64();
        attempts.is_some() || term() > Some(before)
    });
    nodes.signal(other, Signal::SIGCONT);
    attempts
}

#[test]
fn a_paused_node_takes_no_last_attempt_and_no_token() {
    let nodes = Nodes::three();
    let once = |round| attempts(&nodes, &format!("once{round}"), &json!({ "max_attempts": 1 }));
    assert_eq!((0..5).find_map(once), Some(1));
    let throttled = |round| {
        let name = format!("hourly{round}");
        let hourly = json!({ "name": name, "limits": [{ "count": 1, "per_ms": 3_600_000 }] });
        attempts(&nodes, &name, &json!({ "throttles": [hourly] }))
    };
    assert_eq!((0..5).find_map(throttled), Some(1));
}
