//! Plays each route, on a few small queues. It does so with room first, which shows that the requests are valid.

use super::coverage;
use super::run::{HOUR_MS, LINES, Run};
use plimsoll_broker_core::backup::{self, Record};
use plimsoll_broker_core::name::QueueName;
use serde_json::{Value, json};
use std::io::BufRead;
use testkit::http::Reply;

/// GitHub's own example: the signature of `Hello, World!` with this secret.
const SECRET: &str = "It's a Secret to Everybody";
const SIGNED: &str = "X-GitHub-Delivery: 1\r\n\
    X-Hub-Signature-256: sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17\r\n";

/// A keyed throttle that remembers every delivery, and is never reached.
pub(super) fn throttles(name: &str) -> Value {
    let limit = json!({ "count": 1_000_000, "per_ms": 24 * HOUR_MS });
    json!([{ "name": name, "key": [{ "header": "customer" }], "limits": [limit] }])
}

pub(super) fn binding(queue: &str, nth: usize) -> Value {
    let key = format!("{nth:0200}");
    json!({ "bindings": [{ "source": "all", "destination": { "queue": queue }, "key": key }] })
}

/// Makes what [`play`] uses up. Returns the id of a token.
pub(super) fn prepare(run: &mut Run, queue: &str) -> String {
    let [short, dying, slow] = ["short", "dying", "slow"].map(|of| format!("{queue}-{of}"));
    let small = json!({ "payload": "x" });
    let webhook = json!({ "sender": "github", "secret": SECRET, "remember_ms": 259_200_000 });
    run.declare(queue, json!({ "webhook": webhook, "throttles": throttles(queue) }));
    run.publish(queue, &vec![small.clone(); 12]);
    run.declare(
        &short,
        json!({ "max_messages": 1, "overflow": "drop_oldest", "message_ttl_ms": HOUR_MS }),
    );
    run.declare(&dying, json!({ "dead_letter_queue": queue }));
    for to in [&short, &short, &dying] {
        run.publish(to, std::slice::from_ref(&small));
    }
    let latest = format!("{queue}-latest");
    run.declare(
        &latest,
        json!({ "max_ready": 4, "overflow": "drop_oldest", "dead_letter_dropped": true }),
    );
    run.publish(&latest, &vec![small; 5]);
    // The first one keeps the files of the others, until it is copied to the side log.
    let mut delayed = vec![json!({ "payload": "x".repeat(40_000), "delay_ms": 200 }); 6];
    delayed[0] = json!({ "payload": "x", "delay_ms": 24 * HOUR_MS });
    run.declare(&slow, json!({}));
    run.publish(&slow, &delayed);
    run.must(&format!("PUT /queue/{queue}/schedules/hourly"), json!({ "cron": "0 * * * *" }));
    run.must("POST /amqp/routing/add", json!({ "exchanges": { "all": { "durable": true } } }));
    run.must("POST /amqp/routing/add", binding(queue, 0));
    let topic = format!("{queue}-topic");
    run.must(&format!("PUT /queue/{topic}"), json!({ "topic": {} }));
    run.must(&format!("PUT /queue/{queue}-reader"), json!({ "subscription": { "topic": topic } }));
    run.publish(&topic, &[json!({ "payload": "x" })]);
    let token = run.must("POST /tokens", json!({ "rights": ["watch"] })).json();
    token["id"].as_str().unwrap().to_owned()
}

pub(super) fn play(run: &mut Run, queue: &str, token: &str) {
    overflow(run, &format!("{queue}-latest"));
    consume(run, queue);
    read(run, queue);
    change(run, queue);
    topic(run, queue);
    restore(run, queue);
    for line in [
        format!("DELETE /queue/{queue}/messages/12"),
        format!("DELETE /queue/{queue}/schedules/hourly"),
        format!("DELETE /queue/{queue}-short"),
        format!("DELETE /tokens/{token}"),
        "DELETE /restore".into(),
    ] {
        run.must(&line, Value::Null);
    }
    run.must("POST /amqp/routing/remove", binding(queue, 0));
    run.must(&format!("POST /queue/{queue}/held-keys"), json!({ "holder": "x", "release": [1] }));
    run.must(&format!("POST /queue/{queue}/reconcile"), json!({ "action": "release" }));
    run.must(&format!("POST /queue/{queue}/purge"), json!({ "dead": true }));
}

fn topic(run: &mut Run, queue: &str) {
    let (topic, reader) = (format!("{queue}-topic"), format!("{queue}-reader"));
    let got = run.receive(&reader, 1);
    run.settle(&reader, "ack", &got, json!({}));
    run.must(&format!("GET /queue/{topic}/log"), Value::Null);
    run.must(&format!("POST /queue/{reader}/pause"), json!({}));
    run.must(&format!("POST /queue/{reader}/replay"), json!({ "from": "latest" }));
    run.must(&format!("POST /queue/{topic}/purge"), json!({}));
}

