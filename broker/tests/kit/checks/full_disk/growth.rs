//! Single features that make the state grow on the full disk, further than the mix takes them.

use super::run::{HOUR_MS, Run};
use super::{Scale, Work, check_with, routes};
use plimsoll::{NewRecord, WriteClass};
use plimsoll_broker_core::event::Entry;
use serde_json::{Value, json};
use testkit::http::Reply;
use testkit::until;

fn publish(run: &mut Run, customers: impl Iterator<Item = usize>) {
    let message =
        |nth: usize| json!({ "payload": "x", "headers": { "customer": nth.to_string() } });
    run.publish("jobs", &customers.map(message).collect::<Vec<_>>());
}

fn settle_all(run: &mut Run, verb: &str) {
    let mut left = run.scale.messages;
    while left > 0 {
        let messages = run.receive("jobs", 128);
        run.settle("jobs", verb, &messages, json!({}));
        left = left.checked_sub(messages.len()).expect("a throttle is exceeded");
    }
}

/// Each message has a key of its own in so many throttles, and fills that key's buckets. Throttles that are declared late, on the
/// full disk, have no part of the reserve.
pub fn throttle_keys(scale: Scale, throttles: usize, are_late: bool) -> Result<(), String> {
    let throttle = |nth: usize| {
        let mut throttle = routes::throttles(&format!("t{nth}"))[0].take();
        throttle["limits"][0]["count"] = json!(1);
        throttle
    };
    let settings = json!({ "throttles": Value::from_iter((0..throttles).map(throttle)) });
    check_with(0, scale, |run| {
        run.declare("jobs", if are_late { json!({}) } else { settings.clone() });
        publish(run, (0..scale.messages).chain(0..100));
        run.fill_disk();
        run.must("PATCH /queue/jobs", settings);
        settle_all(run, "ack");
        run.crash();
        until("the repeated keys to wait for their throttles", || {
            let got = run.must("POST /queue/jobs/receive", json!({ "wait_ms": 500 })).json();
            assert_eq!(got["messages"], json!([]), "a throttle is exceeded");
            got["reason"] == "throttled"
        });
        assert_eq!(run.must("POST /queue/jobs/purge", json!({})).json()["purged"], 100);
    })
}

/// The error texts of retries are larger than the whole reserve.
pub fn error_texts(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        run.declare("jobs", json!({}));
        publish(run, 0..scale.messages);
        run.fill_disk();
        run.phase = "full: retries";
        for _ in 0..scale.messages.div_ceil(scale.batch) {
            let error: String = (0..256).map(|_| run.rng.alphabetic()).collect();
            let messages = run.receive("jobs", scale.batch);
            run.settle("jobs", "nack", &messages, json!({ "error": error, "delay_ms": HOUR_MS }));
        }
        run.end_delays();
        settle_all(run, "ack");
    })
}

/// Every message dies, and is kept. Another queue cannot begin to do so on the full disk.
pub fn dead_messages(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        run.declare("jobs", json!({}));
        run.must("PUT /queue/other", json!({}));
        publish(run, 0..scale.messages);
        run.fill_disk();
        settle_all(run, "reject");
        assert!(
            !run.may("PATCH /queue/other", json!({ "max_dead": 1_000_000 })),
            "nothing pays for it"
        );
        run.must("PATCH /queue/other", json!({ "max_dead": 5, "lease_ms": HOUR_MS }));
        run.crash();
        assert_eq!(run.count("jobs", "dead"), scale.messages);
    })
}

/// A broker is not ready while a low reserve holds a queue back.
pub fn low_reserve(seed: u64, scale: Scale) -> Result<(), String> {
    let readiness =
        |run: &mut Run| Reply::read(&mut run.open("GET", "/readyz", "", "")).unwrap().status;
    check_with(seed, scale, |run| {
        run.declare("jobs", json!({ "throttles": routes::throttles("t") }));
        publish(run, 0..10);
        run.lose_reserve(3);
        until("a broker that is not ready", || readiness(run) == 503);
        assert_eq!(run.must("POST /queue/jobs/receive", json!({})).json()["reason"], "storage");
        run.must("POST /queue/jobs/purge", json!({}));
        until("a broker that is ready again", || readiness(run) == 200);
    })
}

/// Crashes have left parts of snapshots, which take most of the reserve.
pub fn unfinished_snapshots(scale: Scale) -> Result<(), String> {
    check_with(0, scale, |run| {
        run.declare("jobs", json!({ "throttles": routes::throttles("t") }));
        publish(run, 0..scale.messages);
        for nth in 0..scale.schedules {
            let (line, body) = Work::Schedule.request("jobs", nth);
            run.must(&line, body);
        }
        run.fill_disk();
        let node = run.node_without_broker();
        let events =
            node.open_log(&"broker/events/01".parse().unwrap(), Default::default()).unwrap();
        let mut entry = Entry::SnapshotBegin { parts: 100_000 };
        while node.reserve(0).held > 6 << 16 {
            let mut bytes = Vec::new();
            std::mem::replace(&mut entry, Entry::SnapshotPart(vec![0; 16_000])).encode(&mut bytes);
            events.publish(WriteClass::Acknowledge, &[NewRecord::new(&bytes)]).unwrap();
        }
        run.crash();
        settle_all(run, "ack");
    })
}
