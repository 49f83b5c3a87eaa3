//! Settings from the file, the environment, flags and live changes.

use crate::support::served::Running;
use crate::support::{Dir, feed, run};
use std::path::Path;

fn ask(broker: &Running, method: &str, path: &str, body: &str) -> String {
    crate::ask(&broker.urls[0]["http://".len()..], method, &format!("/api/v1/{path}"), body)
}

/// The value and the kind of source.
fn shown(flags: &str, name: &str) -> String {
    let table = run(&format!("settings {flags}"), Path::new("")).exits(0);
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
    assert!(patch(&broker, true, r#""soft":"94%""#).starts_with("HTTP/1.1 400"));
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
