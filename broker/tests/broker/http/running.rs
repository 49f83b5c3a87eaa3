//! Cancelling a running job, its progress, and suspects. The clock stands still unless a test moves it.

use broker_tests::common::{ask, name, no_backoff, options};
use broker_tests::served::Served;
use broker_tests::still::StillClock;
use plimsoll_broker_core::api::{Band, QueueId, Seq, Settled, Verb};
use plimsoll_broker_core::backup::{self, Record};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event::{DeliveredItem, DeliveryId, Event, Place, Stamp, ThrottleEvent};
use plimsoll_broker_core::state::Shard;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;
use testkit::http::Reply;

/// The queue `jobs`, with so many messages of one key.
async fn start(settings: Value, count: usize) -> (Served, Arc<StillClock>) {
    let (dir, clock) = (tempfile::tempdir().unwrap(), Arc::new(StillClock::new(1_800_000_000_000)));
    let mut options = options(dir.path());
    clock.set_in(&mut options);
    let served = Served::over(Broker::start(options).await.unwrap(), dir, |_| {});
    served.declare_with("jobs", settings).await;
    for _ in 0..count {
        served
            .ask_as("Plimsoll-Headers: {\"key\":\"a\"}\r\n", "POST /queue/jobs/messages", "x")
            .await
            .is(201, "");
    }
    (served, clock)
}

async fn post(served: &Served, verb: &str, body: Value) -> Reply {
    served.ask_as("", &format!("POST /queue/jobs/{verb}"), &body.to_string()).await
}

async fn cancel(served: &Served, id: usize) {
    let reply =
        served.ask_as("", &format!("DELETE /queue/jobs/messages/{id}?running=true"), "").await;
    assert_eq!(reply.is(202, "").json(), json!({ "id": id.to_string(), "was": "in_flight" }));
}

async fn outcome(served: &Served, id: usize) -> Value {
    served.ask_as("", &format!("GET /queue/jobs/messages/{id}/result"), "").await.json()
}

/// Receives exactly these messages, and gives their receipts.
async fn take(served: &Served, consumer: &str, ids: &[usize]) -> Vec<Value> {
    let mut got = Vec::new();
    while got.len() < ids.len() {
        let ask = json!({ "max": ids.len() - got.len(), "wait_ms": 20_000, "consumer": consumer });
        got.extend(served.receive("jobs", ask).await["messages"].as_array().unwrap().clone());
    }
    let id = |of: &Value| of["id"].as_str().unwrap().parse::<usize>().unwrap();
    assert_eq!(Vec::from_iter(got.iter().map(id)), ids, "for {consumer}");
    got.iter().map(|of| of["receipt"].clone()).collect()
}

