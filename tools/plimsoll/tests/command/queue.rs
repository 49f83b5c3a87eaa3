//! `plimsoll queue` with a broker in another process.

use crate::support;
use crate::support::scripted::scripted;
use crate::support::served::Running;
use crate::support::{Dir, Run, feed, finish, run, signal, spawn, until};
use nix::sys::signal::Signal;
use plimsoll::{LogName, LogOptions, NewRecord, Node, NodeOptions, WriteClass};
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

struct Broker {
    running: Option<Running>,
    url: String,
    _dir: Dir,
}

impl Broker {
    fn new() -> Self {
        let dir = Dir::new();
        let running = Running::over(&dir.data());
        Self { url: running.url().to_owned(), running: Some(running), _dir: dir }
    }

    fn line(&self, line: &str) -> String {
        format!("queue --url {} {line}", self.url)
    }

    fn run(&self, line: &str) -> Run {
        run(&self.line(line), Path::new(""))
    }

    fn feed(&self, line: &str, input: &[u8]) -> Run {
        feed(&self.line(line), Path::new(""), input)
    }

    fn ready(&self) -> u64 {
        let shown = self.run("show jobs --json").exits(0).json();
        shown["messages"]["ready"].as_u64().unwrap()
    }
}

/// Forwarders, such as those of containers and of older proxies, often know no HTTP/2.
#[test]
fn a_way_that_knows_no_http2_is_named_and_taken_with_http1() {
    let url = scripted(|what, _| match what {
        "GET /api/v1/queue?limit=1000" => (200, json!({"queues": [], "next": null}).to_string()),
        _ => (404, what.to_owned()),
    });
    let list = |option| run(&format!("queue --url {url} list --json {option}"), Path::new(""));
    assert_eq!(list("--http1").exits(0).json(), json!([]));
    list("").exits(3).says(&["use the option http1"]);
}

#[test]
fn a_queue_that_cannot_be_read_is_marked_and_its_numbers_are_unknown() {
    let none = json!({"ready": 0, "in_flight": 0, "delayed": 0, "redelivered": 0, "dead": 0});
    let queue = json!({
        "name": "jobs", "revision": 1, "paused": false, "messages": {}, "trouble": "its log is damaged",
        "settings": {}, "depth": 0, "bytes": 0, "bytes_on_disk": 4096, "waiting": 0,
        "published": 0, "delivered": 0, "acked": 0,
    });
    let url = scripted(move |what, _| match what {
        "GET /api/v1/queue/jobs" => (200, queue.to_string()),
        "DELETE /api/v1/queue/jobs" => (200, json!({ "messages": none }).to_string()),
        "GET /api/v1/queue/jobs/explain" => (503, json!({"code": "ERR_UNAVAILABLE"}).to_string()),
        _ => (200, json!({"queues": [queue], "next": null}).to_string()),
    });
    let run = |line: &str| run(&format!("queue --http1 --url {url} {line}"), Path::new(""));
    let list = run("list").exits(0);
    let lines: Vec<_> = list.text().lines().collect();
    let row: Vec<_> = lines[1].split_whitespace().collect();
    assert_eq!(
        (&row[..], lines[2]),
        (&["jobs", "?", "?", "?", "?", "trouble"][..], "jobs: its log is damaged")
    );
    let shown = run("show jobs").exits(0);
    for says in ["trouble     its log is damaged", "messages    unknown", "size        unknown"] {
        assert!(shown.text().contains(says), "{}", shown.text());
    }
    for told in [&run("list --json").exits(0).json()[0], &run("show jobs --json").exits(0).json()] {
        assert_eq!((&told["messages"]["ready"], &told["paused"]), (&json!(null), &json!(false)));
        assert_eq!(told["trouble"], "its log is damaged");
    }
    let deleted = run("delete jobs --yes").exits(0);
    assert_eq!(deleted.text(), "deleted jobs with an unknown number of messages\n");
}

