//! Finding a job: lists, searches, running one now, stack traces, and dead messages by error.

use super::outcomes::HARD;
use broker_tests::common::{disk, on_disk};
use broker_tests::served::Served;
use plimsoll_broker_core::broker::Broker;
use serde_json::{Value, json};
use testkit::asynchronous::until;

const HOUR: u64 = 3_600_000;

async fn publish(served: &Served, lines: impl IntoIterator<Item = Value>) {
    let body = Vec::from_iter(lines.into_iter().map(|line| line.to_string())).join("\n");
    let lines = "Content-Type: application/x-ndjson\r\n";
    served.ask_as(lines, "POST /queue/jobs/messages", &body).await.is(200, "");
}

async fn receive(served: &Served, max: usize) -> Vec<Value> {
    let ask = json!({ "max": max, "wait_ms": 30_000, "lease_ms": HOUR, "consumer": "w" });
    served.receive("jobs", ask).await["messages"].as_array().unwrap().clone()
}

async fn settle(served: &Served, verb: &str, message: &Value, mut fields: Value) {
    fields["receipt"] = message["receipt"].clone();
    served.ask_as("", &format!("POST /queue/jobs/{verb}"), &fields.to_string()).await.is(200, "");
}

async fn work(served: &Served, verb: &str, fields: Value) {
    settle(served, verb, &receive(served, 1).await[0], fields).await;
}

/// What all steps find.
async fn search(served: &Served, query: &str) -> Vec<Value> {
    let (mut found, mut next) = (Vec::new(), Some(String::new()));
    while let Some(after) = next {
        let step = served.get(&format!("/queue/jobs/search?{query}&after={after}")).await;
        found.extend(step["messages"].as_array().unwrap().clone());
        next = step["next"].as_str().map(str::to_owned);
    }
    found
}

async fn states(served: &Served, query: &str) -> String {
    let said =
        |of: &Value| format!("{} {}", of["id"].as_str().unwrap(), of["state"].as_str().unwrap());
    Vec::from_iter(search(served, query).await.iter().map(said)).join(", ")
}

