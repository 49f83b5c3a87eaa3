//! Schedules in the command: through a takeover, a restore and a file of definitions.

use super::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run};
use serde_json::{Value, json};
use testkit::until_long as until;

/// The due times of a queue's messages, which are leased.
fn take(url: &str) -> Vec<u64> {
    let got =
        ask(url, "POST /queue/ticks/receive", r#"{"max":32,"lease_ms":3600000,"wait_ms":500}"#)
            .json();
    let due = |of: &Value| of["headers"]["plimsoll-due-ms"].as_str().unwrap().parse().unwrap();
    got["messages"].as_array().into_iter().flatten().map(due).collect()
}

#[test]
fn schedules_go_on_after_a_takeover_and_after_a_restore() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let at = |url: &str, line: &str| run(&format!("{line} --url {url}"), &dir.path(""));
    for queue in ["ticks", "reports"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
    }
    let (owner, other) = nodes.owner_and_other("ticks");
    let url = nodes.url(other).to_owned();
    let set = "schedule set reports yearly sales --cron @yearly --time-zone Asia/Tokyo --skip-if-unfinished --header a=b";
    until("all nodes are known to be upgraded", || at(&url, set).code == 0);
    assert!(at(&url, set).exits(0).text().contains("-01-01 00:00:00 JST"));
    let id = at(&url, "schedule run reports yearly --json").exits(0).json()["id"].clone();
    let set = at(&url, "schedule set ticks second --every 1s --missed all --json").exits(0).json();
    let mut due = Vec::new();
    until("a first message", || {
        due.extend(take(&url));
        !due.is_empty()
    });
    until("a backup", || at(&url, "backup save {}/backup").code == 0);
    nodes.kill(owner);
    nodes.owner("ticks");
    let before =
        at(&url, "schedule show ticks second --json").exits(0).json()["next_ms"][0].as_u64();
    until("a message from the new leader", || {
        due.extend(take(&url));
        due.last().copied() > before
    });
    let first = set["next_ms"][0].as_u64().unwrap();
    assert_eq!(due, Vec::from_iter((first..).step_by(1_000).take(due.len())));
    at(&url, "schedule pause ticks second").exits(0);
    let list = at(&url, "schedule list").exits(0);
    assert!(
        list.text().contains("@yearly in Asia/Tokyo") && list.text().contains("paused"),
        "{}",
        list.text()
    );

    let restored = Running::over(&dir.path("restored"));
    at(restored.url(), "backup restore {}/backup --resume").exits(0);
    let last =
        at(restored.url(), "schedule show reports yearly --json").exits(0).json()["last"].clone();
    assert_eq!([&last["id"], &last["unfinished"]], [&id, &json!(true)]);
    until("the restored schedule publishes", || take(restored.url()).last().copied() > before);

    let mut file = at(&url, "definitions export").exits(0).json();
    assert_eq!(
        file["schedules"]["ticks"],
        json!({ "second": { "every_ms": 1_000, "missed": "all" } })
    );
    let apply = |file: &Value| {
        dir.file("d.json", file.to_string().as_bytes());
        at(restored.url(), "definitions apply {}/d.json --prune")
    };
    assert_eq!(apply(&file).exits(0).text(), "nothing differs\n");
    file["schedules"]["ticks"] = json!({ "daily": { "cron": "daily" } });
    assert!(apply(&file).exits(2).stderr.contains("nothing was changed"));
    file["schedules"]["ticks"]["daily"]["cron"] = json!("@daily");
    apply(&file).exits(0);
    assert_eq!(at(restored.url(), "definitions export").exits(0).json(), file);
    at(restored.url(), "schedule delete ticks daily").exits(0);
    at(restored.url(), "schedule resume ticks daily").exits(3);
}
