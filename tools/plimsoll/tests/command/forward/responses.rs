//! Responses whose status alone would mislead.

use super::{Forwarding, counts, fill};
use crate::support::scripted::{response, verbatim};
use crate::support::served::Running;
use crate::support::{Dir, until};
use testkit::http::ask;

#[test]
fn only_what_the_api_took_is_acknowledged_and_only_a_bad_message_is_rejected() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let cases = [
        (303, "", "done"),
        (200, r#"{"ok":true}"#, "done"),
        (200, r#"{"created":5,"errors":[{"message":"a warning"}]}"#, "done"),
        (200, r#"{"data":{"a":1},"errors":[{"message":"a part failed"}]}"#, "done"),
        (200, r#"{"errors":[{"message":"unknown field"}]}"#, "failed"),
        (200, r#"{"ok":false}"#, "failed"),
        (200, r#"{"ok":false,"error":"internal_error"}"#, "failed"),
        (200, r#"{"ok":false,"error":"not_in_channel"}"#, "held"),
        (200, r#"{"ok":false,"error":"ratelimited"}"#, "held"),
        (308, "", "held"),
        (400, r#"{"error":{"code":130429,"fbtrace_id":"a"}}"#, "held"),
        (400, r#"{"error":{"type":"OAuthException","code":190}}"#, "held"),
        (400, r#"{"error":{"type":"OAuthException","code":100}}"#, "rejected"),
        (400, r#"{"error":{"code":4}}"#, "rejected"),
    ];
    for (queue, (status, body, result)) in cases.into_iter().enumerate() {
        fill(&broker, &queue.to_string(), 5, &["x"]);
        let api = verbatim(move |_, _| response(status, "", body));
        let told = Forwarding::with(&broker, &format!("{queue} {api}"), &dir, &[]).next();
        assert_eq!(told["result"], result, "{status} {body}");
    }
}

#[test]
fn the_conflict_that_a_retry_causes_uses_no_attempt() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    fill(&broker, "jobs", 2, &["x"]);
    ask(broker.url(), "PATCH", "/api/v1/queue/jobs", r#"{"retry_delay_ms":1}"#).has(200);
    let mut statuses = [504, 409, 409, 409].into_iter();
    let api = verbatim(move |_, _| response(statuses.next().unwrap_or(200), "", ""));
    let mut forward = Forwarding::start(&broker, &format!("{api} --probe-interval 100ms"), &dir);
    assert_eq!([(); 2].map(|()| forward.next_end()["result"].take()), ["failed", "done"]);
}

#[test]
fn a_retry_after_beside_a_full_budget_pauses_nothing() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    fill(&broker, "jobs", 5, &["bad", "good", "good"]);
    let headers = "X-RateLimit-Remaining: 900\r\nX-RateLimit-Reset: 59\r\nRetry-After: 59\r\n";
    let api = verbatim(|_, body| response(if body == b"bad" { 400 } else { 200 }, headers, ""));
    let mut forward = Forwarding::start(&broker, &format!("{api} --concurrency 1"), &dir);
    assert_eq!([(); 3].map(|()| forward.next()["result"].take()), ["rejected", "done", "done"]);
    until("only the bad one is left", || counts(&broker) == [0, 0, 0, 1]);
}
