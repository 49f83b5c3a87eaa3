//! `plimsoll forward`, between a real broker and a scripted API.

mod outages;
mod responses;
mod surroundings;

use crate::support::scripted::{response, verbatim};
use crate::support::served::{Running, line};
use crate::support::{Dir, Run, command, feed, finish, run, signal, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::fs::File;
use std::io::BufReader;
use std::process::{Child, ChildStdout, Stdio};
use std::sync::mpsc::channel;
use testkit::http::ask;

/// The command, which ends with its test.
pub(crate) struct Forwarding(Option<Child>, BufReader<ChildStdout>);

impl Forwarding {
    pub(crate) fn start(broker: &Running, rest: &str, dir: &Dir) -> Self {
        Self::with(broker, &format!("jobs {rest}"), dir, &[])
    }

    fn with(broker: &Running, rest: &str, dir: &Dir, variables: &[(&str, &str)]) -> Self {
        Self::at(broker.url(), rest, dir, variables)
    }

    fn at(url: &str, rest: &str, dir: &Dir, variables: &[(&str, &str)]) -> Self {
        let mut command = command(&format!("forward --json --url {url} {rest}"), &dir.path(""));
        command.envs(variables.iter().copied()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let told = BufReader::new(child.stdout.take().unwrap());
        Self(Some(child), told)
    }

    pub(crate) fn next(&mut self) -> Value {
        let line = line(&mut self.1);
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("{}", self.finish().stderr))
    }

    /// The next line of a message that is not held.
    fn next_end(&mut self) -> Value {
        std::iter::repeat_with(|| self.next()).find(|of| of["result"] != "held").unwrap()
    }

    fn interrupt(&self) {
        signal(self.0.as_ref().unwrap(), Signal::SIGTERM);
    }

    fn finish(&mut self) -> Run {
        finish(self.0.take().unwrap())
    }
}

impl Drop for Forwarding {
    fn drop(&mut self) {
        if let Some(child) = &mut self.0 {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

/// A broker whose queue `jobs` has these messages.
fn broker(dir: &Dir, settings: &str, messages: &[Value]) -> Running {
    let broker = Running::over(&dir.data());
    ask(broker.url(), "PUT", "/api/v1/queue/jobs", settings).has(201);
    let lines: String = messages.iter().map(|message| format!("{message}\n")).collect();
    let publish = format!("queue publish --url {} jobs - --ndjson", broker.url());
    feed(&publish, &dir.data(), lines.as_bytes()).exits(0);
    broker
}

pub(crate) fn counts(broker: &Running) -> [u64; 4] {
    let shown = ask(broker.url(), "GET", "/api/v1/queue/jobs", "").json();
    ["ready", "in_flight", "delayed", "dead"].map(|of| shown["messages"][of].as_u64().unwrap())
}

#[test]
fn each_response_settles_its_message_in_its_way() {
    let dir = Dir::new();
    let mut messages = ["fine", "busy", "flaky", "wrong", "cut"].map(|of| json!({ "payload": of }));
    messages[0]["headers"] = json!({ "Customer": "acme", "authorization": "mine", "other": "x" });
    messages[0]["content_type"] = "text/csv".into();
    let split = json!({ "payload": "split", "headers": { "customer": "a\r\nb: c" } });
    let messages = [&messages[..], &[split]].concat();
    let broker = broker(&dir, r#"{"max_attempts":2,"retry_delay_ms":1}"#, &messages);
    let (asked, requests) = channel();
    let mut calls = HashMap::new();
    let api = verbatim(move |head, body| {
        let body = String::from_utf8_lossy(body).into_owned();
        asked.send((body.clone(), head.to_owned())).unwrap();
        match (body.as_str(), *calls.entry(body.clone()).and_modify(|n| *n += 1).or_insert(1)) {
            // More refusals than it has attempts.
            ("busy", ..=3) => response(429, "Retry-After: 0.01\r\n", ""),
            ("flaky", 1) => response(503, "", ""),
            ("wrong", _) => response(422, "", &format!("no\n\x1b[2J{}", "é".repeat(100_000))),
            ("cut", _) => String::new(),
            _ => response(200, "", "ok"),
        }
    });
    dir.file("key", b"Bearer s3cret\n");
    let options = "--header Authorization=@{}/key --pass-header customer --pass-header authorization \
        --message-error 4xx,5xx";
    let mut forward = Forwarding::start(&broker, &format!("{api}/in?k=s3cret {options}"), &dir);
    let mut ends = Vec::new();
    while ends.len() < messages.len() {
        let told = forward.next();
        assert!(!told.to_string().contains("s3cret"), "{told}");
        if told["result"] != "held" && (told["result"] != "failed" || told["attempt"] == 2) {
            ends.push(told);
        }
    }
    forward.interrupt();
    assert_eq!(forward.finish().exits(0).stderr, "");
    ends.sort_by_key(|of| of["id"].to_string());
    let results = Vec::from_iter(ends.iter().map(|of| of["result"].as_str().unwrap()));
    assert_eq!(results, ["done", "done", "done", "rejected", "failed", "rejected"]);
    assert_eq!((&ends[1]["attempt"], &ends[2]["attempt"]), (&json!(1), &json!(2)));
    assert_eq!(counts(&broker), [0, 0, 0, 3]);
    let dead = ask(broker.url(), "GET", "/api/v1/queue/jobs/dead", "");
    for error in ["HTTP 422 no \u{fffd}[2Jéé", "the header customer has a control character"] {
        assert!(dead.text().contains(error), "{}", dead.text());
    }

    let requests = Vec::from_iter(requests.try_iter());
    let heads = |body: &'static str| requests.iter().filter(move |of| of.0 == body).map(|of| &of.1);
    let fine = heads("fine").next().unwrap();
    for part in ["POST /in?k=s3cret ", "type: text/csv", "customer: acme", ": Bearer s3cret\r"] {
        assert!(fine.contains(part), "{fine}");
    }
    assert!(!fine.contains("mine") && !fine.contains("other"), "{fine}");
    let key = |head: &String| head.lines().find(|of| of.starts_with("idem")).unwrap().to_owned();
    let keys = Vec::from_iter(heads("flaky").map(key));
    assert!(keys[0] == keys[1] && keys[0] != key(fine), "{keys:?}");
    assert_eq!((heads("wrong").count(), heads("split").count()), (1, 0));
}

#[test]
fn rate_headers_stop_the_calls_of_one_customer_and_not_of_the_others() {
    let dir = Dir::new();
    let messages = ["a", "a", "b"].map(|of| json!({ "payload": of, "headers": { "who": of } }));
    let broker = broker(&dir, "", &messages);
    let api = verbatim(|_, _| {
        response(200, "X-RateLimit-Remaining: 0\r\nX-RateLimit-Reset: 3600\r\n", "")
    });
    let options = format!("{api} --concurrency 1 --throttle crm=100/1s,by=who");
    let mut forward = Forwarding::start(&broker, &options, &dir);
    let told = [(); 3].map(|()| forward.next());
    let mut results = told.each_ref().map(|of| (of["id"].to_string(), of["result"].as_str()));
    results.sort();
    assert_eq!(results.map(|of| of.1.unwrap()), ["done", "held", "done"]);
    let held = told.iter().find(|of| of["result"] == "held").unwrap();
    assert!(held["status"].is_null() && held["hold_ms"].as_u64() > Some(3_000_000), "{held}");
    ask(broker.url(), "GET", "/api/v1/throttle/crm", "").has(200);
}

#[test]
fn a_silent_api_times_out_and_a_signal_lets_a_call_finish() {
    let dir = Dir::new();
    let broker = broker(&dir, r#"{"retry_delay_max_ms":1}"#, &[json!({ "payload": "a" })]);
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = format!("http://{} --timeout 100ms", silent.local_addr().unwrap());
    ask(broker.url(), "PATCH", "/api/v1/queue/jobs", r#"{"max_attempts":1000}"#).has(200);
    let mut forward = Forwarding::start(&broker, &options, &dir);
    assert_eq!(forward.next()["error"], "no response in 100ms");
    forward.interrupt();
    forward.finish().exits(0);

    let ((asked, request), (go, may_answer)) = (channel(), channel());
    let api = verbatim(move |_, _| {
        asked.send(()).unwrap();
        may_answer.recv().map(|()| response(204, "", "")).unwrap_or_default()
    });
    let mut forward = Forwarding::start(&broker, &api, &dir);
    request.recv().unwrap();
    forward.interrupt();
    go.send(()).unwrap();
    assert_eq!(forward.next()["result"], "done");
    forward.finish().exits(0);
    assert_eq!(counts(&broker), [0; 4]);
}

#[test]
fn wrong_input_is_named_and_no_secret_is_repeated() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let own = broker.url();
    let forward = |rest: &str| run(&format!("forward --url {own} jobs {rest}"), &dir.data());
    for (rest, says) in [
        ("localhost/s3cret".to_owned(), "cannot post to this URL"),
        (own.replace("//", "//me:s3cret@"), "credentials as a header"),
        (format!("{own} --header Authorization:s3cret"), "expected NAME=VALUE"),
        (format!("{own} --pass-header Content-Length"), "belongs to the connection"),
        (format!("{own} --throttle api=9"), "expected NAME=COUNT/TIME"),
        (format!("{own} --throttle api=9/1"), "the unit is missing"),
        (format!("{own} --message-error 2xx"), "from 300 to 599"),
        (format!("{own} --concurrency 0"), "from 1 to 1000"),
    ] {
        assert!(!forward(&rest).exits(2).says(&[says]).stderr.contains("s3cret"), "{rest}");
    }
    forward(own).exits(3).says(&["queue declare"]);
}

#[test]
fn it_goes_on_when_its_output_is_full_or_closed() {
    let full = || Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    for out in [full(), std::io::pipe().unwrap().1.into()] {
        let dir = Dir::new();
        let broker = broker(&dir, "", &vec![json!({ "payload": "x" }); 10]);
        let api = verbatim(|_, _| response(200, "", ""));
        let line = format!("forward --url {} jobs {api} --concurrency 1", broker.url());
        let mut child = command(&line, &dir.data()).stdout(out).stderr(full()).spawn().unwrap();
        until("all are acknowledged", || counts(&broker) == [0; 4]);
        signal(&child, Signal::SIGTERM);
        assert!(child.wait().unwrap().success());
    }
}

fn fill(broker: &Running, queue: &str, attempts: u32, payloads: &[&str]) {
    let path = format!("/api/v1/queue/{queue}");
    let settings = json!({ "max_attempts": attempts, "retry_delay_ms": 1 });
    ask(broker.url(), "PUT", &path, &settings.to_string());
    for payload in payloads {
        ask(broker.url(), "POST", &format!("{path}/messages"), payload).has(201);
    }
}
