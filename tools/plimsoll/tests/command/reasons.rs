//! Whatever refuses a publisher or holds up a message shows alike wherever somebody looks.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run};
use serde_json::{Value, json};
use std::net::TcpStream;
use std::path::Path;
use testkit::until_long as until;

const QUOTA: &str = r#"{"default_tier":"t","tiers":{"t":{"messages_per_day":1}}}"#;

fn broker(flags: &str) -> (Running, Dir) {
    let dir = Dir::new();
    (Running::new(&format!("--listen 127.0.0.1:0 {flags}"), &dir.path(""), &[]), dir)
}

fn command(url: &str, line: &str) -> String {
    run(&format!("{line} --url {url}"), Path::new("")).exits(0).text().to_owned()
}

fn page(url: &str, path: &str) -> String {
    testkit::http::ask(url, "GET", &format!("/ui/{path}"), "").text().to_owned()
}

fn fill(url: &str, queue: &str, settings: Value, messages: usize) {
    ask(url, &format!("PUT /queue/{queue}"), &settings.to_string()).has(201);
    (0..messages).for_each(|_| drop(ask(url, &format!("POST /queue/{queue}/messages"), "x")));
}

/// Receives a message, and does this with it.
fn work(url: &str, queue: &str, verb: &str, mut fields: Value) {
    let got = ask(url, &format!("POST /queue/{queue}/receive"), r#"{"wait_ms":30000}"#).json();
    fields["receipt"] = got["messages"][0]["receipt"].clone();
    ask(url, &format!("POST /queue/{queue}/{verb}"), &fields.to_string()).has(200);
}

/// `word` is the queue's state, and `says` a part of the reason's sentence.
fn shows_everywhere(url: &str, queue: &str, reason: &str, word: &str, says: &str) {
    let explained = ask(url, &format!("GET /queue/{queue}/explain"), "").text().to_owned();
    assert!(explained.contains(&format!(r#""reason":"{reason}""#)), "{explained}");
    until(&format!("attention has {reason}"), || {
        let all = ask(url, "GET /attention", "").json();
        all["items"].as_array().unwrap().iter().any(|item| {
            let is_own = item["queue"] == queue || reason == "connections";
            is_own && item["reason"] == reason && item["level"] != "ok"
        })
    });
    let [show, explain] = ["show", "explain"].map(|of| format!("queue {of} {queue}"));
    for line in [&*show, &explain, "queue list", "top --once"] {
        let said = command(url, line);
        let row = said.lines().find(|row| row.starts_with(&format!("{queue} "))).unwrap();
        assert!(row.contains(word) && (said.contains(says) || !line.ends_with(queue)), "{said}");
    }
    for path in [format!("queue?name={queue}"), format!("queues?q={queue}")] {
        let page = page(url, &path);
        assert!(page.contains(&format!(">{word}</span>")) && page.contains(says), "{page}");
    }
}

#[test]
fn what_holds_messages_up_shows_everywhere() {
    let (broker, _dir) = broker("");
    let url = broker.url();
    let throttles = json!([{ "name": "api", "limits": [{ "count": 1, "per_ms": 3_600_000 }] }]);
    for (queue, settings) in [
        ("held", json!({})),
        ("capped", json!({ "max_in_flight": 1 })),
        ("slow", json!({ "throttles": throttles })),
    ] {
        fill(url, queue, settings, 2);
        work(url, queue, "extend", json!({ "lease_ms": 600_000 }));
    }
    fill(url, "failing", json!({ "retry_delay_ms": 600_000 }), 1);
    work(url, "failing", "nack", json!({ "error": "smtp is down<img>" }));
    fill(url, "outage", json!({}), 1);
    work(url, "outage", "nack", json!({ "error": "HTTP 401<img>", "hold_ms": 600_000 }));
    fill(url, "streamed", json!({ "lease_ms": 600_000 }), 3);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _worker = runtime.block_on(async {
        let mut messages =
            plimsoll_client::Client::new(url).unwrap().subscribe("streamed").credit(2).start();
        (messages.next().await, messages.next().await, messages)
    });
    shows_everywhere(url, "streamed", "busy", "busy", "busy with 2 in flight");
    shows_everywhere(url, "outage", "target", "throttled", "HTTP 401");
    shows_everywhere(url, "failing", "retrying", "retrying", "smtp is down");
    shows_everywhere(url, "held", "busy", "busy", "busy with 1 in flight");
    shows_everywhere(url, "capped", "in_flight_cap", "in flight cap", "max_in_flight");
    shows_everywhere(url, "slow", "throttled", "throttled", "1 message");
    assert!(!page(url, "").contains("<img>"));
}

#[test]
fn a_refused_schedule_shows_everywhere_until_it_is_deleted() {
    let (broker, _dir) = broker("");
    let (url, schedule) = (broker.url(), "/queue/jobs/schedules/often");
    let concerns = || ask(url, "GET /queue/jobs/explain", "").json()["concerns"].clone();
    fill(url, "jobs", json!({ "max_bytes": 20 }), 0);
    ask(url, &format!("PUT {schedule}"), r#"{"every_ms":1000}"#).has(201);
    until("it is refused", || concerns() == json!(["schedule"]));
    shows_everywhere(url, "jobs", "schedule", "schedule", "1 schedule cannot publish");
    ask(url, &format!("DELETE {schedule}"), "").has(200);
    until("the reason is gone", || concerns() == json!([]));
}

#[test]
fn what_refuses_publishers_shows_everywhere_and_to_each_token_only_its_part() {
    let (broker, _dir) = broker("");
    let url = broker.url();
    fill(url, "small", json!({ "max_queue_depth": 1 }), 1);
    shows_everywhere(url, "small", "queue_full", "full", "max_queue_depth");
    fill(url, "tight", json!({ "max_bytes": 100, "retry_delay_ms": 600_000 }), 1);
    work(url, "tight", "nack", json!({ "error": "secret" }));
    ask(url, "POST /queue/tight/messages", &"x".repeat(100)).has(429);
    assert_eq!(ask(url, "GET /queue/tight/explain", "").json()["concerns"][0], "full");
    ask(url, "PATCH /rates", QUOTA).has(200);
    fill(url, "jobs", json!({}), 3);
    shows_everywhere(url, "jobs", "rate_limited", "rate limited", "messages_per_day = 1");
    assert!(page(url, "").contains("Some publishes are refused"));

    let token = |headers: &str, grant: Value| {
        let made = ask(url, &format!("POST /tokens{headers}"), &grant.to_string()).json();
        format!("\nAuthorization: Bearer {}", made["token"].as_str().unwrap())
    };
    let admin = token("", json!({ "rights": ["admin"] }));
    let other = token(&admin, json!({ "rights": ["publish"] }));
    for path in ["/jobs/explain", "/tight/explain", "/jobs/history", "?sort=name"] {
        let said = ask(url, &format!("GET /queue{path}{other}"), "").has(200).text().to_owned();
        assert!(said.contains("rate_limited") || said.contains("retrying"), "{said}");
        assert!(!said.contains("127.0.0.1") && !said.contains("secret"), "{said}");
    }
    ask(url, &format!("PATCH /rates{admin}"), r#"{"default_tier":null}"#).has(200);
    assert_eq!(
        ask(url, &format!("GET /queue/jobs/explain{admin}"), "").json()["publish"],
        json!([])
    );
}

#[test]
fn a_lack_of_connections_shows_everywhere_while_it_lasts() {
    let (broker, _dir) = broker(
        "--set http.connections=64 --set http.connections_kept=32 --set http.header_timeout=1h",
    );
    let url = broker.url();
    fill(url, "jobs", json!({}), 0);
    let connect = |_| TcpStream::connect(url.trim_start_matches("http://")).unwrap();
    let open: Vec<_> = (0..32).map(connect).collect();
    shows_everywhere(url, "jobs", "connections", "connections", "no connection left");
    drop(open);
    until("it is over", || command(url, "queue explain jobs").starts_with("jobs  ok"));
}

#[test]
fn a_node_that_does_not_lead_a_queue_gives_the_same_reasons() {
    let nodes = Nodes::three();
    fill(nodes.url(1), "jobs", json!({ "retry_delay_ms": 600_000 }), 1);
    let (_, other) = nodes.owner_and_other("jobs");
    let url = nodes.url(other);
    work(url, "jobs", "nack", json!({ "error": "smtp is down" }));
    ask(url, "PATCH /rates", QUOTA).has(200);
    until("the quota refuses", || ask(url, "POST /queue/jobs/messages", "x").status == 429);
    shows_everywhere(url, "jobs", "rate_limited", "rate limited", "messages_per_day = 1");
    shows_everywhere(url, "jobs", "retrying", "retrying", "smtp is down");
}

#[test]
fn settings_that_contradict_each_other_are_accepted_with_a_warning() {
    let (broker, _dir) = broker("--set rates.node.per_second=50 --set rates.tiers.t.per_second=51");
    let url = broker.url();
    let declare = format!("queue declare late retry_delay_ms=21600000 --url {url}");
    run(&declare, Path::new("")).exits(0).says(&["is above retry_delay_max_ms"]);
    shows_everywhere(url, "late", "settings", "settings", "is above retry_delay_max_ms");
    ask(url, "POST /queue/late/messages", "x").has(201);
    work(url, "late", "nack", json!({}));
    let message = ask(url, "GET /queue/late/messages/1", "").json();
    let [from, until] = ["published_ms", "until_ms"].map(|of| message[of].as_u64().unwrap());
    assert!(until - from > 2 * 3_600_000, "{message}");
    assert!(ask(url, "GET /attention", "").text().contains("is above rates.node.per_second"));
    run("settings --set http.body_idle_timeout=2m", Path::new("")).exits(0).says(&["no effect"]);
}

#[test]
fn a_finished_message_shows_its_result() {
    let (broker, _dir) = broker("");
    let url = broker.url();
    fill(url, "jobs", json!({ "result_retention_ms": 3_600_000 }), 1);
    work(url, "jobs", "ack", json!({ "result": { "sheets": 12 } }));
    for said in [page(url, "message?name=jobs&id=1"), command(url, "queue message jobs 1")] {
        assert!(said.contains("acked") && said.contains("sheets"), "{said}");
    }
}

#[test]
fn a_dead_letter_shows_its_error() {
    let (broker, _dir) = broker("");
    let url = broker.url();
    fill(url, "letters", json!({}), 0);
    fill(url, "jobs", json!({ "dead_letter_queue": "letters" }), 1);
    work(url, "jobs", "reject", json!({ "error": "card <declined>" }));
    until("it has moved", || ask(url, "GET /queue/letters/messages", "").text().contains("card"));
    assert!(page(url, "queue?name=letters").contains("card &lt;declined&gt;"));
}
