//! Publishes that a rate or a quota refuses.

use super::scripted::{Answer, Asked, Server};
use crate::error::Advice;
use crate::message::Message;
use crate::pacer::TokenBucket;
use crate::transport::Allowance;
use serde_json::{Value, json};
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const HOUR_MS: u64 = 3_600_000;

fn refusal(retry_after_ms: u64) -> Value {
    json!({
        "status": 429, "code": "rate_limited", "error": "ERR_LIMITED", "reason": "rate_limited", "message": "too fast",
        "retry_after_ms": retry_after_ms, "details": {"tenant": "a", "tier": "free", "setting": "rate", "limit": 10},
    })
}

/// Stores the first lines. The hint of each other one is `step_ms` longer than the one before.
fn partly(asked: &Asked, stored: u64, step_ms: u64) -> Answer {
    let results = (1..=asked.lines().len() as u64).map(|line| match line.saturating_sub(stored) {
        0 => json!({"status": 201, "id": line.to_string()}),
        behind => refusal(behind * step_ms),
    });
    Answer::Said(207, json!({ "results": results.collect::<Vec<_>>() }))
}

fn many(count: usize) -> Vec<Message> {
    vec![Message::new("a"); count]
}

#[tokio::test(start_paused = true)]
async fn a_hint_beyond_the_timeout_ends_the_publish_at_once() {
    let whole = Answer::Said(429, refusal(HOUR_MS));
    let own_route = Server::new(|_| Answer::Said(429, refusal(HOUR_MS)));
    for server in [
        Server::new(|asked| partly(asked, 0, HOUR_MS)),
        Server::new(|_| Answer::Said(429, refusal(HOUR_MS))),
        Server::new(Asked::stored).without_gathering(whole),
        own_route.without_gathering(Answer::error(404, "NOT_FOUND")),
    ] {
        let begun = Instant::now();
        let error = server.client().queue("jobs").publish("a").await.unwrap_err();
        assert_eq!(begun.elapsed(), Duration::ZERO);
        assert_eq!((error.advice(), error.reason()), (Advice::Wait, "rate_limited"));
        assert_eq!(error.refusal().unwrap().retry_after, Duration::from_millis(HOUR_MS));
        let says = "not stored, refused by rate_limited (rate = 10), \
            and the wait of 3600s is longer than what is left of the timeout of 30s: too fast";
        assert_eq!(error.to_string(), says);
    }
}

/// One message a second passes. The last line's hint is far beyond the timeout.
#[tokio::test(start_paused = true)]
async fn a_batch_goes_on_after_the_hint_of_its_first_refused_line() {
    let (server, begun) = (Server::new(|asked| partly(asked, 1, 1_000)), Instant::now());
    let results = server.client().queue("jobs").publish_all(many(500)).await;
    let stored = results.iter().take_while(|result| result.is_ok()).count();
    assert!((24..=31).contains(&stored), "{stored}");
    assert!(begun.elapsed() <= Duration::from_secs(30));
    assert!(results[stored..].iter().all(|of| of.as_ref().unwrap_err().reason() == "rate_limited"));
    let sent: usize = server.asked().iter().map(|asked| asked.lines().len()).sum();
    assert!(sent < 1_000, "the rest is not sent again for each message: {sent}");
}

/// The refused lines before it get their cost back, so its hint says nothing about them.
#[tokio::test(start_paused = true)]
async fn a_rate_behind_another_refusal_ends_nothing() {
    let server = Server::counting(|before, asked| {
        let full = json!({"status": 429, "code": "QUEUE_FULL", "retry_after_ms": 5_000});
        match before {
            0 => Answer::Said(207, json!({ "results": [full, refusal(HOUR_MS)] })),
            _ => asked.stored(),
        }
    });
    let begun = Instant::now();
    assert!(server.client().queue("jobs").publish_all(many(2)).await.iter().all(Result::is_ok));
    assert!((5..7).contains(&begun.elapsed().as_secs()));
}

#[tokio::test(start_paused = true)]
async fn nobody_gives_up_for_the_cost_of_another_callers_messages() {
    let largest = std::sync::Arc::new(Mutex::new(0));
    let seen = largest.clone();
    let server = Server::new(move |asked| {
        let (lines, mut largest) = (asked.lines().len(), seen.lock().unwrap());
        *largest = lines.max(*largest);
        if lines > 5 { Answer::Said(429, refusal(HOUR_MS)) } else { asked.stored() }
    });
    let queue = server.client().queue("jobs");
    let (large, small) = tokio::join!(queue.publish_all(many(10)), queue.publish("a"));
    assert_eq!(*largest.lock().unwrap(), 11, "they went together");
    assert!(large.iter().all(Result::is_err) && small.is_ok(), "{small:?}");
}

#[tokio::test(start_paused = true)]
async fn a_buffered_message_is_kept_until_its_own_timeout() {
    let server = Server::new(|asked| partly(asked, 0, HOUR_MS));
    let (publisher, begun) = (server.client().queue("jobs").publisher().start(), Instant::now());
    publisher.try_send("a");
    assert_eq!(publisher.flush().await.dropped["rate_limited"], 1);
    assert_eq!((begun.elapsed(), server.asked().len()), (Duration::from_secs(30), 2));
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_is_no_whole_number_spoils_no_refusal() {
    let mut body = refusal(HOUR_MS);
    body["details"]["limit"] = 0.5.into();
    let server = Server::new(move |_| Answer::Said(429, body.clone()));
    let error = server.client().queue("jobs").publish("a").await.unwrap_err();
    assert_eq!((error.advice(), error.refusal().unwrap().limit), (Advice::Wait, None));
}

#[tokio::test(start_paused = true)]
async fn concurrent_publishers_stay_within_the_brokers_bucket() {
    let (allowance, begun) = (Allowance::default(), Instant::now());
    let (step, way) = (Duration::from_millis(20), Duration::from_millis(3));
    let full_at = std::cell::Cell::new(begun);
    let take = |count: usize| {
        full_at.set(full_at.get().max(Instant::now()) + step * count.try_into().unwrap());
        let used = (full_at.get() - Instant::now()).as_millis().div_ceil(step.as_millis());
        assert!(used <= 50, "refused after {:?}", begun.elapsed());
        Some(TokenBucket { left: (50 - used).try_into().unwrap(), burst: 50, seconds: 1 })
    };
    allowance.hear(take(1));
    let publish = async |mut left: usize| {
        while left > 0 {
            let turn = allowance.turn(vec![1; left], begun + Duration::from_secs(30)).await;
            sleep(way).await;
            let bucket = take(turn.count);
            sleep(way).await;
            allowance.hear(bucket);
            left -= turn.count;
        }
    };
    tokio::join!(publish(50), publish(50), publish(50));
    assert!(begun.elapsed() < Duration::from_secs(3), "{:?}", begun.elapsed());
}
