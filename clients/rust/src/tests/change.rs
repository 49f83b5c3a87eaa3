//! Settings that are changed.

use super::scripted::{Answer, Server};
use crate::error::Advice;
use crate::queue::QueueSettings;
use serde_json::{Value, json};

/// A queue at revision 7 with these settings.
fn broker(settings: Value) -> Server {
    Server::new(move |asked| match asked.method() {
        "PATCH" => Answer::Said(
            200,
            json!({"name": "jobs", "result": "changed", "revision": 8, "settings": {}}),
        ),
        _ => Answer::Said(
            200,
            json!({
                "name": "jobs", "revision": 7, "paused": false, "messages": {}, "settings": settings,
                "depth": 0, "bytes": 0, "bytes_on_disk": 0, "waiting": 0,
                "published": 0, "delivered": 0, "acked": 0,
            }),
        ),
    })
}

/// Method, `If-Match` and body of the last request.
fn last(server: &Server) -> (String, Option<String>, Value) {
    let Some(asked) = server.asked().pop() else { panic!("nothing was asked") };
    (asked.method().to_owned(), asked.if_match.clone(), asked.json())
}

#[tokio::test(start_paused = true)]
async fn a_change_names_only_what_it_changes() {
    let newer = json!({"max_attempts": 3, "lease_ms": 500, "newer_than_this_client": 5});
    let server = broker(newer);
    let queue = server.client().queue("jobs");
    let changes = json!({"max_attempts": 4, "lease_ms": null});
    assert_eq!(queue.update(&changes, None).await.unwrap().result, "changed");
    assert_eq!(last(&server), ("PATCH".into(), None, changes.clone()));
    assert_eq!(server.asked().len(), 1);
    queue.update(&changes, Some(7)).await.unwrap();
    assert_eq!(last(&server), ("PATCH".into(), Some("\"7\"".into()), changes));
    let settings = QueueSettings { max_attempts: 3, max_dead: 5, ..QueueSettings::default() };
    queue.change(&settings, 7).await.unwrap();
    let changes = json!({"lease_ms": 30_000, "max_dead": 5});
    assert_eq!(last(&server), ("PATCH".into(), Some("\"7\"".into()), changes));
    let error = queue.update("max_attempts=4", None).await.unwrap_err();
    assert_eq!(error.advice(), Advice::Fix);
}

#[tokio::test(start_paused = true)]
async fn a_change_keeps_what_a_later_broker_has_added_to_a_setting() {
    let throttle = |count: u64| {
        json!({
            "name": "api", "key": [], "when_key_missing": "shared_bucket",
            "limits": [{"count": count, "per_ms": 1}], "later": 1,
        })
    };
    let hook = json!({"sender": "later", "secret": "(hidden)", "headers": [], "later": 2});
    let server = broker(json!({"throttles": [throttle(1)], "webhook": hook, "later": 3}));
    let queue = server.client().queue("jobs");
    let mut settings = queue.show().await.unwrap().settings;
    settings.throttles[0].throttle.limits[0].count = 2;
    queue.change(&settings, 7).await.unwrap();
    assert_eq!(last(&server).2, json!({"throttles": [throttle(2)]}));
}
