//! Running jobs report progress and are cancelled on the full disk.

use super::run::{HOUR_MS, Run};
use serde_json::{Value, json};

pub(super) fn publish(run: &mut Run) {
    run.declare("running", json!({}));
    run.publish("running", &vec![json!({ "payload": "x" }); 8]);
}

/// One is given back. The others keep their marks through the snapshots that follow, until their leases end.
pub(super) fn cancel(run: &mut Run) {
    for nth in 0..8 {
        let held = run.receive("running", 1);
        let path = format!("/queue/running/messages/{}", held[0]["id"].as_str().unwrap());
        run.settle("running", "extend", &held, json!({ "progress": [nth], "lease_ms": HOUR_MS }));
        assert_eq!(run.must(&format!("GET {path}"), Value::Null).json()["progress"], nth);
        run.send(&format!("DELETE {path}?running=true"), "", "").is(202, "");
        if nth == 0 {
            run.settle("running", "nack", &held, json!({}));
        }
    }
}

pub(super) fn check_ended(run: &mut Run) {
    testkit::until("the cancelled leases to end", || run.count("running", "in_flight") == 0);
    assert_eq!(run.count("running", "ready"), 0, "cancelled messages are back");
}
