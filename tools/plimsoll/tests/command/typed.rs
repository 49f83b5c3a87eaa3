//! Input as people type it is understood or refused, never misread.

use crate::support::served::Running;
use crate::support::{Dir, Run, command, feed, finish};
use serde_json::json;
use std::path::Path;
use std::process::Stdio;

struct Broker(Running, Dir);

impl Broker {
    fn new() -> Self {
        let dir = Dir::new();
        let broker = Self(Running::over(&dir.data()), dir);
        broker.run("queue declare q", "delay_header=eta").exits(0);
        broker
    }

    /// `last` is one argument.
    fn run(&self, line: &str, last: &str) -> Run {
        let mut command = command(line, &self.1.data());
        command.arg(last).env("PLIMSOLL_URL", self.0.url());
        finish(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    }
}

#[test]
fn times_of_schedules() {
    let broker = Broker::new();
    let next =
        |cron| broker.run("schedule set q s --json --cron", cron).exits(0).json()["next_ms"].take();
    assert_eq!(next("5/20 1/2 29 2 *"), next("5-59/20 1-23/2 29 2 *"));
    broker.run("schedule set q s --cron", "0 0 * * 1/2").exits(2).says(&["MON-FRI/2"]);
    broker.run("schedule set q s --cron", "*/90 * * * *").exits(2).says(&["--every"]);
    broker
        .run("schedule set q s --every 1h --header a=1 --header", "a=2")
        .exits(2)
        .says(&["twice"]);
    for every in ["1month", "2 Months", "P1M", "0.5y"] {
        broker.run("schedule set q s --every", every).exits(2).says(&["@monthly"]);
    }
    broker.run("schedule set q s --every", "30days").exits(0);
}

#[test]
fn payloads_and_headers() {
    let broker = Broker::new();
    let line = format!("schedule set q s - --every 1d --json --url {}", broker.0.url());
    assert_eq!(feed(&line, Path::new(""), b"text").exits(0).json()["message"]["payload"], "text");
    feed(&line, Path::new(""), &[b'x'; 16_385]).exits(2).says(&["at most 16384"]);
    let set = "schedule set q s --every 1d --json --header";
    assert_eq!(
        broker.run(set, "a:b = c").exits(0).json()["message"]["headers"],
        json!({ "a:b": "c" })
    );
    for header in ["query: a=b", "url:http://a/?b=c", "hash:YQ=="] {
        for line in [set, "queue publish q x --header"] {
            broker.run(line, header).exits(2).says(&["NAME=VALUE"]);
        }
    }
}

#[test]
fn times_without_an_offset() {
    let broker = Broker::new();
    let publish = |eta| broker.run("queue publish q x --header", &format!("eta={eta}"));
    for eta in ["2020-01-01T12:00:00", "2020-01-01", "1800000000", "9000-01-01T00:00Z"] {
        publish(eta).exits(2).says(&["delay_header", "offset"]);
    }
    for eta in ["", "2020-01-01 12:00+02:00"] {
        publish(eta).exits(0);
    }
    broker
        .run("token create --rights admin --expires", "9000-01-01T12:00")
        .exits(2)
        .says(&["offset"]);
    broker.run("read {} log --since", "09:37:00").exits(2).says(&["09:37:00Z"]);
}

#[test]
fn a_token_with_a_byte_order_mark() {
    let broker = Broker::new();
    let token =
        format!("\u{feff}{}", broker.run("token create --rights", "admin").exits(0).text().trim());
    broker.run("queue list --token", &format!("{token}\r")).exits(0);
}

#[test]
fn a_bad_receipt_is_named_and_the_others_count() {
    let broker = Broker::new();
    broker.run("queue publish q", "x").exits(0);
    let kept = broker.run("queue receive q --json --keep", "5m").exits(0).json();
    let line = format!("queue ack q first {}", kept["receipt"].as_str().unwrap());
    let acked = broker.run(&line, "").exits(2).says(&["receipt \"first\"", "receipt \"\""]);
    assert_eq!(acked.text(), "1 message of q done\n");
}

#[test]
fn advice_fits_the_mistake() {
    let broker = Broker::new();
    for (line, last, said, unsaid) in [
        ("queue declare r max_attempts=1", "max_attempts=2", "twice", "declared"),
        ("queue declare r", r#"webhook={"colour":1}"#, "`secret`", "set_by"),
        ("queue delete --yes", "typo", "queue list", "declare"),
        ("schedule set q s --every", "1M", "--cron", "1months"),
        ("backup save", "nodir/x", "nodir/x", "plimsoll-backup-"),
        ("serve --listen 127.0.0.1:0 --data {} --set", "broker.retention=1month", "months", "30d"),
    ] {
        let told = broker.run(line, last).says(&[said]);
        assert!(!told.stderr.contains(unsaid), "{}", told.stderr);
    }
    for (line, is_for_curl) in [
        ("PUT /queue/r", false),
        ("POST /queue/q/messages\nContent-Type: application/x-ndjson", true),
    ] {
        let told = crate::cluster::nodes::ask(broker.0.url(), line, "{}{}").has(400);
        assert_eq!(told.text().contains("curl"), is_for_curl, "{}", told.text());
    }
}

#[test]
fn svix_is_a_sender_and_a_refused_webhook_is_called_so() {
    let broker = Broker::new();
    broker.run("queue declare r", r#"webhook={"sender":"svix","secret":"whsec_YWJj"}"#).exits(0);
    crate::cluster::nodes::ask(broker.0.url(), "POST /webhook/r", "x").has(403);
    for (line, last) in
        [("queue explain", "r"), ("queue show", "r"), ("queue", "list"), ("top", "--once")]
    {
        let told = broker.run(line, last).exits(0);
        assert!(told.text().contains("  webhook\n"), "{}", told.text());
    }
}

#[test]
fn a_publish_that_waits_says_why() {
    let broker = Broker::new();
    broker.run("queue declare r", "max_queue_depth=1").exits(0);
    broker.run("queue publish r", "x").exits(0);
    let mut waiting = crate::support::spawn(
        &format!("queue publish r x --url {}", broker.0.url()),
        Path::new(""),
    );
    let said = crate::support::served::line(&mut std::io::BufReader::new(
        waiting.stderr.as_mut().unwrap(),
    ));
    broker.run("queue receive", "r").exits(0);
    finish(waiting).exits(0);
    assert!(said.contains("the publish waits (queue_full"), "{said}");
}
