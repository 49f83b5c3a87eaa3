//! Throttles that queues of several shards share. The simulator and the cluster lab try them through faults.

use super::nodes::Nodes;
use serde_json::{Value, json};
use testkit::until_long as until;

const HOUR: u64 = 3_600_000;

fn hourly(count: u32, header: &str) -> Value {
    json!([{ "name": "api", "key": [{ "header": header }], "limits": [{ "count": count, "per_ms": HOUR }] }])
}

fn publish(nodes: &Nodes, queue: &str, key: &str, count: usize) {
    let line = format!("POST /queue/{queue}/messages\nPlimsoll-Headers: {}", json!({ "of": key }));
    (0..count).for_each(|_| drop(nodes.ask(1, &line, key).has(201)));
}

/// Receives until a bucket is closed for long, or `max` have come. Gives their receipts.
fn take(nodes: &Nodes, queue: &str, max: usize) -> Vec<Value> {
    let (node, mut receipts) = (nodes.alive().last().unwrap(), Vec::new());
    until("messages, or a closed bucket", || {
        let ask = json!({ "max": (max - receipts.len()).min(32), "lease_ms": HOUR }).to_string();
        let got = nodes.ask(node, &format!("POST /queue/{queue}/receive"), &ask).has(200).json();
        receipts.extend(got["messages"].as_array().unwrap().iter().map(|of| of["receipt"].clone()));
        receipts.len() == max || got["ends_in_ms"].as_u64() > Some(60_000)
    });
    receipts
}

/// Until so many different messages have come. An election on a busy machine may lose a response, so leases are short.
fn consume(nodes: &Nodes, queue: &str, count: usize) {
    let mut ids = std::collections::BTreeSet::new();
    until("all messages", || {
        let ask = r#"{"max":32,"lease_ms":5000}"#;
        let got = nodes.ask(3, &format!("POST /queue/{queue}/receive"), ask).json();
        for message in got["messages"].as_array().into_iter().flatten() {
            ids.insert(message["id"].to_string());
            let receipts = json!({ "receipts": [message["receipt"]] }).to_string();
            nodes.ask(3, &format!("POST /queue/{queue}/ack"), &receipts);
        }
        ids.len() == count
    });
}

fn bucket(nodes: &Nodes, key: &str) -> Value {
    let node = nodes.alive().last().unwrap();
    nodes.ask(node, &format!("GET /throttle/api/bucket?key={key}"), "").has(200).json()
}

fn kill_lender(nodes: &mut Nodes) {
    let lender = until("a lender", || nodes.view(1)["shards"][0]["owner"].as_u64());
    nodes.kill(lender as usize);
    for node in nodes.alive() {
        until("other leaders", || {
            let view = nodes.view(node);
            let mut owners =
                view["shards"].as_array().unwrap().iter().map(|of| of["owner"].as_u64());
            owners.all(|owner| owner.is_some_and(|owner| owner != lender))
        });
    }
}

