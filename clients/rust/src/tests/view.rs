//! Consumers, dead letters and the audit log.

use super::scripted::{Answer, Server};
use serde_json::json;

#[tokio::test(start_paused = true)]
async fn a_consumer_has_a_prefetch_only_while_that_is_reduced() {
    let listed = json!([
        {"name": "a", "in_flight": 2, "waiting": 1, "idle_ms": 5, "prefetch": 2},
        {"name": null, "in_flight": 0, "waiting": 0, "idle_ms": 9},
    ]);
    let answer = Answer::Said(200, json!({ "consumers": listed }));
    let server = Server::new(move |_| answer.clone());
    let consumers = server.client().queue("jobs").consumers().await.unwrap();
    assert_eq!((consumers[0].prefetch, consumers[1].prefetch), (Some(2), None));
    assert_eq!(json!(consumers), listed);
    assert_eq!(server.asked()[0].what, "GET /api/v1/queue/jobs/consumers");
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_listed_looked_at_and_made_ready_again() {
    let server = Server::new(|asked| {
        let answer = match asked.what.rsplit('/').next() {
            Some("dead") => json!({
                "dead": [{"id": "3", "reason": "attempts", "attempts": 5, "bytes": 7, "died_ms": 9, "error": "busy"}],
                "total": 4, "next": "3",
            }),
            Some("messages") => json!({"messages": [{
                "id": "3", "payload": "a", "published_ms": 1, "priority": 4,
                "dead_letter": {"queue": "jobs", "id": "8", "reason": "rejected", "attempts": 1, "error": null},
            }]}),
            _ => json!({"redriven": 1, "dead": 3}),
        };
        Answer::Said(200, answer)
    });
    let queue = server.client().queue("jobs");
    let page = queue.dead(Some(2), 100).await.unwrap();
    assert_eq!((page.total, page.next), (4, Some(3)));
    assert_eq!((page.dead[0].id, page.dead[0].error.as_deref()), (3, Some("busy")));
    let messages = queue.peek_dead(None, 32).await.unwrap();
    assert_eq!(messages[0].dead_letter.as_ref().unwrap().id, 8);
    assert_eq!(queue.redrive(&[3]).await.unwrap().redriven, 1);
    assert_eq!(queue.redrive_all().await.unwrap().dead, 3);
    let moved = queue.redrive_to(Some(&[3]), Some("other")).await.unwrap();
    assert_eq!((moved.redriven, moved.stay.len(), moved.more), (1, 0, false));
    queue.redrive_to(None, Some("other")).await.unwrap();
    let redriven: Vec<_> = server.asked_at("/redrive").iter().map(|asked| asked.json()).collect();
    let expected = [
        json!({"ids": ["3"]}),
        json!({"all": true}),
        json!({"ids": ["3"], "to": "other"}),
        json!({"all": true, "to": "other"}),
    ];
    assert_eq!(redriven, expected);
}

#[tokio::test(start_paused = true)]
async fn one_message_is_looked_at_and_cancelled() {
    let found = json!({
        "id": "4", "payload": "a", "content_type": "text/plain", "correlation_id": null, "headers": {"a": "b"},
        "priority": 4, "published_ms": 5, "attempts": 2, "first_delivered_ms": 6, "state": "in_flight", "until_ms": 7,
        "consumer": "c1", "error": null,
    });
    let server = Server::new(move |asked| match asked.what.as_str() {
        "GET /api/v1/queue/jobs/messages/4" => Answer::Said(200, found.clone()),
        "DELETE /api/v1/queue/jobs/messages/4" => {
            Answer::Said(200, json!({"id": "4", "was": "delayed"}))
        }
        _ => Answer::error(404, "MESSAGE_NOT_FOUND"),
    });
    let queue = server.client().queue("jobs");
    let found = queue.message(4).await.unwrap();
    assert_eq!((found.message.id, found.message.header("a")), (4, Some("b")));
    assert_eq!((found.state.as_str(), found.attempts, found.until_ms), ("in_flight", 2, Some(7)));
    assert_eq!(found.consumer.as_deref(), Some("c1"));
    let written = serde_json::to_value(&found).unwrap();
    assert_eq!((&written["id"], &written["state"]), (&json!("4"), &json!("in_flight")));
    assert_eq!(queue.cancel(4).await.unwrap(), "delayed");
    assert_eq!(queue.cancel(5).await.unwrap_err().code(), Some("MESSAGE_NOT_FOUND"));
}

/// Counts that the broker does not know are left out or null, and no reason to fail.
#[tokio::test(start_paused = true)]
async fn a_queue_in_trouble_is_read_with_its_reason() {
    let server = Server::new(|asked| {
        let queue = |messages| json!({"name": "jobs", "revision": 1, "paused": false, "messages": messages, "trouble": "damaged"});
        match asked.what.ends_with("/jobs") {
            false => Answer::Said(
                200,
                json!({"queues": [queue(json!({})), queue(json!(null))], "next": null}),
            ),
            true => {
                let mut view = queue(json!({"ready": null}));
                view["settings"] = json!({});
                view["depth"] = json!(null);
                Answer::Said(200, view)
            }
        }
    });
    let client = server.client();
    for queue in client.queues().await.unwrap() {
        assert_eq!((queue.trouble.as_deref(), queue.messages.ready), (Some("damaged"), 0));
    }
    let view = client.queue("jobs").show().await.unwrap();
    assert_eq!((view.summary.trouble.as_deref(), view.totals), (Some("damaged"), None));
}

#[tokio::test(start_paused = true)]
async fn dead_messages_are_purged_alone() {
    let server = Server::new(|_| Answer::Said(200, json!({"purged": 3, "in_flight": 1})));
    let queue = server.client().queue("jobs");
    assert_eq!(queue.purge_dead().await.unwrap().purged, 3);
    queue.purge(true).await.unwrap();
    let asked: Vec<_> = server.asked().iter().map(|asked| asked.json()).collect();
    assert_eq!(asked, [json!({"only": "dead"}), json!({"dead": true})]);
}

#[tokio::test(start_paused = true)]
async fn the_audit_log_is_read_in_parts() {
    let server = Server::new(|_| {
        let entry = json!({"id": 5, "at_ms": 1, "action": "purge", "queue": "jobs", "detail": "3 messages"});
        Answer::Said(200, json!({"entries": [entry], "next": 5}))
    });
    let page = server.client().audit(Some(4), 10).await.unwrap();
    assert_eq!((page.entries[0].id, page.entries[0].action.as_str()), (5, "purge"));
    assert_eq!((page.entries[0].queue.as_deref(), page.next), (Some("jobs"), Some(5)));
    assert_eq!(server.asked()[0].what, "GET /api/v1/audit");
}

#[tokio::test(start_paused = true)]
async fn a_path_that_a_proxy_could_decode_is_repeated_in_a_header() {
    let server = Server::new(|_| Answer::Said(200, json!({ "messages": [] })));
    for name in ["jobs", "a/../jobs"] {
        server.client().queue(name).peek(1).await.unwrap();
    }
    let sent = Vec::from_iter(server.asked().into_iter().map(|asked| asked.intended_path));
    assert_eq!(sent, [None, Some("/api/v1/queue/a%2F..%2Fjobs/messages".to_owned())]);
}
