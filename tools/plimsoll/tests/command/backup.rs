//! `plimsoll backup`, between single brokers and clusters.

mod failures;
mod large;
mod salvage;

use crate::cluster::nodes::{Nodes, ask, ask_once};
use crate::support::served::Running;
use crate::support::{Dir, Run, feed, remember, run};
use plimsoll_broker_core::backup::{Record, Verifier};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use testkit::until_long as until;

const HOUR: u64 = 3_600_000;
/// That of the [`recorded`] backup.
const TOKEN: &str = "plim_EKEe-Vj-dph0JV9Nri0FFSwWaR2QxuUlE7CuziCXxAU";

fn recorded() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/backups/format-1.backup")
}

fn backup(words: &str, url: &str, file: &Path) -> Run {
    run(&format!("backup {words} --url {url}"), file)
}

fn save(url: &str, file: &Path) -> Vec<Value> {
    backup("save {}", url, file).exits(0);
    contents(file)
}

/// What a restore must keep, in an order that does not depend on the nodes.
fn contents(file: &Path) -> Vec<Value> {
    let (mut verifier, mut all) = (Verifier::default(), Vec::new());
    verifier.push(&std::fs::read(file).unwrap());
    while let Some(frame) = verifier.next_frame().unwrap() {
        let mut value = json!(frame.record);
        value["payload"] = match frame.payload.len() {
            ..1_000 => json!(String::from_utf8_lossy(frame.payload)),
            _ => json!(crc32fast::hash(frame.payload)),
        };
        match frame.record.unwrap() {
            Record::Head(_) | Record::End(_) => continue,
            Record::Queue(_) => value["queue"]["next_id"] = Value::Null,
            _ => {}
        }
        all.push(value);
    }
    all.sort_by_cached_key(Value::to_string);
    all
}

fn publish(url: &str, queue: &str, lines: &[Value]) {
    let line = format!("POST /queue/{queue}/messages\nContent-Type: application/x-ndjson");
    ask(url, &line, &String::from_iter(lines.iter().map(|line| format!("{line}\n")))).has(200);
}

fn receive(url: &str, queue: &str) -> Value {
    let body = json!({ "wait_ms": 20_000, "lease_ms": HOUR }).to_string();
    ask(url, &format!("POST /queue/{queue}/receive"), &body).has(200).json()["messages"][0].clone()
}

