//! A target that fails for all messages, or for some.

use super::{Forwarding, broker, counts, fill};
use crate::support::scripted::{answer, response, verbatim, verbatim_at};
use crate::support::served::Running;
use crate::support::{Dir, run, until};
use serde_json::json;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use testkit::Network;
use testkit::http::ask;

/// Ten minutes have 24 waits: 1, 2, 4, 8 and 16 s, and 19 of 30 s. Here each is cut to 100 ms.
const PROBES: usize = 25;

/// The status 0 is a refused connection.
fn outlast(broker: &Running, dir: &Dir, status: u16, (attempts, count): (u32, usize)) {
    let (queue, own) = (format!("{status}-{attempts}-{count}"), Network::claim());
    let (address, is_back) = (format!("{}:8000", own.host(1)), Arc::new(AtomicBool::new(false)));
    let serve = || {
        let is_back = Arc::clone(&is_back);
        verbatim_at(&address, move |_, _| {
            response(if is_back.load(Ordering::Relaxed) { 200 } else { status }, "", "")
        })
    };
    let explain = || {
        ask(broker.url(), "GET", &format!("/api/v1/queue/{queue}/explain"), "").text().to_owned()
    };
    fill(broker, &queue, attempts, &vec!["x"; count]);
    let served = (status > 0).then(serve);
    let options = format!("{queue} http://{address} --concurrency 2 --probe-interval 100ms");
    let (mut forward, mut probes) = (Forwarding::with(broker, &options, dir, &[]), 0);
    while probes < PROBES + count {
        let told = forward.next();
        assert!(told["result"] == "held" && told["attempt"] == 1, "{queue}: {told}");
        probes +=
            usize::from(if status > 0 { told["status"] == status } else { told["id"] == "1" });
    }
    let cause = if status > 0 { format!("HTTP {status}") } else { "refused".to_owned() };
    until("explain names the cause", || explain().contains(&cause));
    is_back.store(true, Ordering::Relaxed);
    drop(served.unwrap_or_else(serve));
    for _ in 0..count {
        let told = forward.next_end();
        assert!(told["result"] == "done" && told["attempt"] == 1, "{queue}: {told}");
    }
    assert!(!explain().contains("target"), "{}", explain());
}

#[test]
fn ten_minutes_of_any_outage_use_no_attempt() {
    let dir = &Dir::new();
    let broker = &Running::over(&dir.data());
    std::thread::scope(|scope| {
        for status in [401, 404, 503, 0] {
            for queue in [(1, 1), (5, 5)] {
                scope.spawn(move || outlast(broker, dir, status, queue));
            }
        }
    });
}

/// Answers with the status that the payload names.
fn echo() -> String {
    verbatim(|_, body| named_in(body))
}

fn named_in(body: &[u8]) -> String {
    let status = String::from_utf8_lossy(body).parse().unwrap();
    response(status, if status == 429 { "Retry-After: 0.01\r\n" } else { "" }, "")
}

#[test]
fn the_status_alone_decides_what_becomes_of_a_message() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    for (result, statuses) in [
        ("held", &["401", "403", "404", "410", "429", "503"][..]),
        ("rejected", &["400", "409", "413", "415", "422"]),
        ("failed", &["302", "408", "500", "502", "504"]),
    ] {
        let payloads = Vec::from_iter(statuses.iter().flat_map(|status| [*status, "200"]));
        fill(&broker, result, 1, &payloads);
        let options = format!("{result} {} --concurrency 1 --probe-interval 100ms", echo());
        let (mut forward, mut seen) =
            (Forwarding::with(&broker, &options, &dir, &[]), HashSet::new());
        while seen.len() < payloads.len() {
            let told = forward.next();
            if !told["status"].is_null() {
                assert_eq!(
                    told["result"],
                    if told["status"] == 200 { "done" } else { result },
                    "{told}"
                );
                seen.insert(told["id"].to_string());
            }
        }
    }
}

#[test]
fn a_bad_message_does_not_block_its_ordering_key() {
    let dir = Dir::new();
    let messages = ["200", "422", "200", "500", "200"]
        .map(|status| json!({ "payload": status, "fairness_key": "acme" }));
    let settings = r#"{"ordering_key":["fairness_key"],"max_attempts":2,"retry_delay_ms":1}"#;
    let broker = broker(&dir, settings, &messages);
    let mut forward = Forwarding::start(&broker, &echo(), &dir);
    let results = [(); 6].map(|()| forward.next()["result"].take());
    assert_eq!(results, ["done", "rejected", "done", "failed", "failed", "done"]);
}

