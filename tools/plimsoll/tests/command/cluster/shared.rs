//! What nodes share beside queues.

use super::nodes::{Nodes, ask, ask_once};
use crate::support::served::Running;
use serde_json::{Value, json};
use testkit::http::Reply;
use testkit::until_long as until;

#[test]
fn rl_neg_04_a_tenant_has_its_whole_tier_on_any_node_and_after_a_takeover() {
    let mut nodes = Nodes::three();
    let rates = r#"{"default_tier":"t","tiers":{"t":{"messages_per_day":30}}}"#;
    nodes.ask(2, "PATCH /rates?keep=true", rates).has(200);
    nodes.ask(1, "PUT /queue/jobs", "").has(201);
    let stored = |nodes: &Nodes, node, count| {
        let line = "POST /queue/jobs/messages\nContent-Type: application/x-ndjson";
        let reply = nodes.ask(node, line, &"{\"payload\":\"x\"}\n".repeat(count)).json();
        reply["results"].as_array().unwrap().iter().filter(|of| of["status"] == 201).count()
    };
    let all_have_left = |nodes: &Nodes, left: u64| {
        for node in nodes.alive() {
            until("each node knows what is left", || {
                let quota = &nodes.ask(node, "GET /budget", "").json()["limits"][0];
                quota["limit"] == 30 && quota["remaining"] == left
            });
        }
    };
    let (owner, other) = nodes.owner_and_other("jobs");
    assert_eq!(stored(&nodes, other, 20), 20);
    all_have_left(&nodes, 10);
    nodes.kill(owner);
    nodes.owner("jobs");
    assert_eq!(stored(&nodes, other, 20), 10);
    let refused = nodes.ask(other, "POST /queue/jobs/messages", "x").has(429);
    assert!(refused.text().contains("messages_per_day = 30"), "{refused:?}");
    assert_eq!(refused.header("x-ratelimit-limit"), Some("30"));
    // It was killed before it stored its count.
    nodes.start(owner);
    all_have_left(&nodes, 0);
}

