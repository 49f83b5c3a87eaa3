//! What topics refuse, and who may use them.

use broker_tests::served::Served;
use serde_json::json;

const BILLING: &str = r#"{"subscription":{"topic":"shop.orders"}}"#;

async fn shop() -> Served {
    let served = Served::new().await;
    served
        .ask_as("", "PUT /queue/shop.orders", r#"{"topic":{"retention_ms":5000}}"#)
        .await
        .is(201, "");
    served.ask_as("", "PUT /queue/billing", BILLING).await.is(201, "");
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_left_out_is_refused_by_name() {
    let served = shop().await;
    served.declare("jobs").await;
    served.publish("shop.orders", "x").await.is(201, "");
    let lines = "Content-Type: application/x-ndjson\r\n";
    for (headers, line, body, named) in [
        ("", "PUT /queue/new", r#"{"topic":{},"max_attempts":3}"#, "max_attempts"),
        (
            "",
            "PUT /queue/new",
            r#"{"topic":{},"subscription":{"topic":"shop.orders"}}"#,
            "subscription",
        ),
        (
            "",
            "PUT /queue/new",
            r#"{"subscription":{"topic":"shop.orders"},"groups":true}"#,
            "groups",
        ),
        (
            "",
            "PUT /queue/new",
            r#"{"subscription":{"topic":"shop.orders","start":"soon"}}"#,
            "\"soon\"",
        ),
        ("", "PUT /queue/new", r#"{"subscription":{"topic":"jobs"}}"#, "not a topic"),
        ("", "PUT /queue/new", r#"{"subscription":{"topic":"none"}}"#, "does not exist"),
        ("", "PUT /queue/new", r#"{"dead_letter_queue":"billing"}"#, "dead_letter_queue"),
        ("", "PATCH /queue/shop.orders", r#"{"topic":null}"#, "topic cannot be changed"),
        (
            "",
            "PATCH /queue/billing",
            r#"{"subscription":{"topic":"jobs"}}"#,
            "subscription cannot be changed",
        ),
        ("", "POST /queue/billing/messages", "x", "publish to \"shop.orders\""),
        ("", "PUT /queue/billing/schedules/s", r#"{"cron":"@yearly"}"#, "only from its topic"),
        (
            lines,
            "POST /queue/shop.orders/messages",
            r#"{"payload":"x","priority":9}"#,
            "a priority",
        ),
        (lines, "POST /queue/shop.orders/messages", r#"{"payload":"x","delay_ms":9}"#, "a delay"),
        (
            lines,
            "POST /queue/shop.orders/messages",
            r#"{"payload":"x","ttl_ms":9}"#,
            "a time to live",
        ),
        ("", "POST /queue/shop.orders/receive", "{}", "is a topic"),
        ("", "POST /queue/shop.orders/pause", "", "is a topic"),
        ("", "DELETE /queue/shop.orders/messages/1", "", "is a topic"),
        ("", "GET /queue/billing/log", "", "only a topic"),
        ("", "POST /queue/jobs/replay", r#"{"from":"earliest"}"#, "only a subscription"),
    ] {
        let reply = served.ask_as(headers, line, body).await;
        assert_eq!(reply.status, 400, "{line} {body}: {reply:?}");
        assert!(reply.json()["message"].as_str().unwrap().contains(named), "{line}: {reply:?}");
    }
    served
        .ask_as("", "PATCH /queue/shop.orders", r#"{"max_payload_bytes":9000000}"#)
        .await
        .is(200, "");
    served.publish("shop.orders", vec![b'x'; 2_000_000]).await.is(413, "PAYLOAD_TOO_LARGE");
    served.ask_as("", "DELETE /queue/shop.orders", "").await.is(409, "TOPIC_HAS_SUBSCRIPTIONS");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_declaration_keeps_what_it_leaves_out_and_a_topic_has_100_subscriptions() {
    let served = shop().await;
    for body in ["", r#"{"topic":{}}"#] {
        let reply = served.ask_as("", "PUT /queue/shop.orders", body).await;
        assert_eq!(
            (reply.status, &reply.json()["settings"]["topic"]["retention_ms"]),
            (200, &json!(5_000))
        );
    }
    served
        .ask_as("", "PUT /queue/shop.orders", r#"{"topic":{"retention_ms":1}}"#)
        .await
        .is(409, "QUEUE_EXISTS");
    for nth in 2..=100 {
        served.ask_as("", &format!("PUT /queue/{nth}"), BILLING).await.is(201, "");
    }
    served.ask_as("", "PUT /queue/more", BILLING).await.is(400, "INVALID_REQUEST");
    served.publish("shop.orders", "x").await.is(201, "");
    let shown = served.show("shop.orders").await;
    assert_eq!(
        (&shown["topic"], &shown["depth"]),
        (&json!({ "messages": 1, "first_id": "1" }), &json!(0))
    );
    let subscriptions = shown["subscriptions"].as_array().unwrap();
    assert_eq!(subscriptions.iter().filter(|one| one["messages"]["ready"] == 1).count(), 100);
    assert_eq!(served.metric("plimsoll_topic_messages{queue=\"shop.orders\"}").await, 1.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn to_subscribe_or_replay_needs_the_right_to_read_the_topic() {
    let served = shop().await;
    served.ask_as("", "POST /queue/billing/pause", "").await.is(200, "");
    let admin = served.admin().await;
    let token = async |rights: &[&str], prefix: &str| {
        served.token(&admin, json!({ "rights": rights, "prefix": prefix })).await.0
    };
    let replay = async |token: &str| {
        served.ask_as(token, "POST /queue/billing/replay", r#"{"from":"1"}"#).await.status
    };
    let both = ["declare", "consume"];
    for (token, status) in [
        (token(&both[..1], "").await, 403),
        (token(&both, "billing").await, 403),
        (token(&both, "").await, 200),
    ] {
        assert_eq!(replay(&token).await, status);
        let new = served.ask_as(&token, "PUT /queue/billing-2", BILLING).await;
        assert_eq!(new.status, if status == 200 { 201 } else { status });
        // Its own workers declare it at each start.
        served.ask_as(&token, "PUT /queue/billing", BILLING).await.is(200, "");
    }
    let shown =
        served.ask_as(&token(&["watch"], "shop.").await, "GET /queue/shop.orders", "").await;
    assert_eq!((shown.status, shown.json().get("subscriptions")), (200, None));
}
