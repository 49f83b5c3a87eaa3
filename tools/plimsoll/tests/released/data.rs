//! Data directories of each release are opened whole by today's broker, and every message in them is delivered. One was left
//! by a broker that ended in order, one by a broker that was killed. The files `*.json` have what the release itself said
//! of them, just before its end.
//!
//! Needs the programs `tar` and `gzip`, which each Linux has.

use crate::broker::{ClockFrom, Served, queue};
use crate::{read_json, releases};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Longer than every stored delay and lease (15 days), shorter than the stored time to live (a year).
const LATER: Duration = Duration::from_secs(16 * 24 * 3600);

/// The latest time of a publish, in Unix milliseconds.
fn last_publish(stored: &Value) -> u64 {
    let queues = stored["queues"].as_object().unwrap().values();
    let messages = queues.flat_map(|queue| queue["peek"].as_array().unwrap());
    messages.map(|message| message["published_ms"].as_u64().unwrap()).max().unwrap()
}

/// What is there is held; what a later version tells beside it is free.
#[track_caller]
fn holds(what: &str, now: &Value, then: &Value) {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            for (key, then) in then {
                holds(&format!("{what}, {key}"), now.get(key).unwrap_or(&Value::Null), then);
            }
        }
        (Value::Array(now), Value::Array(then)) => {
            assert_eq!(now.len(), then.len(), "{what}");
            for (place, (now, then)) in now.iter().zip(then).enumerate() {
                holds(&format!("{what}, {place}"), now, then);
            }
        }
        _ => assert_eq!(now, then, "{what}"),
    }
}

/// Receives and acknowledges until nothing comes; the messages by their ids.
fn drain(broker: &Served, name: &str) -> BTreeMap<u64, Value> {
    let mut all = BTreeMap::new();
    loop {
        // A delay that has just ended is noticed a moment later.
        let ask = r#"{"max":32,"wait_ms":300}"#;
        let got = broker.json("POST", &format!("{}/receive", queue(name)), ask);
        let messages = got["messages"].as_array().unwrap();
        if messages.is_empty() {
            return all;
        }
        let receipts: Vec<&Value> = messages.iter().map(|message| &message["receipt"]).collect();
        let ack = json!({ "receipts": receipts }).to_string();
        let answer = broker.json("POST", &format!("{}/ack", queue(name)), &ack);
        for (message, result) in messages.iter().zip(answer["results"].as_array().unwrap()) {
            assert_eq!(result, "done", "{name}: {message}");
            let id = message["id"].as_str().unwrap().parse().unwrap();
            assert!(all.insert(id, message.clone()).is_none(), "{name}: twice: {message}");
        }
    }
}

/// What the release told of each queue is told today.
fn shown(broker: &Served, stored: &Value) {
    for (name, then) in stored["queues"].as_object().unwrap() {
        let mut now = broker.json("GET", &queue(name), "");
        now["dead"] =
            broker.json("GET", &format!("{}/dead?limit=100", queue(name)), "")["dead"].take();
        // Which messages a look shows is free; they are compared when they are delivered.
        now["peek"] = then["peek"].clone();
        // A queue that had the earlier default of `max_dead` is declared once more, with the new one.
        let mut then = then.clone();
        if then["settings"]["max_dead"] == 10_000 && then["settings"]["max_attempts"] != 0 {
            then["settings"]["max_dead"] = 0.into();
            then["revision"] = (then["revision"].as_u64().unwrap() + 1).into();
        }
        holds(name, &now, &then);
    }
    let audit = broker.json("GET", "/api/v1/audit", "");
    let entries = audit["entries"].as_array().unwrap();
    assert!(entries.len() as u64 >= stored["audit"].as_u64().unwrap(), "{audit}");
    assert_eq!(entries[0]["action"], "declare");
}

/// A key that the release took is known: to its caller a publish that is sent again is one publish.
fn keys_hold(broker: &Served) {
    let path = format!("{}/messages", queue("plain"));
    // Of a message that waits, and of one that was acknowledged.
    for number in [0, 199] {
        let head = format!(
            "Content-Type: text/plain\r\nIdempotency-Key: k{number}\r\nPlimsoll-Priority: {}\r\n\
             Plimsoll-Correlation-Id: c{number}\r\n\
             Plimsoll-Headers: {{\"n\":\"{number}\",\"e\":\"\\u00e9\"}}\r\n",
            number % 10
        );
        let (status, answer) = broker.ask("POST", &path, &head, &format!("plain {number}"));
        assert!(
            status < 300 && answer.contains("\"duplicate\":true"),
            "{number}: {status} {answer}"
        );
    }
}