#[test]
fn a_live_change_holds_on_all_nodes_and_other_settings_need_attention() {
    let mut nodes = Nodes::none();
    (1..=2).for_each(|node| nodes.start(node));
    let flags = "--log-level off --set limits.retry.max=40s --set limits.memory.limit=8GiB";
    nodes.adopt(3, Running::new(&format!("{} {flags}", nodes.flags(3)), &nodes.home(3), &[]));
    nodes.whole();
    let attention = |nodes: &Nodes| nodes.ask(1, "GET /attention", "").text().to_owned();
    until("the difference is shown", || {
        attention(&nodes)
            .contains(r#"node 3 were started with different settings: limits.retry.max""#)
    });
    let all_have = |nodes: &Nodes, max: &str, tier: Value| {
        for node in nodes.alive() {
            until(&format!("node {node} has {max} and {tier}"), || {
                nodes.ask(node, "GET /limits", "").json()["retry"]["max"] == max
                    && nodes.ask(node, "GET /rates", "").json()["tiers"]["t"]["per_second"] == tier
            });
        }
    };
    // Node 1 has this value already.
    nodes.ask(1, "PATCH /limits", r#"{"retry":{"max":"30s"}}"#).has(200);
    nodes.ask(2, "PATCH /rates", r#"{"tiers":{"t":{"per_second":5}}}"#).has(200);
    nodes.ask(3, "PATCH /rates", r#"{"default_tier":"none"}"#).has(400);
    all_have(&nodes, "30s", json!(5));
    // What is persisted replaces a live change of the same setting, and leaves the others.
    let kept = nodes.ask(3, "PATCH /limits?keep=true", r#"{"retry":{"max":"20s"}}"#).has(200);
    assert_eq!(kept.json()["retry"]["max"], "20s");
    nodes.ask(1, "PATCH /rates?keep=true", r#"{"demote_for":"1m"}"#).has(200);
    all_have(&nodes, "20s", json!(5));
    nodes.kill(3);
    nodes.start(3);
    all_have(&nodes, "20s", json!(5));
    until("the difference is gone", || !attention(&nodes).contains("different settings"));
    (1..=2).for_each(|node| nodes.kill(node));
    nodes.start_together(&[1, 2]);
    all_have(&nodes, "20s", Value::Null);
}

#[test]
#[ignore = "second tier"]
fn live_changes_of_as_many_tenants_as_allowed_hold_through_restarts_and_end_together() {
    let (mut nodes, tier, name) =
        (Nodes::three(), "t".repeat(64), |nth: usize| format!("{nth:064}"));
    let patch = |nodes: &Nodes, node, query: &str, patch: Value| {
        nodes.ask(node, &format!("PATCH /rates?brief=true{query}"), &patch.to_string())
    };
    let all_have = |nodes: &Nodes, tenants: &Value| {
        for node in nodes.alive() {
            until(&format!("node {node} has the tenants"), || {
                nodes.ask(node, "GET /rates", "").json()["tenants"] == *tenants
            });
        }
    };
    let tenants =
        |numbers: std::ops::Range<usize>| Value::from_iter(numbers.map(|of| (name(of), &*tier)));
    patch(&nodes, 1, "&keep=true", json!({ "tiers": { &tier: {}, "kept": {} } })).has(200);
    // Together they exceed one value of the meta group.
    for first in (0..10_000).step_by(1_250) {
        patch(&nodes, 1, "", json!({ "tenants": tenants(first..first + 1_250) })).has(200);
    }
    nodes.kill(1);
    nodes.start(1);
    nodes.whole();
    patch(&nodes, 2, "", json!({ "tenants": { "one-too-many": tier } })).has(400);
    patch(&nodes, 2, "", json!({ "tiers": { &tier: null } })).has(400);
    patch(&nodes, 2, "", json!({ "tenants": { name(0): null } })).has(200);
    patch(&nodes, 3, "&keep=true", json!({ "tenants": { name(1): "kept" } })).has(200);
    let mut expected = tenants(1..10_000);
    expected[name(1)] = json!("kept");
    all_have(&nodes, &expected);
    (1..=3).for_each(|node| nodes.kill(node));
    nodes.start_together(&[1, 2, 3]);
    all_have(&nodes, &json!({ name(1): "kept" }));
    patch(&nodes, 2, "", json!({ "tenants": { "new": tier } })).has(200);
    all_have(&nodes, &json!({ name(1): "kept", "new": tier }));
}

/// Acknowledges a new message of `jobs` with a result, and gives that request's body.
fn finish(ask: impl Fn(&str, &str) -> Reply, result: &str) -> String {
    ask("POST /queue/jobs/messages", "x").has(201);
    let got = ask("POST /queue/jobs/receive", "").json();
    let ack = json!({ "receipt": got["messages"][0]["receipt"], "result": result }).to_string();
    assert_eq!(ask("POST /queue/jobs/ack", &ack).json()["result_kept"], true);
    ack
}

#[test]
fn results_survive_takeovers_also_those_from_before_the_cluster() {
    let mut nodes = Nodes::none();
    let alone = Running::new("--listen 127.0.0.1:0", &nodes.home(1), &[]);
    ask(alone.url(), "PUT /queue/jobs", r#"{"result_retention_ms":3600000}"#).has(201);
    finish(|line, body| ask(alone.url(), line, body), "1");
    alone.stop();
    (1..=3).for_each(|node| nodes.start(node));
    nodes.whole();
    for last in 2..=3 {
        let (owner, other) = nodes.owner_and_other("jobs");
        let ack = finish(|line, body| nodes.ask(other, line, body), &last.to_string());
        nodes.kill(owner);
        nodes.owner("jobs");
        for id in 1..=last {
            let found = nodes.ask(other, &format!("GET /queue/jobs/messages/{id}/result"), "");
            assert_eq!(found.has(200).json()["result"], id.to_string());
        }
        let again = nodes.ask(other, "POST /queue/jobs/ack", &ack).json();
        assert_eq!(again, json!({ "result": "already", "result_kept": true }));
        nodes.start(owner);
        nodes.whole();
    }
    // The other ends of a message are kept too.
    nodes.ask(1, "POST /queue/jobs/messages", "x").has(201);
    nodes.ask(1, "DELETE /queue/jobs/messages/4", "").has(200);
    let (owner, other) = nodes.owner_and_other("jobs");
    nodes.kill(owner);
    nodes.owner("jobs");
    let found = nodes.ask(other, "GET /queue/jobs/messages/4/result", "").has(200);
    assert_eq!(found.json()["how"], "cancelled");
}

#[test]
fn nodes_persist_rates_at_the_same_time() {
    let nodes = Nodes::three();
    for round in 0..5 {
        let calls = [1, 2, 3].map(|node| {
            let patch = json!({ "tiers": { format!("t{round}{node}"): { "per_second": 5 } } });
            let url = nodes.url(node).to_owned();
            std::thread::spawn(move || {
                ask_once(&url, "PATCH /rates?keep=true", &patch.to_string()).has(200)
            })
        });
        calls.into_iter().for_each(|call| drop(call.join().unwrap()));
    }
    until("node 1 has all", || {
        nodes.ask(1, "GET /rates", "").json()["tiers"].as_object().unwrap().len() == 15
    });
}
