//! Results and traces that are deleted on the full disk stay deleted, through snapshots and a crash.

use super::run::{HOUR_MS, Run};
use serde_json::{Value, json};

/// Leaves message 1 acknowledged, and 2 to 4 dead. Each has a trace.
pub(super) fn prepare(run: &mut Run) {
    run.declare("deleted", json!({ "result_retention_ms": 1_000 * HOUR_MS }));
    run.publish("deleted", &vec![json!({ "payload": "secret" }); 4]);
    let held = run.receive("deleted", 4);
    let written = |run: &Run| run.logs("broker/traces").first().map_or(0, |log| log.durable().0);
    let before = written(run);
    let failure = json!({ "error": "secret", "trace": "secret" });
    run.settle("deleted", "nack", &held[..1], failure.clone());
    run.settle("deleted", "reject", &held[1..], failure);
    let held = run.receive("deleted", 1);
    let ack = json!({ "receipt": held[0]["receipt"], "result": "secret" });
    assert_eq!(run.must("POST /queue/deleted/ack", ack).json()["result_kept"], true);
    testkit::until("the traces to be written", || written(run) >= before + 4);
}

/// Message 4 stays, and shows that the traces were on the disk.
pub(super) fn delete(run: &mut Run) {
    run.must("DELETE /queue/deleted/messages/1?finished=true", Value::Null);
    run.must("DELETE /queue/deleted/messages/2", Value::Null);
    run.must("POST /queue/deleted/redrive", json!({ "ids": ["3"] }));
    run.must("POST /queue/deleted/purge", json!({}));
    check(run);
}

pub(super) fn check(run: &mut Run) {
    for id in 1..=4 {
        let [result, trace] = ["result", "trace"].map(|part| {
            run.send(&format!("GET /queue/deleted/messages/{id}/{part}"), "", "")
                .text()
                .contains("secret")
        });
        assert!(trace == (id == 4) && (!result || id == 4), "message {id}: {result}, {trace}");
    }
}
