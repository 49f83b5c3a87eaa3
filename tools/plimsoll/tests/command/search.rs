//! Finding a job with the command: through a cluster's failover, and after a restore.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, Run, run};
use serde_json::json;
use testkit::until_long as until;

impl Run {
    #[track_caller]
    fn shows(&self, texts: &[&str]) {
        assert!(texts.iter().all(|text| self.text().contains(text)), "{}", self.text());
    }
}

#[test]
fn jobs_and_their_traces_are_found_after_a_failover_and_after_a_restore() {
    let (mut nodes, dir) = (Nodes::three(), Dir::new());
    let settings = r#"{"result_retention_ms":3600000,"retry_delay_ms":3600000,"lease_ms":3600000}"#;
    nodes.ask(1, "PUT /queue/jobs", settings).has(201);
    let (owner, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other).to_owned();
    let queue = |words: &str, url: &str| {
        until("the command succeeds", || {
            Some(run(&format!("queue {words} --url {url}"), &dir.data()))
                .filter(|run| run.code == 0)
        })
    };
    until("all nodes read traces", || nodes.view(other)["format"].as_u64() >= Some(2));
    let receipts = ["order-1", "order-2", "order-3"].map(|payload| {
        ask(&url, "POST /queue/jobs/messages", payload).has(201);
        ask(&url, "POST /queue/jobs/receive", r#"{"wait_ms":20000}"#).json()["messages"][0]["receipt"].clone()
    });
    for (verb, receipt) in ["nack", "reject"].iter().zip(&receipts) {
        let body = json!({ "receipt": receipt, "error": "no stock 17", "trace": format!("at {verb}\u{1b}[2J") });
        ask(&url, &format!("POST /queue/jobs/{verb}"), &body.to_string()).has(200);
    }
    ask(&url, "POST /queue/jobs/messages\nPlimsoll-Delay-Ms: 3600000", "order-4").has(201);
    queue("run jobs 4", &url).shows(&["it was delayed"]);
    nodes.kill(owner);
    // The new leader has never seen this message.
    ask(&url, "POST /queue/jobs/ack", &json!({ "receipt": receipts[2], "result": 7 }).to_string())
        .has(200);
    let check = |url: &str| {
        for (id, state) in [(1, "retrying"), (2, "dead"), (3, "acked"), (4, "ready")] {
            queue(&format!("search jobs order-{id}"), url).shows(&[state, "1 message found"]);
        }
        queue("search jobs --state retrying", url).shows(&["no stock 17", "order-1"]);
        queue("search jobs order --count 3", url).shows(&["3 messages found; --after f.3 goes on"]);
        queue("dead jobs --groups", url).shows(&["no stock *", "1 dead message in all"]);
        until("the traces are read", || {
            queue("message jobs 1", url).text().contains("at nack\u{fffd}[2J")
        });
        queue("message jobs 2", url).shows(&["trace of attempt 1", "at reject"]);
        queue("message jobs 3", url).shows(&["result      7"]);
    };
    check(&url);
    let file = dir.path("backup");
    until("a backup", || run(&format!("backup save {{}} --url {url}"), &file).code == 0);
    let alone = Running::over(&dir.data());
    run(&format!("backup restore {{}} --url {}", alone.url()), &file).exits(0);
    check(alone.url());
    queue("run jobs 1", &url).shows(&["it was retrying"]);
    let mut ready = nodes.drain(other, "jobs");
    ready.sort();
    assert_eq!(ready, ["order-1", "order-4"]);
}
