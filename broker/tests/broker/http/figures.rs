//! Lists that are sorted and filtered, ages, rates and history; and dead messages by a filter.

use broker_tests::served::Served;
use serde_json::{Value, json};
use std::time::Duration;
use testkit::asynchronous::until;
use tokio::time::{Instant, sleep};

fn column(list: &Value, field: &str) -> String {
    let all = list.as_array().unwrap().iter().map(|of| of[field].as_str().unwrap());
    all.collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_sorted_filtered_and_cut_by_the_broker() {
    let served = Served::new().await;
    served.declare_with("x.full", json!({ "max_queue_depth": 1 })).await;
    for queue in ["Calm", "dying", "x.lonely", "paused"] {
        served.declare(queue).await;
    }
    for queue in ["x.lonely", "x.lonely", "x.full", "x.full", "dying"] {
        served.publish(queue, "x").await;
        sleep(Duration::from_millis(3)).await;
    }
    served.work("dying", "reject", json!({})).await;
    served.ask_as("", "POST /queue/paused/pause", "").await;
    for (query, names, total) in [
        ("sort=trouble", "x.full dying x.lonely paused Calm", 5),
        ("sort=trouble&offset=1&limit=2", "dying x.lonely", 5),
        ("sort=ready&limit=2", "x.lonely x.full", 5),
        ("sort=oldest&limit=2", "x.lonely x.full", 5),
        ("q=cA", "Calm", 1),
        ("prefix=x.&q=l", "x.full x.lonely", 2),
        ("offset=99", "", 5),
    ] {
        let list = served.get(&format!("/queue?{query}")).await;
        assert_eq!(
            (column(&list["queues"], "name"), &list["total"]),
            (names.to_owned(), &json!(total)),
            "{query}"
        );
    }
    let list = served.get("/queue?sort=trouble").await;
    assert_eq!(list["queues"][0]["figures"]["concerns"], json!(["full", "no_consumer"]));
    assert_eq!(list["queues"][1]["figures"]["consumers"], 1);
    for query in ["sort=troubel", "sort=name&after=a", "offset=-1"] {
        served.ask_as("", &format!("GET /queue?{query}"), "").await.is(400, "INVALID_REQUEST");
    }
    let newest = served.get("/audit?order=newest&limit=1").await;
    assert_eq!(newest["entries"][0]["action"], "pause");
    let before = served.get(&format!("/audit?order=newest&after={}", newest["next"])).await;
    assert_eq!(before["entries"][0]["queue"], "paused");
    let (own, _) =
        served.token(&served.admin().await, json!({ "rights": ["publish"], "prefix": "x." })).await;
    assert_eq!(served.ask_as(&own, "GET /queue?sort=size", "").await.json()["total"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oldest_ready_message_is_found_in_any_band_and_after_a_restart() {
    let mut served = Served::new().await;
    let kinds = [
        "Plimsoll-Priority: 0\r\n",
        "Plimsoll-Fairness-Key: k\r\n",
        "Plimsoll-Delay-Ms: 1\r\n",
        "",
    ];
    for (at, headers) in kinds.iter().enumerate() {
        served.declare(&format!("q{at}")).await;
        served.ask_as(headers, &format!("POST /queue/q{at}/messages"), "old").await.is(201, "");
    }
    served.work("q3", "nack", json!({})).await;
    sleep(Duration::from_millis(400)).await;
    for at in 0..kinds.len() {
        served
            .ask_as("Plimsoll-Priority: 9\r\n", &format!("POST /queue/q{at}/messages"), "new")
            .await;
    }
    for _ in 0..2 {
        for at in 0..kinds.len() {
            let next = served.get(&format!("/queue/q{at}/messages")).await;
            let new = next["messages"][0]["published_ms"].as_u64().unwrap();
            until("the age is that of the old message", async || {
                let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
                let of = served.get(&format!("/queue/q{at}/history")).await;
                let age = of["queue"]["figures"]["oldest_ready_ms"].as_u64();
                age.is_some_and(|age| (390..20_000).contains(&(age + new).saturating_sub(now)))
            })
            .await;
        }
        served = served.again(|_| {}).await;
    }
    let name = "plimsoll_queue_oldest_ready_seconds{queue=\"q0\"}";
    until("the metric has it", async || served.metric(name).await > 0.39).await;
    served.ask_as("", "POST /queue/q0/purge", "").await;
    assert_eq!(
        served.get("/queue/q0/history").await["queue"]["figures"]["oldest_ready_ms"],
        Value::Null
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn history_and_histograms_count_what_was_done() {
    let served = Served::new().await;
    served.declare("jobs").await;
    until("there is a first point", async || served.get("/history").await["at_ms"] != json!([]))
        .await;
    for _ in 0..6 {
        served.publish("jobs", "x").await;
    }
    served.work("jobs", "nack", json!({})).await;
    served.work("jobs", "ack", json!({})).await;
    let sum = |of: &Value, name: &str| {
        of[name].as_array().unwrap().iter().map(|rate| rate.as_f64().unwrap()).sum::<f64>()
    };
    until("the steps are over", async || {
        let (queue, node) = (served.get("/queue/jobs/history").await, served.get("/history").await);
        ["published", "delivered", "acked"].map(|of| sum(&queue, of) * 2.0) == [6.0, 2.0, 1.0]
            && sum(&node, "acked") > 0.0
    })
    .await;
    let history = served.get("/queue/jobs/history").await;
    let last = history["at_ms"].as_array().unwrap().last().unwrap().as_u64().unwrap();
    assert_eq!(history["ready"].as_array().unwrap().last().unwrap(), 5);
    let later = served.get(&format!("/queue/jobs/history?after={last}")).await;
    assert!(later["at_ms"][0].as_u64().is_none_or(|at| at > last + 1_000), "{later}");
    assert_eq!(served.metric("plimsoll_publish_duration_seconds_bucket{le=\"+Inf\"}").await, 6.0);
    assert_eq!(served.metric("plimsoll_message_wait_seconds_count").await, 1.0);
    assert!(served.metric("process_open_fds").await > 3.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_are_listed_redriven_and_purged_by_a_filter() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_attempts": 1 })).await;
    for (verb, error) in [
        ("reject", "Timeout"),
        ("nack", "a timeout"),
        ("reject", "bad"),
        ("nack", "bad"),
        ("reject", "timeout"),
    ] {
        served.publish("jobs", "x").await;
        served.work("jobs", verb, json!({ "error": error })).await;
        sleep(Duration::from_millis(3)).await;
    }
    let dead = async |query: &str| {
        column(&served.get(&format!("/queue/jobs/dead?{query}")).await["dead"], "id")
    };
    let died = served.get("/queue/jobs/dead").await["dead"][2]["died_ms"].clone();
    assert_eq!(dead("error=TIMEOUT&reason=rejected").await, "1 5");
    assert_eq!(dead(&format!("since_ms={died}")).await, "3 4 5");
    assert_eq!(dead(&format!("until_ms={died}&error=")).await, "1 2 3");
    let page = served.get("/queue/jobs/dead?error=timeout&after=1&limit=1").await;
    assert_eq!(
        json!([page["dead"][0]["id"], page["next"], page["matching"], page["total"]]),
        json!(["2", "2", 3, 5])
    );
    let post = async |verb: &str, body: Value| {
        served.ask_as("", &format!("POST /queue/jobs/{verb}"), &body.to_string()).await
    };
    for filter in
        [json!({}), json!({ "error": "" }), json!({ "reason": "x" }), json!({ "eror": "a" })]
    {
        post("purge", json!({ "only": "dead", "filter": filter })).await.is(400, "INVALID_REQUEST");
    }
    post("purge", json!({ "filter": { "error": "bad" } })).await.is(400, "INVALID_REQUEST");
    let none = post("redrive", json!({ "filter": { "error": "nothing" } })).await.json();
    assert_eq!(none, json!({ "redriven": 0, "dead": 5 }));
    let some = post("redrive", json!({ "filter": { "error": "timeout" } })).await.json();
    assert_eq!(some, json!({ "redriven": 3, "dead": 2 }));
    assert_eq!(
        post("purge", json!({ "only": "dead", "filter": { "reason": "attempts" } })).await.json()["purged"],
        1
    );
    assert_eq!(dead("").await, "3");
    assert_eq!(served.show("jobs").await["messages"]["ready"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_delayed_messages_the_one_that_was_due_first_is_the_oldest() {
    let served = Served::new().await;
    served.declare("jobs").await;
    for delay in [1_500, 1] {
        served
            .ask_as(&format!("Plimsoll-Delay-Ms: {delay}\r\n"), "POST /queue/jobs/messages", "x")
            .await;
    }
    let published = Instant::now();
    until("both are due", async || served.show("jobs").await["messages"]["ready"] == 2).await;
    sleep(Duration::from_millis(200)).await;
    until("the age is that of the second", async || {
        let least = published.elapsed().as_millis() as u64 - 10;
        let of = served.get("/queue/jobs/history").await;
        of["queue"]["figures"]["oldest_ready_ms"].as_u64() >= Some(least)
    })
    .await;
}