#[test]
fn queues_of_three_shards_share_a_count_through_the_loss_of_the_lender() {
    let mut nodes = Nodes::three();
    let declare = |queue: &str, throttles: Value| {
        let set = json!({ "session": "s", "throttles": throttles, "lapse_ms": HOUR });
        nodes.ask(2, &format!("POST /queue/{queue}/throttles"), &set.to_string())
    };
    for queue in ["orders", "refunds"] {
        nodes.ask(1, &format!("PUT /queue/{queue}"), "").has(201);
        publish(&nodes, queue, "acme", 9);
    }
    // One shard counts by itself at first.
    declare("orders", hourly(9, "of")).has(200);
    assert_eq!(take(&nodes, "orders", 2).len(), 2);
    declare("refunds", hourly(5, "other")).is(409, "THROTTLE_CONFLICT");
    declare("refunds", hourly(5, "of")).has(200);
    assert_eq!(take(&nodes, "refunds", 1).len(), 1);
    nodes
        .ask(3, "PUT /queue/mails", &json!({ "throttles": hourly(9, "other") }).to_string())
        .has(409);
    nodes.ask(3, "PUT /queue/mails", &json!({ "throttles": hourly(9, "of") }).to_string()).has(201);
    publish(&nodes, "mails", "acme", 9);
    assert_eq!(take(&nodes, "mails", 1).len(), 1);
    until("spare leases are back", || {
        bucket(&nodes, "acme")["limits"] == json!([{ "count": 5, "per_ms": HOUR, "counted": 4 }])
    });

    kill_lender(&mut nodes);
    let taken = ["orders", "refunds", "mails"].map(|queue| take(&nodes, queue, 9).len());
    assert_eq!(taken, [1, 0, 0]);
    for node in nodes.alive() {
        until("all queues' waiting messages", || {
            let view = nodes.ask(node, "GET /throttle/api", "").has(200).json();
            let top = &view["top_buckets"][0];
            json!([view["queues"], view["waiting"], top["key"], top["waiting"]])
                == json!([["mails", "orders", "refunds"], 22, ["acme"], 22])
        });
        until("the list", || {
            nodes.ask(node, "GET /throttle", "").json()["throttles"].as_array().unwrap().len() == 1
        });
        until("the reason", || {
            nodes.ask(node, "GET /queue/orders/explain", "").text().contains("limit of 5 per")
        });
    }
}

#[test]
fn a_hold_closes_a_shared_bucket_in_all_shards_until_an_operator_ends_it() {
    let mut nodes = Nodes::three();
    for queue in ["orders", "refunds"] {
        let settings = json!({ "throttles": hourly(99, "of") }).to_string();
        nodes.ask(1, &format!("PUT /queue/{queue}"), &settings).has(201);
        publish(&nodes, queue, "acme", 1);
    }
    let nack = json!({ "receipts": take(&nodes, "orders", 1), "hold_ms": HOUR });
    nodes.ask(1, "POST /queue/orders/nack", &nack.to_string()).has(200);
    until("the lender knows the hold", || bucket(&nodes, "acme")["held_ms"].as_u64() > Some(0));
    kill_lender(&mut nodes);
    let node = nodes.alive().next().unwrap();
    assert!(bucket(&nodes, "acme")["held_ms"].as_u64() > Some(HOUR / 2));
    assert_eq!(take(&nodes, "refunds", 1).len(), 0);
    nodes.ask(node, "POST /throttle/api/hold", r#"{"key":["acme"],"for_ms":0}"#).has(200);
    for queue in ["orders", "refunds"] {
        until("the bucket opens", || take(&nodes, queue, 1).len() == 1);
    }
}

/// A message with a lease once woke an earlier one without, which then waited again, for ever.
#[test]
#[ignore = "second tier"]
fn many_keys_below_one_shared_total_are_all_delivered() {
    let nodes = Nodes::three();
    let total = json!({ "name": "total", "limits": [{ "count": 7, "per_ms": 50 }] });
    let each = json!({ "name": "each", "key": [{ "header": "of" }], "limits": [{ "count": 1, "per_ms": 100 }] });
    let line = |nth: usize| json!({ "payload": "x", "headers": { "of": nth.saturating_sub(9).to_string() } });
    let lines = String::from_iter((0..100).map(|nth| format!("{}\n", line(nth))));
    for queue in ["a", "b"] {
        nodes
            .ask(
                1,
                &format!("PUT /queue/{queue}"),
                &json!({ "throttles": [total, each] }).to_string(),
            )
            .has(201);
        nodes
            .ask(
                1,
                &format!("POST /queue/{queue}/messages\nContent-Type: application/x-ndjson"),
                &lines,
            )
            .has(200);
    }
    std::thread::scope(|scope| {
        for queue in ["a", "b"] {
            let nodes = &nodes;
            scope.spawn(move || consume(nodes, queue, 100));
        }
    });
}
