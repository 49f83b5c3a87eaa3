//! No node shows what a deleted message has left, whichever leads its queue.

use super::nodes::{Nodes, ask};
use crate::support::run;
use serde_json::{Value, json};
use testkit::until_long as until;

fn work(url: &str, verb: &str, mut fields: Value) {
    let got = ask(url, "POST /queue/jobs/receive", r#"{"wait_ms":20000}"#).has(200).json();
    fields["receipt"] = got["messages"][0]["receipt"].clone();
    ask(url, &format!("POST /queue/jobs/{verb}"), &fields.to_string()).has(200);
}

#[test]
fn what_is_deleted_stays_so_on_every_node_after_a_takeover() {
    let mut nodes = Nodes::three();
    until("format 4", || (1..=3).all(|node| nodes.view(node)["format"].as_u64() >= Some(4)));
    nodes
        .ask(1, "PUT /queue/jobs", r#"{"result_retention_ms":3600000,"retry_delay_ms":0}"#)
        .has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other).to_owned();
    for (text, verb) in [("GONE", "nack"), ("GONE", "reject"), ("STAYS", "reject")] {
        ask(&url, "POST /queue/jobs/messages", text).has(201);
        work(&url, verb, json!({ "error": text, "trace": text }));
        if verb == "nack" {
            work(&url, "ack", json!({ "result": text }));
        }
    }
    let said =
        run(&format!("queue cancel jobs 1 --finished --url {url}"), &nodes.home(other)).exits(0);
    assert!(said.text().contains("is deleted; it was finished"));
    nodes.ask(other, "DELETE /queue/jobs/messages/2", "").has(200);
    let check = |nodes: &Nodes| {
        for node in nodes.alive() {
            let mut shown = nodes.ask(node, "GET /finished", "").text().to_owned();
            for path in ["search", "messages/1/result", "messages/1/trace", "messages/2/trace"] {
                shown += nodes.ask(node, &format!("GET /queue/jobs/{path}"), "").text();
            }
            assert!(!shown.contains("GONE"), "node {node}: {shown}");
            assert_eq!(
                nodes.ask(node, "GET /queue/jobs/messages/3/trace", "").json()["trace"],
                "STAYS"
            );
        }
    };
    check(&nodes);
    nodes.kill(owner);
    nodes.owner("jobs");
    check(&nodes);
}
