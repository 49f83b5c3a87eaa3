//! The workers of `examples/workers/`, while their broker is killed, refuses and starts again.

use crate::support::scripted::scripted;
use crate::support::served::{Running, line};
use crate::support::{Dir, feed, finish, numbered, run, signal, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::channel;
use testkit::has;

const MESSAGES: u64 = 200;

fn start(program: &str, worker: &str, queue: &str) -> Child {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/workers");
    let mut command = Command::new(program);
    command.arg(folder.join(worker)).arg(queue).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// It handles every message, whatever happens to the broker meanwhile.
fn outlives(program: &str, worker: &str) {
    let dir = Dir::new();
    let network = testkit::Network::claim();
    let address = format!("{}:7272", network.host(1));
    let serve = || Running::new(&format!("--listen {address}"), &dir.path(""), &[]);
    let broker = serve();
    let url = format!("--url http://{address}");
    // Deliveries whose answer the crash has cut off come again soon.
    run(&format!("queue {url} declare jobs lease_ms=2000"), &dir.data()).exits(0);
    feed(&format!("queue {url} publish jobs - --lines"), &dir.data(), &numbered(MESSAGES)).exits(0);

    let mut worker = start(program, worker, &format!("http://{address}/api/v1/queue/jobs"));
    let mut handled = std::io::BufReader::new(worker.stdout.take().unwrap());
    let mut seen = BTreeSet::new();
    while seen.len() < 50 {
        seen.insert(line(&mut handled));
    }
    drop(broker);
    let broker = serve();
    while (seen.len() as u64) < MESSAGES {
        let line = line(&mut handled);
        assert!(!line.is_empty(), "the worker has ended: {}", finish(worker).stderr);
        seen.insert(line);
    }
    // The last one is acknowledged too.
    until("an empty queue", || {
        let shown = run(&format!("queue {url} show jobs --json"), &dir.data()).exits(0).json();
        shown["messages"]["ready"] == 0 && shown["messages"]["in_flight"] == 0
    });
    signal(&worker, Signal::SIGTERM);
    finish(worker).exits(0);
    broker.stop();
}

/// Refusals and lost answers are asked for again, and a signal lets it finish what it has.
fn persists(program: &str, worker: &str) {
    let message = json!({"id": "1", "receipt": "r", "payload": "a", "lease_ms": 30_000});
    let message = json!({ "messages": [message] }).to_string();
    let (asked, requests) = channel();
    let (stopped, stop) = channel();
    let mut before = 0;
    let url = scripted(move |what, body| {
        let verb = what.rsplit('/').next().unwrap().to_owned();
        asked.send((verb, String::from_utf8_lossy(body).into_owned())).unwrap();
        before += 1;
        match before {
            1 => (503, "<html>".to_owned()),
            2 => (429, "{}".to_owned()),
            3 => (200, message.clone()),
            4 => (502, String::new()),
            5 => (0, String::new()),
            6 => (200, json!({ "result": "already" }).to_string()),
            _ => {
                // It is stopped while it waits for this answer, and gets a message with it.
                stop.recv().unwrap();
                let verb = what.rsplit('/').next().unwrap();
                let done = json!({ "result": "done" }).to_string();
                (200, if verb == "receive" { message.clone() } else { done })
            }
        }
    });
    let worker = start(program, worker, &format!("{url}/api/v1/queue/jobs"));
    let seen: Vec<(String, String)> = requests.iter().take(7).collect();
    let verbs: Vec<&str> = seen.iter().map(|(verb, _)| verb.as_str()).collect();
    assert_eq!(verbs, ["receive", "receive", "receive", "ack", "ack", "ack", "receive"]);
    assert_eq!((&seen[3].1, &seen[4].1), (&seen[4].1, &seen[5].1));
    signal(&worker, Signal::SIGTERM);
    stopped.send(()).unwrap();
    stopped.send(()).unwrap();
    assert_eq!(finish(worker).exits(0).text(), "a\na\n");
    let last: Vec<String> = requests.try_iter().map(|(verb, _)| verb).collect();
    assert_eq!(last, ["ack"], "it takes no message more");
}

#[test]
fn the_python_worker_outlives_its_broker() {
    if has("the_python_worker_outlives_its_broker", "python3") {
        outlives("python3", "worker.py");
    }
}

#[test]
fn the_node_worker_outlives_its_broker() {
    if has("the_node_worker_outlives_its_broker", "node") {
        outlives("node", "worker.mjs");
    }
}

#[test]
fn the_python_worker_persists() {
    if has("the_python_worker_persists", "python3") {
        persists("python3", "worker.py");
    }
}

#[test]
fn the_node_worker_persists() {
    if has("the_node_worker_persists", "node") {
        persists("node", "worker.mjs");
    }
}

/// What it cannot handle comes back later, not at once until no attempt is left. With no URL it ends.
fn pauses(program: &str, worker: &str) {
    let message =
        |attempts| json!({"id": "1", "receipt": "r", "lease_ms": 30_000, "attempts": attempts});
    let (asked, requests) = channel();
    let mut attempts = 0;
    let url = scripted(move |what, body| {
        if what.ends_with("receive") {
            // There is nothing in it to handle.
            attempts += 1;
            return (200, json!({ "messages": [message(attempts)] }).to_string());
        }
        asked.send((what.to_owned(), serde_json::from_slice::<Value>(body).unwrap())).unwrap();
        (200, json!({ "result": "done" }).to_string())
    });
    let worker_there = start(program, worker, &format!("{url}/api/v1/queue/jobs"));
    for delay_ms in [10_000, 20_000, 40_000] {
        let (what, body) = requests.recv().unwrap();
        assert!(what.ends_with("/nack"), "{what}");
        assert_eq!(body["delay_ms"], delay_ms);
    }
    signal(&worker_there, Signal::SIGTERM);
    finish(worker_there).exits(0);
    let said = finish(start(program, worker, "jobs")).exits(1).stderr;
    assert!(said.contains("not the URL of a queue"), "{said}");
}

#[test]
fn the_python_worker_pauses() {
    if has("the_python_worker_pauses", "python3") {
        pauses("python3", "worker.py");
    }
}

#[test]
fn the_node_worker_pauses() {
    if has("the_node_worker_pauses", "node") {
        pauses("node", "worker.mjs");
    }
}
