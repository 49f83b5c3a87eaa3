//! A group through another node, a takeover and a restore.

use super::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, feed, run};
use serde_json::{Value, json};
use testkit::{http, until_long as until};

fn work(url: &str, verb: &str) -> Value {
    let got = ask(url, "POST /queue/jobs/receive", r#"{"wait_ms":20000}"#).has(200).json();
    let body = json!({ "receipt": got["messages"][0]["receipt"] });
    ask(url, &format!("POST /queue/jobs/{verb}"), &body.to_string()).has(200);
    got["messages"][0].clone()
}

#[test]
fn a_group_goes_on_after_a_takeover_and_after_a_restore() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    until("format 3", || (1..=3).all(|node| nodes.view(node)["format"].as_u64() >= Some(3)));
    nodes.ask(1, "PUT /queue/jobs", r#"{"groups":true}"#).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let (url, file) = (nodes.url(other).to_owned(), dir.path("backup"));
    let command = |url: &str, words: &str, lines: &[u8]| {
        feed(&format!("queue {words} --url {url}"), &file, lines).exits(0)
    };
    let group = command(&url, "publish jobs last --group g --group-size 4 --json", b"").json();
    let id = group["id"].as_str().unwrap();
    let members = format!("publish jobs --lines --member-of {id}");
    command(&url, &members, b"a\nb\nc");
    work(&url, "ack");
    work(&url, "reject");
    let page = http::ask(&url, "GET", &format!("/ui/message?name=jobs&id={id}"), "");
    for text in [page.text(), command(&url, "show jobs", b"").text()] {
        assert!(
            text.contains("waits for 2 of 4 in its group; 1 failed; 1 not published"),
            "{text}"
        );
    }
    ask(&url, "PATCH /queue/jobs", r#"{"groups":false}"#).has(200);
    until("a backup", || run(&format!("backup save {{}} --url {url}"), &file).code == 0);
    nodes.kill(owner);
    nodes.owner("jobs");

    let restored = Running::over(&dir.path("restored"));
    run(&format!("backup restore {{}} --resume --url {}", restored.url()), &file).exits(0);
    for url in [&url, restored.url()] {
        assert!(command(url, &members, b"a\nb\nc\nd").text().starts_with("1 message is stored"));
        let got = [(); 3].map(|()| work(url, "ack"));
        assert_eq!(got.each_ref().map(|of| &of["payload"]), ["c", "d", "last"]);
        assert_eq!(
            got[2]["headers"]["plimsoll-group-counts"],
            r#"{"acked":3,"failed":1,"open":0}"#
        );
        assert_ne!(feed(&format!("queue {members} --url {url}"), &file, b"").code, 0);
    }
}

#[test]
fn definitions_apply_after_a_client_has_turned_groups_on() {
    let dir = Dir::new();
    let (broker, file) = (Running::over(&dir.data()), dir.path("definitions.json"));
    let url = broker.url();
    ask(url, "PUT /queue/jobs", "{}").has(201);
    let export = run(&format!("definitions export --url {url}"), &file).exits(0);
    std::fs::write(&file, export.text()).unwrap();
    ask(url, "PATCH /queue/jobs", r#"{"groups":true}"#).has(200);
    run(&format!("definitions apply {{}} --url {url}"), &file).exits(0);
    assert_eq!(ask(url, "GET /queue/jobs", "").json()["settings"]["groups"], true);
    std::fs::write(&file, r#"{"queues":{"jobs":{"groups":false}}}"#).unwrap();
    run(&format!("definitions apply {{}} --url {url}"), &file).exits(0);
    assert_ne!(ask(url, "GET /queue/jobs", "").json()["settings"]["groups"], true);
}
