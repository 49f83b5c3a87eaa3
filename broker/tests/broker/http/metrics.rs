//! What Prometheus is told.

use broker_tests::served::Served;
use serde_json::json;
use testkit::asynchronous::until;

#[tokio::test(flavor = "multi_thread")]
async fn a_label_cannot_turn_the_direction_of_its_line() {
    let served = Served::new().await;
    served.declare("a%E2%80%AEb").await;
    assert_eq!(served.metric(r#"plimsoll_queue_ready{queue="a\\u{202e}b"}"#).await, 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_tell_of_disks_queues_and_requests() {
    let served = Served::new().await;
    served.declare("a%22b").await;
    assert_eq!(served.publish("a%22b", "x").await.status, 201);
    let text = served.ask("GET", "/metrics", "").await;
    assert_eq!(text.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    let text = String::from_utf8(text.body.to_vec()).unwrap();
    for line in [
        "plimsoll_queue_ready{queue=\"a\\\"b\"} 1",
        "plimsoll_messages_published_total 1",
        "plimsoll_publishes_refused_total{reason=\"queue_full\"} 0",
        "plimsoll_queues_left_out 0",
        "plimsoll_memory_level 0",
    ] {
        assert!(text.lines().any(|had| had == line), "{line} is not in {text}");
    }
    for name in [
        "\nplimsoll_http_connections ",
        "plimsoll_disk_level{dir=",
        "plimsoll_publishes_refused_total{dir=",
        "\nplimsoll_build_info{version=",
    ] {
        assert!(text.contains(name), "{name} is not in {text}");
    }
    // Each family is named once, before its samples.
    let families: Vec<&str> = text.lines().filter(|line| line.starts_with("# TYPE")).collect();
    let mut once = families.clone();
    once.sort_unstable();
    once.dedup();
    assert_eq!(once.len(), families.len());
}

/// Those who had more than 1,000 queues saw the first ones only.
#[tokio::test(flavor = "multi_thread")]
async fn metrics_tell_of_the_queues_that_are_asked_for() {
    let served = Served::new().await;
    for queue in ["a", "job", "jobs", "jobs%2Feu", "jobt", "z"] {
        served.declare(queue).await;
    }
    let queues = async |query: &str| {
        let text = served.ask("GET", &format!("/metrics{query}"), "").await;
        let text = String::from_utf8(text.body.to_vec()).unwrap();
        let ready =
            text.lines().filter_map(|line| line.strip_prefix("plimsoll_queue_ready{queue=\""));
        ready.map(|rest| rest.split('"').next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(served.publish("jobs", "a").await.status, 201);
    let text = served.ask("GET", "/metrics?queue=jobs", "").await;
    let text = String::from_utf8(text.body.to_vec()).unwrap();
    assert!(text.contains("\nplimsoll_queue_published_total{queue=\"jobs\"} 1\n"), "{text}");
    assert_eq!(queues("?queue=jobs").await, ["jobs", "jobs/eu"]);
    assert_eq!(queues("?queue=jobs/").await, ["jobs/eu"]);
    assert_eq!(queues("?queue=z").await, ["z"]);
    assert_eq!(queues("?queue=x").await, [""; 0]);
    assert_eq!(queues("?queue=").await.len(), 6);
    assert_eq!(queues("").await.len(), 6);
}

/// The engine counted: what the broker writes for itself too, a request of three lines once, and no body that found no memory.
#[tokio::test(flavor = "multi_thread")]
async fn each_refused_publish_counts_once_by_its_reason() {
    let served = Served::with(|http| http.body_budget = Some(200 << 10)).await;
    let full = json!({ "max_queue_depth": 1 }).to_string();
    assert_eq!(served.ask("PUT", "/api/v1/queue/jobs", full).await.status, 201);
    let refused = async || {
        let text = served.ask("GET", "/metrics", "").await;
        let text = String::from_utf8(text.body.to_vec()).unwrap();
        let name = "plimsoll_publishes_refused_total{";
        let all = text.lines().filter(|line| line.starts_with(name));
        let of = |reason: &str| {
            let reason = format!("reason=\"{reason}\"}} ");
            let mut counts = all.clone().filter_map(|line| line.split_once(reason.as_str()));
            counts.next().unwrap().1.parse::<u64>().unwrap()
        };
        [of("disk"), of("memory"), of("queue_full")]
    };
    assert_eq!(refused().await, [0, 0, 0]);
    let path = "/api/v1/queue/jobs/messages";
    let mut conn = served.connect().await;
    let lines = "{\"payload\":\"a\"}\n".repeat(4);
    let media = "Content-Type: application/x-ndjson\r\n";
    assert_eq!(conn.ask_with("POST", path, media, &lines).await.status, 207);
    assert_eq!(refused().await, [0, 0, 3]);
    conn.ask("POST", path, "a").await.is(429, "QUEUE_FULL");
    assert_eq!(refused().await, [0, 0, 4]);
    // A body that is on its way holds the memory.
    let mut slow = served.connect().await;
    slow.send(format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 204800\r\n\r\n"))
        .await;
    until("the memory is taken", async || {
        let node = served.ask("GET", "/api/v1/node", "").await.json();
        node["http"]["body_budget_free_bytes"] == 0
    })
    .await;
    conn.ask("POST", path, "a").await.is(429, "ERR_LIMITED");
    assert_eq!(refused().await, [0, 1, 4]);
    drop(slow);
    served.declare("free").await;
    let hard =
        r#"{"disk":{"soft":{"share":"99.99%"},"hard":{"share":"99.98%"},"clear":"0.0001%"}}"#;
    assert_eq!(served.ask("PATCH", "/api/v1/limits", hard).await.status, 200);
    until("the disk refuses", async || {
        served.publish("free", "a").await.json()["reason"] == "disk"
    })
    .await;
    let [disk, _, _] = refused().await;
    // Nobody publishes; the broker writes what it was told to do.
    assert_eq!(served.ask("POST", "/api/v1/queue/jobs/pause", "").await.status, 200);
    assert_eq!(served.ask("PUT", "/api/v1/queue/other", "").await.status, 201);
    assert_eq!((disk, refused().await[0]), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_of_the_alerts_the_grafana_dashboard_and_the_manual_exists() {
    let text = Served::new().await.ask("GET", "/metrics?queue=", "").await.body;
    let text = std::str::from_utf8(&text).unwrap();
    for file in [
        include_str!("../../../../monitoring/alerts.yml"),
        include_str!("../../../../monitoring/grafana.json"),
        include_str!("../../../../docs/operating/monitoring.md"),
    ] {
        let words = file.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
        let names: Vec<_> = words
            .filter(|word| word.starts_with("plimsoll_") || word.starts_with("process_"))
            .collect();
        assert!(names.len() > 10);
        // Only a node of a cluster has these, or the relay. `.ci/checks/check-monitoring.sh` looks at both.
        let of_others =
            ["cluster_", "shard_term", "copy_", "catch_up_", "requests_passed_on_", "relay_"];
        let is_of_others =
            |name: &&str| of_others.iter().any(|of| name.starts_with(&format!("plimsoll_{of}")));
        for name in names.into_iter().filter(|name| !is_of_others(name)) {
            let parts = ["_bucket", "_sum", "_count"].map(|part| name.strip_suffix(part));
            let is_histogram = |family: &&str| text.contains(&format!("# TYPE {family} histogram"));
            let family = parts.into_iter().flatten().find(is_histogram).unwrap_or(name);
            assert!(text.contains(&format!("# TYPE {family} ")), "there is no {name}");
            assert!(!text.contains(&format!("# HELP {family} Deprecated")), "{name} is deprecated");
        }
    }
}
