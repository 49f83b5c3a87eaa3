//! The `on_enqueue` scripts of queues, on one broker and in a cluster. `.ci/checks/check-scripts.py` tries hostile ones.

use crate::cluster::nodes::{Nodes, SECRET, ask};
use crate::support::Dir;
use crate::support::served::Running;
use plimsoll_broker::http::{HttpOptions, Listener};
use plimsoll_broker_core::broker::{Broker, BrokerOptions, ClusterOptions};
use serde_json::{Value, json};

/// Takes the account from the payload, and fails where there is none.
fn settings(version: u32) -> String {
    let script = format!(
        "function on_enqueue(msg)
            return {{ attributes = {{ account = assert(msg.payload:match('charge (.*)')), v = {version} }} }}
        end"
    );
    json!({ "on_enqueue": script }).to_string()
}

fn attributes(account: &str, version: u32) -> Value {
    json!({ "account": account, "v": version.to_string() })
}

#[test]
fn a_script_sets_attributes_also_after_a_crash_and_its_failure_loses_no_message() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let refused = ask(broker.url(), "PUT /queue/jobs", r#"{"on_enqueue":"function ("}"#);
    assert!(refused.has(400).text().contains("script:1: "));
    ask(broker.url(), "PUT /queue/jobs", &settings(1)).has(201);
    ask(broker.url(), "POST /queue/jobs/messages", "charge a").has(201);
    drop(broker);
    let broker = Running::over(&dir.data());
    for payload in ["charge b", "mail"] {
        ask(broker.url(), "POST /queue/jobs/messages", payload).has(201);
    }
    let stored = |id| ask(broker.url(), &format!("GET /queue/jobs/messages/{id}"), "").json();
    assert_eq!(stored(1)["attributes"], attributes("a", 1));
    assert_eq!(stored(2)["attributes"], attributes("b", 1));
    assert_eq!((&stored(3)["payload"], &stored(3)["unclassified"]), (&json!("mail"), &json!(true)));
    broker.stop();
}

#[test]
fn in_a_cluster_a_script_runs_through_any_node_and_after_a_failover() {
    let mut nodes = Nodes::three();
    nodes.ask(1, "PUT /queue/jobs", &settings(1)).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    nodes.ask(owner, "POST /queue/jobs/messages", "charge a").has(201);
    nodes.ask(other, "POST /queue/jobs/messages", "charge b").has(201);
    nodes.ask(other, "PATCH /queue/jobs", &settings(2)).has(200);
    nodes.kill(owner);
    nodes.owner_and_other("jobs");
    nodes.ask(other, "POST /queue/jobs/messages", "charge c").has(201);
    for (id, expected) in (1..).zip([attributes("a", 1), attributes("b", 1), attributes("c", 2)]) {
        let stored = nodes.ask(other, &format!("GET /queue/jobs/messages/{id}"), "").has(200);
        assert_eq!(stored.json()["attributes"], expected, "{id}");
    }
}

#[test]
#[ignore = "second tier"]
fn a_node_without_scripts_leaves_a_queue_with_one_to_the_others() {
    let mut nodes = Nodes::none();
    (1..=2).for_each(|node| nodes.start(node));
    // This process has not enabled scripts.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (server, third) = runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind(nodes.address(3)).await.unwrap();
        let mut cluster =
            ClusterOptions::new(listener, nodes.address(3), SECRET.trim_ascii()).unwrap();
        cluster.join = vec![nodes.address(1)];
        let options = BrokerOptions::new(vec![nodes.home(3).join("data")]);
        let broker = Box::pin(Broker::start_in_cluster(options, cluster)).await.unwrap();
        let http = Listener::bind(HttpOptions::new(([127, 0, 0, 1], 0).into())).unwrap();
        (http.serve(broker.clone()), broker)
    });
    nodes.whole();
    nodes.ask(1, "PUT /queue/jobs", &settings(1)).has(201);
    testkit::until_long("the status says why it does not lead", || {
        nodes.view(1)["shards"].to_string().contains("cannot run scripts")
    });
    let (owner, other) = nodes.owner_and_other("jobs");
    nodes.kill(owner);
    assert_eq!(nodes.owner("jobs"), other);
    nodes.ask(other, "POST /queue/jobs/messages", "charge a").has(201);
    let stored = nodes.ask(other, "GET /queue/jobs/messages/1", "").has(200);
    assert_eq!(stored.json()["attributes"], attributes("a", 1));
    runtime.block_on(server.stop());
    runtime.block_on(third.stop());
}
