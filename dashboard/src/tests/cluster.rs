//! The page of a cluster, and what other pages say of one.

use super::{MARKUP, Viewer, assert_shows, full, run};
use crate::Dashboard;
use plimsoll_broker::http::responses::NodeResponse;
use plimsoll_broker_core::broker::{ClusterView, CopyStatus, NodeStatus, ShardStatus};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

const NO_MAJORITY: &str = "this node does not reach a majority of its cluster";

/// Three nodes with one shard, and nothing wrong.
fn whole() -> Value {
    let node = |node| full::<NodeStatus>(json!({ "node": node, "role": "active", "level": "ok" }));
    let copy = |node| json!({ "node": node, "voter": true, "in_sync": true, "lag": 0 });
    let (nodes, copies) = ([1, 2, 3].map(node), [1, 2, 3].map(copy));
    let shard =
        full::<ShardStatus>(json!({ "owner": 1, "term": 4, "queues": 5, "copies": copies }));
    json!({ "node": 1, "meta": { "leader": 1, "term": 1, "voters": [1, 2, 3] }, "nodes": nodes, "shards": [shard] })
}

fn item(reason: &str, level: &str, detail: &str) -> Value {
    json!({ "reason": reason, "level": level, "since_ms": 0, "detail": detail })
}

fn admin_of(cluster: Value) -> Viewer {
    Viewer { answers: json!({ "cluster": cluster }), ..Viewer::admin() }
}

#[test]
fn a_broker_without_a_cluster_says_so() {
    run(async {
        let page = admin_of(json!(ClusterView::default())).get("/ui/cluster").await;
        assert_shows(&page, &["in no cluster", "docs/operating/cluster.md"]);
        assert!(!page.contains("/ui/cluster/"));
    });
}

#[test]
fn the_state_and_each_copy_are_worded() {
    run(async {
        let mut cluster = whole();
        let live = async |cluster: &Value| admin_of(cluster.clone()).get("/ui/cluster?live").await;
        assert_shows(
            &live(&cluster).await,
            &["As node 1 sees it", "every shard has three replicas"],
        );
        cluster["nodes"][2]["level"] = Value::Null;
        cluster["shards"][0]["copies"] = json!([
            { "node": 1, "voter": true, "in_sync": true },
            { "node": 2, "voter": false, "in_sync": false, "catching_up": { "records": 7, "fetched_bytes": 2048 } },
            { "node": 3, "voter": true, "in_sync": false, "trouble": "silent", "lag": 1200 },
        ]);
        let page = live(&cluster).await;
        assert_shows(
            &page,
            &["fewer than three healthy", ">unreachable<", ">new<", ">out of sync<"],
        );
        assert_shows(
            &page,
            &["node is unreachable", "1,200 entries", "7 records to fetch", "2.0 KiB"],
        );
        cluster["shards"][0]["owner"] = json!(3);
        assert_shows(&live(&cluster).await, &["the leader of some shards is unreachable"]);
        cluster["shards"][0]["owner"] = Value::Null;
        let page = live(&cluster).await;
        assert!(page.contains("some shards have no leader") && !page.contains("out of sync"));
    });
}

#[test]
fn what_nodes_say_stays_text() {
    run(async {
        let mut cluster = whole();
        cluster["trouble"] = MARKUP.into();
        cluster["nodes"][0] = full::<NodeStatus>(
            json!({ "address": MARKUP, "zone": MARKUP, "version": MARKUP, "role": MARKUP }),
        );
        let news = json!({ "records": 0, "fetched_bytes": 0, "error": MARKUP });
        cluster["shards"][0]["copies"][0] =
            full::<CopyStatus>(json!({ "trouble": MARKUP, "catching_up": news }));
        let page = admin_of(cluster).get("/ui/cluster").await;
        assert!(!page.contains("<img") && !page.contains('\u{202e}'));
        assert_eq!(page.matches("&lt;img src=x&gt;").count(), 7);
    });
}

#[test]
fn links_and_forms_follow_rights_and_roles() {
    run(async {
        let mut cluster = whole();
        cluster["nodes"][1]["role"] = "draining".into();
        cluster["nodes"][2]["role"] = "leaving".into();
        let admin = admin_of(cluster);
        let page = admin.get("/ui/cluster").await;
        assert_shows(&page, &["/drain?node=1", "/activate?node=2", "/leave?node=2", "/move"]);
        assert!(!page.contains("?node=3"));
        let watcher = |prefix| Viewer::new(&Dashboard::default(), "watch", prefix);
        let page = Viewer { answers: admin.answers, ..watcher("") }.get("/ui/cluster").await;
        assert!(page.contains("href=\"/ui/cluster\"") && !page.contains("/ui/cluster/"));
        assert!(!watcher("j").get("/ui/").await.contains("/ui/cluster"));
    });
}