/// One message in each state, with ids 1 to 6.
async fn each_state() -> Served {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "result_retention_ms": HOUR })).await;
    let line = |id: u64| {
        json!({
            "payload": format!("order 471{id}"), "correlation_id": format!("c-{id}"),
            "headers": { "Shop": format!("shop {}", id % 2) }, "delay_ms": if id == 6 { HOUR } else { 0 },
        })
    };
    publish(&served, (1..=6).map(line)).await;
    work(&served, "ack", json!({ "result": "parcel 9" })).await;
    work(&served, "reject", json!({ "error": "no", "trace": "at reject" })).await;
    work(&served, "nack", json!({ "error": "later", "trace": "at nack", "delay_ms": HOUR })).await;
    receive(&served, 1).await;
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_found_in_every_state_by_each_of_its_parts_also_after_a_restart() {
    let mut served = each_state().await;
    let all = "2 dead, 3 retrying, 4 in_flight, 5 ready, 6 delayed, 1 finished";
    for _ in 0..2 {
        for query in ["", "limit=1", "text=order&limit=2", "text=c-", "text=shop+", "header=shop"] {
            assert_eq!(states(&served, query).await, all, "{query}");
        }
        for one in all.split(", ") {
            let (id, state) = one.split_once(' ').unwrap();
            for query in [
                format!("state={state}"),
                format!("text=471{id}"),
                format!("correlation_id=c-{id}"),
                format!("ids={id}"),
                format!("ids=1,2,3,4,5,6,7&state={state}"),
            ] {
                assert_eq!(states(&served, &query).await, one, "{query}");
            }
        }
        assert_eq!(states(&served, "header=Shop:shop+1").await, "3 retrying, 5 ready, 1 finished");
        assert_eq!(states(&served, "text=parcel").await, "1 finished");
        for none in [
            "text=Order",
            "text=Shop",
            "correlation_id=c",
            "header=Shop:shop",
            "state=dead&text=4713",
        ] {
            assert_eq!(states(&served, none).await, "", "{none}");
        }
        let retry = &search(&served, "state=retrying").await[0];
        let shown =
            json!([retry["error"], retry["attempts"], retry["preview"], retry["correlation_id"]]);
        assert_eq!(shown, json!(["later", 1, "order 4713", "c-3"]));
        assert!(
            retry["until_ms"].as_u64() > Some(retry["published_ms"].as_u64().unwrap() + HOUR / 2)
        );
        served = served.again(|_| {}).await;
    }
    let long = format!("text={}", "x".repeat(1_025));
    for wrong in ["state=running", "after=7", "after=768.1", "limit=0", "limit=1001", &long] {
        let line = format!("GET /queue/jobs/search?{wrong}");
        served.ask_as("", &line, "").await.is(400, "INVALID_REQUEST");
    }
    let last = served.get(&format!("/queue/jobs/search?after=4.{}", u64::MAX)).await;
    assert_eq!(last["messages"][0]["id"], "6");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_may_not_read_messages_lists_them_without_their_content() {
    let served = each_state().await;
    let (watch, _) = served.token(&served.admin().await, json!({ "rights": ["watch"] })).await;
    let listed = served.ask_as(&watch, "GET /queue/jobs/search", "").await.is(200, "").json();
    assert_eq!(listed["messages"].as_array().unwrap().len(), 6);
    assert!(
        !listed.to_string().contains("order") && !listed.to_string().contains("c-"),
        "{listed}"
    );
    for query in ["text=order", "correlation_id=c-1", "header=Shop", "job=ship", "ids=5"] {
        served
            .ask_as(&watch, &format!("GET /queue/jobs/search?{query}"), "")
            .await
            .is(403, "FORBIDDEN");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_meet_each_message_once_across_lanes_holes_and_windows() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "max_queue_depth": 0 })).await;
    // Keys take turns, so deliveries leave holes all over their lane.
    let line =
        |n: u64| json!({ "payload": format!("<{n}>"), "fairness_key": (n / 50).to_string() });
    for thousand in 0..3 {
        publish(&served, (1..=1_000).map(|n| line(thousand * 1_000 + n))).await;
    }
    let (mut left, mut held) = (Vec::from_iter(1..=3_002), 0);
    while held < 1_100 {
        let messages = receive(&served, 32).await;
        settle(&served, "ack", &messages[0], json!({})).await;
        left.retain(|id: &u64| messages[0]["id"] != *id.to_string());
        held += messages.len() - 1;
    }
    publish(&served, [0, 9].map(|priority| json!({ "payload": "<>", "priority": priority }))).await;
    for query in ["limit=1000", "text=%3C&limit=333"] {
        let id = |of: &Value| of["id"].as_str().unwrap().parse::<u64>().unwrap();
        let mut found = Vec::from_iter(search(&served, query).await.iter().map(id));
        found.sort_unstable();
        assert_eq!(found, left, "{query}");
    }
    assert_eq!(search(&served, "state=in_flight&limit=1000").await.len(), held);
    assert_eq!(search(&served, "state=ready&limit=1000").await.len(), left.len() - held);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_found_across_files_also_after_its_own_was_freed() {
    // Its files have 64 KiB.
    let broker = Broker::start(on_disk(&disk(1).process())).await.unwrap();
    let served = Served::over(broker, tempfile::tempdir().unwrap(), |_| {});
    served.declare("jobs").await;
    served.publish("jobs", "needle").await.is(201, "");
    receive(&served, 1).await;
    for _ in 0..10 {
        publish(&served, vec![json!({ "payload": "x".repeat(4_000) }); 20]).await;
    }
    served.publish("jobs", "needle").await.is(201, "");
    let both = "1 in_flight, 202 ready";
    assert_eq!(states(&served, "text=needle").await, both);
    assert_eq!(served.get("/queue/jobs/search?text=needle").await["scanned"], 202);
    let mut left = 200;
    while left > 0 {
        let receipts = Vec::from_iter(
            receive(&served, left.min(20)).await.iter().map(|of| of["receipt"].clone()),
        );
        left -= receipts.len();
        served
            .ask_as("", "POST /queue/jobs/ack", &json!({ "receipts": receipts }).to_string())
            .await
            .is(200, "");
    }
    until("the first message is in the side log", async || {
        assert_eq!(states(&served, "text=needle").await, both);
        served.show("jobs").await["bytes_on_disk"].as_u64().unwrap() <= 6 * (64 << 10)
    })
    .await;
    assert_eq!(states(&served, "text=needle").await, both);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outcome_is_found_by_its_message_unless_that_was_deleted() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "result_retention_ms": HOUR })).await;
    publish(&served, ["acked", "dead", "cancelled"].map(|how| json!({ "payload": how }))).await;
    let first = receive(&served, 1).await.remove(0);
    // Memory has nothing of the message now.
    let served = served.again(|_| {}).await;
    settle(&served, "ack", &first, json!({})).await;
    work(&served, "reject", json!({})).await;
    served.ask_as("", "POST /queue/jobs/purge", r#"{"only":"dead"}"#).await.is(200, "");
    served.ask_as("", "DELETE /queue/jobs/messages/3", "").await.is(200, "");
    publish(&served, [json!({ "payload": "expired", "ttl_ms": 1 })]).await;
    until("it has expired", async || search(&served, "state=finished").await.len() == 4).await;
    for how in ["dead", "cancelled"] {
        assert!(search(&served, &format!("text={how}")).await.is_empty(), "{how}");
    }
    for how in ["acked", "expired"] {
        let found = search(&served, &format!("text={how}")).await;
        assert_eq!((found.len(), &found[0]["how"]), (1, &json!(how)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_now_ends_a_wait_for_good_and_costs_no_attempt() {
    let served = each_state().await;
    let run =
        async |id: u64| served.ask_as("", &format!("POST /queue/jobs/messages/{id}/run"), "").await;
    for (id, was) in
        [(2, "dead"), (3, "retrying"), (4, "in_flight"), (5, "ready"), (6, "delayed"), (6, "ready")]
    {
        assert_eq!(run(id).await.is(200, "").json(), json!({ "id": id.to_string(), "was": was }));
    }
    run(1).await.is(404, "MESSAGE_NOT_FOUND");
    let served = served.again(|_| {}).await;
    assert_eq!(search(&served, "state=retrying").await[0]["error"], "later");
    let mut got = Vec::new();
    while got.len() < 3 {
        got.extend(
            receive(&served, 9).await.iter().map(|of| format!("{}:{}", of["id"], of["attempts"])),
        );
    }
    got.sort();
    assert_eq!(got, [r#""3":2"#, r#""5":1"#, r#""6":1"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn running_now_wakes_a_waiting_consumer_also_behind_the_scheduler() {
    let throttles = json!([{ "name": "api", "limits": [{ "count": 900, "per_ms": 1_000 }] }]);
    for (settings, delay_ms) in [
        (json!({}), HOUR),
        (json!({ "throttles": throttles }), HOUR),
        (json!({ "max_in_flight_per_key": 1, "concurrency_key": ["fairness_key"] }), HOUR),
        (json!({ "ordering_key": ["fairness_key"] }), 0),
    ] {
        let served = Served::new().await;
        served.declare_with("jobs", settings).await;
        publish(&served, [json!({ "payload": "a", "fairness_key": "k", "delay_ms": delay_ms })])
            .await;
        for attempt in 1..=2 {
            let run = served.ask_as("", "POST /queue/jobs/messages/1/run", "");
            let (got, _) = tokio::join!(receive(&served, 1), run);
            assert_eq!(got[0]["attempts"], attempt);
            settle(&served, "nack", &got[0], json!({ "delay_ms": HOUR })).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_holds_up_no_rejection_and_its_trace_is_written_later() {
    let served = Served::new().await;
    served.declare("jobs").await;
    publish(&served, ["a", "b"].map(|payload| json!({ "payload": payload }))).await;
    work(&served, "reject", json!({ "error": "plain" })).await;
    assert!(!served.below().contains(&"traces".to_owned()));
    served.ask_as("", "PATCH /limits", HARD).await.is(200, "");
    until("publishes are refused", async || served.publish("jobs", "x").await.status == 429).await;
    let trace = format!("first\n{}\nlast", "frame\n".repeat(9_000));
    work(&served, "reject", json!({ "error": "no", "trace": trace })).await;
    let kept = served.get("/queue/jobs/messages/2/trace").await;
    let text = kept["trace"].as_str().unwrap();
    assert!(
        text.starts_with("first\n")
            && text.ends_with("\nlast")
            && (8_000..=8_192).contains(&text.len())
    );
    assert_eq!(json!([kept["error"], kept["attempt"], kept["consumer"]]), json!(["no", 1, "w"]));
    served.ask_as("", "PATCH /limits", r#"{"disk":null}"#).await.is(200, "");
    until("there is space", async || served.publish("jobs", "x").await.status == 201).await;
    let served = served.again(|_| {}).await;
    assert_eq!(served.get("/queue/jobs/messages/2/trace").await, kept);
    assert_eq!(served.get("/queue/jobs/messages/1/trace").await["trace"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_are_grouped_by_error_also_as_letters_with_their_traces() {
    let served = Served::new().await;
    served.declare("jobs").await;
    served.declare("letters").await;
    for error in ["no order 17", "HTTP 503", "no order 4711\nsecond line", "no order 5 today"] {
        served.publish("jobs", "x").await;
        work(&served, "reject", json!({ "error": error, "trace": format!("at {error}") })).await;
    }
    let groups = async |queue: &str| {
        let all = served.get(&format!("/queue/{queue}/dead/groups")).await;
        let said = |of: &Value| json!([of["count"], of["group"], of["died_in"]]);
        Value::from_iter(all["groups"].as_array().unwrap().iter().map(said))
    };
    let here =
        json!([[2, "no order *", null], [1, "HTTP 503", null], [1, "no order * today", null]]);
    assert_eq!(groups("jobs").await, here);
    assert_eq!(served.get("/queue/jobs/dead?group=no+order+*").await["matching"], 2);
    let purge = |group| json!({ "only": "dead", "filter": { "group": group } }).to_string();
    served.ask_as("", "POST /queue/jobs/purge", &purge("")).await.is(400, "INVALID_REQUEST");
    assert_eq!(
        served.ask_as("", "POST /queue/jobs/purge", &purge("no order *")).await.json()["purged"],
        2
    );
    served.ask_as("", "PATCH /queue/jobs", r#"{"dead_letter_queue":"letters"}"#).await.is(200, "");
    let there = json!([[1, "HTTP 503", "jobs"], [1, "no order * today", "jobs"]]);
    until("the letters have arrived", async || groups("letters").await == there).await;
    assert_eq!(served.get("/queue/letters/messages/1/trace").await["trace"], "at HTTP 503");
}
