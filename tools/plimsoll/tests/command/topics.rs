//! `plimsoll topic`, and what the other commands do with topics and subscriptions.

use crate::cluster::nodes::ask;
use crate::support::served::{Running, line};
use crate::support::{Dir, Run, finish, run, signal, spawn, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::io::BufReader;
use std::process::Child;

struct Broker {
    running: Running,
    dir: Dir,
}

impl Broker {
    fn new() -> Self {
        let dir = Dir::new();
        Self { running: Running::over(&dir.data()), dir }
    }

    /// With the topic `orders`, its subscription `billing`, and the messages 1 to 6.
    fn with_orders() -> Self {
        let broker = Self::new();
        broker.run("topic declare orders retention_ms=3600000").exits(0);
        broker.run("topic subscribe orders billing retry_delay_ms=3600000").exits(0);
        let lines = String::from_iter((1..=6).map(|id| format!("{{\"payload\":\"m{id}\"}}\n")));
        let publish = "POST /queue/orders/messages\nContent-Type: application/x-ndjson";
        ask(broker.running.url(), publish, &lines).has(200);
        broker
    }

    fn run(&self, words: &str) -> Run {
        run(&format!("{words} --url {}", self.running.url()), &self.dir.path(""))
    }

    fn spawn(&self, words: &str) -> Child {
        spawn(&format!("{words} --url {}", self.running.url()), &self.dir.path(""))
    }

    fn show(&self, queue: &str) -> Value {
        ask(self.running.url(), &format!("GET /queue/{queue}"), "").has(200).json()
    }

    /// Leases the next message, and settles it if there is a verb.
    fn work(&self, queue: &str, verb: Option<&str>) -> Value {
        let post = |verb: &str, body: Value| {
            let line = format!("POST /queue/{queue}/{verb}");
            ask(self.running.url(), &line, &body.to_string()).has(200).json()
        };
        let message = post("receive", json!({ "wait_ms": 20_000 }))["messages"][0].take();
        if let Some(verb) = verb {
            post(verb, json!({ "receipt": message["receipt"] }));
        }
        message
    }

    fn apply(&self, queues: &Value, flags: &str) -> Run {
        self.dir.file("d.json", json!({ "queues": queues }).to_string().as_bytes());
        self.run(&format!("definitions apply {{}}/d.json {flags}"))
    }
}

#[track_caller]
fn prints(told: Run, parts: &[&str]) {
    let words = Vec::from_iter(told.exits(0).text().split_whitespace().map(str::to_owned));
    for part in parts {
        assert!(words.join(" ").contains(part), "{part:?} is not in {:?}", words.join(" "));
    }
}

#[test]
fn lists_and_checks_tell_what_a_topic_keeps_and_what_each_subscription_has_left() {
    let broker = Broker::with_orders();
    broker.run("topic subscribe orders chart start=1h when_behind=skip").exits(0);
    broker.run("topic subscribe orders late start=latest").exits(0);
    broker.run("topic declare orders retention_ms=2h").exits(2).says(&["retention_ms=7200000"]);
    broker.run("topic declare orders retention=5").exits(2).says(&["mean `retention_ms`"]);
    broker.run("topic subscribe orders more start=soon").exits(2).says(&["start: expected"]);
    broker.run("topic subscribe odrers more").exits(2).says(&["\"odrers\" does not exist"]);
    broker.run("topic subscribe other billing").says(&["use another name"]);
    broker.run("topic subscribe orders billing lease_ms=1000").says(&["use --change"]);
    broker.run(r#"queue declare late subscription={"topic":"orders","start":5}"#).exits(0);
    broker.run("topic declare orders --change when_disk_low=shrink").exits(0);
    broker.run("topic subscribe orders chart --change max_attempts=1").exits(0);
    broker.run("queue receive billing --count 2").exits(0);
    prints(broker.run("queue purge orders --yes"), &["deleted 2 messages"]);

    let table = "DEAD MISSED billing 4 0 0 0 0 chart 4 0 0 0 2 late 0 0 0 0 0";
    prints(
        broker.run("queue show orders"),
        &["4 kept, from id 3 on", ":3600000,", "shrink", table],
    );
    prints(broker.run("queue show chart"), &["subscription of orders", "4 ready, 2 missed"]);
    prints(broker.run("queue list"), &["orders - - - - ok; topic with 4 messages"]);
    prints(broker.run("top --once"), &["topic with 4 messages"]);
    let names = ["billing", "chart", "late", "orders"];
    let balances = names.map(|name| broker.run(&format!("queue show {name}")).text().to_owned());
    broker.running.stop();
    let verified = run("verify {}", &broker.dir.data()).exits(0);
    for (name, shown) in names.iter().zip(balances) {
        let balance = shown.lines().find_map(|line| line.strip_prefix("  balance")).unwrap();
        let expected = format!("queue {name:?}: {}\n", balance.trim());
        assert!(verified.text().contains(&expected), "{expected}{}", verified.text());
    }
}

#[test]
fn a_tail_follows_and_an_interrupted_replay_resumes() {
    let broker = Broker::with_orders();
    assert_eq!(broker.run("topic tail orders --from 5 --no-follow").text(), "m5\nm6\n");
    let mut tail = broker.spawn("topic tail orders --from 6 --json");
    let mut told = BufReader::new(tail.stdout.take().unwrap());
    assert!(line(&mut told).starts_with(r#"{"id":"6","payload":"m6""#));
    broker.run("queue publish orders m7").exits(0);
    assert!(line(&mut told).starts_with(r#"{"id":"7","payload":"m7""#));
    signal(&tail, Signal::SIGINT);
    finish(tail).exits(0);

    broker.work("billing", Some("ack"));
    let receipt = broker.work("billing", None)["receipt"].take();
    let is_paused = || broker.show("billing")["paused"] == true;
    let replay = broker.spawn("topic replay billing --from earliest");
    until("it is paused", is_paused);
    signal(&replay, Signal::SIGINT);
    finish(replay).exits(130).says(&["billing was not replayed"]);
    assert!(!is_paused());
    broker.run("topic replay billing --from 1h --timeout 0s").exits(3).says(&["within --timeout"]);
    assert!(!is_paused());

    broker.run(&format!("queue ack billing {}", receipt.as_str().unwrap())).exits(0);
    assert_eq!(broker.run("topic replay billing --from 2 --json").json(), json!({ "replayed": 6 }));
    assert_eq!(broker.work("billing", Some("ack"))["id"], "2");
    broker.run("queue purge orders --yes").exits(0);
    for words in ["replay billing", "tail orders"] {
        assert_eq!(broker.run(&format!("topic {words} --from 1 --json")).error()["first_id"], "3");
    }
}

#[test]
fn definitions_declare_topics_first_and_delete_them_last() {
    let broker = Broker::new();
    let steps = |told: Run| {
        let told = told.exits(0);
        Vec::from_iter(told.json_lines().iter().map(|step| step["name"].clone()))
    };
    let mut queues = json!({
        "a": { "subscription": { "start": "latest", "topic": "t", "when_behind": "skip" } },
        "t": { "topic": {} },
        "u": { "topic": { "retention_ms": 0 } },
        "z": { "max_attempts": 2, "subscription": { "topic": "u" } },
    });
    assert_eq!(steps(broker.apply(&queues, "--json")), ["t", "u", "a", "z"]);
    assert_eq!(broker.run("definitions export").json()["queues"], queues);
    queues["a"]["subscription"]["start"] = "7".into();
    assert_eq!(broker.apply(&queues, "--dry-run").exits(0).text(), "nothing differs\n");
    queues["a"] = json!({ "subscription": { "topic": "t" } });
    queues["u"] = json!({ "topic": {} });
    assert_eq!(steps(broker.apply(&queues, "--json")), ["u", "a"]);
    assert_eq!(broker.apply(&queues, "--dry-run").exits(0).text(), "nothing differs\n");

    for (queues, why) in [
        (json!({ "t": {} }), "whether it is a topic cannot"),
        (json!({ "a": { "subscription": { "topic": "u" } } }), "of which topic, cannot"),
        (json!({ "b": { "subscription": { "topic": "z" } } }), "there is no topic \"z\""),
        (json!({ "b": { "dead_letter_queue": "t" } }), "is a topic or a subscription"),
    ] {
        broker.apply(&queues, "").exits(2).says(&[why, "nothing was changed"]);
    }
    broker.run("queue publish t kept").exits(0);
    broker.work("a", Some("ack"));
    broker.apply(&json!({}), "--prune").exits(2).says(&["\"t\" is not in the file"]);
    broker.run("queue purge t --yes").exits(0);
    assert_eq!(steps(broker.apply(&json!({}), "--prune --json")), ["a", "z", "t", "u"]);
}

#[test]
fn after_a_restore_each_subscription_has_exactly_its_unfinished_messages() {
    let (source, target) = (Broker::with_orders(), Broker::new());
    source.run("topic subscribe orders audit").exits(0);
    // Message 3 stays leased, so that the acks of 4 and 5 come out of order.
    for verb in [Some("reject"), Some("nack"), None, Some("ack"), Some("ack")] {
        source.work("billing", verb);
    }
    source.work("audit", Some("ack"));
    prints(source.run("queue purge orders --yes"), &["deleted 1 message"]);
    let file = source.dir.path("topics.backup");
    source.run(&format!("backup save {}", file.display())).exits(0);
    target.run(&format!("backup restore {} --resume", file.display())).exits(0);

    let drain = |queue: &str| {
        let ready = target.show(queue)["messages"]["ready"].as_u64().unwrap();
        let ids = (0..ready).map(|_| {
            let message = target.work(queue, Some("ack"));
            let id = message["id"].as_str().unwrap();
            assert_eq!(message["payload"], format!("m{id}"));
            id.parse::<u64>().unwrap()
        });
        let mut ids = Vec::from_iter(ids);
        ids.sort_unstable();
        ids
    };
    assert_eq!(drain("audit"), [2, 3, 4, 5, 6]);
    assert_eq!(drain("billing"), [3, 6]);
    for (id, state) in [(1, "dead"), (2, "delayed")] {
        let found = target.run(&format!("queue message billing {id} --json")).exits(0).json();
        assert_eq!((&found["state"], &found["attempts"]), (&json!(state), &json!(1)));
    }
    target.run("queue redrive billing --all").exits(0);
    target.run("queue run billing 2").exits(0);
    assert_eq!(drain("billing"), [1, 2]);
    for queue in ["audit", "billing"] {
        let balance = target.show(queue)["balance"].take();
        assert_eq!((&balance["held"], &balance["missing"]), (&json!(0), &json!(0)), "{queue}");
    }
    let deleted = ask(target.running.url(), "GET /queue/orders/log?from=1", "").has(410).json();
    assert_eq!(deleted["details"]["first_id"], "2");
    // New ids begin far beyond the restored ones, which is no gap for a tail.
    let id = target.run("queue publish orders m7 --json").exits(0).json()["id"].take();
    for queue in ["audit", "billing"] {
        assert_eq!(target.work(queue, Some("ack"))["id"], id);
    }
    for (from, rest) in [(2, "m2\nm3\nm4\nm5\nm6\nm7\n"), (7, "m7\n")] {
        let tail = target.run(&format!("topic tail orders --from {from} --no-follow"));
        assert_eq!(tail.exits(0).text(), rest);
    }
}
