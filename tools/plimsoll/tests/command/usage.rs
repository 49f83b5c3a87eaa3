//! The command line itself.

use crate::support::{Dir, command, run};
use std::path::Path;

const SUBCOMMANDS: [&str; 22] = [
    "serve",
    "queue",
    "topic",
    "forward",
    "append",
    "read",
    "logs",
    "truncate",
    "delete",
    "inspect",
    "pool",
    "pressure",
    "verify",
    "repair",
    "bench",
    "throttle",
    "token",
    "definitions",
    "settings",
    "ready",
    "completions",
    "man",
];

#[test]
fn help_is_complete_and_has_an_example_each() {
    let path = Path::new("");
    let all = run("--help", path).exits(0);
    for subcommand in SUBCOMMANDS {
        assert!(all.text().contains(subcommand), "{subcommand}");
        let help = run(&format!("{subcommand} --help"), path).exits(0);
        assert!(help.text().contains("Example"), "{subcommand}: {}", help.text());
        assert!(
            help.text().contains(&format!("plimsoll {subcommand} ")),
            "{subcommand}: {}",
            help.text()
        );
        assert!(help.text().contains("--json"), "{subcommand}");
    }
    for code in ["75", "ERR_LIMITED"] {
        assert!(all.text().contains(code));
    }
}

#[test]
fn each_way_to_help_groups_the_commands_and_names_the_worker() {
    for (line, code) in [("--help", 0), ("-h", 0), ("help", 0), ("", 2)] {
        let told = run(line, Path::new("")).exits(code);
        let help = format!("{}{}", told.text(), told.stderr);
        for text in ["Commands to run a broker:\n  serve ", "jobs:\n  queue ", "plimsoll-worker"] {
            assert!(help.contains(text), "{line}: {help}");
        }
    }
}

#[test]
fn help_of_what_is_done_with_queues_has_an_example_each() {
    let path = Path::new("");
    let all = run("queue --help", path).exits(0);
    for subcommand in [
        "list",
        "declare",
        "show",
        "publish",
        "receive",
        "ack",
        "peek",
        "pause",
        "resume",
        "purge",
        "dead",
        "redrive",
        "delete",
        "consumers",
    ] {
        assert!(all.text().contains(&format!("\n  {subcommand} ")), "{subcommand}");
        let help = run(&format!("queue {subcommand} --help"), path).exits(0);
        for text in ["Example", &format!("plimsoll queue {subcommand}"), "--json", "--url"] {
            assert!(help.text().contains(text), "{subcommand}: {}", help.text());
        }
    }
}

#[test]
fn completions_and_the_manual_know_every_command() {
    for line in ["completions bash", "completions zsh", "completions fish", "man"] {
        let printed = run(line, Path::new("")).exits(0);
        for word in SUBCOMMANDS.iter().chain(&["revoke", "tenant"]) {
            assert!(printed.text().contains(word), "{line}: {word}");
        }
    }
}

#[test]
fn version_is_told() {
    let told = run("--version", Path::new("")).exits(0);
    assert_eq!(told.text(), format!("plimsoll {}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn wrong_use_ends_with_2_and_changes_nothing() {
    let dir = Dir::new();
    for line in [
        "",
        "frobnicate",
        "append",
        "append {}",
        "append {} orders --colour",
        "append {} ../orders",
        "append {} a//b",
        "append {} .hidden",
        "append {} orders --ndjson --length-prefixed",
        "append {} orders --timeout 5",
        "append {} orders --timeout -1s",
        "pressure",
        "pressure {} --interval 1s",
        "pressure {} --watch --interval 10ms",
        "pressure {} --watch --check",
        "read {} orders --from x",
        "read {} orders --from 1 --since 10m",
        "read {} orders --since yesterday",
        "read {} orders --count -1",
        "read {} orders --json --raw",
        "bench",
        "bench {} --seconds 4",
        "bench {} --seconds 5s",
        "bench {} --only memory",
        "pool",
        "pool --json",
        "truncate {} orders",
        "truncate {} orders --before",
        "queue",
        "queue list --url 127.0.0.1:7272",
        "queue publish jobs",
        "queue publish jobs a --lines",
        "queue publish jobs - --lines --ndjson",
        "queue publish jobs - --ndjson --header a=b",
        "queue publish jobs a --header a",
        "queue declare jobs max_attempts",
        "queue receive jobs --follow --count 1",
        "queue redrive jobs",
        "queue delete jobs",
        "queue purge jobs",
        "serve {}",
        "serve --data {} --listen 7272",
        "serve --data {} --log-level loud",
        "serve --data {} --listen 0.0.0.0:0",
        "serve --data {} --listen [::]:0",
        "serve --data {} --listen 192.0.2.1:7272",
    ] {
        run(line, &dir.data()).exits(2);
        assert!(!dir.data().exists(), "{line}");
    }
}

#[test]
fn with_json_wrong_use_is_an_object_too() {
    let told = run("--json append", Path::new("")).exits(2);
    assert_eq!(told.error()["error"], "ERR_USAGE");
    assert_eq!(told.error()["exit"], 2);
}

#[test]
fn names_that_lead_out_of_the_directory_are_refused() {
    let dir = Dir::new();
    for name in [
        "../x",
        "a/../../x",
        "/etc/x",
        ".",
        "..",
        "",
        "a\nb",
        "ä",
        "a b",
        "x.seg",
        &"n".repeat(201),
    ] {
        for subcommand in ["append", "read", "truncate", "delete", "repair"] {
            let mut command = command(&format!("{subcommand} {{}}"), &dir.data());
            command.arg(name);
            if subcommand == "truncate" {
                command.args(["--before", "1"]);
            }
            let output = command.output().unwrap();
            assert_eq!(output.status.code(), Some(2), "{subcommand} {name:?}");
        }
    }
    assert_eq!(std::fs::read_dir(dir.path("")).unwrap().count(), 0, "nothing was made");
}

#[test]
fn an_error_repeats_no_password_of_a_url() {
    let dir = Dir::new();
    for line in [
        "queue list --url http://me:s3cret@127.0.0.1:1",
        "serve --amqp amqp://me:s3cret@127.0.0.1:1",
    ] {
        let told = run(line, &dir.data());
        assert!(told.code == 2 && !told.stderr.contains("s3cret"), "{}", told.stderr);
    }
}
