//! Large messages: each is longer than any file, and than the minimum reserve.

use super::run::Run;
use serde_json::{Value, json};
use testkit::until;

const PUBLISH: &str = "POST /queue/large/messages";

fn payload(letter: &str) -> String {
    letter.repeat(1_100_000)
}

pub(super) fn publish(run: &mut Run) {
    run.declare("large", json!({ "max_payload_bytes": 2 << 20 }));
    for letter in ["a", "b"] {
        run.send(PUBLISH, "", &payload(letter)).has(201);
    }
}

/// On the full disk.
pub(super) fn drain(run: &mut Run) {
    let settle = |run: &mut Run, letter, verb| {
        let got = run.receive("large", 1);
        assert!(got[0]["payload"] == payload(letter), "the payload differs before its {verb}");
        run.settle("large", verb, &got, json!({}));
    };
    let refused = run.send(PUBLISH, "", &payload("c")[..300_000]);
    assert!(!run.is_accepted(&refused));
    settle(run, "a", "nack");
    settle(run, "a", "reject");
    run.crash();
    settle(run, "b", "ack");
    run.must("POST /queue/large/redrive", json!({ "all": true }));
    settle(run, "a", "ack");
    until("their files to be freed", || {
        run.must("GET /queue/large", Value::Null).json()["bytes_on_disk"].as_u64().unwrap()
            < 2 << 20
    });
}
