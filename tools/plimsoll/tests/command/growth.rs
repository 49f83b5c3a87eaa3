//! No change rewrites all that is stored.

use crate::cluster::nodes::{Nodes, ask};
use crate::support::served::Running;
use crate::support::{Dir, run, segments};
use serde_json::{Value, json};
use std::ops::Range;
use std::path::Path;
use testkit::until_long as until;

const KEEP: &str = "PATCH /rates?keep=true";
const TIERS: &str = r#"{"tiers":{"free":{"per_second":1},"pro":{"per_second":9}}}"#;

fn tenants(numbers: Range<usize>, tier: Option<&str>) -> String {
    json!({ "tenants": Value::from_iter(numbers.map(|nth| (format!("{nth:064}"), tier))) })
        .to_string()
}

fn rates(url: &str) -> Value {
    ask(url, "GET /rates", "").json()
}

/// The bytes that a change adds to a log, without zeros, as files are prepared with those. A median: one may meet a compaction.
fn written(data: &Path, log: &str, change: impl Fn(usize)) -> usize {
    let count = || {
        let journal = data.join("journal").exists().then(|| segments(data, "../journal"));
        let files = segments(data, log).into_iter().chain(journal.into_iter().flatten());
        let files = files.filter_map(|of| std::fs::read(of).ok());
        let used = |page: &[u8]| {
            if page == [0; 4096] { 0 } else { page.iter().filter(|of| **of > 0).count() }
        };
        files.map(|file| file.chunks(4096).map(used).sum::<usize>()).sum::<usize>()
    };
    let mut all = [0, 1, 2, 3, 4].map(|nth| {
        let before = count();
        change(nth);
        count().saturating_sub(before)
    });
    all.sort_unstable();
    all[2]
}

fn moves_are_small(url: &str, data: &Path, log: &str) {
    ask(url, KEEP, TIERS).has(200);
    ask(url, KEEP, &tenants(0..900, Some("free"))).has(200);
    let bytes = written(data, log, |nth| {
        drop(ask(url, KEEP, &tenants(nth..nth + 1, Some("pro"))).has(200))
    });
    assert!((64..1_000).contains(&bytes), "{bytes}");
    ask(url, KEEP, &tenants(7..8, None)).has(200);
    for line in [KEEP, "PATCH /rates"] {
        ask(url, line, r#"{"tiers":{"pro":null}}"#).has(400);
        ask(url, line, &tenants(0..1, Some("none"))).has(400);
    }
    let all = rates(url)["tenants"].as_object().unwrap().clone();
    assert_eq!((all.len(), all.values().filter(|of| *of == "pro").count()), (899, 5));
}

#[test]
fn keeping_a_tier_writes_one_tenant_and_outlasts_a_crash() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    moves_are_small(broker.url(), &dir.data(), "broker/catalogue");
    let brief = ask(broker.url(), &format!("{KEEP}&brief=true"), r#"{"tenants":{"a":"pro"}}"#);
    assert_eq!(brief.json()["tenants"], json!({ "a": "pro" }));
    let before = rates(broker.url());
    drop(broker);
    assert_eq!(rates(Running::over(&dir.data()).url()), before);
}

#[test]
#[ignore = "second tier"]
fn the_most_tenants_with_the_longest_names_are_compacted_and_restored() {
    let (dir, tier) = (Dir::new(), "t".repeat(64));
    let broker = Running::over(&dir.data());
    ask(broker.url(), KEEP, TIERS).has(200);
    ask(broker.url(), KEEP, &json!({ "tiers": { &tier: {} } }).to_string()).has(200);
    let set = |from, tier: &str| {
        drop(
            ask(
                broker.url(),
                &format!("{KEEP}&brief=true"),
                &tenants(from..from + 400, Some(tier)),
            )
            .has(200),
        )
    };
    (0..10_000).step_by(400).for_each(|from| set(from, &tier));
    (0..80).for_each(|nth| set(0, ["free", "pro"][nth % 2]));
    for line in [KEEP, "PATCH /rates"] {
        ask(broker.url(), line, r#"{"tenants":{"more":"pro"}}"#).has(400);
    }
    let before = rates(broker.url());
    broker.stop();
    assert!(
        run("read {} broker/catalogue", &dir.data()).exits(0).text().contains(r#""kind":"end""#)
    );
    let [again, copy] = [dir.data(), dir.path("copy")].map(|of| Running::over(&of));
    run(&format!("backup save {{}} --url {}", again.url()), &dir.path("file")).exits(0);
    run(&format!("backup restore {{}} --url {}", copy.url()), &dir.path("file")).exits(0);
    assert!(rates(copy.url()) == before);
}

fn upgraded() -> Nodes {
    let nodes = Nodes::three();
    until("format 3", || (1..=3).all(|node| nodes.view(node)["format"].as_u64() >= Some(3)));
    nodes
}

#[test]
fn a_cluster_writes_one_tenant_and_all_nodes_follow() {
    let mut nodes = upgraded();
    moves_are_small(nodes.url(1), &nodes.home(1).join("data"), "cluster/meta");
    nodes.kill(3);
    nodes.ask(2, "PATCH /rates", &tenants(10..13, Some("pro"))).has(200);
    nodes.ask(2, "PATCH /rates", &tenants(13..15, None)).has(200);
    let all = nodes.ask(1, KEEP, &tenants(12..14, Some("free"))).has(200).json();
    let tiers = [11, 12, 13, 14, 15].map(|nth| &all["tenants"][format!("{nth:064}")]);
    assert_eq!(json!(tiers), json!(["pro", "free", "free", null, "free"]));
    nodes.start(3);
    until("all nodes agree", || (1..=3).all(|node| rates(nodes.url(node)) == all));
}

#[test]
#[ignore = "second tier"]
fn a_further_queue_of_a_throttle_does_not_write_the_others() {
    let nodes = upgraded();
    let settings = r#"{"throttles":[{"name":"api","limits":[{"count":1,"per_ms":3600000}]}]}"#;
    let declare =
        |name: &str| assert!(nodes.ask(1, &format!("PUT /queue/{name}"), settings).status < 300);
    let data = nodes.home(1).join("data");
    let early = written(&data, "cluster/meta", |nth| declare(&format!("a:{nth}")));
    (5..300).for_each(|nth| declare(&format!("a:{nth}")));
    let late = written(&data, "cluster/meta", |nth| declare(&format!("a:late{nth}")));
    assert!(late <= early, "{early} {late}");
    // Another shard still shares what was counted.
    for (queue, count) in [("a:299", 1), ("b", 0)] {
        declare(queue);
        nodes.ask(1, &format!("POST /queue/{queue}/messages"), "x").has(201);
        let wait = json!({ "wait_ms": 500 + count * 15_000 }).to_string();
        let got = nodes.ask(1, &format!("POST /queue/{queue}/receive"), &wait).json();
        assert_eq!(got["messages"].as_array().unwrap().len(), count);
    }
}
