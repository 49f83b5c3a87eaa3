//! Unique keys and the limit for each key, through a takeover and a restore.

use super::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run};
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