async fn end_leases(served: &Served, clock: &StillClock) {
    until("the leases end", async || {
        clock.advance(Duration::from_secs(40));
        served.show("jobs").await["messages"]["in_flight"] == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_keeps_its_key_until_it_ends_and_only_an_ack_wins() {
    for max_attempts in [1, 5] {
        let settings =
            json!({ "ordering_key": [{ "header": "key" }], "max_attempts": max_attempts });
        let (served, clock) = start(settings, 8).await;
        for (id, verb, mut body) in [
            (1, "ack", json!({})),
            (2, "nack", json!({})),
            (3, "nack", json!({ "delay_ms": 1_000, "trace": "here" })),
            (4, "nack", json!({ "hold_ms": 1 })),
            (5, "nack", json!({ "hold_ms": 1, "alone": true })),
            (6, "reject", json!({})),
            (7, "", json!({})),
        ] {
            body["receipt"] = take(&served, "w", &[id]).await.remove(0);
            let path = format!("DELETE /queue/jobs/messages/{id}");
            served.ask_as("", &path, "").await.is(409, "MESSAGE_IN_FLIGHT");
            cancel(&served, id).await;
            cancel(&served, id).await;
            assert_eq!(outcome(&served, id).await["cancelling"], true);
            assert_eq!(served.receive("jobs", json!({})).await["reason"], "ordered");
            let extend = json!({ "receipt": body["receipt"], "lease_ms": 60_000 });
            let told = post(&served, "extend", extend).await.is(410, "GONE").json();
            assert_eq!(told["details"]["cancelled"], true);
            if !verb.is_empty() {
                assert_eq!(post(&served, verb, body).await.json()["result"], "done");
            }
            end_leases(&served, &clock).await;
            let how = if verb == "ack" { "acked" } else { "cancelled" };
            assert_eq!(outcome(&served, id).await["how"], how, "{id}");
        }
        // It reaches nobody.
        let on_its_way =
            served.broker.receive(&name("jobs"), ask(1, Duration::from_secs(20))).await.unwrap();
        cancel(&served, 8).await;
        drop(on_its_way);
        assert_eq!(outcome(&served, 8).await["how"], "cancelled");
        assert_eq!(served.show("jobs").await["messages"]["dead"], 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_goes_on_after_a_cancelled_job() {
    let (served, _) = start(json!({}), 2).await;
    let (mut stream, _) = served.stream("jobs", json!({ "credit": 1 })).await;
    for id in [1, 2] {
        let receipt = next_message(&mut stream).await["receipt"].clone();
        cancel(&served, id).await;
        post(&served, "nack", json!({ "receipt": receipt })).await.is(200, "");
    }
}

async fn next_message(stream: &mut testkit::http::Conn) -> Value {
    loop {
        let line = stream.line().await;
        if line["receipt"].is_string() {
            return line;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_job_stays_so_after_a_restart_and_is_in_no_backup() {
    let served = Served::new().await;
    served.declare_with("jobs", json!({ "lease_ms": 3_600_000 })).await;
    for _ in 0..3 {
        served.publish("jobs", "x").await.is(201, "");
    }
    let mut receipts = take(&served, "w", &[1, 2]).await;
    receipts.extend(take(&served, "amqp a channel 1", &[3]).await);
    cancel(&served, 2).await;
    cancel(&served, 3).await;
    let served = served.again(|_| {}).await;
    let told =
        post(&served, "extend", json!({ "receipts": receipts, "lease_ms": 3_600_000 })).await;
    assert_eq!(told.json(), json!({ "results": ["done", "gone", "done"], "cancelled": [1] }));

    let file = served.http2().await.ask("GET", "/api/v1/backup", "").await.body;
    let (mut rest, mut saved) = (file.strip_prefix(b"plimsoll backup 1\n").unwrap(), 0);
    while let Some(frame) = backup::split(rest).unwrap() {
        rest = &rest[frame.bytes.len()..];
        saved += usize::from(matches!(frame.record, Some(Record::Message(_))));
    }
    assert_eq!(saved, 1);
    post(&served, "nack", json!({ "receipts": receipts })).await.is(200, "");
    assert_eq!(served.show("jobs").await["messages"]["ready"], 1);
}

#[test]
fn a_snapshot_has_the_mark() {
    let (queue, at) = (QueueId(1), Stamp { boot: 1, boot_ms: 1, wall_ms: 1 });
    let place = Place { band: Band::default(), offset: plimsoll::Offset(0) };
    let id = DeliveryId { seq: Seq(1), place, attempt: 1 };
    let (mut shard, items) = (Shard::new(), vec![DeliveredItem { id, bytes: 1 }]);
    shard.add(queue, &no_backoff());
    for (event, result) in [
        (
            Event::Delivered { queue, at, lease_ms: 100, consumer: None, next_seq: Seq(2), items },
            Settled::Done,
        ),
        (Event::Throttle { queue, change: ThrottleEvent::Cancelling(vec![id]) }, Settled::Gone),
    ] {
        shard.apply(&event, &at.into());
        shard = Shard::restore(&shard.snapshot(), &at.into()).unwrap();
        assert_eq!(shard.queue(queue).unwrap().settle(Verb::Extend(Duration::ZERO), &id), result);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_bounded_and_shown_until_its_attempt_ends() {
    let (served, clock) = start(json!({}), 2).await;
    let receipts = take(&served, "w", &[1, 2]).await;
    for wrong in [json!(null), json!(1), json!([1])] {
        post(&served, "extend", json!({ "receipts": receipts, "progress": wrong }))
            .await
            .is(400, "INVALID_REQUEST");
    }
    let deep = (0..17).fold(json!(1), |inner, _| json!([inner]));
    for (value, is_kept) in
        [(json!("x".repeat(255)), false), (deep, false), (json!("x".repeat(254)), true)]
    {
        post(&served, "extend", json!({ "receipt": receipts[1], "progress": value }))
            .await
            .is(200, "");
        assert_eq!(outcome(&served, 2).await.get("progress"), is_kept.then_some(&value));
    }
    assert_eq!(served.metric("plimsoll_progress_dropped_total").await.to_string(), "2");

    let report = json!({ "receipts": receipts, "progress": [{ "rows": 7 }, null] });
    assert_eq!(
        post(&served, "extend", report.clone()).await.json(),
        json!({ "results": ["done", "done"] })
    );
    assert_eq!(served.get("/queue/jobs/messages/1").await["progress"]["rows"], 7);
    assert!(outcome(&served, 2).await["progress"].is_string());

    end_leases(&served, &clock).await;
    let again = take(&served, "w", &[1]).await;
    assert_eq!(
        post(&served, "extend", report).await.json(),
        json!({ "results": ["gone", "gone"] })
    );
    assert_eq!(outcome(&served, 1).await.get("progress"), None);

    post(&served, "extend", json!({ "receipts": again, "progress": [8], "lease_ms": 60_000 }))
        .await
        .is(200, "");
    let admin = served.admin().await;
    let (watcher, _) = served.token(&admin, json!({ "rights": ["watch"] })).await;
    for (token, shown) in [(admin, json!(8)), (watcher, json!(null))] {
        let list = served.ask_as(&token, "GET /queue/jobs/search?state=in_flight", "").await;
        assert_eq!(list.is(200, "").json()["messages"][0]["progress"], shown);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_gets_one_suspect_at_a_time_and_other_messages_pass() {
    let throttle = json!({ "name": "t", "limits": [{ "count": 1_000, "per_ms": 1_000 }] });
    for throttles in [json!([]), json!([throttle])] {
        let (served, clock) = start(json!({ "max_attempts": 3, "throttles": throttles }), 10).await;
        for _ in 0..2 {
            take(&served, "a", &[1, 2, 3, 4, 5, 6, 7]).await;
            end_leases(&served, &clock).await;
        }
        let first = take(&served, "a", &[1, 8]).await.remove(0);
        take(&served, "a", &[9]).await;
        let (mut stream, _) = served.stream("jobs", json!({ "credit": 8 })).await;
        for id in ["2", "10"] {
            assert_eq!(next_message(&mut stream).await["id"], id);
        }
        assert_eq!(served.receive("jobs", json!({ "consumer": "a" })).await["messages"], json!([]));
        // The stream waits in front of these.
        take(&served, "b", &[3]).await;
        post(&served, "ack", json!({ "receipt": first })).await.is(200, "");
        take(&served, "a", &[4]).await;
        take(&served, "amqp a channel 1", &[5, 6]).await;
        end_leases(&served, &clock).await;
        assert_eq!(outcome(&served, 2).await["error"], "its lease ran out");
        take(&served, "a", &[7, 8, 9, 10]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nack_ends_the_suspicion() {
    let (served, clock) = start(json!({}), 3).await;
    for round in 0..4 {
        let receipts = take(&served, "a", &[1, 2]).await;
        if round == 1 {
            post(&served, "nack", json!({ "receipts": receipts })).await.is(200, "");
        }
        end_leases(&served, &clock).await;
    }
    take(&served, "a", &[1, 3]).await;
}
