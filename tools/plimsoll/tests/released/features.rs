//! What releases stored beside queues: in a broker and in a cluster, which were both killed, and in a backup.
//! The clocks start at the time of the recording, so no window or retention runs out as the files age.

use crate::broker::{ClockFrom, Served};
use crate::data::unpacked;
use crate::{LAST, read_json, releases};
use ring::hmac;
use serde_json::{Value, json};
use std::mem::ManuallyDrop;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use testkit::until_long as until;

/// Of the cluster, and of the webhook.
const SECRET: &[u8] = b"a secret for this test and for nothing else";

/// The releases that have this file, each with its notes on "one broker" or on the "cluster".
fn recorded(file: &str, of: &str) -> Vec<(PathBuf, Value, Arc<ClockFrom>)> {
    let having = releases().into_iter().filter(|release| release.join(file).exists());
    let all = Vec::from_iter(having.map(|release| {
        let stored = read_json(&release.join("features.json"))[of].take();
        let clock = ClockFrom::new(stored["made_ms"].as_u64().unwrap() + 60_000);
        (release, stored, clock)
    }));
    assert!(!all.is_empty(), "{file}");
    all
}

struct Opened<'a> {
    broker: &'a Served,
    stored: &'a Value,
    is_cluster: bool,
}

impl Opened<'_> {
    /// Asks with the stored token of this name, if there is one.
    fn ask(&self, token: &str, line: &str, head: &str, body: &str) -> (u16, Value) {
        let (method, path) = line.split_once(' ').unwrap();
        let login = self.stored[token].as_str().map(|of| format!("Authorization: Bearer {of}\r\n"));
        let head = login.unwrap_or_default() + head;
        until(line, || {
            let (status, text) = self.broker.ask(method, &format!("/api/v1{path}"), &head, body);
            // All nodes have just started, so a shard may have no leader yet.
            let is_early = self.is_cluster && text.contains("ERR_UNAVAILABLE");
            (!is_early)
                .then(|| (status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
        })
    }

    fn admin(&self, line: &str, body: &str) -> Value {
        let (status, answer) = self.ask("admin", line, "", body);
        assert_eq!(status, 200, "{line}: {answer}");
        answer
    }

    fn receive(&self, queue: &str, mut body: Value) -> Vec<String> {
        (body["max"], body["lease_ms"]) = (json!(32), json!(600_000));
        let got = self.admin(&format!("POST /queue/{queue}/receive"), &body.to_string());
        let messages = got["messages"].as_array().unwrap();
        messages.iter().map(|of| of["payload"].as_str().unwrap().to_owned()).collect()
    }

    fn has_all_but_throttle_counts(&self) {
        assert_eq!(self.ask("none", "GET /queue", "", "").0, 401);
        assert_eq!(self.ask("revoked", "GET /queue", "", "").0, 401);
        assert_eq!(self.ask("tenant", "GET /budget", "", "").1["tier"], "gold");
        assert_eq!(self.admin("GET /rates", "")["tiers"]["gold"]["per_second"], 5_000);
        assert!(self.admin("GET /limits", "").to_string().contains(r#""first":"2s""#));
        for queue in ["shared", "q0", "q1", "q2", "q3", "q4", "q5", "ordered"] {
            let mut expected = Vec::from_iter((0..20).map(|nth| format!("{queue} {nth}")));
            if queue == "ordered" {
                expected = vec!["0 00".to_owned(), "1 01".to_owned()];
            }
            let mut got = Vec::new();
            until(queue, || {
                got.extend(self.receive(queue, json!({})));
                got.len() >= expected.len()
            });
            assert_eq!(got, expected);
        }
        assert_eq!(self.admin("GET /queue/paced", "")["messages"]["ready"], 17);
        // A cluster of format 1 kept a result only on the node that took it.
        if self.has_jobs() || !self.is_cluster {
            let kept = self.admin("GET /queue/answers/messages/1/result", "");
            assert_eq!(kept["result"], json!({ "pages": 12 }));
        }
        if self.has_jobs() {
            self.has_schedule_unique_key_webhook_and_exchange();
        }
        if self.stored["groups"] == true {
            self.has_large_message_debounce_and_group();
        }
    }

    fn has_large_message_debounce_and_group(&self) {
        let take = |queue: &str| {
            let message = until(queue, || {
                let got = self.admin(&format!("POST /queue/{queue}/receive"), r#"{"max":1}"#);
                got["messages"].get(0).cloned()
            });
            let ack = json!({ "receipt": message["receipt"] }).to_string();
            assert_eq!(self.admin(&format!("POST /queue/{queue}/ack"), &ack)["result"], "done");
            message["payload"].as_str().unwrap().to_owned()
        };
        let large = String::from_iter((0..400_000).map(|nth| format!("{:7},", nth % 977)));
        assert!(take("large") == large, "the large message differs");
        assert_eq!(take("debounced"), "newer");
        // The first member was done before the recording.
        assert_eq!(["grouped"; 3].map(take), ["member 1", "member 2", "last"]);
        for queue in ["large", "debounced", "grouped"] {
            assert_eq!(self.receive(queue, json!({})), [""; 0]);
        }
    }

    /// Whether the release is 24d5fc9 or later.
    fn has_jobs(&self) -> bool {
        self.stored["jobs"] == true
    }

    fn has_schedule_unique_key_webhook_and_exchange(&self) {
        for word in ["queue", "queues"] {
            let schedule = self.admin(&format!("GET /{word}/yearly/schedules/leap"), "");
            assert_eq!(schedule["cron"], "30 2 29 2 *");
            assert_eq!(schedule["time_zone"], "Europe/Berlin");
        }
        let order = "Plimsoll-Headers: {\"order\":\"4711\"}\r\n";
        let (_, second) = self.ask("admin", "POST /queue/unique/messages", order, "second");
        assert_eq!(second["duplicate"], true, "{second}");

        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET), b"push");
        let hex = String::from_iter(tag.as_ref().iter().map(|byte| format!("{byte:02x}")));
        let head = format!("X-Hub-Signature-256: sha256={hex}\r\nX-GitHub-Delivery: 1\r\n");
        for (body, stored) in [("other", 0), ("push", 1)] {
            let answer = self.ask("none", "POST /webhook/hooks", &head, body);
            assert_eq!(
                self.admin("GET /queue/hooks", "")["messages"]["ready"],
                stored,
                "{answer:?}"
            );
        }

        let routing = self.admin("GET /amqp/routing", "");
        assert_eq!(routing["exchanges"]["events"]["kind"], "topic");
        assert_eq!(routing["bindings"][0]["key"], "order.#");
        assert_eq!(routing["bindings"][0]["destination"]["queue"], "yearly");
    }

    fn has_throttle_counts(&self) {
        let limits = json!([{ "count": 3, "per_ms": 31 * 86_400_000_u64 }]);
        let used_up =
            json!({ "name": "monthly", "key": [{ "header": "customer" }], "limits": limits });
        let body = json!({ "session": "s", "throttles": [used_up], "wait_ms": 300 });
        assert_eq!(self.receive("paced", body), [""; 0]);
        if self.has_jobs() {
            // Each has a message, and their throttle has one delivery left.
            let sharing = ["orders", "refunds", "invoices"];
            let round = || sharing.map(|of| self.receive(of, json!({ "wait_ms": 300 }))).concat();
            let last = until("the last delivery", || Some(round()).filter(|of| !of.is_empty()));
            assert_eq!([last, round()].concat(), ["two"]);
        }
    }
}

#[test]
fn a_broker_of_each_release_opens() {
    for (release, stored, clock) in recorded("features.tar.gz", "one broker") {
        let (scratch, _) = unpacked(&release, "features");
        let broker = Served::start(&scratch.path().join("lone"), &clock);
        let opened = Opened { broker: &broker, stored: &stored, is_cluster: false };
        opened.has_all_but_throttle_counts();
        opened.has_throttle_counts();
        broker.stop();
    }
}

#[test]
fn a_cluster_of_the_last_release_opens() {
    clusters_open(|release| release.ends_with(LAST));
}

#[test]
#[ignore = "second tier"]
fn a_cluster_of_each_earlier_release_opens() {
    clusters_open(|release| !release.ends_with(LAST));
}

fn clusters_open(is_wanted: fn(&Path) -> bool) {
    // The nodes know each other by their addresses, so only one such test can run on a machine.
    let _claim = until("the addresses are free", || TcpListener::bind("127.0.71.254:27273").ok());
    let mut clusters = recorded("features.tar.gz", "cluster");
    clusters.retain(|(release, ..)| is_wanted(release));
    assert!(!clusters.is_empty());
    for (release, stored, clock) in clusters {
        let (scratch, _) = unpacked(&release, "features");
        let start = &|number: u8| {
            let data = scratch.path().join(format!("node{number}"));
            Served::open(&data, &clock, Some((format!("127.0.71.{number}:27273"), SECRET)))
        };
        let nodes = std::thread::scope(|scope| {
            [1, 2, 3].map(|number| scope.spawn(move || start(number))).map(|of| of.join().unwrap())
        });
        // A node that is dropped without a stop never ends, so a failure would hang.
        let nodes = ManuallyDrop::new(nodes);
        until("a node is ready", || nodes[1].ask("GET", "/readyz", "", "").0 == 200);
        let opened = Opened { broker: &nodes[1], stored: &stored, is_cluster: true };
        opened.has_all_but_throttle_counts();
        opened.has_throttle_counts();
        until("the cluster knows that all nodes are upgraded", || {
            let view = opened.admin("GET /cluster", "");
            let versions = view["nodes"].as_array().unwrap().iter().map(|of| &of["version"]);
            Vec::from_iter(versions) == [env!("CARGO_PKG_VERSION"); 3]
                && view["format"] == plimsoll_cluster::meta::FORMAT
        });
        let nodes = ManuallyDrop::into_inner(nodes);
        std::thread::scope(|scope| drop(nodes.map(|node| scope.spawn(|| node.stop()))));
    }
}

#[test]
fn a_backup_of_each_release_is_restored() {
    for (release, stored, clock) in recorded("features.backup", "one broker") {
        let scratch = tempfile::tempdir().unwrap();
        let broker = Served::start(&scratch.path().join("data"), &clock);
        let mut restore = Command::new(env!("CARGO_BIN_EXE_plimsoll"));
        restore.env_clear().args(["backup", "restore", "--resume", "--url", &broker.url()]);
        let output = restore.arg(release.join("features.backup")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        Opened { broker: &broker, stored: &stored, is_cluster: false }
            .has_all_but_throttle_counts();
        broker.stop();
    }
}
