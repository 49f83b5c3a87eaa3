//! Confirmed publishes.

use super::scripted::{Answer, Asked, Server};
use crate::error::Advice;
use crate::message::Message;
use crate::transport::Wire;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, advance};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_refusal_is_a_slower_publish_that_waits_as_it_is_told() {
    let server = Server::counting(|before, asked| match before {
        0..3 => asked.refused(4_000),
        _ => asked.stored(),
    });
    let published = server.client().queue("jobs").publish("a").await.unwrap();
    assert_eq!((published.id, published.duplicate), (1, false));
    let asked = server.asked();
    assert_eq!(asked.len(), 4);
    for pair in asked.windows(2) {
        let waited = pair[1].at - pair[0].at;
        let (least, most) = (Duration::from_secs(4), Duration::from_millis(5_010));
        assert!(waited >= least && waited <= most, "{waited:?}");
        assert_eq!(pair[0].body, pair[1].body, "the same key each time");
    }
    let key = asked[0].lines()[0]["idempotency_key"].as_str().unwrap().len();
    assert!(key > 32, "{:?}", asked[0]);
}

#[tokio::test(start_paused = true)]
async fn a_limit_that_never_clears_is_named_and_nothing_is_stored() {
    let server = Server::new(|asked| asked.refused(7_000));
    let begun = Instant::now();
    let error = server.client().queue("jobs").publish("a").await.unwrap_err();
    assert_eq!(begun.elapsed(), Duration::from_secs(30));
    assert_eq!((error.advice(), error.code()), (Advice::Wait, Some("ERR_LIMITED")));
    assert_eq!((error.reason(), error.is_unknown()), ("disk", false));
    assert_eq!(error.refusal().unwrap().retry_after, Duration::from_secs(7));
    let text = error.to_string();
    assert_eq!(text, "not stored within 30s, refused by disk: publish refused for disk");
}

#[tokio::test(start_paused = true)]
async fn the_reason_of_a_503_outlasts_a_last_try_without_a_response() {
    let server = Server::counting(|before, _| match before {
        0 => Answer::error(503, "ERR_UNAVAILABLE"),
        _ => Answer::None,
    });
    let error = server.client().queue("jobs").publish("a").await.unwrap_err();
    let text = error.to_string();
    assert!(error.is_unknown() && text.ends_with("; before that: ERR_UNAVAILABLE it is"), "{text}");
}

/// It was tried for 30 s, though no retry could help, and only then was the reason told.
#[tokio::test(start_paused = true)]
async fn a_queue_that_is_not_served_is_told_at_once() {
    let server = Server::new(|asked| {
        let line =
            json!({ "status": 503, "code": "QUEUE_NOT_SERVED", "message": "a later version" });
        match asked.what.ends_with("/messages") {
            true => Answer::Said(503, json!({ "code": "QUEUE_NOT_SERVED", "results": [line] })),
            false => Answer::Said(503, line),
        }
    });
    let begun = Instant::now();
    let queue = server.client().queue("jobs");
    let told = [queue.publish("a").await.unwrap_err(), queue.ack("receipt").await.unwrap_err()];
    assert_eq!((begun.elapsed(), server.asked().len()), (Duration::ZERO, 2));
    for error in told {
        assert_eq!((error.advice(), error.code()), (Advice::Fix, Some("QUEUE_NOT_SERVED")));
        assert!(error.to_string().ends_with(": a later version"), "{error}");
    }
}