/// Messages in every state, with every field.
fn furnish(url: &str) {
    let post = |path: &str, body: Value| {
        drop(ask(url, &format!("POST {path}"), &body.to_string()).has(200))
    };
    let throttles = json!([{ "name": "api", "limits": [{ "count": 900, "per_ms": 1_000 }] }]);
    for (queue, settings) in [
        ("z/letters", json!({})),
        ("mail", json!({ "dead_letter_queue": "z/letters", "throttles": throttles })),
        (
            "jobs",
            json!({ "result_retention_ms": 24 * HOUR, "retry_delay_ms": HOUR, "retry_delay_max_ms": HOUR }),
        ),
        ("ordered", json!({ "ordering_key": ["fairness_key"] })),
    ] {
        ask(url, &format!("PUT /queue/{}", queue.replace('/', "%2F")), &settings.to_string())
            .has(201);
    }
    publish(
        url,
        "jobs",
        &["leased", "done", "retry", "dead", "fresh"].map(|text| json!({ "payload": text })),
    );
    for verb in ["extend", "ack", "nack", "reject"] {
        let mut body = json!({ "receipt": receive(url, "jobs")["receipt"] });
        match verb {
            "extend" => body["lease_ms"] = json!(HOUR),
            "ack" => body["result"] = json!({ "total": 7 }),
            _ => body["error"] = json!(format!("it said {verb}")),
        }
        post(&format!("/queue/jobs/{verb}"), body);
    }
    let full = json!({
        "payload": "é\n", "headers": { "a": "1" }, "content_type": "text/plain", "correlation_id": "c", "idempotency_key": "k",
        "priority": 9, "ttl_ms": 24 * HOUR,
    });
    publish(url, "jobs", &[full, json!({ "payload": "later", "delay_ms": HOUR })]);
    publish(
        url,
        "ordered",
        &["a1", "a2", "b1"].map(|text| json!({ "payload": text, "fairness_key": text[..1] })),
    );
    post(
        "/queue/ordered/nack",
        json!({ "receipt": receive(url, "ordered")["receipt"], "delay_ms": 0 }),
    );
    publish(url, "mail", &[json!({ "payload": "letter" })]);
    post(
        "/queue/mail/reject",
        json!({ "receipt": receive(url, "mail")["receipt"], "error": "no" }),
    );
    until("the dead letter", || {
        ask(url, "GET /queue/z%2Fletters", "").json()["messages"]["ready"] == 1
    });
    // More than one batch.
    publish(url, "mail", &vec![json!({ "payload": "x".repeat(200_000) }); 7]);
    ask(url, "POST /queue/mail/pause", "").has(200);
    ask(url, "PATCH /rates?keep=true", r#"{"tiers":{"free":{"per_second":5}}}"#).has(200);
}

#[test]
fn a_backup_goes_from_one_broker_to_three_and_back() {
    let (dir, nodes) = (Dir::new(), Nodes::three());
    let (first, last) = (Running::over(&dir.path("first")), Running::over(&dir.path("last")));
    let [one, three] = ["one", "three"].map(|name| dir.path(name));
    furnish(first.url());
    let saved = save(first.url(), &one);
    assert_eq!(one.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let verified = run("backup verify --json {}", &one).exits(0).json();
    assert_eq!(
        json!([verified["queues"], verified["messages"], verified["results"]]),
        json!([4, 17, 1])
    );
    assert!(
        ask(first.url(), "GET /../metrics", "")
            .text()
            .contains("\nplimsoll_backup_last_success_timestamp_seconds 1")
    );

    backup("restore {} --resume --shard jobs=7", nodes.url(2), &one).exits(0);
    assert_eq!(nodes.ask(1, "GET /queue/jobs", "").header("plimsoll-shard"), Some("7"));
    assert_eq!(save(nodes.url(3), &three), saved);
    let stream = std::fs::read(&three).unwrap();
    feed(&format!("backup restore - --resume --url {}", last.url()), &three, &stream).exits(0);
    assert_eq!(save(last.url(), &one), saved);

    last.stop();
    let last = Running::over(&dir.path("last"));
    for url in [last.url(), nodes.url(1)] {
        assert_eq!(save(url, &one), saved);
        assert_eq!(ask(url, "GET /queue/jobs/messages/2/result", "").json()["result"]["total"], 7);
        let again = json!({ "payload": "other", "idempotency_key": "k" });
        let line = "POST /queue/jobs/messages\nIdempotency-Key: k";
        ask(url, line, &again.to_string()).has(409);
        let new = ask(url, "POST /queue/jobs/messages", "new").json();
        assert!(new["id"].as_str().unwrap().parse::<u64>().unwrap() > 1 << 32);
        let got =
            [(); 4].map(|()| receive(url, "jobs")).map(|of| json!([of["payload"], of["attempts"]]));
        assert_eq!(json!(got), json!([["é\n", 1], ["leased", 1], ["fresh", 1], ["new", 1]]));
        let got = [(); 2]
            .map(|()| receive(url, "ordered"))
            .map(|of| format!("{}{}", of["payload"], of["attempts"]));
        assert_eq!(BTreeSet::from(got), ["\"a1\"2".into(), "\"b1\"1".into()].into());
        // On a busy machine an unoptimised node can lose its lead over it.
        let moved = until("a known outcome", || {
            let moved = ask(url, "POST /queue/z%2Fletters/redrive", r#"{"all":true}"#);
            (moved.status != 504).then(|| moved.has(200))
        });
        assert_eq!(ask(url, "GET /queue/mail", "").json()["messages"]["ready"], 8, "{moved:?}");
    }
}

#[test]
fn a_restore_that_cannot_be_whole_changes_nothing() {
    let dir = Dir::new();
    let (source, target, file) =
        (Running::over(&dir.path("a")), Running::over(&dir.path("b")), dir.path("file"));
    furnish(source.url());
    save(source.url(), &file);
    let names = || ask(target.url(), "GET /queue", "").json()["queues"].as_array().unwrap().len();
    backup("save {} --queue jbos", source.url(), &file).exits(2).says(&["no queue begins"]);
    backup("restore {} --shard ordered=3", target.url(), &file).exits(2).says(&["needs a cluster"]);
    let whole = std::fs::read(&file).unwrap();
    let cut = dir.file("cut", &whole[..whole.len() - 1]);
    run("backup verify {}", &cut).exits(1).says(&["at byte", "cut off"]);
    backup("restore {}", target.url(), &cut).exits(1).says(&["at byte"]);
    let line = format!("backup restore - --url {}", target.url());
    feed(&line, &file, &whole[..whole.len() - 1]).exits(1).says(&["nothing was restored"]);
    assert_eq!(
        backup("restore {} --dry-run --json", target.url(), &file).exits(0).json()["messages"],
        17
    );
    assert_eq!(names(), 0);

    ask(target.url(), "PUT /queue/ordered", "").has(201);
    backup("restore {}", target.url(), &file)
        .exits(2)
        .says(&["\"ordered\" exists", "nothing was changed"]);
    backup("restore {} --queue mail", target.url(), &file).exits(0).says(&["paused"]);
    assert_eq!(names(), 2);
    ask(target.url(), "PUT /queue/x", r#"{"restoring":{"backup":"b","verified":true}}"#).has(400);

    // A restore that is killed leaves queues that serve nobody.
    let mut child = crate::support::spawn(&format!("{line} --queue jobs"), &file);
    std::io::Write::write_all(child.stdin.as_mut().unwrap(), &whole[..whole.len() - 1]).unwrap();
    until("the queue", || names() == 3);
    child.kill().and_then(|()| child.wait()).unwrap();
    for line in ["POST /queue/jobs/messages", "POST /queue/jobs/receive", "PUT /queue/jobs"] {
        assert!(ask_once(target.url(), line, "").has(503).text().contains("being restored"));
    }
    let exported = run(&format!("definitions export --url {}", target.url()), &file).exits(0);
    assert!(exported.json()["queues"]["jobs"]["restoring"].is_null());
    backup("save {}", target.url(), &cut).exits(3).says(&["\"jobs\"", "being restored"]);
    assert_eq!(std::fs::read(&cut).unwrap().len(), whole.len() - 1, "the old file stays");
    assert_eq!(backup("restore --abort --json", target.url(), &file).exits(0).json()["deleted"], 1);
    assert_eq!(names(), 2);
}

#[test]
#[ignore = "second tier"]
fn a_backup_under_load_loses_no_chain_of_jobs_and_doubles_no_dead_letter() {
    const CHAINS: usize = 4;
    let (dir, nodes) = (Dir::new(), Nodes::three());
    let urls = [1, 2, 3].map(|node| nodes.url(node).to_owned());
    // Each of the first three has a shard of its own.
    for queue in ["0", "1", "letters", "2"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
    }
    nodes.ask(1, "PATCH /queue/0", r#"{"dead_letter_queue":"letters"}"#).has(200);
    let (stops, steps) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for chain in 0..CHAINS {
            publish(&urls[0], "0", &[json!({ "payload": format!("chain {chain}") })]);
        }
        for (nth, url) in urls.iter().enumerate() {
            let (stops, steps) = (&stops, &steps);
            scope.spawn(move || {
                while !stops.load(Relaxed) {
                    let got = ask(
                        url,
                        &format!("POST /queue/{nth}/receive"),
                        r#"{"wait_ms":100,"lease_ms":5000}"#,
                    )
                    .json();
                    let Some(job) = got["messages"].get(0) else { continue };
                    let line = format!("POST /queue/{}/messages", (nth + 1) % 3);
                    if ask(url, &line, job["payload"].as_str().unwrap()).status == 201 {
                        let verb = if nth == 0 { "reject" } else { "ack" };
                        ask(
                            url,
                            &format!("POST /queue/{nth}/{verb}"),
                            &json!({ "receipt": job["receipt"] }).to_string(),
                        );
                        steps.fetch_add(1, Relaxed);
                    }
                }
            });
        }
        let check = || {
            for round in 0..12 {
                let before = steps.load(Relaxed);
                until("some steps", || steps.load(Relaxed) > before + 5);
                let saved = save(&urls[round % 3], &dir.path("file"));
                let (mut chains, mut dead) = (BTreeSet::new(), Vec::new());
                for one in saved.iter().filter(|of| of["message"].is_object()) {
                    match &one["message"] {
                        of if of["queue"] == "letters" => dead.push(&of["dead_letter"]["id"]),
                        of if of["queue"] == "0" => dead.push(&of["id"]),
                        _ => {}
                    }
                    let is_alive = one["message"]["queue"] != "letters"
                        && one["message"]["state"]["dead"].is_null();
                    chains.extend(is_alive.then(|| one["payload"].as_str()));
                }
                assert_eq!(chains.len(), CHAINS);
                // Every message of that queue dies, so each id is there, and once.
                let mut ids = Vec::from_iter(dead.iter().map(|id| id.as_u64().unwrap()));
                ids.sort_unstable();
                assert!(ids.is_sorted_by(|one, next| one < next) && ids[0] == 1, "{ids:?}");
            }
        };
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(check));
        stops.store(true, Relaxed);
        checked.unwrap();
    });
}

#[test]
fn the_last_node_of_three_gives_back_all_that_it_had() {
    let (dir, mut nodes) = (Dir::new(), Nodes::three());
    let (file, data) = (dir.path("file"), nodes.home(2).join("data"));
    furnish(nodes.url(1));
    let saved = save(nodes.url(1), &file);
    let salvage = || run(&format!("backup salvage {} {{}}", data.display()), &file);
    salvage().exits(2).says(&["stop its node"]);
    nodes.whole();
    (1..=3).for_each(|node| nodes.kill(node));
    let before = remember(&data);
    salvage().exits(0).says(&["shard 7, ", "up to entry", "nobody can count it"]);
    assert!(remember(&data) == before);
    assert_eq!(contents(&file), saved);
    let broker = Running::over(&dir.data());
    backup("restore {} --resume", broker.url(), &file).exits(0);
    assert_eq!(save(broker.url(), &file), saved);
}

/// Later versions must restore this file. Its messages are those of [`furnish`] without the large ones, and it has a token.
#[test]
fn the_first_recorded_backup_is_restored() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let restored =
        backup("restore {} --resume --shift-times --json", broker.url(), &recorded()).exits(0);
    assert_eq!(
        restored.json(),
        json!({ "queues": 4, "messages": 10, "expired": 0, "admin": true })
    );
    ask(broker.url(), "GET /queue", "").has(401);
    let get = |path: &str| {
        ask(broker.url(), &format!("GET {path}\nAuthorization: Bearer {TOKEN}"), "").has(200).json()
    };
    let jobs = &get("/queue/jobs")["messages"];
    assert_eq!(json!([jobs["ready"], jobs["delayed"], jobs["dead"]]), json!([3, 2, 1]));
    assert_eq!(get("/queue/jobs/dead")["dead"][0]["error"], "it said reject");
    assert_eq!(get("/queue/jobs/messages/2/result")["result"]["total"], 7);
    assert_eq!(get("/rates")["tiers"]["free"]["per_second"], 5.0);

    let (words, file) = (format!("--token {TOKEN} --queue jobs"), dir.path("file"));
    backup(&format!("save {{}} {words}"), broker.url(), &file).exits(0);
    ask(broker.url(), &format!("DELETE /queue/jobs\nAuthorization: Bearer {TOKEN}"), "").has(200);
    backup(&format!("restore {{}} {words}"), broker.url(), &file).exits(0);
    let entries = until("the audit log", || {
        let all = get("/audit")["entries"].as_array()?.clone();
        (all.iter().filter(|of| of["action"] == "restore").count() == 2).then_some(all)
    });
    let since = Vec::from_iter(entries.iter().skip_while(|of| of["action"] != "backup"));
    assert!(since.len() > 3 && since.iter().all(|of| !of["token"].is_null()), "{since:?}");
}

/// Versions 0.3.0 and 0.4.0 wrote some fields into `x_newer`, and a message of priority 10 into `x_message`.
#[test]
fn fields_that_a_release_set_aside_are_restored() {
    let (dir, file) = (Dir::new(), recorded().with_file_name("x-newer.backup"));
    let text = String::from_utf8_lossy(&std::fs::read(&file).unwrap()).into_owned();
    assert!(text.contains("\"x_newer\"") && text.contains("\"x_message\""));
    let broker = Running::over(&dir.data());
    backup("restore {} --resume", broker.url(), &file).exits(0);
    let get = |path: &str| ask(broker.url(), &format!("GET {path}"), "").has(200).json();
    let settings = &get("/queue/jobs")["settings"];
    assert_eq!(settings["lease_ms"], 5_000);
    assert_eq!(settings["max_ready"], 99);
    assert_eq!(settings["when_duplicate"], "debounce");
    assert_eq!(settings["webhook"]["remember_ms"], 86_400_000);
    assert_eq!(get("/queue/urgent/messages/1")["payload"], "first");
}
