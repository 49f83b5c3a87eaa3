//! The settings of a queue, held to `openapi.json` and to a real broker.

use crate::served::client_of;
use broker_tests::served::Served;
use plimsoll_client::{Key, QueueSettings, QueueThrottle, Throttle, Webhook, WhenDuplicate};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

fn full() -> QueueSettings {
    let throttle = Throttle::named("api").limit(5, Duration::from_secs(1));
    let mut hook = Webhook::new("github", "first-secret");
    hook.previous_secret = Some("second-secret".into());
    (hook.per_second, hook.tolerance_ms) = (Some(7), Some(2_000));
    hook.remember_ms = Some(259_200_000);
    QueueSettings {
        max_attempts: 3,
        throttles: vec![QueueThrottle::from(throttle).only("task", ["mail"])],
        webhook: Some(hook),
        unique_key: vec![Key::header("page")],
        when_duplicate: WhenDuplicate::Replace,
        max_in_flight_per_key: 2,
        concurrency_key: vec![Key::header("account")],
        max_payload_bytes: 1 << 20,
        delay_header: Some("eta".into()),
        max_ready: Some(500),
        max_ready_bytes: 1 << 20,
        dead_letter_dropped: true,
        ..QueueSettings::default()
    }
}

#[test]
fn the_client_has_each_setting_of_the_openapi_document() {
    let document: Value =
        serde_json::from_str(include_str!("../../../../broker/http/openapi.json")).unwrap();
    let names = |of: &Value| BTreeSet::from_iter(of.as_object().unwrap().keys().cloned());
    let mut all = json!(full());
    // Only the broker sets it.
    all["restoring"] = Value::Null;
    for (schema, ours) in [
        ("QueueSettings", &all),
        ("Webhook", &all["webhook"]),
        ("QueueThrottle", &all["throttles"][0]),
        ("HeaderFilter", &all["throttles"][0]["only"]),
    ] {
        assert_eq!(names(ours), names(&document["components"]["schemas"][schema]["properties"]));
    }
    let defaults = plimsoll_broker_core::api::QueueSettings::default().all_fields();
    assert_eq!(json!(QueueSettings::default()), Value::Object(defaults));
}

#[tokio::test(flavor = "multi_thread")]
async fn all_settings_are_declared_changed_and_removed() {
    let served = Served::new().await;
    let (queue, mut settings) = (client_of(&served).queue("jobs"), full());
    assert!(!format!("{settings:?}").contains("-secret"));
    let mut declared = queue.declare(&settings).await.unwrap().settings;
    (declared.lease_ms, settings.lease_ms) = (500, 500);
    queue.change(&declared, 1).await.unwrap();
    let hook = settings.webhook.as_mut().unwrap();
    (hook.secret, hook.previous_secret) = ("(hidden)".into(), Some("(hidden)".into()));
    assert_eq!(queue.show().await.unwrap().settings, settings);
    assert_eq!(queue.change(&settings, 2).await.unwrap().result, "same");

    let plain = QueueSettings { unique_key: settings.unique_key, ..QueueSettings::default() };
    queue.change(&plain, 2).await.unwrap();
    assert_eq!(queue.show().await.unwrap().settings, plain);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_change_of_routing_is_an_error() {
    let served = Served::new().await;
    let (client, wrong) = (client_of(&served), json!({ "bindings": 7 }));
    for result in [client.add_routing(&wrong).await, client.remove_routing(&wrong).await] {
        assert_eq!(result.unwrap_err().status(), Some(400));
    }
}
