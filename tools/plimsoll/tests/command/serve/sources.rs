//! Settings from the file, the environment, flags and live changes.

use crate::support::served::Running;
use crate::support::{Dir, feed, run};
use std::path::Path;

/// The status between spaces, and the body.
fn ask(broker: &Running, method: &str, path: &str, body: &str) -> String {
    let reply = testkit::http::ask(broker.url(), method, &format!("/api/v1/{path}"), body);
    format!(" {} {}", reply.status, reply.text())
}

/// The value and the kind of source.
fn shown(flags: &str, name: &str) -> String {
    let table = run(&format!("settings {flags}"), Path::new("")).exits(0);
    let title =
        if flags.contains("--url") { "The settings of the running" } else { "What a start" };
    assert!(table.text().starts_with(title));
    let row = table.text().lines().find_map(|row| row.strip_prefix(&format!("{name} "))).unwrap();
    row.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_source_replaces_those_before_it_and_kept_changes_outlast_a_crash() {
    let dir = Dir::new();
    let text = "[[listen]]\naddress = '127.0.0.1:0'\n[limits.memory]\nhold = '1s'\nsoft = '70%'\nhard = '91%'";
    let file = format!("--settings {}", dir.file("s.toml", text.as_bytes()).display());
    assert_eq!(shown(&file, "limits.memory.soft"), "70% file");
    let variables =
        [("PLIMSOLL_LIMITS__MEMORY__SOFT", "71%"), ("PLIMSOLL_LIMITS__MEMORY__HARD", "92%")];
    let start = |hard| {
        Running::new(&format!("{file} --set limits.memory.hard={hard}%"), &dir.path(""), &variables)
    };
    let memory = |of: &Running| {
        let url = format!("--url {}", of.urls[0]);
        ["clear", "hold", "soft", "hard"].map(|name| shown(&url, &format!("limits.memory.{name}")))
    };
    let patch = |of: &Running, keep: bool, field: &str| {
        ask(of, "PATCH", &format!("limits?keep={keep}"), &format!(r#"{{"memory":{{{field}}}}}"#))
    };
    let broker = start(93);
    assert_eq!(memory(&broker), ["5% built-in", "1s file", "71% environment", "93% flag"]);
    assert!(patch(&broker, true, r#""soft":"85%""#).contains(r#""soft":"85%","hard":"93%""#));
    patch(&broker, false, r#""hard":"99%""#);
    // It would not fit at the next start.
    assert!(patch(&broker, true, r#""soft":"94%""#).starts_with(" 400 "));
    assert_eq!(memory(&broker)[2..], ["85% kept", "99% live"]);
    drop(broker);
    let broker = start(80);
    assert_eq!(memory(&broker)[2..], ["71% environment", "80% flag"]);
    assert!(ask(&broker, "GET", "attention", "").contains("kept limits do not fit"));
    drop(broker);
    let broker = start(93);
    assert_eq!(memory(&broker)[2..], ["85% kept", "93% flag"]);
    patch(&broker, true, r#""soft":null"#);
    assert_eq!(memory(&broker)[2], "71% environment");
}

#[test]
fn payloads_and_queues_are_bounded_as_set() {
    const MAX: usize = 1_024_000;
    let scratch = Dir::new();
    let dir = &scratch.path("");
    let start = |max| {
        Running::new(
            &format!(
                "--listen 127.0.0.1:0 --set broker.payload_max={max} --set broker.queues_max=2"
            ),
            dir,
            &[],
        )
    };
    let queue = |of: &Running, line: &str, len| {
        feed(&format!("queue {line} --url {}", of.urls[0]), dir, &vec![1; len])
    };
    let broker = start("1000KiB");
    queue(&broker, "declare letters", 0).exits(0);
    queue(&broker, "declare jobs dead_letter_queue=letters max_attempts=1", 0).exits(0);
    queue(&broker, "declare third", 0).exits(2).says(&["queues_max is 2"]);
    queue(&broker, "publish jobs - --payload-max 1000KiB --delay 1ms", MAX).exits(0);
    assert!(ask(&broker, "POST", "queue/jobs/messages", &"x".repeat(MAX)).contains(" 201 "));
    drop(broker);
    // What is stored outlives a lower bound, as a dead letter too.
    let broker = start("32768");
    queue(&broker, "publish jobs -", 32_769).exits(2).says(&["32768"]);
    queue(&broker, "publish jobs -", 300_000).exits(2).says(&["more than 262144", "--payload-max"]);
    queue(&broker, "publish jobs --lines", 300_000).exits(2).says(&["300000", "--payload-max"]);
    for name in ["jobs", "jobs", "letters", "letters"] {
        let got = ask(
            &broker,
            "POST",
            &format!("queue/{name}/receive"),
            r#"{"wait_ms":30000,"lease_ms":100}"#,
        );
        assert!(got.len() > MAX, "{name}: {got}");
    }
}

#[test]
fn batches_and_waits_are_bounded_as_set() {
    let dir = Dir::new();
    let text = "[broker]\npublish_max = 10000\nreceive_max = 128.0\nwait_max = '1h'";
    dir.file("s.toml", text.as_bytes());
    let start = || Running::new("--listen 127.0.0.1:0 --settings {}/s.toml", &dir.path(""), &[]);
    let broker = start();
    ask(&broker, "PUT", "queue/jobs", r#"{"lease_ms":3600000,"max_in_flight":1000}"#);
    let line = "{\"queue\":\"jobs\",\"payload\":\"a\"}\n";
    let receive = |body| ask(&broker, "POST", "queue/jobs/receive", body);
    assert!(ask(&broker, "POST", "messages", &line.repeat(10_001)).contains("more than 10000"));
    ask(&broker, "POST", "messages", &line.repeat(10_000));
    assert!(receive(r#"{"max":129}"#).contains("1 to 128 "));
    assert!(receive(r#"{"wait_ms":3600001}"#).contains("0 to 3600000 "));
    assert_eq!(receive(r#"{"max":128,"wait_ms":61000}"#).matches("\"receipt\"").count(), 128);
    broker.stop();
    let shown = ask(&start(), "GET", "queue/jobs", "");
    assert!(shown.contains(r#""ready":9872,"in_flight":128"#), "{shown}");
}

#[test]
fn a_slip_does_not_drop_a_setting_that_protects_the_broker() {
    let dir = Dir::new();
    for flag in ["--admin-token-file", "--tls-cert"] {
        run(&format!("settings {flag}="), &dir.data()).exits(2).says(&[flag, "path of a file"]);
    }
    for text in [
        "admin_token_file = 'a'",
        "[acess]\nadmin_token_file = 'a'",
        "[[listener]]\ntls.cert = 'a'",
    ] {
        let file = dir.file("s.toml", format!("{text}\n[broker]").as_bytes());
        run("settings --settings {}", &file).exits(2).says(&["this belongs in ["]);
    }
}

#[test]
fn on_request_each_line_of_the_log_is_json() {
    let scratch = Dir::new();
    let dir = &scratch.path("");
    let objects = |log: String| {
        Vec::from_iter(
            log.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()),
        )
    };
    scratch.file("s.toml", b"[broker]\n[other]");
    let variables =
        [("PLIMSOLL_LOG_FORMAT", "JSON\r"), ("PLIMSOLL_DATA", "a"), ("RUST_LOG", "info")];
    let broker = Running::new("--listen 127.0.0.1:0 --settings {}/s.toml", dir, &variables);
    ask(&broker, "PUT", "queue/jobs", "");
    ask(&broker, "POST", "queue/jobs/purge", "");
    let log = objects(broker.stop().stderr);
    let line = |part| log.iter().find(|of| of["message"].as_str().unwrap().contains(part)).unwrap();
    assert_eq!(line("no such section")["level"], "WARN");
    assert_eq!(line("PLIMSOLL_DATA has no effect")["level"], "WARN");
    assert_eq!(line("was purged")["fields"]["purged"], 0);
    line("was purged")["timestamp"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    let refused =
        run("serve --log-format json --data {}/data --set broker.threads=0", dir).exits(2);
    assert_eq!(objects(refused.stderr).last().unwrap()["level"], "ERROR");
}
