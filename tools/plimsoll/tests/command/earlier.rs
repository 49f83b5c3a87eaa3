//! The command of 24d5fc9 against today's broker. It refuses unknown fields in a backup, unless their names begin with `x_`.

use crate::cluster::nodes::ask;
use crate::support::served::Running;
use crate::support::{Dir, run};
use crate::tenants::{by, tokens};
use plimsoll_broker::api::QueueConfig;
use plimsoll_broker::backup::split;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The fields that it knows, beside those in its `openapi.json`.
const KNOWN: &str = "head source admin sha256 grant needs_tokens rates next_id schedule definition progress done_ms \
                     retry_at_ms result how kept_until_ms excerpt end counts damaged";

/// Uses what was added since, and returns an admin's token.
fn fill(url: &str) -> String {
    ask(url, "PATCH /rates?keep=true", r#"{"tiers":{"tier":{"per_second":99}}}"#).has(200);
    let [admin, tenant, _] = tokens(url, "tenant");
    let hook = json!({ "sender": "github", "secret": "s" });
    let mut newer =
        json!({ "webhook": hook, "unique_key": ["fairness_key"], "when_duplicate": "debounce" });
    newer["webhook"]["remember_ms"] = 86_400_000.into();
    for setting in ["max_payload_bytes", "max_ready", "max_ready_bytes"] {
        newer[setting] = 99_999.into();
    }
    newer["dead_letter_dropped"] = true.into();
    newer["groups"] = true.into();
    // The names are those of fields, because some records have them as keys.
    for (line, body) in [
        (
            "PUT /queue/name",
            json!({ "webhook": hook, "tenant_fairness": false, "result_retention_ms": 999_999 }),
        ),
        ("PUT /queue/id", newer),
        (
            "PUT /queue/name/schedules/s",
            json!({ "cron": "0/5 0 29 2 *", "message": { "payload": "x" } }),
        ),
    ] {
        by(url, &tenant, line, &body.to_string()).has(201);
    }
    let follower = r#"Plimsoll-Headers: {"plimsoll-group":"{\"name\":\"g\",\"size\":2}"}"#;
    by(url, &tenant, &format!("POST /queue/id/messages\n{follower}"), "x").has(201);
    for (verb, mut body) in
        [("ack", json!({ "result": 1 })), ("nack", json!({ "hold_ms": 999_999, "alone": true }))]
    {
        by(url, &tenant, "POST /queue/name/messages", "x").has(201);
        body["receipt"] =
            by(url, &tenant, "POST /queue/name/receive", "").json()["messages"][0]["receipt"]
                .take();
        by(url, &tenant, &format!("POST /queue/name/{verb}"), &body.to_string()).has(200);
    }
    admin
}

/// The JSON of each record in a new backup.
fn records(url: &str, admin: &str) -> Vec<Value> {
    let file =
        run(&format!("backup save - --url {url} --token {admin}"), "".as_ref()).exits(0).stdout;
    let (mut rest, mut all) = (&file["plimsoll backup 1\n".len()..], Vec::new());
    while let Some(frame) = split(rest).unwrap() {
        all.push(
            serde_json::from_slice(&frame.bytes[8..frame.bytes.len() - frame.payload.len() - 4])
                .unwrap(),
        );
        rest = &rest[frame.bytes.len()..];
    }
    all
}

fn unknown(value: &Value, depth: usize) -> Vec<String> {
    let routes = include_str!("../released/stored/24d5fc9/openapi.json");
    let mut found =
        Vec::from_iter(value.as_array().into_iter().flatten().flat_map(|of| unknown(of, 2)));
    for (name, inner) in
        value.as_object().into_iter().flatten().filter(|of| depth > 1 || !of.0.starts_with("x_"))
    {
        if !KNOWN.split(' ').any(|of| of == name) && !routes.contains(&format!("\"{name}\":")) {
            found.push(name.clone());
        }
        found.extend(unknown(inner, depth + 1));
    }
    found
}

fn newer(records: &[Value]) -> Vec<&Value> {
    records.iter().filter_map(|of| of.as_object()?.values().next()?.get("x_newer")).collect()
}

#[test]
fn a_backup_has_no_field_that_it_refuses_and_loses_none() {
    let dirs = [Dir::new(), Dir::new()];
    let [from, to] = dirs.each_ref().map(|dir| Running::over(&dir.data()));
    let admin = fill(from.url());
    let saved = records(from.url(), &admin);
    let all = saved
        .iter()
        .chain([&json!(QueueConfig::default())])
        .flat_map(|of| unknown(of, 0))
        .collect::<Vec<_>>();
    assert_eq!(all, [""; 0]);
    run(&format!("backup save {{}} --url {} --token {admin}", from.url()), &dirs[0].path("file"))
        .exits(0);
    run(&format!("backup restore {{}} --url {}", to.url()), &dirs[0].path("file")).exits(0);
    assert_eq!((newer(&saved).len(), newer(&records(to.url(), &admin))), (3, newer(&saved)));
}

/// The program of that release, or else the test is skipped.
pub(crate) fn released(test: &str) -> Option<PathBuf> {
    let built = concat!(env!("CARGO_TARGET_TMPDIR"), "/../tools/release-24d5fc9/plimsoll");
    let program = std::env::var_os("RELEASE_24d5fc9").map_or_else(|| built.into(), PathBuf::from);
    testkit::or_skip(
        test,
        program.canonicalize().map_err(|_| "check-upgrade.sh --no-run builds the release".into()),
    )
}

#[test]
fn the_released_command_works() {
    let Some(program) = released("the_released_command_works") else { return };
    let dirs = [Dir::new(), Dir::new()];
    let [from, to] = dirs.each_ref().map(|dir| Running::over(&dir.data()));
    let admin = fill(from.url());
    let earlier = |line: &str| {
        let mut command = std::process::Command::new(&program);
        let done = command.args(line.split(' ')).current_dir(dirs[0].path("")).output().unwrap();
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    };
    let lines = "backup save file,definitions export,token list,schedule list name,throttle list,top --once,queue list,\
                 queue show name,queue show id,queue explain name,queue message name 2,queue search name,\
                 queue declare id --change max_attempts=3,queue publish id x,queue peek id,queue receive id";
    for line in lines.split(',') {
        earlier(&format!("{line} --url {} --token {admin}", from.url()));
    }
    earlier(&format!("backup restore file --url {}", to.url()));
    assert_eq!(newer(&records(to.url(), &admin)), newer(&records(from.url(), &admin)));
}

#[test]
fn the_released_command_applies_its_export_of_a_queue_with_a_length() {
    let Some(program) = released("the_released_command_applies_its_export") else { return };
    let dirs = [Dir::new(), Dir::new()];
    let [from, to] = dirs.each_ref().map(|dir| Running::over(&dir.data()));
    let earlier = |words: &str, url: &str| {
        let mut command = std::process::Command::new(&program);
        command.arg("definitions").args(words.split(' ')).args(["--url", url]);
        let done = command.current_dir(dirs[0].path("")).output().unwrap();
        assert!(done.status.success(), "{words}: {}", String::from_utf8_lossy(&done.stderr));
        done.stdout
    };
    let settings = |url: &str| ask(url, "GET /queue/q", "").json()["settings"].take();
    let length = r#"{"max_ready":5,"max_ready_bytes":9,"overflow":"drop_oldest","dead_letter_dropped":true}"#;
    ask(from.url(), "PUT /queue/q", length).has(201);
    let before = settings(from.url());
    std::fs::write(dirs[0].path("file"), earlier("export", from.url())).unwrap();
    ask(from.url(), "PATCH /queue/q", r#"{"max_attempts":77}"#).has(200);
    earlier("apply file", from.url());
    assert_eq!((&before["max_ready"], &settings(from.url())), (&json!(5), &before));
    earlier("apply file", to.url());
    assert_eq!(settings(to.url())["max_messages"], 5);
}

#[test]
fn the_released_command_leaves_no_backup_that_lacks_a_large_message() {
    let Some(program) = released("the_released_command_leaves_no_backup") else { return };
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    ask(broker.url(), "PUT /queue/q", r#"{"max_payload_bytes":2000000}"#).has(201);
    ask(broker.url(), "POST /queue/q/messages", &"x".repeat(1_024_001)).has(201);
    let mut command = std::process::Command::new(program);
    command.args(["backup", "save", "--url", broker.url()]).arg(dir.path("file"));
    let done = command.output().unwrap();
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && said.contains("impossible length"), "{said}");
    assert!(std::fs::metadata(dir.path("file")).is_err());
}
