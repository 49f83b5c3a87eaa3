//! What the second release has stored beside queues, in a broker and in a cluster. Both were killed.

use super::nodes::ask;
use crate::support::Dir;
use crate::support::served::Running;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};
use testkit::until_long as until;

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/stored/2173a34");
const DAY_MS: u64 = 86_400_000;

fn holds(url: &str, stored: &Value) -> impl Fn(&str, &str) -> Value {
    let with = move |token: &str, line: &str, body: &str| {
        ask(
            url,
            &format!("{line}\nAuthorization: Bearer {}", stored[token].as_str().unwrap()),
            body,
        )
    };
    let admin = move |line: &str, body: &str| with("admin", line, body).has(200).json();
    ask(url, "GET /queue", "").has(401);
    with("revoked", "GET /queue", "").has(401);
    assert_eq!(with("tenant", "GET /budget", "").json()["tier"], "gold");
    assert_eq!(admin("GET /rates", "")["tiers"]["gold"]["per_second"], 5_000);
    assert!(admin("GET /limits", "").to_string().contains(r#""first":"2s""#));
    let receive = |queue: &str, body: &str| {
        let got = admin(&format!("POST /queue/{queue}/receive"), body);
        Vec::from_iter(
            got["messages"]
                .as_array()
                .unwrap()
                .iter()
                .map(|of| of["payload"].as_str().unwrap().to_owned()),
        )
    };
    for queue in ["shared", "q0", "q1", "q2", "q3", "q4", "q5", "ordered"] {
        let mut expected = Vec::from_iter((0..20).map(|nth| format!("{queue} {nth}")));
        if queue == "ordered" {
            expected = vec!["0 00".to_owned(), "1 01".to_owned()];
        }
        let mut got = Vec::new();
        until(queue, || {
            got.extend(receive(queue, r#"{"max":32,"lease_ms":600000}"#));
            got.len() >= expected.len()
        });
        assert_eq!(got, expected);
    }
    assert_eq!(admin("GET /queue/paced", "")["messages"]["ready"], 17);
    if age_ms(stored) < 30 * DAY_MS {
        let limits = json!([{ "count": 3, "per_ms": 31 * DAY_MS }]);
        let throttle =
            json!({ "name": "monthly", "key": [{ "header": "customer" }], "limits": limits });
        assert_eq!(
            receive("paced", &json!({ "session": "s", "throttles": [throttle] }).to_string()),
            [""; 0]
        );
    }
    admin
}

fn age_ms(stored: &Value) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    u64::try_from(now).unwrap().saturating_sub(stored["made_ms"].as_u64().unwrap())
}

#[test]
#[ignore = "second tier"]
fn tokens_throttles_results_and_a_cluster_of_the_second_release_open() {
    let dir = Dir::new();
    dir.file("secret", b"a secret for this test and for nothing else");
    for name in ["lone", "node1", "node2", "node3"] {
        std::fs::create_dir_all(dir.path(name).join("data")).unwrap();
        let mut unpack = Command::new("tar");
        unpack.args(["-xzf", &format!("{STORED}/features.tar.gz"), "--strip-components=1", "-C"]);
        assert!(unpack.arg(dir.path(name).join("data")).arg(name).status().unwrap().success());
    }
    let stored: Value =
        serde_json::from_slice(&std::fs::read(format!("{STORED}/features.json")).unwrap()).unwrap();
    let lone = Running::new("--listen 127.0.0.1:0", &dir.path("lone"), &[]);
    let admin = holds(lone.url(), &stored["one broker"]);
    if age_ms(&stored["one broker"]) < 360 * DAY_MS {
        assert_eq!(
            admin("GET /queue/answers/messages/1/result", "")["result"],
            json!({ "pages": 12 })
        );
    }
    // The nodes know each other by these addresses.
    let _claim = until("the addresses are free", || TcpListener::bind("127.0.71.254:27273").ok());
    let node = |number| {
        let flags = format!(
            "--listen 127.0.0.1:0 --cluster 127.0.71.{number}:27273 --secret-file {{}}/../secret --log-level off"
        );
        (flags, dir.path(&format!("node{number}")))
    };
    let nodes = Running::together(&[1, 2, 3].map(node));
    ask(nodes[1].url(), "GET /../readyz", "").has(200);
    let _ = holds(nodes[1].url(), &stored["cluster"]);
}