/// The error came after 0.1 s, as the next try would have been after the timeout; but space came back 5 s later.
#[tokio::test(start_paused = true)]
async fn a_hint_beyond_the_timeout_shortens_no_publish() {
    for (space_comes, is_stored) in [(5, true), (29, true), (31, false)] {
        let begun = Instant::now();
        let server = Server::new(move |asked| match asked.at - begun {
            since if since >= Duration::from_secs(space_comes) => asked.stored(),
            _ => asked.refused(3_600_000),
        });
        let published = server.client().queue("jobs").publish("a").await;
        assert_eq!(published.is_ok(), is_stored, "{space_comes}: {published:?}");
        let tries: Vec<_> = server.asked().iter().map(|asked| asked.at - begun).collect();
        assert_eq!(tries, [Duration::ZERO, Duration::from_secs(30)], "the last try is at the end");
        if let Err(error) = published {
            assert_eq!((error.advice(), error.reason()), (Advice::Wait, "disk"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_timeout_of_zero_there_is_one_try() {
    let full = Server::new(|asked| asked.refused(1_000));
    let error = full.client_over(Wire::H2, Duration::ZERO).queue("jobs").publish("a").await;
    let error = error.unwrap_err();
    assert_eq!((error.reason(), full.asked().len()), ("disk", 1));
    assert_eq!(error.to_string(), "not stored, refused by disk: publish refused for disk");
    let server = Server::new(Asked::stored);
    let client = server.client_over(Wire::H2, Duration::ZERO);
    assert_eq!(client.queue("jobs").publish("a").await.unwrap().id, 1);
}

/// A timer takes at least a millisecond, whatever it is set to, and it stood behind every publish.
#[tokio::test(start_paused = true)]
async fn nothing_is_waited_for_between_publishes() {
    let server = Server::new(Asked::stored);
    let queue = server.client().queue("jobs");
    let publisher = queue.publisher().start();
    // Timers end at whole milliseconds: between two of them even one of no length moves the clock.
    let between = Duration::from_micros(500);
    advance(between).await;
    let begun = Instant::now();
    queue.publish("a").await.unwrap();
    assert_eq!(begun.elapsed(), Duration::ZERO);
    publisher.try_send("a");
    publisher.flush().await;
    publisher.try_send("b");
    assert_eq!(publisher.flush().await.stored, 2);
    assert_eq!(begun.elapsed(), Duration::ZERO);
}

/// A proxy may have passed the publish on before it answered in the broker's place.
#[tokio::test(start_paused = true)]
async fn what_a_proxy_refuses_may_be_stored_and_is_sent_again_under_the_same_key() {
    for status in [408, 429, 502, 503, 504] {
        let proxy = json!({ "message": "Service Unavailable" });
        let page = proxy.clone();
        let server = Server::counting(move |before, asked| match before {
            0 => Answer::Said(status, page.clone()),
            _ => asked.stored(),
        });
        server.client().queue("jobs").publish("a").await.unwrap();
        let asked = server.asked();
        assert_eq!((asked.len(), &asked[0].body), (2, &asked[1].body), "{status}");
        let always = Server::new(move |_| Answer::Said(status, proxy.clone()));
        let error = always.client().queue("jobs").publish("a").await.unwrap_err();
        assert!(error.is_unknown() && error.refusal().is_none(), "{status}: {error:?}");
        let says = format!(
            "unknown whether it was stored, not confirmed within 30s: a proxy or another server answered {status}"
        );
        assert!(error.to_string().starts_with(&says), "{error}");
    }
}

/// Only the broker knows what it stored, whatever a status means. Such an answer does not change soon, so it is told at once.
#[tokio::test(start_paused = true)]
async fn what_a_proxy_refuses_for_good_may_be_stored_too() {
    for status in [200, 301, 400, 401, 403, 404, 413, 500, 501] {
        for page in [json!({ "message": "Request Too Long" }), json!([]), json!("<html>")] {
            let server = Server::new(move |_| Answer::Said(status, page.clone()));
            let error = server.client().queue("jobs").publish("a").await.unwrap_err();
            assert!(error.is_unknown(), "{status}: {error:?}");
            assert!(error.to_string().starts_with("unknown whether it was stored: "), "{error}");
            // The queue's own route is tried too, if the proxy may only have refused the other one.
            let tries = if matches!(status, 200 | 413 | 500) { 1 } else { 2 };
            assert_eq!(server.asked().len(), tries, "{status}");
        }
    }
}

/// nginx takes a mebibyte by default, and other proxies less.
#[tokio::test(start_paused = true)]
async fn a_batch_that_is_too_large_for_a_proxy_goes_in_parts() {
    let server = Server::new(|asked| match asked.lines().len() {
        0..=100 => asked.stored(),
        _ => Answer::Said(413, json!("<html>")),
    });
    let messages = (0..1_000).map(|_| Message::new("a"));
    let results = server.client().queue("jobs").publish_all(messages).await;
    assert!(results.iter().all(Result::is_ok));
}

/// All who were refused in the same moment would meet the next refusal in the same moment.
#[tokio::test(start_paused = true)]
async fn clients_that_were_refused_together_do_not_come_back_together() {
    const CLIENTS: usize = 200;
    let server = Server::counting(|before, asked| match before {
        0..CLIENTS => asked.refused(10_000),
        _ => asked.stored(),
    });
    let publishes = (0..CLIENTS).map(|_| {
        let queue = server.client().queue("jobs");
        tokio::spawn(async move { queue.publish("a").await.unwrap() })
    });
    for publish in publishes.collect::<Vec<_>>() {
        publish.await.unwrap();
    }
    let asked = server.asked();
    let (first, second) = asked.split_at(CLIENTS);
    let refused = first.last().unwrap().at;
    assert!(refused - first[0].at < Duration::from_millis(100));
    let back: Vec<Duration> = second.iter().map(|asked| asked.at - refused).collect();
    assert!(back.iter().all(|back| (9_900..=12_600).contains(&back.as_millis())), "{back:?}");
    // Evenly there would be 20 in each 250 ms.
    for begin in (10_000..12_500).step_by(250) {
        let within = |back: &&Duration| (begin..begin + 250).contains(&back.as_millis());
        let count = back.iter().filter(within).count();
        assert!((1..50).contains(&count), "{count} at {begin} ms: {back:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_answer_is_asked_for_again_under_the_same_key() {
    for wire in [Wire::H1, Wire::H2] {
        let keys = Mutex::new(BTreeSet::new());
        // As the broker does it: the first one is stored and its answer lost, the second is known.
        let server = Server::new(move |asked| {
            let key = asked.lines()[0]["idempotency_key"].as_str().unwrap().to_owned();
            if keys.lock().unwrap().insert(key) {
                return Answer::Lost;
            }
            let result = serde_json::json!({"status": 200, "id": "7", "duplicate": true});
            Answer::Said(200, serde_json::json!({ "results": [result] }))
        });
        let client = server.client_over(wire, MINUTE);
        let published = client.queue("jobs").publish("a").await.unwrap();
        assert_eq!((published.id, published.duplicate), (7, true));
        assert_eq!(server.asked().len(), 2, "{wire:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_may_be_stored_is_called_unknown_and_what_never_left_is_not() {
    let silent = Server::new(|_| Answer::None);
    // A refusal behind a lost answer says nothing about the first try.
    let doubtful = Server::counting(|before, asked| match before {
        0 => Answer::Lost,
        _ => asked.refused(9_000),
    });
    let broken = Server::new(|_| Answer::error(500, "ERR_INTERNAL"));
    for (server, says) in [
        (
            silent,
            "unknown whether it was stored, not confirmed within 30s: no response from the broker",
        ),
        (doubtful, "unknown whether it was stored, not confirmed within 30s, refused by disk: "),
        (broken, "unknown whether it was stored: ERR_INTERNAL it is"),
    ] {
        let error = server.client().queue("jobs").publish("a").await.unwrap_err();
        assert!(error.is_unknown() && error.reason() == "unknown", "{error:?}");
        assert!(error.to_string().starts_with(says), "{error}");
    }
    let error = Server::away().client().queue("jobs").publish("a").await.unwrap_err();
    assert_eq!((error.advice(), error.reason()), (Advice::Retry, "unreachable"));
    assert!(error.to_string().starts_with("not stored within 30s: "), "{error}");
    assert!(error.to_string().contains("cannot reach the broker at http://broker"), "{error}");
    let error = Server::away().client().queues().await.unwrap_err();
    assert_eq!(error.advice(), Advice::Retry, "what has no body was not sent either: {error}");
}

#[tokio::test(start_paused = true)]
async fn what_does_not_end_by_itself_is_told_at_once() {
    let server = Server::new(|_| Answer::error(404, "QUEUE_NOT_FOUND"));
    let error = server.client().queue("jobs").publish("a").await.unwrap_err();
    assert_eq!((error.advice(), error.code()), (Advice::Fix, Some("QUEUE_NOT_FOUND")));
    assert_eq!(error.to_string(), "not stored: QUEUE_NOT_FOUND it is");
    assert_eq!(server.asked().len(), 1);
}

/// The broker refuses a request whole for one line that is wrong: the other 999 messages were lost with it.
#[tokio::test(start_paused = true)]
async fn one_message_that_is_wrong_takes_no_other_along() {
    let server = Server::new(|asked| {
        let wrong = |line: &serde_json::Value| line["priority"] == 77;
        match asked.lines().iter().any(wrong) {
            true => Answer::error(400, "INVALID_REQUEST"),
            false => asked.stored(),
        }
    });
    let messages = (0..1_000).map(|at| match at {
        300 => Message::new("b").priority(77),
        _ => Message::new("a"),
    });
    let results = server.client().queue("jobs").publish_all(messages).await;
    let failed: Vec<usize> = (0..1_000).filter(|at| results[*at].is_err()).collect();
    assert_eq!(failed, [300]);
    assert!(server.asked().len() < 30, "{}", server.asked().len());
}
