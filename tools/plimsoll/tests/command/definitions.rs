//! `plimsoll definitions`.

use crate::support::scripted::scripted;
use crate::support::served::Running;
use crate::support::{Dir, Run, run};
use serde_json::{Value, json};
use testkit::http::ask;

struct Broker {
    running: Running,
    dir: Dir,
}

impl Broker {
    fn new() -> Self {
        let dir = Dir::new();
        Self { running: Running::over(&dir.data()), dir }
    }

    fn run(&self, line: &str) -> Run {
        run(&format!("{line} --url {}", self.running.url()), &self.dir.path(""))
    }

    fn apply(&self, file: impl std::fmt::Display, flags: &str) -> Run {
        self.dir.file("d.json", format!("\u{feff}{file}\r\n").as_bytes());
        self.run(&format!("definitions apply {{}}/d.json {flags}"))
    }

    fn export(&self) -> Value {
        self.run("definitions export").exits(0).json()
    }
}

fn steps(told: &Run) -> Vec<&str> {
    told.text().lines().filter(|line| !line.starts_with(' ')).collect()
}

#[test]
fn what_is_applied_is_exported_and_a_second_run_changes_nothing() {
    let broker = Broker::new();
    let mut file = json!({
        "limits": { "pool": { "budget_cap": "3GiB" } },
        "queues": {
            "a/jobs": {
                "dead_letter_queue": "dead",
                "fairness_weights": { "a": 2, "b": 3 },
                "throttles": [{ "name": "api", "limits": [{ "count": 5, "per_ms": 1000 }] }],
            },
            "dead": { "dead_letter_queue": "last", "ordering_key": [{ "header": "a" }] },
            "last": {},
        },
        "rates": {
            "tenants": { "acme.example": "pro" },
            "tiers": { "pro": { "burst": 0, "bytes_per_day": 1024, "messages_per_day": 0, "per_second": 0 } },
        },
    });
    let mut typed = file.clone();
    typed["limits"]["pool"]["budget_cap"] = "3072MiB".into();
    typed["rates"]["tiers"]["pro"] = json!({ "bytes_per_day": "1KiB" });
    let planned = broker.apply(&typed, "--dry-run").exits(1);
    assert_eq!(broker.export(), json!({ "limits": {}, "queues": {}, "rates": {} }));
    let done = broker.apply(&typed, "").exits(0);
    assert_eq!(done.text(), planned.text());
    let declared = ["last", "dead", "a/jobs"].map(|name| format!("declare queue {name:?}"));
    assert_eq!(steps(&done)[2..], declared);
    assert_eq!(broker.apply(&typed, "--dry-run").exits(0).text(), "nothing differs\n");
    let exported = broker.export();
    file["queues"]["a/jobs"]["throttles"] = exported["queues"]["a/jobs"]["throttles"].clone();
    assert_eq!(exported.to_string(), file.to_string(), "in the same order too");
    assert_eq!(broker.apply(&exported, "--prune").exits(0).text(), "nothing differs\n");

    // Entries and settings that are left out go, and a way of dead letters can turn round.
    file["queues"]["a/jobs"] = json!({ "fairness_weights": { "b": 4 } });
    file["queues"]["last"] = json!({ "dead_letter_queue": "dead" });
    file["queues"]["dead"] = json!({ "ordering_key": [{ "header": "a" }] });
    // The value in force is right, but it would not outlast a restart.
    file["limits"]["pool"]["budget_cap"] = "2GiB".into();
    ask(broker.running.url(), "PATCH", "/api/v1/limits", r#"{"pool":{"budget_cap":"2GiB"}}"#)
        .has(200);
    broker.run("definitions export").says(&["limits.pool.budget_cap is left out"]);
    let changed = broker.apply(&file, "--json").exits(0).json_lines();
    assert_eq!(
        changed[3]["differs"],
        json!({ "dead_letter_queue": { "from": null, "to": "dead" } })
    );
    assert_eq!(broker.export(), file);
}

#[test]
fn a_setting_that_only_a_newer_broker_knows_is_passed_on() {
    let (dir, (declared, bodies)) = (Dir::new(), std::sync::mpsc::channel());
    let known = json!({ "QueueSettings": { "properties": { "max_attempts": {}, "newer": {} } } });
    let url = scripted(move |line, body| match line {
        "GET /openapi.json" => (200, json!({ "components": { "schemas": known } }).to_string()),
        "PUT /api/v1/queue/jobs" => {
            declared.send(serde_json::from_slice::<Value>(body).unwrap()).unwrap();
            (403, String::new())
        }
        _ => (200, r#"{"queues":[],"next":null}"#.to_owned()),
    });
    let apply = |settings: Value| {
        dir.file("d.json", json!({ "queues": { "jobs": settings } }).to_string().as_bytes());
        run(&format!("definitions apply {{}}/d.json --http1 --url {url}"), &dir.path(""))
    };
    apply(json!({ "newer": 7, "newest": 7 })).exits(2).says(&["unknown field `newest`"]);
    apply(json!({ "newer": 7, "max_attempts": 1001 })).exits(2).says(&["0 to 1000"]);
    let said = apply(json!({ "newer": 7, "max_attempts": 3 })).stderr;
    let sent = bodies.try_recv().unwrap_or_else(|_| panic!("{said}"));
    assert_eq!([&sent["newer"], &sent["max_attempts"]], [7, 3]);
}

#[test]
fn a_wrong_file_changes_nothing_and_only_prune_deletes() {
    let broker = Broker::new();
    broker.apply(r#"{"queues":{"full":{},"empty":{}}}"#, "").exits(0);
    broker.run("queue publish full a --delay 1h").exits(0);
    let before = broker.export();
    for (rest, flags, says) in [
        (r#","z":{"lease":5}}"#, "", r#"queue "z": unknown field `lease`"#),
        (r#","z":{"max_attempts":1001}}"#, "", "0 to 1000"),
        (r#","z":[]}"#, "", "expected a JSON object"),
        (r#","a":{}}"#, "", "twice"),
        (r#","z":{"restoring":{"backup":"b","verified":false}}}"#, "", "only the broker sets"),
        (r#","z":{"webhook":{"sender":"github","secret":"(hidden)"}}}"#, "", "none to keep"),
        (r#","..":{}}"#, "", "cannot be a queue's name"),
        (r#","z":{"dead_letter_queue":"none"}}"#, "", "is not in the file"),
        (r#","full":{},"z":{"dead_letter_queue":"empty"}}"#, "--prune", "is not in the file"),
        (r#","y":{"dead_letter_queue":"z"},"z":{"dead_letter_queue":"y"}}"#, "", "circle"),
        (
            r#","full":{"ordering_key":["fairness_key"]}}"#,
            "--dry-run",
            "ordering_key cannot be changed",
        ),
        ("}", "--prune", "only empty queues"),
        (r#"},"queue":{}"#, "", "did you mean `queues`?"),
        (r#"},"limits":{"disk":{"hard":{"share":"50%"}}}"#, "", "limits.disk"),
        (r#"},"rates":{"default_tier":"none"}"#, "", "there is no tier"),
        (r#"},"rates":{"default_tier":[]}"#, "", "expected a number, text or null"),
        (r#"},"rates":{"default":null}"#, "", "there is no setting rates.default"),
        (
            r#"},"rates":{"node.burst":1,"node":{"burst":2}}"#,
            "",
            "rates.node.burst: it is in the file twice",
        ),
        (
            "},\"schedules\":{\"a\":{},\n\"a\":{}}",
            "",
            "line 2: schedules.a: it is in the file twice",
        ),
        (
            r#","z":{"fairness_weights":{"a":1,"\u0061":2}}}"#,
            "",
            "queues.z.fairness_weights.a: it is",
        ),
        (r#"},"amqp":[]"#, "--prune", "amqp: expected a JSON object"),
        (r#"},"amqp":{"bindings":[{"source":""}]}"#, "", "bindings.0.source: the default exchange"),
        (
            r#"},"amqp":{"bindings":[{"source":"amq.match","destination":{"queue":"a"},"arguments":{"x-match":1}}]}"#,
            "",
            "x-match: expected",
        ),
        (r#"},"tokens":[{"rights":[]}]"#, "--tokens", "token 1: "),
    ] {
        let file = format!(r#"{{"queues":{{"a":{{}}{rest}}}"#);
        broker.apply(file, flags).exits(2).says(&["d.json", says, "nothing was changed"]);
    }
    let file = r#"{"queues":{"full":{}}}"#;
    broker.apply(file, "").exits(0);
    broker.apply(file, "--prune --dry-run").exits(1);
    assert_eq!(broker.export(), before);
    assert_eq!(steps(&broker.apply(file, "--prune").exits(0)), [r#"delete queue "empty""#]);
    assert_eq!(broker.export()["queues"], json!({ "full": {} }));
}

#[test]
fn tokens_are_exported_and_created_only_on_request() {
    let broker = Broker::new();
    let file = json!({ "tokens": [{ "name": "shop", "prefix": "a.", "rights": ["publish"] }, { "rights": ["admin"] }] });
    broker.apply(&file, "").exits(0).says(&["without --tokens"]);
    let made = broker.apply(&file, "--tokens --json").exits(0).json_lines();
    let admin = format!("--token {}", made[0]["token"].as_str().unwrap());
    assert_eq!(
        broker.apply(&file, &format!("--tokens {admin}")).exits(0).text(),
        "nothing differs\n"
    );
    let export = |flags| broker.run(&format!("definitions export {admin} {flags}")).exits(0).json();
    assert_eq!(
        (&export("--tokens")["tokens"], &export("")["tokens"]),
        (&file["tokens"], &Value::Null)
    );
    let revoke = |file: Value| broker.apply(file, &format!("--tokens --revoke {admin}"));
    assert_eq!(revoke(json!({})).exits(0).text(), "nothing differs\n");
    revoke(json!({ "tokens": [] })).exits(2).says(&["no token with the right admin"]);
    revoke(json!({ "tokens": [file["tokens"][1]] })).exits(0);
    assert_eq!(export("--tokens")["tokens"], json!([file["tokens"][1]]));
}

#[test]
fn all_that_is_set_can_be_removed_but_not_by_a_missing_section() {
    let broker = Broker::new();
    let file = json!({
        "amqp": { "exchanges": { "e": { "durable": true } }, "bindings": [{ "source": "e", "destination": { "queue": "a" } }] },
        "limits": { "pool": { "budget_cap": "3GiB" } },
        "queues": { "a": { "webhook": { "sender": "github", "secret": "s" }, "fairness_weights": { "a": 2 }, "delay_header": "eta" } },
        "rates": { "default_tier": "pro", "demote_for": "1m", "tenants": { "a.b": "pro" }, "tiers": { "pro": { "per_second": 99 } } },
        "schedules": { "a": { "yearly": { "cron": "0 3 1 6 *" } } },
    });
    broker.apply(&file, "").exits(0);
    for part in [
        json!({}),
        json!({ "amqp": {} }),
        json!({ "amqp": { "bindings": file["amqp"]["bindings"] } }),
    ] {
        assert_eq!(broker.apply(part, "--prune").exits(0).text(), "nothing differs\n");
    }
    broker
        .apply(json!({ "rates": { "tiers": { "pro": null } } }), "")
        .exits(2)
        .says(&["there is no tier", "nothing was changed"]);
    let none = json!({
        "amqp": { "exchanges": {}, "bindings": [] },
        "limits": { "pool": null },
        "queues": { "a": {} },
        "rates": { "default_tier": null, "demote_for": null, "tenants": { "a.b": null }, "tiers": { "pro": null } },
        "schedules": {},
    });
    broker.apply(&none, "--prune").exits(0);
    assert_eq!(broker.export(), json!({ "limits": {}, "queues": { "a": {} }, "rates": {} }));
    assert_eq!(broker.apply(&none, "--prune").exits(0).text(), "nothing differs\n");
}

#[test]
fn the_key_that_a_client_has_added_for_unique_jobs_stays() {
    let broker = Broker::new();
    let apply = |queues: Value| broker.apply(json!({ "queues": queues }), "");
    apply(json!({ "mail": {}, "keyed": { "unique_key": ["fairness_key"] } })).exits(0);
    let added = json!({ "unique_key": [{ "header": "plimsoll-unique" }] });
    ask(broker.running.url(), "PATCH", "/api/v1/queue/mail", &added.to_string()).has(200);
    apply(json!({ "mail": { "max_attempts": 7 }, "exports": {} })).exits(0);
    let mail = &broker.export()["queues"]["mail"];
    assert_eq!((&mail["unique_key"], &mail["max_attempts"]), (&added["unique_key"], &json!(7)));
    // A key of the operator's own, and a file that says "none", still differ.
    apply(json!({ "keyed": {} })).exits(2);
    apply(json!({ "mail": { "unique_key": [] } })).exits(2);
}
