//! Large messages: each is longer than any file, and than the minimum reserve.

use super::run::{HOUR_MS, Run};
use super::{Scale, check_with};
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

/// A dead message, one in flight and a delayed one have `len` bytes each. The backlog `behind` them is purged on the full
/// disk, and at most `left` bytes of files stay.
pub fn stuck_messages(scale: Scale, len: usize, behind: usize, left: u64) -> Result<(), String> {
    check_with(0, scale, |run| {
        run.declare("large", json!({ "max_payload_bytes": 2 << 20 }));
        let stuck = ["a", "b", "c"].map(|letter| letter.repeat(len));
        let held = stuck.each_ref().map(|text| {
            run.send(PUBLISH, "", text).has(201);
            run.receive("large", 1)
        });
        let backlog = payload("x");
        for _ in 0..behind {
            run.send(PUBLISH, "", &backlog).has(201);
        }
        run.fill_disk();
        run.settle("large", "reject", &held[0], json!({}));
        assert_eq!(run.must("POST /queue/large/purge", json!({})).json()["purged"], behind);
        run.settle("large", "nack", &held[1], json!({ "delay_ms": HOUR_MS }));
        until("the backlog's files to be freed", || {
            run.logs("broker/parts").iter().map(|log| log.bytes().on_disk).sum::<u64>() <= left
        });
        run.crash();
        for (id, text) in (1..).zip(stuck) {
            let shown = run.must(&format!("GET /queue/large/messages/{id}"), Value::Null).json();
            assert!(shown["payload"] == text, "message {id} differs");
        }
    })
}
