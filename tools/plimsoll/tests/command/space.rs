//! What a data directory's bytes are used for: in `plimsoll pressure`, and in the metrics.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use testkit::until_long as until;

const PARTS: [&str; 6] = ["live", "waiting", "unused", "spares", "reserve", "other"];
const PAYLOAD: u64 = 10_000;
const LARGE: u64 = 2_000_000;

fn du(data: &Path) -> u64 {
    let output = Command::new("du").arg("-sk").arg(data).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().next().unwrap().parse::<u64>().unwrap() << 10
}

/// Waits until the parts add up to `du`, and `live` is that of so many bytes of messages. Gives what waits to be freed.
fn check(data: &Path, url: Option<&str>, messages: u64) -> u64 {
    let holds = |parts: [u64; 6]| {
        let total = du(data);
        println!("{parts:?} of {total}, with {messages} of messages");
        parts.iter().sum::<u64>().abs_diff(total) <= total / 50
            && (messages..messages + messages / 10).contains(&parts[0])
            && parts[2] > 0
            && parts[4] > 0
    };
    if let Some(url) = url {
        until("the metrics add up", || {
            let metrics = testkit::http::ask(url, "GET", "/metrics", "");
            holds(PARTS.map(|part| {
                let series = format!("plimsoll_data_dir_bytes{{dir={data:?},part={part:?}}} ");
                let value = metrics.text().lines().find_map(|line| line.strip_prefix(&series));
                value.map_or(0, |value| value.parse().unwrap())
            }))
        });
    }
    until("the command adds up", || {
        let shown = run("pressure {} --json", data).exits(0).json()["directories"][0].take();
        let parts = PARTS.map(|part| shown["usage"][format!("{part}_bytes")].as_u64().unwrap());
        assert_eq!(shown["usage"]["total_bytes"], parts.iter().sum::<u64>());
        let is_right = holds(parts) && shown["told_by"] == json!(url);
        assert!(is_right || url.is_some(), "{shown}");
        is_right.then_some(parts[1])
    })
}

fn publish(url: &str, queue: &str, bytes: u64) {
    let payload = crate::support::letters(bytes.try_into().unwrap());
    ask(url, &format!("POST /queue/{queue}/messages"), &payload).has(201);
}

/// Of 100 messages, the first stays in flight and keeps its file, and the next 31 are acknowledged.
fn work(url: &str) {
    ask(url, "PUT /queue/jobs", r#"{"max_payload_bytes":4000000}"#).has(201);
    (0..100).for_each(|_| publish(url, "jobs", PAYLOAD));
    for nth in 0..32 {
        let body = r#"{"max":1,"wait_ms":20000,"lease_ms":600000}"#;
        let got = ask(url, "POST /queue/jobs/receive", body).json();
        if nth > 0 {
            let ack = json!({ "receipt": got["messages"][0]["receipt"] });
            ask(url, "POST /queue/jobs/ack", &ack.to_string()).has(200);
        }
    }
}

#[test]
fn the_parts_of_a_broker_add_up_while_it_runs_after_a_kill_and_after_a_restart() {
    let dir = Dir::new();
    let data = dir.data();
    let start = || Running::new("--listen 127.0.0.1:0", data.parent().unwrap(), &[]);
    let broker = start();
    work(broker.url());
    assert!(check(&data, Some(broker.url()), 69 * PAYLOAD) > PAYLOAD);
    drop(broker);
    assert!(check(&data, None, 69 * PAYLOAD) > PAYLOAD);

    let broker = start();
    check(&data, Some(broker.url()), 69 * PAYLOAD);
    publish(broker.url(), "jobs", LARGE);
    std::fs::write(data.join("core"), vec![1; 8 << 20]).unwrap();
    check(&data, Some(broker.url()), 69 * PAYLOAD + LARGE);
    broker.stop();
    std::fs::remove_file(data.join("core")).unwrap();
    check(&data, None, 69 * PAYLOAD + LARGE);
    assert!(run("pressure {}", &data).exits(0).text().contains("wait to be freed"));
    assert_eq!(
        run("pressure {} --check --json", &data).json()["directories"],
        Value::Array(vec![])
    );
}

#[test]
fn the_parts_add_up_on_leaders_and_followers() {
    let mut nodes = Nodes::three();
    work(nodes.url(1));
    for node in 1..=3 {
        assert!(
            check(&nodes.home(node).join("data"), Some(nodes.url(node)), 69 * PAYLOAD) > PAYLOAD
        );
    }
    let follower = nodes.owner_and_other("jobs").1;
    let data = nodes.home(follower).join("data");
    // A replica writes its own logs some time after its Raft log.
    until("the files have the acks", || {
        // Without the lock file, the command does not ask the broker.
        let copy = Dir::new();
        std::fs::create_dir(copy.data()).unwrap();
        Command::new("cp")
            .arg("-rl")
            .args([data.join("LAYOUT"), data.join("logs"), copy.data()])
            .output()
            .unwrap();
        let shown = run("pressure {} --json", &copy.data()).json();
        let live = shown["directories"][0]["usage"]["live_bytes"].as_u64().unwrap();
        (69 * PAYLOAD..75 * PAYLOAD).contains(&live)
    });
    nodes.stop(follower);
    check(&data, None, 69 * PAYLOAD);
    nodes.start(follower);
    check(&data, Some(nodes.url(follower)), 69 * PAYLOAD);
}

#[test]
#[ignore = "second tier"]
fn the_parts_add_up_with_thousands_of_queues_and_a_measurement_is_reused() {
    const QUEUES: u64 = 2_000;
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    for nth in 0..QUEUES {
        ask(broker.url(), &format!("PUT /queue/q{nth}"), "").has(201);
    }
    broker.stop();
    // So many declarations matter: the catalogue and the audit log have a record of each.
    let declared = run("pressure {} --json", &dir.data()).json()["directories"][0].take();
    let live = declared["usage"]["live_bytes"].as_u64().unwrap() + QUEUES * PAYLOAD;
    let broker = Running::over(&dir.data());
    for nth in 0..QUEUES {
        publish(broker.url(), &format!("q{nth}"), PAYLOAD);
    }
    check(&dir.data(), Some(broker.url()), live);
    until("a measurement is reused for two seconds", || {
        ask(broker.url(), "GET /node", "").json()["data"][0]["usage"]["age_ms"].as_u64()
            > Some(2_000)
    });
    broker.stop();
    check(&dir.data(), None, live);
    let broker = Running::over(&dir.data());
    check(&dir.data(), Some(broker.url()), live);
}