/// That of each release, side by side: most of the time is spent waiting.
fn each_opens_whole(how: &str) {
    std::thread::scope(|scope| {
        for release in releases() {
            let thread = std::thread::Builder::new().name(release.display().to_string());
            thread.spawn_scoped(scope, move || opens_whole(&release, how)).unwrap();
        }
    });
}

/// The data directory, in a folder that goes when it is dropped.
pub(crate) fn unpacked(release: &Path, how: &str) -> (tempfile::TempDir, PathBuf) {
    println!("{}, {how}", release.display());
    let scratch = tempfile::tempdir().unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xzf").arg(release.join(format!("{how}.tar.gz"))).arg("-C").arg(scratch.path());
    assert!(unpack.status().expect("`tar` is installed").success());
    let data = scratch.path().join("data");
    (scratch, data)
}

fn opens_whole(release: &Path, how: &str) {
    let (_scratch, data) = unpacked(release, how);
    let stored = read_json(&release.join(format!("{how}.json")));
    let clock = ClockFrom::new(last_publish(&stored) + 5_000);

    let broker = Served::start(&data, &clock);
    shown(&broker, &stored);
    keys_hold(&broker);
    let ack = json!({ "receipts": stored["receipts_plain"] }).to_string();
    let answer = broker.json("POST", &format!("{}/ack", queue("plain")), &ack);
    assert_eq!(answer["results"], json!(["done", "done"]), "receipts of the release");
    broker.json("POST", &format!("{}/resume", queue("paused")), "");
    let queues = stored["queues"].as_object().unwrap();
    let mut got: BTreeMap<&String, _> =
        queues.keys().map(|name| (name, drain(&broker, name))).collect();
    for (name, then) in queues {
        assert_eq!(got[name].len() as u64, then["messages"]["ready"].as_u64().unwrap(), "{name}");
        for message in then["peek"].as_array().unwrap() {
            let id = message["id"].as_str().unwrap().parse().unwrap();
            holds(name, &got[name][&id], message);
        }
    }
    broker.stop();

    // What was delayed or leased comes when that is over, also after one more start.
    let broker = Served::start(&data, &clock);
    clock.skip(LATER);
    for (name, then) in queues {
        let late = drain(&broker, name);
        let numbers = |key: &str| then["messages"][key].as_u64().unwrap();
        // Two of those in flight were acknowledged above.
        let acknowledged = if name == "plain" { 2 } else { 0 };
        let due = numbers("delayed") + numbers("in_flight") - acknowledged;
        assert_eq!(late.len() as u64, due, "{name}");
        got.get_mut(name).unwrap().extend(late);
        let left = broker.json("GET", &queue(name), "");
        let messages = json!({"ready": 0, "in_flight": 0, "delayed": 0, "dead": numbers("dead")});
        holds(name, &left["messages"], &messages);
    }
    broker.stop();

    // Under each id is what was published under it.
    for (id, message) in &got[&"plain".to_owned()] {
        let payload = match id - 1 {
            place @ 0..200 => format!("plain {place}"),
            place => format!("later {}", place - 200),
        };
        assert_eq!(message["payload"], payload, "{message}");
    }
}

#[test]
fn a_directory_that_was_closed_in_order_opens_whole() {
    each_opens_whole("clean");
}

#[test]
fn a_directory_of_a_killed_broker_opens_whole() {
    each_opens_whole("killed");
}

/// Version 0.1 itself lost them with its next start.
#[test]
fn messages_that_were_read_early_and_whose_file_went_are_delivered() {
    for release in releases().into_iter().filter(|of| of.join("early.tar.gz").exists()) {
        let (_scratch, data) = unpacked(&release, "early");
        // In the year 2033.
        let clock = ClockFrom::new(2_000_000_000_000);
        let mut payloads = Vec::new();
        // Also after a start that delivered some.
        for max in [7, 32] {
            let broker = Served::start(&data, &clock);
            let body = json!({ "max": max, "wait_ms": 2_000 }).to_string();
            let got = broker.json("POST", &format!("{}/receive", queue("due")), &body);
            let messages = got["messages"].as_array().unwrap();
            let receipts: Vec<_> = messages.iter().map(|message| &message["receipt"]).collect();
            broker.json(
                "POST",
                &format!("{}/ack", queue("due")),
                &json!({ "receipts": receipts }).to_string(),
            );
            payloads.extend(messages.iter().map(|one| one["payload"].as_str().unwrap().to_owned()));
            broker.stop();
        }
        payloads.sort_by_key(|payload| payload.len());
        assert_eq!(payloads, (0..20).map(|number| format!("due {number}")).collect::<Vec<_>>());
    }
}
