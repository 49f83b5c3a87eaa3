//! Throttles as clients declare and see them.

use broker_tests::served::Served;
use serde_json::{Value, json};
use testkit::http::Reply;

const HOUR: u64 = 3_600_000;

fn hourly(name: &str, count: u32) -> Value {
    json!({ "name": name, "key": [{ "header": "of" }], "limits": [{ "count": count, "per_ms": HOUR }] })
}

async fn with_jobs(customers: &str) -> Served {
    let served = Served::new().await;
    served.declare("jobs").await;
    for customer in customers.split_whitespace() {
        let header = format!("Plimsoll-Headers: {}\r\n", json!({ "of": customer }));
        served.ask_as(&header, "POST /queue/jobs/messages", customer).await.is(201, "");
    }
    served
}

async fn post(served: &Served, path: &str, body: Value) -> Reply {
    served.ask_as("", &format!("POST {path}"), &body.to_string()).await
}

async fn get(served: &Served, path: &str) -> Value {
    served.ask_as("", &format!("GET {path}"), "").await.is(200, "").json()
}

async fn declare(served: &Served, queue: &str, session: &str, set: Value) -> Reply {
    post(
        served,
        &format!("/queue/{queue}/throttles"),
        json!({ "session": session, "throttles": set }),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn t10_a_stream_declares_for_all_consumers_until_its_session_ends() {
    let served = with_jobs("acme acme beta").await;
    let ask = json!({ "credit": 2, "consumer": "w", "throttles": [hourly("t", 1)] });
    let (mut stream, name) = served.stream("jobs", ask).await;
    assert_eq!(stream.message().await["id"], "1");
    assert_eq!(stream.message().await["id"], "3");
    post(&served, "/queue/jobs/stream/end", name).await;
    while stream.line().await["end"].is_null() {}
    assert_eq!(served.receive("jobs", json!({ "consumer": "w" })).await["reason"], "throttled");
    assert_eq!(declare(&served, "jobs", "w", json!([])).await.json(), json!({ "throttles": [] }));
    assert_eq!(served.receive("jobs", json!({})).await["messages"][0]["id"], "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn t11_sessions_combine_to_the_strictest_and_another_key_changes_nothing() {
    let served = with_jobs("acme").await;
    served.declare("other").await;
    let mut lenient = hourly("t", 5);
    lenient["when_key_missing"] = json!("unthrottled");
    declare(&served, "other", "1", json!([lenient])).await.is(200, "");
    let mut both = hourly("t", 9);
    both["limits"].as_array_mut().unwrap().push(json!({ "count": 2, "per_ms": 1_000 }));
    let active = &declare(&served, "other", "2", json!([both])).await.json()["throttles"][0];
    assert_eq!(
        active["limits"],
        json!([{ "count": 2, "per_ms": 1_000 }, { "count": 5, "per_ms": HOUR }])
    );
    assert_eq!(
        (&active["when_key_missing"], &active["sessions"]),
        (&json!("shared_bucket"), &json!(2))
    );
    both["key"] = json!(["fairness_key"]);
    for path in ["/queue/jobs/receive", "/queue/jobs/stream", "/queue/other/throttles"] {
        let refused = post(&served, path, json!({ "throttles": [hourly("new", 1), both] })).await;
        let details = json!({ "throttle": "t", "key": [{ "header": "of" }], "asked": ["fairness_key"], "queues": ["other"] });
        assert_eq!(refused.is(409, "THROTTLE_CONFLICT").json()["details"], details);
    }
    served.ask_as("", "GET /throttle/new", "").await.is(404, "THROTTLE_NOT_FOUND");
    assert_eq!(served.show("jobs").await["messages"]["ready"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn t12_limits_that_never_apply_and_other_mistakes_are_named() {
    let served = with_jobs("").await;
    let limits = |all: &[(u32, u64)]| {
        let all: Vec<_> =
            all.iter().map(|(count, per_ms)| json!({ "count": count, "per_ms": per_ms })).collect();
        json!([{ "name": "t", "limits": all }])
    };
    for (set, says) in [
        (limits(&[(60, 60_000), (100, 1_000)]), "100 per 1000 ms can never apply"),
        (limits(&[(60, 60_000), (60, 1_000)]), "60 per 1000 ms can never apply"),
        (limits(&[(20, 1_000), (2_000, 60_000)]), "2000 per 60000 ms can never apply"),
        (limits(&[(20, 1_000), (1_200, 60_000)]), "1200 per 60000 ms can never apply"),
        (limits(&[(1, 5), (2, 5)]), "2 per 5 ms can never apply"),
        (limits(&[(0, 1)]), "count is 0"),
        (limits(&[(1, 0)]), "per_ms is 0"),
        (limits(&[(1, u64::MAX)]), "per_ms is"),
        (limits(&[]), "0 limits"),
        (json!([hourly("t", 1), hourly("t", 2)]), "twice"),
        (json!([hourly("a\nb", 1)]), "name"),
    ] {
        let said = declare(&served, "jobs", "s", set).await.is(400, "INVALID_REQUEST").json();
        assert!(said["message"].as_str().unwrap().contains(says), "{said}");
    }
    declare(&served, "jobs", "s", limits(&[(20, 1_000), (1_199, 60_000)])).await.is(200, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn case_g5_a_ninth_throttle_is_refused_with_a_whole_number_of_seconds() {
    let served = with_jobs("acme").await;
    let eight: Vec<_> = (0..8).map(|nth| hourly(&nth.to_string(), 1)).collect();
    declare(&served, "jobs", "s", json!(eight)).await.is(200, "");
    let refused =
        post(&served, "/queue/jobs/receive", json!({ "throttles": [hourly("t", 1)] })).await;
    assert_eq!(refused.is(429, "THROTTLES_FULL").header("retry-after"), Some("5"));
}

#[tokio::test(flavor = "multi_thread")]
async fn t18_who_waits_is_told_why_and_no_metric_has_a_key() {
    let served = with_jobs("beta beta acme acme acme").await;
    served.receive("jobs", json!({ "max": 9, "throttles": [hourly("t", 1)] })).await;
    let none = served.receive("jobs", json!({})).await;
    assert_eq!(none["reason"], "throttled");
    assert!((HOUR / 2..=HOUR + 1).contains(&none["ends_in_ms"].as_u64().unwrap()));
    let explained = get(&served, "/queue/jobs/explain").await;
    let detail = r#"throttle "t" holds 3 messages; the oldest waits for the bucket ["beta"], which is at its limit of 1 per 3600000 ms"#;
    assert_eq!([&explained["would"], &explained["receive"][0]["detail"]], ["throttled", detail]);
    let queue = served.show("jobs").await;
    assert_eq!(
        json!([
            queue["messages"]["throttled"],
            queue["throttled_whole"],
            queue["throttles"][0]["name"]
        ]),
        json!([3, true, "t"])
    );
    let top = get(&served, "/throttle/t?top=1").await["top_buckets"].take();
    assert_eq!(json!([top[0]["key"], top[0]["waiting"], top[1]]), json!([["acme"], 2, null]));
    let bucket = get(&served, "/throttle/t/bucket?key=beta").await;
    assert_eq!([&bucket["waiting"], &bucket["limits"][0]["counted"]], [1, 1]);
    served.ask_as("", "GET /throttle/t/bucket?key=a&key=b", "").await.is(400, "INVALID_REQUEST");
    let metrics = String::from_utf8(served.ask("GET", "/metrics", "").await.body.to_vec()).unwrap();
    for (name, value) in [
        ("limited_total", 3),
        ("waiting", 3),
        ("active_buckets", 2),
        ("buckets_at_limit", 2),
        ("tokens_expired_total", 0),
    ] {
        assert!(
            metrics.contains(&format!("plimsoll_throttle_{name}{{throttle=\"t\"}} {value}\n")),
            "{name}"
        );
    }
    assert!(!metrics.contains("acme"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nack_closes_a_bucket_and_the_route_opens_it() {
    let served = with_jobs("acme").await;
    let got = served.receive("jobs", json!({ "throttles": [hourly("t", 9)] })).await;
    let nack = async |mut body: Value| {
        body["receipt"] = got["messages"][0]["receipt"].clone();
        post(&served, "/queue/jobs/nack", body).await.status
    };
    for wrong in
        [json!({ "hold": "key" }), json!({ "hold_ms": 0 }), json!({ "hold_ms": 1, "delay_ms": 1 })]
    {
        assert_eq!(nack(wrong).await, 400);
    }
    assert_eq!(nack(json!({ "hold_ms": HOUR })).await, 200);
    assert_eq!(served.receive("jobs", json!({})).await["reason"], "throttled");
    assert!(get(&served, "/throttle/t/bucket?key=acme").await["held_ms"].as_u64() > Some(HOUR / 2));
    assert_eq!(
        post(&served, "/throttle/t/hold", json!({ "key": ["acme"], "for_ms": 0 })).await.json()["room_in_ms"],
        0
    );
    assert_eq!(served.receive("jobs", json!({})).await["messages"][0]["attempts"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_covers_the_names_of_throttles_and_hides_other_queues() {
    let served = with_jobs("acme acme").await;
    served.declare("a.own").await;
    served.receive("jobs", json!({ "throttles": [hourly("a.t", 1), hourly("secret", 9)] })).await;
    let grant = json!({ "rights": ["consume", "watch"], "prefix": "a." });
    let (own, _) = served.token(&served.admin().await, grant).await;
    let unkeyed = json!({ "name": "a.t", "limits": [{ "count": 1, "per_ms": 1 }] });
    for route in ["receive", "stream", "throttles"] {
        let line = format!("POST /queue/a.own/{route}");
        let ask = async |one: &Value| {
            served.ask_as(&own, &line, &json!({ "throttles": [one] }).to_string()).await
        };
        ask(&hourly("secret", 1)).await.is(403, "FORBIDDEN");
        assert_eq!(ask(&unkeyed).await.json()["details"]["queues"], json!([]));
    }
    let ask = json!({ "throttles": [hourly("a.alone", 1)] }).to_string();
    served.ask_as(&own, "POST /queue/a.own/receive", &ask).await.is(200, "");
    served.ask_as(&own, "GET /throttle/a.t", "").await.is(403, "FORBIDDEN");
    for path in ["/api/v1/throttle", "/api/v1/throttle/a.alone", "/metrics"] {
        let reply = served.connect().await.ask_with("GET", path, &own, "").await;
        // The help texts of metrics are constant, and some speak of jobs.
        let body = String::from_utf8_lossy(&reply.body);
        let text: String = body.lines().filter(|line| !line.starts_with("# HELP")).collect();
        assert!(
            text.contains("a.alone")
                && !["a.t", "secret", "jobs", "acme"].iter().any(|word| text.contains(word)),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_throttles_workers_that_declare_nothing_and_only_the_messages_that_it_names() {
    let served = with_jobs("mail mail sms sms").await;
    let change = async |throttles: Value| {
        served.ask_as("", "PATCH /queue/jobs", &json!({ "throttles": throttles }).to_string()).await
    };
    let ids = async || {
        let got = served.receive("jobs", json!({ "max": 9 })).await;
        Vec::from_iter(got["messages"].as_array().unwrap().iter().map(|of| of["id"].clone()))
    };
    let mut mail = json!({ "name": "t", "limits": [{ "count": 1, "per_ms": HOUR }], "only": { "header": "of", "is": [] } });
    assert!(
        change(json!([mail])).await.is(400, "INVALID_REQUEST").text().contains("1 to 64 values")
    );
    mail["only"]["is"] = json!(["mail"]);
    change(json!([mail])).await.is(200, "");
    assert_eq!(ids().await, ["1", "3", "4"]);
    assert_eq!(get(&served, "/throttle/t").await["waiting"], 1);
    // A worker's declaration of the queue leaves it alone, and its session must have the same key.
    served.ask_as("", "PUT /queue/jobs", "{}").await.is(200, "");
    declare(&served, "jobs", "w", json!([hourly("t", 9)])).await.is(409, "THROTTLE_CONFLICT");
    declare(&served, "jobs", "w", json!([hourly("u", 9)])).await.is(200, "");
    mail["name"] = json!("u");
    change(json!([mail])).await.is(409, "THROTTLE_CONFLICT");
    let many = Vec::from_iter((0..8).map(|nth| hourly(&nth.to_string(), 9)));
    change(json!(many)).await.is(429, "THROTTLES_FULL");
    assert!(ids().await.is_empty());
    change(Value::Null).await.is(200, "");
    assert_eq!(ids().await, ["2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_top_bucket_has_the_most_waiting_messages_over_all_queues() {
    let served = Served::new().await;
    for queue in ["a", "b"] {
        served.declare(queue).await;
        for key in [queue, queue, queue, queue, "both", "both", "both"] {
            let header = format!("Plimsoll-Headers: {}\r\n", json!({ "of": key }));
            served.ask_as(&header, &format!("POST /queue/{queue}/messages"), key).await.is(201, "");
        }
        served.receive(queue, json!({ "max": 9, "throttles": [hourly("t", 1)] })).await;
    }
    let top = get(&served, "/throttle/t?top=1").await["top_buckets"].take();
    assert_eq!(json!([top[0]["key"], top[0]["waiting"], top[1]]), json!([["both"], 5, null]));
}