#[test]
fn forms_call_their_routes_and_a_removal_needs_the_typed_node() {
    run(async {
        let viewer = Viewer::admin();
        for (method, action, form, status) in [
            ("POST", "leave?node=2", "typed=node+3", 400),
            ("POST", "leave?node=2", "", 400),
            ("GET", "leave?node=2&typed=node+2", "", 404),
            ("POST", "drain?node=two", "", 400),
            ("POST", "move", "shard=0&from=1&to=", 400),
            ("POST", "other?node=2", "", 404),
        ] {
            let response = viewer.ask(method, &format!("/ui/cluster/{action}"), form).await;
            assert_eq!(response.status(), status, "{action}");
        }
        assert_eq!(viewer.calls("POST"), 0);
        for (action, form, call, notice) in [
            ("drain?node=2", "", r#"drain {"node":2}"#, "Node 2 is draining"),
            ("activate?node=2", "", r#"activate {"node":2}"#, "Node 2 is active"),
            ("leave?node=2", "typed=node+2", r#"leave {"node":2}"#, "Node 2 is leaving"),
            ("move", "shard=0&from=1&to=4", "move {", "shard 0 is moving"),
        ] {
            let response = viewer.ask("POST", &format!("/ui/cluster/{action}"), form).await;
            assert_eq!(viewer.calls(&format!("POST /api/v1/cluster/{call}")), 1);
            let page = viewer.get(response.headers()["location"].to_str().unwrap()).await;
            assert_shows(&page, &[notice]);
        }
        for field in [r#""shard":0"#, r#""from":1"#, r#""to":4"#] {
            assert_eq!(viewer.calls(field), 1);
        }
    });
}

#[test]
fn a_node_without_a_majority_says_so_soon() {
    run(async {
        let mut cluster = whole();
        cluster["trouble"] = NO_MAJORITY.into();
        let item = item("cluster", "hard", NO_MAJORITY);
        for level in ["ok", "soft"] {
            let answers = json!({
                "cluster": cluster,
                "node": full::<NodeResponse>(json!({ "level": level })),
                "attention": { "items": [item] },
                "queue": "hangs",
            });
            let (viewer, begun) = (Viewer { answers, ..Viewer::admin() }, Instant::now());
            for address in ["/ui/cluster", "/ui/cluster?live", "/ui/audit"] {
                assert_shows(&viewer.get(address).await, &["cannot be reached", "a majority"]);
            }
            assert_eq!(viewer.calls("/queue"), 0);
            let page = viewer.get("/ui/").await;
            assert_shows(&page, &["Needs attention", "The queues cannot be shown"]);
            assert!(!page.contains("Publishes are accepted"));
            assert!(begun.elapsed() < Duration::from_secs(3));
        }
    });
}

#[test]
fn a_problem_that_was_just_found_has_no_age() {
    run(async {
        for (since_ms, has_age) in [(0, true), (crate::time::now_ms() + 3_600_000, false)] {
            let mut found = item("retrying", "soft", "1 message waits for a retry");
            found["since_ms"] = json!(since_ms);
            let answers = json!({ "attention": { "items": [found] } });
            let page = Viewer { answers, ..Viewer::admin() }.get("/ui/").await;
            assert_shows(&page, &["1 message waits for a retry."]);
            assert_eq!(page.contains(">For "), has_age);
        }
    });
}

#[test]
fn attention_and_audit_lead_to_the_cluster() {
    run(async {
        let answers = json!({
            "attention": { "items": [item("cluster", "soft", "node 2 is silent")] },
            "audit": { "entries": [{ "id": 1, "at_ms": 0, "action": "cluster", "detail": "node 2 drains" }] },
        });
        let viewer = Viewer { answers, ..Viewer::admin() };
        let page = viewer.get("/ui/").await;
        assert_shows(&page, &["Publishes are accepted", "Node 2 is silent.", "See the cluster"]);
        let page = viewer.get("/ui/audit").await;
        assert_shows(&page, &["<a href=\"/ui/cluster\">cluster</a>", "node 2 drains"]);
    });
}

#[test]
fn the_banner_speaks_for_the_cluster() {
    run(async {
        let detail = "the disk of node 3 is at hard, so publishes to these shards are refused: 1";
        let item = item("disk", "hard", detail);
        let answers = json!({ "attention": { "items": [item] } });
        let page = Viewer { answers, ..Viewer::admin() }.get("/ui/").await;
        assert_shows(&page, &["Publishes are refused", "The disk of node 3 is at hard"]);
        assert!(!page.contains("Publishes are accepted"));
    });
}