fn consume(run: &mut Run, queue: &str) {
    let mut work = |suffix: &str, verb: &str, body: Value| {
        let queue = format!("{queue}{suffix}");
        let got = run.receive(&queue, 1);
        run.settle(&queue, verb, &got, body);
        got
    };
    work("", "nack", json!({ "delay_ms": HOUR_MS, "error": "later", "trace": "here" }));
    work("", "reject", json!({ "error": "never" }));
    work("", "nack", json!({ "hold_ms": 1, "hold": "queue" }));
    work("-dying", "reject", json!({}));
    for _ in 0..5 {
        work("-slow", "ack", json!({}));
    }
    let held = work("", "extend", json!({ "lease_ms": HOUR_MS }));
    let acks = json!({ "queues": [{ "queue": queue, "receipts": [held[0]["receipt"]] }] });
    let lines = run.must("POST /ack", acks).by_queue();
    assert_eq!(lines[queue]["results"], json!(["done"]), "{lines}");

    let stream = run.open("POST", &format!("/api/v1/queue/{queue}/stream"), "", "{}");
    let mut lines = stream.lines().filter_map(|line| line.unwrap().parse::<Value>().ok());
    let first = lines.next().unwrap();
    assert!(lines.by_ref().take(3).any(|line| line["receipt"].is_string()), "no message: {first}");
    run.must(
        &format!("POST /queue/{queue}/stream/end"),
        json!({ "stream": first["stream"], "keep": 0 }),
    );
}

/// What they answer is for other tests.
fn read(run: &mut Run, queue: &str) {
    for route in coverage::routes() {
        let Some(path) = route.strip_prefix("GET ") else { continue };
        let path = path
            .replace("{queue}", queue)
            .replace("{throttle}", queue)
            .replace("{id}", "1")
            .replace("{name}", "hourly")
            .replace("/backup", &format!("/backup?queue={queue}"));
        let reply = Reply::read(&mut run.open("GET", &path, "", "")).unwrap();
        assert!(reply.status < 500, "{reply:?}");
    }
}

/// Deliveries that come back push others out of a queue with a limit on its ready messages.
fn overflow(run: &mut Run, queue: &str) {
    let held = run.receive(queue, 2);
    run.must(&format!("PATCH /queue/{queue}"), json!({ "max_ready": 1 }));
    run.settle(queue, "nack", &held, json!({}));
    testkit::until("the oldest to be dropped", || {
        [run.count(queue, "ready"), run.count(queue, "dead")] == [1, 4]
    });
    run.must(&format!("DELETE /queue/{queue}"), Value::Null);
}

/// Restores a queue under another name.
fn restore(run: &mut Run, queue: &str) {
    let file = run.must(&format!("GET /backup?queue={queue}-short"), Value::Null).body;
    let mut rest = file.strip_prefix(b"plimsoll backup 1\n").unwrap();
    let (mut declaration, mut messages) = (Vec::new(), Vec::new());
    let copy = || QueueName::new(&format!("copy-{queue}")).unwrap();
    while let Some(frame) = backup::split(rest).unwrap() {
        rest = &rest[frame.bytes.len()..];
        match frame.record {
            Some(Record::Queue(mut of)) => {
                of.name = copy();
                backup::put(&mut declaration, &Record::Queue(of), &[]);
            }
            Some(Record::Message(mut of)) => {
                of.queue = copy();
                backup::put(&mut messages, &Record::Message(of), frame.payload);
            }
            _ => {}
        }
    }
    let mut step = |name: &str, query: &str, body: &[u8]| {
        let kind = format!("Content-Type: {}\r\n", backup::MEDIA_TYPE);
        let reply = run.send(&format!("POST /restore{name}?backup={queue}{query}"), &kind, body);
        run.is_accepted(&reply)
    };
    assert!(step("/check", "&queues=1&bytes=1&largest=1", &declaration));
    if step("", "", &declaration) && !messages.is_empty() {
        step("", "&first=0", &messages);
    }
    step("/finish", "", &[]);
}

fn change(run: &mut Run, queue: &str) {
    for action in [
        "messages/1/run",
        "pause",
        "resume",
        "schedules/hourly/pause",
        "schedules/hourly/resume",
        "schedules/hourly/run",
    ] {
        run.may(&format!("POST /queue/{queue}/{action}"), Value::Null);
    }
    run.may(&format!("POST /queue/{queue}/redrive"), json!({ "ids": ["2"] }));
    run.may(
        &format!("POST /queue/{queue}/throttles"),
        json!({ "throttles": throttles("session") }),
    );
    run.may(&format!("POST /throttle/{queue}/hold"), json!({ "key": ["a"], "for_ms": HOUR_MS }));
    run.may(&format!("PATCH /queue/{queue}"), json!({ "max_attempts": 9 }));
    let time = if run.is_full { "21s" } else { "20s" };
    run.may("PATCH /limits?keep=true", json!({ "retry": { "max": time } }));
    run.may("PATCH /rates?keep=true", json!({ "demote_after": time }));
    let reply = run.send(&format!("POST /webhook/{queue}"), SIGNED, "Hello, World!");
    run.is_accepted(&reply);
    let line = json!({ "queue": queue, "payload": "x" }).to_string();
    let lines = run.send("POST /messages", LINES, &line).by_queue();
    assert_eq!(lines[queue]["status"], if run.is_full { 429 } else { 200 }, "{lines}");
}
