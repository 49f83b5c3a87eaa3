//! A delivery that stays in the cluster uses neither an attempt nor a token. The simulator has more cases.

use super::nodes::{Nodes, send};
use nix::sys::signal::Signal;
use serde_json::json;
use testkit::until_long as until;

#[test]
fn a_paused_node_takes_no_last_attempt_and_no_token() {
    let nodes = Nodes::three();
    let hourly = json!([{ "name": "api", "limits": [{ "count": 1, "per_ms": 3_600_000 }] }]);
    for (queue, settings) in
        [("once", json!({ "max_attempts": 1 })), ("throttled", json!({ "throttles": hourly }))]
    {
        nodes.ask(1, &format!("PUT /queue/{queue}"), &settings.to_string()).has(201);
        let (owner, other) = nodes.owner_and_other(queue);
        let receive = format!("POST /queue/{queue}/receive");
        let _waiting = send(nodes.url(other), &receive, r#"{"wait_ms":30000,"consumer":"far"}"#);
        until("it waits", || {
            nodes.ask(owner, &format!("GET /queue/{queue}/consumers"), "").text().contains("far")
        });
        nodes.signal(other, Signal::SIGSTOP);
        nodes.ask(owner, &format!("POST /queue/{queue}/messages"), "job").has(201);
        let attempts = until("another worker gets the job", || {
            nodes.ask(owner, &receive, r#"{"wait_ms":500}"#).json()["messages"][0]["attempts"]
                .as_u64()
        });
        assert_eq!(attempts, 1);
        nodes.signal(other, Signal::SIGCONT);
    }
}