#[test]
fn an_outage_that_looks_like_bad_messages_leaves_five_dead_whatever_the_keys() {
    for throttle in ["", " --throttle crm=1000/1s,by=who"] {
        let dir = Dir::new();
        let messages =
            (0..20).map(|who| json!({ "payload": "x", "headers": { "who": who.to_string() } }));
        let broker = broker(&dir, r#"{"max_attempts":1}"#, &messages.collect::<Vec<_>>());
        let mut calls = 0;
        // Too few for any message to fail ten times.
        let api = verbatim(move |_, _| {
            calls += 1;
            response(if calls <= 9 { 400 } else { 200 }, "", "")
        });
        let options = format!("{api} --concurrency 1 --probe-interval 100ms{throttle}");
        let mut forward = Forwarding::start(&broker, &options, &dir);
        let ends = [(); 20].map(|()| forward.next_end());
        assert_eq!(ends.iter().filter(|told| told["result"] == "done").count(), 15);
        forward.interrupt();
        forward.finish().exits(0).says(&["--message-error 400"]);
        assert_eq!(counts(&broker), [0, 0, 0, 5]);
    }
}

#[test]
fn several_failing_keys_pause_the_whole_queue() {
    let dir = Dir::new();
    let messages =
        (0..100).map(|who| json!({ "payload": "500", "headers": { "who": who.to_string() } }));
    let broker = broker(&dir, r#"{"max_attempts":1}"#, &messages.collect::<Vec<_>>());
    let options = format!("{} --concurrency 1 --throttle crm=1000/1s,by=who", echo());
    let mut forward = Forwarding::start(&broker, &options, &dir);
    let first = [(); 5].map(|()| forward.next()["result"].take());
    assert_eq!(first, ["failed"; 5]);
    // A slow machine may sleep through the first pauses.
    assert!((0..6).any(|_| forward.next()["result"] == "held"));
}

#[test]
fn a_row_of_bad_messages_is_passed_and_a_named_status_pauses_nothing() {
    for (status, options) in [("404", "--probe-interval 100ms"), ("422", "--message-error 422")] {
        let (dir, mut messages) = (Dir::new(), vec![json!({ "payload": status }); 12]);
        messages.push(json!({ "payload": "200" }));
        let broker = broker(&dir, r#"{"max_attempts":1}"#, &messages);
        let options = format!("{} --concurrency 1 {options}", echo());
        let mut forward = Forwarding::start(&broker, &options, &dir);
        let lines = std::iter::repeat_with(|| forward.next()["result"].take());
        let before = Vec::from_iter(lines.take_while(|result| result != "done"));
        assert!(status == "404" || before == ["rejected"; 12], "{before:?}");
        forward.interrupt();
        forward.finish().exits(0);
        assert_eq!(counts(&broker)[3], if status == "404" { 0 } else { 12 });
    }
}

#[test]
fn failures_that_take_longer_than_their_back_off_let_others_pass() {
    let dir = Dir::new();
    let broker = broker(&dir, "", &["429", "404", "503", "200"].map(|of| json!({ "payload": of })));
    let api = verbatim(|_, body| {
        std::thread::sleep(std::time::Duration::from_millis(150));
        named_in(body)
    });
    let options = format!("{api} --concurrency 1 --probe-interval 100ms");
    let mut forward = Forwarding::start(&broker, &options, &dir);
    assert!((0..100).any(|_| forward.next()["result"] == "done"));
}

#[test]
fn an_outage_holds_the_queue_although_a_call_is_still_running() {
    let dir = Dir::new();
    let broker = broker(&dir, "", &vec![json!({ "payload": "x" }); 200]);
    let api = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = format!("http://{} --concurrency 2 --timeout 1h", api.local_addr().unwrap());
    let mut forward = Forwarding::start(&broker, &options, &dir);
    let _unanswered = api.accept().unwrap();
    std::thread::spawn(move || {
        for stream in api.incoming().flatten() {
            let _ = answer(stream, &mut |_, _| response(503, "", ""));
        }
    });
    assert!((0..150).any(|_| forward.next()["status"].is_null()));
}

#[test]
fn one_customers_expired_key_costs_nobody_a_message() {
    let dir = Dir::new();
    let messages = ["401", "200"]
        .repeat(6)
        .into_iter()
        .map(|of| json!({ "payload": of, "headers": { "who": of } }));
    let broker = broker(&dir, r#"{"max_attempts":1}"#, &messages.collect::<Vec<_>>());
    let options = "--concurrency 1 --throttle crm=100/1s,by=who --probe-interval 100ms";
    let mut forward = Forwarding::start(&broker, &format!("{} {options}", echo()), &dir);
    let (mut done, mut failed_afterwards) = (0, HashSet::new());
    while failed_afterwards.len() < 6 {
        let told = forward.next();
        let result = if told["status"] == 200 { "done" } else { "held" };
        assert!(told["result"] == result && told["attempt"] == 1, "{told}");
        done += usize::from(result == "done");
        if done == 6 && told["status"] == 401 {
            failed_afterwards.insert(told["id"].to_string());
        }
    }
    let [ready, in_flight, delayed, dead] = counts(&broker);
    assert_eq!((ready + in_flight + delayed, dead), (6, 0));
}

#[test]
fn each_vendors_way_to_limit_holds_the_message() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let (github, link) =
        ("X-RateLimit-Remaining: 4000\r\n", r##"{"documentation_url":"#secondary-rate-limits"}"##);
    let cases = [
        (403, github, link, 60),
        (403, "X-GitHub-Request-Id: 1\r\n", "", 60),
        (503, "Retry-After: 120\r\n", "", 120),
        (200, github, r#"{"errors":[{"type":"RATE_LIMITED"}]}"#, 60),
        (200, "", r#"{"errors":[{"extensions":{"code":"THROTTLED"}}]}"#, 1),
        (403, "", r#"{"error":{"errors":[{"reason":"userRateLimitExceeded"}]}}"#, 1),
        (403, "", r#"[{"errorCode":"REQUEST_LIMIT_EXCEEDED"}]"#, 1),
        (400, "", r#"{"__type":"com.amazon#ThrottlingException"}"#, 1),
        (400, "", "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>", 1),
        (400, "", r#"{"error":{"type":"OAuthException","code":4}}"#, 1),
        (200, "", r#"{"ok":false,"error":"token_revoked"}"#, 0),
    ];
    for (queue, (status, headers, body, seconds)) in cases.into_iter().enumerate() {
        fill(&broker, &queue.to_string(), 1, &["x"]);
        let api = verbatim(move |_, _| response(status, headers, body));
        let told =
            Forwarding::with(&broker, &format!("{queue} {api} --probe-interval 100ms"), &dir, &[])
                .next();
        assert!(told["hold_ms"].as_u64() > Some(seconds * 500), "{told}");
    }
}

#[test]
fn a_limit_on_messages_in_flight_lets_others_pass_a_failing_one() {
    for limit in ["max_in_flight", "max_in_flight_per_key"] {
        let dir = Dir::new();
        let messages = ["429", "503", "404", "200", "200"]
            .map(|of| json!({ "payload": of, "fairness_key": "a" }));
        let broker = broker(&dir, &json!({ limit: 1, "max_attempts": 1 }).to_string(), &messages);
        let mut forward = Forwarding::start(&broker, &echo(), &dir);
        let results = (0..50).map(|_| forward.next()["result"].take());
        assert_eq!(results.filter(|of| of == "done").take(2).count(), 2, "{limit}");
    }
}

#[test]
fn a_message_that_is_held_alone_keeps_its_attempts_and_its_error_through_a_crash_and_a_backup() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    let call = |broker: &Running, method, path: &str, body: &str| {
        ask(broker.url(), method, &format!("/api/v1/queue/jobs/{path}"), body).has(200).json()
    };
    let receive = |broker: &Running| {
        call(broker, "POST", "receive", r#"{"max":1,"wait_ms":9000}"#)["messages"][0].take()
    };
    fill(&broker, "jobs", 1, &["limited"]);
    for hold_ms in [1, 3_600_000] {
        let got = receive(&broker);
        assert_eq!(got["attempts"], 1);
        let nack = json!({ "receipt": got["receipt"], "hold_ms": hold_ms, "alone": true, "error": "HTTP 429" });
        call(&broker, "POST", "nack", &nack.to_string());
    }
    assert!(call(&broker, "GET", "explain", "").to_string().contains("HTTP 429"));
    fill(&broker, "jobs", 1, &["other"]);
    assert_eq!(receive(&broker)["payload"], "other");
    let command = |broker: &Running, line: &str| {
        run(&format!("{line} --url {}", broker.url()), &dir.path("file")).exits(0)
    };
    let restored = Running::over(&dir.path("restored"));
    command(&broker, "backup save {}");
    command(&restored, "backup restore {} --resume");
    drop(broker);
    for broker in [Running::over(&dir.data()), restored] {
        let held = call(&broker, "GET", "messages/1", "");
        assert_eq!(
            json!([held["state"], held["attempts"], held["error"]]),
            json!(["delayed", 0, "HTTP 429"])
        );
        for line in ["queue message jobs 1", "queue search jobs", "queue run jobs 1"] {
            assert!(command(&broker, line).text().contains("retrying"), "{line}");
        }
        assert_eq!(receive(&broker)["attempts"], 1);
    }
}

#[test]
#[ignore = "second tier"]
fn an_outage_that_returns_after_one_success_kills_nothing() {
    for max_in_flight in [1, 1_000] {
        let (dir, calls) = (Dir::new(), std::sync::atomic::AtomicU32::new(0));
        let settings = json!({ "max_attempts": 1, "max_in_flight": max_in_flight });
        let broker = broker(&dir, &settings.to_string(), &vec![json!({ "payload": "x" }); 12]);
        let url = verbatim(move |_, _| {
            let works = matches!(calls.fetch_add(1, Ordering::Relaxed), 18 | 40..);
            response(if works { 200 } else { 503 }, "", "")
        });
        let options = format!("{url} --concurrency 1 --probe-interval 100ms");
        let mut forward = Forwarding::start(&broker, &options, &dir);
        assert_eq!([(); 12].map(|()| forward.next_end()["result"].take()), ["done"; 12]);
    }
}

#[test]
fn an_ordinary_403_with_rate_headers_is_no_limit() {
    let dir = Dir::new();
    let broker = broker(&dir, "", &[json!({ "payload": "x" })]);
    let api = verbatim(|_, _| response(403, "X-RateLimit-Remaining: 4000\r\n", "{}"));
    let told = Forwarding::start(&broker, &api, &dir).next();
    assert!(told["hold_ms"].as_u64() < Some(50_000), "{told}");
}

#[test]
fn a_row_of_limited_messages_is_passed() {
    let dir = Dir::new();
    let broker = Running::over(&dir.data());
    fill(&broker, "jobs", 1, &[&["429"; 12][..], &["200"]].concat());
    let options = format!("{} --concurrency 1 --probe-interval 100ms", echo());
    assert_eq!(Forwarding::start(&broker, &options, &dir).next_end()["result"], "done");
}

#[test]
fn a_lone_message_waits_without_a_lease_or_a_hold_of_the_queue() {
    for status in [401, 404, 429, 503] {
        let dir = Dir::new();
        let broker = broker(&dir, r#"{"max_attempts":1}"#, &[json!({ "payload": "x" })]);
        let api = verbatim(move |_, _| response(status, "", ""));
        let _forward = Forwarding::start(&broker, &api, &dir);
        until(&format!("it is delayed after {status}"), || counts(&broker) == [0, 0, 1, 0]);
    }
}

#[test]
fn a_long_pause_holds_only_its_message_unless_the_api_says_that_it_is_for_all() {
    for (status, headers, options, is_for_all) in [
        (429, "", "", false),
        (503, "", "", false),
        (503, "", " --message-error 503", false),
        (301, "", "", false),
        (429, "X-RateLimit-Remaining: 9\r\n", "", false),
        (429, "X-RateLimit-Remaining: 0\r\n", "", true),
        (403, "X-GitHub-Request-Id: 1\r\n", "", true),
    ] {
        let (dir, messages) = (Dir::new(), ["bad", "good"].map(|of| json!({ "payload": of })));
        let broker = broker(&dir, r#"{"max_attempts":1}"#, &messages);
        let api = verbatim(move |_, body| match body {
            b"bad" => response(status, &format!("Retry-After: 3600\r\n{headers}"), ""),
            _ => response(200, "", ""),
        });
        let options = format!("{api} --concurrency 1 --probe-interval 100ms{options}");
        let mut forward = Forwarding::start(&broker, &options, &dir);
        if is_for_all {
            assert!(forward.next()["hold_ms"].as_u64() > Some(3_000_000));
            let got = ask(broker.url(), "POST", "/api/v1/queue/jobs/receive", "{}").json();
            assert!(got["reason"] == "throttled" && counts(&broker)[2] == 0, "{got}");
        } else {
            until(&format!("the other passes {status} {headers} {options}"), || {
                counts(&broker).iter().sum::<u64>() == 1
            });
        }
    }
}