#[test]
fn dead_messages_go_back_in_as_many_requests_as_that_takes() {
    let url = scripted(|what, body| {
        let asked = String::from_utf8_lossy(body);
        let answer = match (what.rsplit('/').next().unwrap(), asked.as_ref()) {
            ("redrive", r#"{"all":true,"to":"review"}"#) => {
                json!({"redriven": 2, "dead": 1, "stay": [{"messages": 1, "why": "review is full"}]})
            }
            // It says for ever that there is more, and moves nothing.
            ("redrive", r#"{"ids":["7","8"]}"#) => json!({"redriven": 0, "dead": 3, "more": true}),
            ("purge", r#"{"only":"dead"}"#) => json!({"purged": 3, "in_flight": 1}),
            _ => return (400, json!({"code": "INVALID_REQUEST", "message": asked}).to_string()),
        };
        (200, answer.to_string())
    });
    let run = |line: &str| run(&format!("queue --http1 --url {url} {line}"), Path::new(""));
    let moved = run("redrive letters --all --to review").exits(3);
    assert_eq!(moved.text(), "2 messages moved to review; 1 is still dead\n");
    moved.says(&["1 message could not move: review is full"]);
    let moved = run("redrive letters 7 8 --json").exits(3);
    assert_eq!(moved.json(), json!({"redriven": 0, "dead": 3, "more": true}));
    moved.says(&["the same command moves the rest"]);
    let purged = run("purge letters --only-dead --yes").exits(0);
    assert_eq!(purged.text(), "deleted 3 messages of letters; 1 in flight\n");
    run("purge letters --only-dead --dead --yes").exits(2);
}

#[test]
fn a_setting_that_only_the_broker_knows_is_passed_on_and_shown() {
    let queue = json!({
        "name": "jobs", "result": "created", "revision": 1, "paused": false, "messages": {},
        "settings": {"new": 1, "other": "x"},
    });
    let url = scripted(move |what, body| match (what, String::from_utf8_lossy(body).as_ref()) {
        ("PUT /api/v1/queue/jobs" | "PATCH /api/v1/queue/jobs", r#"{"new":1}"#)
        | ("GET /api/v1/queue/jobs", _) => (200, queue.to_string()),
        ("GET /api/v1/queue/jobs/explain", _) => {
            (200, json!({"publish": [], "receive": [], "dead_letters": []}).to_string())
        }
        (_, asked) => (400, json!({"code": "INVALID_REQUEST", "message": asked}).to_string()),
    });
    let run = |line: &str| run(&format!("queue --http1 --url {url} {line}"), Path::new(""));
    assert_eq!(run("declare jobs new=1").exits(0).text(), "jobs is declared, with new=1\n");
    assert!(run("show jobs").exits(0).text().contains("settings    new=1 other=x\n"));
    for line in ["declare jobs --change new=1 --json", "show jobs --json"] {
        assert_eq!(run(line).exits(0).json()["settings"]["new"], 1, "{line}");
    }
}

#[test]
fn one_message_is_shown_and_cancelled() {
    let url = scripted(|what, _| match what {
        "GET /api/v1/queue/jobs/messages/4" => {
            let message = json!({
                "id": "4", "payload": "a reminder\n\u{1b}[2J", "headers": {"type": "note"}, "priority": 4,
                "published_ms": 1_766_077_200_000_u64, "attempts": 0, "state": "delayed",
                "until_ms": 1_766_336_400_000_u64, "error": null,
            });
            (200, message.to_string())
        }
        "DELETE /api/v1/queue/jobs/messages/4" => (200, r#"{"id":"4","was":"delayed"}"#.to_owned()),
        "DELETE /api/v1/queue/jobs/messages/5" => {
            (409, r#"{"code":"MESSAGE_IN_FLIGHT","message":"a consumer has it"}"#.to_owned())
        }
        _ => (404, r#"{"code":"NOT_FOUND","message":"nothing is here"}"#.to_owned()),
    });
    let run = |line: &str| run(&format!("queue --http1 --url {url} {line}"), Path::new(""));
    let shown = run("message jobs 4").exits(0);
    for says in ["4  delayed", "ready at    2025-12-21T17:00:00.000Z", "headers     type=note"] {
        assert!(shown.text().contains(says), "{}", shown.text());
    }
    assert!(shown.text().ends_with("\na reminder\n\u{fffd}[2J\n"), "{}", shown.text());
    assert_eq!(run("message jobs 4 --json").exits(0).json()["state"], "delayed");
    let cancelled = run("cancel jobs 4").exits(0);
    assert_eq!(cancelled.text(), "message 4 of jobs is cancelled; it was delayed\n");
    run("cancel jobs 5").exits(3).says(&["a consumer has it"]);
}

#[test]
fn a_message_that_somebody_else_has_by_now_is_told() {
    let url = scripted(|what, _| match what.rsplit('/').next().unwrap() {
        "receive" => {
            let message = json!({"id": "1", "receipt": "r", "payload": "a", "lease_ms": 30_000});
            (200, json!({"messages": [message], "reason": null}).to_string())
        }
        _ => (200, json!({"results": ["gone"]}).to_string()),
    });
    let told = run(&format!("queue --http1 --url {url} receive jobs --json"), Path::new(""));
    let told =
        told.exits(3).says(&["ack of a message of jobs: the message was delivered again since"]);
    assert_eq!(told.error()["code"], "GONE");
}

#[test]
fn a_message_is_published_received_and_acknowledged() {
    let broker = Broker::new();
    assert_eq!(broker.run("declare jobs").exits(0).text(), "jobs is declared, with the defaults\n");
    let stored = broker.run("publish jobs hello --header type=greeting --key k").exits(0);
    assert_eq!(stored.text(), "message 1 is stored in jobs\n");
    let again = broker.run("publish jobs hello --header type=greeting --key k --json").exits(0);
    assert_eq!(again.json()["duplicate"], true);
    let peeked = broker.run("peek jobs").exits(0);
    assert!(peeked.text().lines().nth(1).unwrap().ends_with("hello"), "{}", peeked.text());
    let kept = broker.run("receive jobs --keep 5m --json").exits(0).json();
    assert_eq!((&kept["payload"], &kept["headers"]["type"]), (&"hello".into(), &"greeting".into()));
    broker.run("receive jobs").exits(0).says(&["no message: empty"]);
    let ack = format!("ack jobs {}", kept["receipt"].as_str().unwrap());
    assert_eq!(broker.run(&ack).exits(0).text(), "1 message of jobs done\n");
    broker.run(&ack).exits(0).says(&["acknowledged before"]);
    broker.run("ack jobs nonsense").exits(2).says(&["this receipt does not belong to this queue"]);
    let listed = broker.run("list").exits(0);
    assert_eq!(listed.text().lines().nth(1).unwrap().split_whitespace().last(), Some("ok"));
}

#[test]
fn a_receipt_may_begin_with_a_hyphen_and_options_may_follow_it() {
    let broker = Broker::new();
    broker.run("declare ack").exits(0);
    broker.feed("publish ack --lines", &b"x\n".repeat(252)).exits(0);
    let kept = broker.run("receive ack --count 252 --keep 5m --json").exits(0);
    let field = |line: &str| serde_json::from_str::<Value>(line).unwrap()["receipt"].clone();
    let receipts = |text: &str| {
        Vec::from_iter(text.lines().map(|line| field(line).as_str().unwrap().to_owned()))
    };
    let last = receipts(kept.text()).split_off(246);
    assert_eq!(last.iter().filter(|receipt| receipt.starts_with('-')).count(), 4, "{last:?}");
    let acked = broker.run(&format!("ack ack {} --json", last.join(" "))).exits(0);
    assert_eq!(receipts(acked.text()), last);
    let hyphen = &last[1];
    broker.run(&format!("ack ack -- {hyphen}")).exits(0).says(&["acknowledged before"]);
    broker.run(&format!("ack ack {hyphen} --jsno")).exits(2).says(&["'--jsno'"]);
    broker.run(&format!("ack ack {hyphen} --help")).exits(0);
    // To other commands it is any text.
    broker.run(&format!("publish ack -- {hyphen}")).exits(0);
    assert_eq!(broker.run("receive ack").exits(0).text(), format!("{hyphen}\n"));
    // It can be a queue's name too.
    broker.run(&format!("declare -- {hyphen}")).exits(0);
    broker.run(&format!("publish -- {hyphen} x")).exits(0);
    let kept = broker.run(&format!("receive --keep 5m --json -- {hyphen}")).exits(0);
    broker.run(&format!("ack -- {hyphen} {}", receipts(kept.text())[0])).exits(0);
}

#[test]
fn lines_and_json_are_read_from_standard_input() {
    let broker = Broker::new();
    broker.run("declare jobs").exits(0);
    let lines = support::numbered(2_500);
    broker.run("publish jobs a --lines").exits(2).says(&["leave out the payload"]);
    let told = broker.feed("publish jobs --lines", &lines).exits(0);
    assert_eq!(told.text(), "2,500 messages are stored in jobs\n");
    let received = broker.run("receive jobs --count 2500").exits(0);
    assert_eq!(received.stdout, lines, "in their order, each once");
    assert_eq!(broker.ready(), 0);
    // A payload of bytes, to its last newline.
    broker.feed("publish jobs -", b"\xff\n").exits(0);
    assert_eq!(broker.run("receive jobs").exits(0).stdout, b"\xff\n\n");
    let wrong = b"{\"payload\":\"a\"}\n{\"payload_base64\":\"/w==\"}\n{\"payload\":1}\n";
    let told = broker.feed("publish jobs - --ndjson --json", wrong).exits(2);
    assert_eq!((&told.error()["line"], &told.error()["stored"]), (&3.into(), &2.into()));
    assert_eq!((told.json_lines().len(), broker.ready()), (2, 2));
    // A slow input is not held back.
    let mut slow = spawn(&broker.line("publish jobs - --lines"), Path::new(""));
    std::io::Write::write_all(slow.stdin.as_mut().unwrap(), b"first\n").unwrap();
    until("the first line is stored", || broker.ready() == 3);
    drop(slow.stdin.take());
    finish(slow).exits(0);
}

/// Files as Windows and its tools write them.
#[test]
fn text_from_windows_is_taken_or_refused_with_the_way_out() {
    let broker = Broker::new();
    broker.run("declare jobs").exits(0);
    broker.feed("publish jobs - --lines", b"\xef\xbb\xbfone\r\ntwo\r\n").exits(0);
    assert_eq!(broker.run("receive jobs --count 2").exits(0).text(), "one\ntwo\n");
    let ndjson = "\u{feff}{\"payload\":\"a\"}\r\n{\"payload\":\"b\"}\r\n\r\n";
    let told = broker.feed("publish jobs - --ndjson", ndjson.as_bytes()).exits(0);
    assert_eq!(told.text(), "2 messages are stored in jobs\n");
    let utf16: Vec<u8> = ndjson.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for form in ["--lines", "--ndjson"] {
        let told = broker.feed(&format!("publish jobs - {form}"), &utf16).exits(2);
        told.says(&["the text is in UTF-16", "iconv -f UTF-16 -t UTF-8", "0 messages are stored"]);
    }
    assert_eq!(broker.ready(), 2);
}

/// `5M` was five months.
#[test]
fn a_duration_that_could_mean_two_things_is_refused() {
    for line in [
        "queue publish jobs a --ttl 5M",
        "queue publish jobs a --delay 5M",
        "queue publish jobs a --timeout 5M",
        "queue receive jobs --wait 5M",
        "queue receive jobs --keep 5M",
        "append {} jobs --timeout 5M",
    ] {
        run(line, Path::new("/nowhere")).exits(2).says(&["write 5m or 5min for minutes"]);
    }
}

#[test]
fn a_full_queue_is_75_with_the_limit_and_what_is_stored() {
    let broker = Broker::new();
    broker.run("declare jobs max_queue_depth=2").exits(0);
    let told = broker.feed("publish jobs - --lines --timeout 1s --json", b"a\nb\nc\nd\n").exits(75);
    let error = told.error();
    assert_eq!((&error["error"], &error["reason"]), (&"ERR_LIMITED".into(), &"queue_full".into()));
    assert_eq!((&error["line"], &error["stored"]), (&3.into(), &2.into()));
    assert!(error["retry_after_ms"].as_u64().unwrap() >= 1_000, "{error}");
    told.says(&[
        "not stored within 1s, refused by queue_full (max_queue_depth = 2): ",
        "2 messages are stored",
    ]);
    // Space comes while it waits.
    let waiting = spawn(&broker.line("publish jobs c --timeout 30s"), Path::new(""));
    until("it is refused", || {
        broker.run("show jobs").text().contains("publishers wait: queue_full")
    });
    broker.run("receive jobs").exits(0);
    finish(waiting).exits(0);
}

#[test]
fn queues_are_looked_after() {
    let broker = Broker::new();
    for line in ["show jobs", "publish jobs a", "receive jobs", "pause jobs"] {
        broker.run(line).exits(3).says(&["there is no queue \"jobs\"; `plimsoll queue declare`"]);
    }
    broker.run("declare jobs max_attempts=3 lease_ms=500").exits(0);
    broker.run("declare jobs").exits(2).says(&["--change"]);
    let changed = broker.run("declare jobs --change max_attempts=4").exits(0);
    assert_eq!(changed.text(), "jobs is changed, with max_attempts=4 lease_ms=500\n");
    broker.run("declare jobs ttl=5").exits(2).says(&["did you mean `message_ttl_ms`?"]);
    broker.run("declare jobs --change lease=5").exits(2).says(&["did you mean `lease_ms`?"]);
    broker.run("pause jobs").exits(0);
    broker.run("publish jobs a").exits(0);
    broker.run("receive jobs").exits(0).says(&["no message: paused"]);
    let shown = broker.run("show jobs").exits(0);
    assert!(shown.text().contains("receivers wait: paused"), "{}", shown.text());
    broker.run("resume jobs").exits(0);
    let purged = broker.run("purge jobs --yes").exits(0);
    assert_eq!(purged.text(), "deleted 1 message of jobs; 0 in flight\n");
    broker.run("delete jobs --yes").exits(0);
    assert_eq!(broker.run("list --json").exits(0).json(), serde_json::json!([]));
}

/// What was printed to nobody was acknowledged, and lost.
#[test]
fn what_could_not_be_printed_is_given_back() {
    let broker = Broker::new();
    broker.run("declare jobs").exits(0);
    broker.run("publish jobs a").exits(0);
    let mut command = support::command(&broker.line("receive jobs"), Path::new(""));
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    assert_eq!(command.stdout(full).status().unwrap().code(), Some(3));
    assert_eq!(broker.run("receive jobs").exits(0).text(), "a\n");
}

#[test]
fn following_ends_in_order_and_a_broker_that_is_not_there_is_named() {
    let mut broker = Broker::new();
    broker.run("declare jobs").exits(0);
    let follow = spawn(&broker.line("receive jobs --follow"), Path::new(""));
    broker.feed("publish jobs - --lines", b"a\nb\n").exits(0);
    until("both are done", || {
        broker.run("show jobs --json").exits(0).json()["acked"].as_u64() == Some(2)
    });
    signal(&follow, Signal::SIGINT);
    assert_eq!(finish(follow).exits(0).text(), "a\nb\n");
    broker.running.take().unwrap().stop();
    broker
        .run("list")
        .exits(3)
        .says(&["cannot reach the broker at http://127.0.0.1:", "plimsoll serve"]);
    let told = broker.run("publish jobs a --timeout 300ms").exits(3);
    told.says(&["not stored within 300ms: cannot reach the broker"]);
}

/// It was tried for 30 s, though no retry could help, and only then was the reason told.
#[test]
fn a_queue_that_a_later_version_has_written_to_is_told_at_once() {
    let dir = Dir::new();
    let served = |commands: &dyn Fn(&str)| {
        let broker = Running::over(&dir.data());
        commands(&format!("queue --url {}", broker.url()));
        broker.stop();
    };
    let run = |line: String| run(&line, Path::new(""));
    let receipt = std::cell::RefCell::new(String::new());
    served(&|queue| {
        run(format!("{queue} declare jobs")).exits(0);
        run(format!("{queue} publish jobs one")).exits(0);
        let got = run(format!("{queue} receive jobs --json")).exits(0).json();
        *receipt.borrow_mut() = got["receipt"].as_str().unwrap().to_owned();
    });
    let node = Node::open(dir.data(), NodeOptions::default()).unwrap();
    let catalogue = LogName::new("broker/catalogue").unwrap();
    let log = node.open_log(&catalogue, LogOptions::default()).unwrap();
    let line = r#"{"kind":"declare","v":1,"id":"0000000000000001","name":"jobs","settings":{"throttles":["api"]},"revision":2,"at_ms":5}"#;
    log.publish(WriteClass::Coordination, &[NewRecord::new(line.as_bytes())]).unwrap();
    drop(log);
    node.close().unwrap();
    served(&|queue| {
        let begun = Instant::now();
        for line in ["publish jobs two".to_owned(), format!("ack jobs {}", receipt.borrow())] {
            run(format!("{queue} {line}")).exits(3).says(&["throttles", "later version"]);
        }
        assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
    });
}

#[test]
fn throttles_are_listed_shown_and_held() {
    use plimsoll_client::{Client, Key, Message, Receive, Throttle};
    let broker = Broker::new();
    broker.run(r#"declare jobs fairness_weights={"a":2,"b":3}"#).exits(0);
    let changed = broker.run(r#"declare jobs --change fairness_weights={"a":null} --json"#);
    assert_eq!(changed.exits(0).json()["settings"]["fairness_weights"], json!({"b": 3}));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let jobs = Client::new(&broker.url).unwrap().queue("jobs");
        let api = Throttle::named("api").key([Key::header("c")]).limit(1, Duration::from_hours(1));
        for _ in 0..3 {
            jobs.publish(Message::new("").header("c", "x\u{1b}")).await.unwrap();
            jobs.receive(&Receive::default().throttle(api.clone())).await.unwrap();
        }
    });
    let throttle = |line| run(&format!("throttle --url {} {line}", broker.url), Path::new(""));
    for (ran, says) in [
        (throttle("list"), "api 2 1 1 per 1h by header c; messages without it share a bucket"),
        (throttle("show api"), "x\u{fffd} 2 1 of 1 per 1h in "),
        (throttle("hold api y --for 5min"), "(held)"),
        (throttle("bucket api y"), "(held)"),
        (throttle("hold api y --for 0s"), "y 0 0 of 1 per 1h now"),
        (broker.run("show jobs"), "throttle api: 1 per 1h"),
    ] {
        let text = ran.exits(0).text().split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(says), "{text}");
    }
    assert_eq!(throttle("show api --json").exits(0).json()["queues"], json!(["jobs"]));
    throttle("show other").exits(3);
    throttle("bucket api a b").exits(2);
}
