//! The disk holds messages, and neither empty files nor finished messages.

use super::run::{LINES, Run};
use super::{Scale, check_with};
use serde_json::json;
use testkit::{until, until_long};

const PAYLOAD: usize = 30_000;

/// Says whether all were stored.
fn publish(run: &mut Run, queue: &str, count: usize) -> bool {
    let lines = format!("{}\n", json!({ "payload": "x".repeat(PAYLOAD) })).repeat(count);
    let reply = run.send(&format!("POST /queue/{queue}/messages"), LINES, &lines);
    reply.json()["results"].as_array().is_some_and(|all| all.iter().all(|one| one["status"] == 201))
}

/// Each of `count` queues does enough work for a main file, and keeps one dead message. Together their files would be more than the
/// disk. Then a backlog fills it, and the files of each queue take at most twice its messages and two tiny files.
pub fn stuck_messages(scale: Scale, count: usize) -> Result<(), String> {
    check_with(2, scale, |run| {
        run.phase = "work in each queue";
        for nth in 0..count {
            let queue = format!("worked-{nth}");
            run.declare(&queue, json!({}));
            until_long("a publish", || publish(run, &queue, 6 + nth % 24));
            while let ready @ 2.. = run.count(&queue, "ready") {
                let done = run.receive(&queue, ready - 1);
                run.settle(&queue, "ack", &done, json!({}));
            }
            let last = run.receive(&queue, 1);
            run.settle(&queue, "reject", &last, json!({}));
        }
        let (worked, tiny) = (run.logs("broker/queue/"), 64 << 10);
        assert_eq!(worked.len(), count);
        run.phase = "a backlog";
        run.declare("backlog", json!({}));
        until_long("files that fit their messages", || {
            let fit = worked.iter().all(|log| log.bytes().on_disk <= 2 * PAYLOAD as u64 + 2 * tiny);
            !publish(run, "backlog", 30) && fit
        });
        drop(worked);
        run.phase = "after a crash";
        run.crash();
        run.must("POST /queue/backlog/purge", json!({}));
        for nth in 0..count {
            run.must(&format!("POST /queue/worked-{nth}/redrive"), json!({ "all": true }));
            assert_eq!(run.receive(&format!("worked-{nth}"), 1)[0]["payload"], "x".repeat(PAYLOAD));
        }
    })
}

/// A dead message is too long for the small files of this disk, and too short to be stored in parts.
pub fn long_stuck_message(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        let payload = "x".repeat(200_000);
        run.declare("jobs", json!({}));
        for verb in std::iter::once("reject").chain(["ack"; 40]) {
            run.send("POST /queue/jobs/messages", "", &payload).has(201);
            let got = run.receive("jobs", 1);
            run.settle("jobs", verb, &got, json!({}));
        }
        until("its file to be freed", || run.logs("broker/queue/")[0].head().0 > 0);
        run.crash();
        run.must("POST /queue/jobs/redrive", json!({ "all": true }));
        assert!(run.receive("jobs", 1)[0]["payload"] == payload);
    })
}

/// The reserve cannot pay for a copy of all idempotency keys of a purged backlog, so its files are freed one by one.
pub fn keys_of_a_tenant(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        let payload = "x".repeat(50);
        let message =
            |key: usize| json!({ "payload": payload, "idempotency_key": key.to_string() });
        run.declare("keyed", json!({}));
        run.publish_as("acme", "keyed", &Vec::from_iter((0..80_000).map(message)));
        run.fill_disk();
        run.must("POST /queue/keyed/purge", json!({}));
        until_long("a freed file", || run.logs("broker/queue/")[0].head().0 > 0);
        run.crash();
        run.free_disk();
        until_long("a publish", || publish(run, "keyed", 1));
        run.publish_as("acme", "keyed", &[message(0)]);
        assert_eq!(run.count("keyed", "ready"), 1, "the key was forgotten");
    })
}
