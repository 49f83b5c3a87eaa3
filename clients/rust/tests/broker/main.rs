//! The client with a real broker in this process, over real connections.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    reason = "not the engine: a test waits, and panics when it fails"
)]

mod config;
mod follow_ups;
mod groups;
mod served;
mod throttles;
mod topics;

use broker_tests::served::Served;
use plimsoll_client::{
    Advice, Client, Message, Queue, QueueSettings, Receive, Settled, Subscription,
};
use serde_json::json;
use served::{client_of, hard, losing_the_first_answer, recording};
use std::time::{Duration, Instant};
use testkit::asynchronous::until;
use tokio::time::{sleep, timeout};

const SOON: Duration = Duration::from_secs(10);

fn wait() -> Receive {
    Receive::default().wait(SOON)
}

async fn one(queue: &Queue) -> plimsoll_client::Delivery {
    queue.receive(&wait()).await.unwrap().deliveries.remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_comes_back_as_it_was_until_it_is_acknowledged() {
    let served = Served::new().await;
    for client in [client_of(&served), Client::builder(served.url()).http1().build().unwrap()] {
        let queue = client.queue("eu/orders 1%");
        queue.declare(&QueueSettings::default()).await.unwrap();
        let message = Message::new(vec![0, 255])
            .header("z", "1")
            .header("a", "2")
            .content_type("image/odd")
            .correlation_id("c");
        let published = queue.publish(message).await.unwrap();
        let delivery = one(&queue).await;
        assert_eq!((delivery.id, &delivery.payload[..]), (published.id, &[0, 255][..]));
        assert_eq!(delivery.headers, [("z".into(), "1".into()), ("a".into(), "2".into())]);
        assert_eq!(delivery.content_type.as_deref(), Some("image/odd"));
        assert_eq!(delivery.correlation_id.as_deref(), Some("c"));
        delivery.nack().delay(Duration::ZERO).await.unwrap();
        let again = one(&queue).await;
        assert_eq!((again.id, again.attempts), (published.id, 2));
        assert_eq!(again.ack().await.unwrap(), Settled::Done);
        let left = queue.receive(&Receive::default()).await.unwrap();
        assert_eq!((left.deliveries.len(), left.reason.as_deref()), (0, Some("empty")));
        queue.delete().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_are_acknowledged_together_each_with_its_result() {
    let served = Served::new().await;
    let (queue, other) = (client_of(&served).queue("jobs"), client_of(&served).queue("other"));
    for queue in [&queue, &other] {
        queue.declare(&QueueSettings::default()).await.unwrap();
        queue.publish_all((0..3).map(|_| Message::new("a"))).await;
    }
    let mut deliveries = queue.receive(&wait().max(3)).await.unwrap().deliveries;
    queue.ack(deliveries[1].receipt()).await.unwrap();
    deliveries.insert(0, one(&other).await);
    let results = queue.ack_all(deliveries).await;
    assert_eq!(results[0].as_ref().unwrap_err().code(), Some("RECEIPT_FOREIGN"));
    let results: Vec<Settled> = results.into_iter().skip(1).map(Result::unwrap).collect();
    assert_eq!(results, [Settled::Done, Settled::Already, Settled::Done]);
    assert_eq!(queue.show().await.unwrap().summary.messages.in_flight, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn publishes_go_on_by_themselves_when_the_disk_has_space_again() {
    let network = testkit::Network::claim();
    let address = std::net::SocketAddr::from((network.host(1), 7272));
    let served = Served::at(address).await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    hard(&served, true);
    let begun = Instant::now();
    let publish = tokio::spawn({
        let queue = queue.clone();
        async move { queue.publish("a").await }
    });
    // What frees space goes on meanwhile.
    queue.purge(true).await.unwrap();
    // The engine's own count of refusals would not do: it includes writes to the broker's logs.
    until("the publish is refused", async || {
        let metrics = served.ask("GET", "/metrics", "").await;
        String::from_utf8_lossy(&metrics.body).lines().any(|line| {
            line.starts_with("plimsoll_publishes_refused_total{") && !line.ends_with(" 0")
        })
    })
    .await;
    assert!(!publish.is_finished());
    hard(&served, false);
    assert!(!timeout(SOON, publish).await.unwrap().unwrap().unwrap().duplicate);
    assert!(begun.elapsed() >= Duration::from_secs(1), "{:?}", begun.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_is_named_when_it_never_clears() {
    let served = Served::new().await;
    let client = Client::builder(served.url()).publish_timeout(Duration::from_secs(1));
    let queue = client.build().unwrap().queue("jobs");
    let settings = QueueSettings { max_queue_depth: 1, ..QueueSettings::default() };
    queue.declare(&settings).await.unwrap();
    client_of(&served).queue("jobs").publish("a").await.unwrap();
    // On a busy machine the second may pass before the first refusal has come.
    let refusal = async || queue.publish("b").await.err().filter(|error| error.code().is_some());
    let error = until("a refusal", &refusal).await;
    assert_eq!((error.advice(), error.code()), (Advice::Wait, Some("QUEUE_FULL")));
    assert_eq!(error.refusal().unwrap().to_string(), "queue_full (max_queue_depth = 1)");
    assert!(
        error
            .to_string()
            .starts_with("not stored within 1s, refused by queue_full (max_queue_depth = 1): "),
        "{error}"
    );
    assert_eq!(queue.show().await.unwrap().depth, 1);
    hard(&served, true);
    let error = until("a refusal", &refusal).await;
    assert_eq!((error.reason(), error.is_unknown()), ("disk", false));
}

/// Sent again under another key, a message whose answer was lost is there twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_answer_is_lost_is_stored_once() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let url = losing_the_first_answer(&served).await;
    let through = Client::builder(url).http1().build().unwrap().queue("jobs");
    let published = through.publish("a").await.unwrap();
    assert!(published.duplicate, "the first try was stored already");
    assert_eq!(queue.show().await.unwrap().published, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_nobody_elses_for_as_long_as_it_is_held() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    // A busy machine may be too late to renew a short lease. Without renewals each of these leases ends.
    for lease_ms in [300, 2_000, 8_000] {
        queue.declare(&QueueSettings { lease_ms, ..QueueSettings::default() }).await.unwrap();
        queue.publish("a").await.unwrap();
        let held = one(&queue).await;
        let longer = Duration::from_millis(3 * lease_ms + 1_000);
        let other = queue.receive(&Receive::default().wait(longer)).await.unwrap();
        if other.deliveries.is_empty() {
            assert_eq!(other.reason.as_deref(), Some("empty"));
            drop(held);
            // Not said to be done, it comes again.
            let again = queue.receive(&Receive::default().wait(2 * SOON)).await.unwrap();
            return assert_eq!(again.deliveries[0].attempts, 2);
        }
        queue.delete().await.unwrap();
    }
    panic!("another consumer got the message under each lease");
}

#[tokio::test(flavor = "multi_thread")]
async fn everybody_goes_on_when_the_broker_starts_again() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let mut messages = queue.subscribe().credit(2).start();
    queue.publish("before").await.unwrap();
    let held = messages.next().await.unwrap().unwrap();
    let restarting = tokio::spawn(served.again_after(Duration::from_millis(500)));
    sleep(Duration::from_millis(200)).await;
    let (published, acked) = tokio::join!(queue.publish("meanwhile"), held.ack());
    assert!(!published.unwrap().duplicate);
    assert_eq!(acked.unwrap(), Settled::Done);
    let served = restarting.await.unwrap();
    let next = timeout(SOON, messages.next()).await.unwrap().unwrap().unwrap();
    assert_eq!(&next.payload[..], b"meanwhile");
    next.ack().await.unwrap();
    let left = client_of(&served).queues().await.unwrap().remove(0).messages;
    assert_eq!((left.ready, left.in_flight), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_share_a_queue_and_every_message_is_done() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let publisher = queue.publisher().start();
    for at in 0..500 {
        publisher.send(at.to_string()).await;
    }
    let (acked, mut all_acked) = tokio::sync::mpsc::unbounded_channel();
    let mut consumers = tokio::task::JoinSet::new();
    for at in 0..3 {
        let mut messages = queue.subscribe().credit(20).consumer(format!("c{at}")).start();
        let acked = acked.clone();
        consumers.spawn(async move {
            loop {
                let delivery = messages.next().await.unwrap().unwrap();
                let id = delivery.id;
                delivery.ack().await.unwrap();
                acked.send(id).unwrap();
            }
        });
    }
    let mut done = Vec::new();
    while done.len() < 500 {
        done.push(timeout(SOON, all_acked.recv()).await.unwrap().unwrap());
    }
    // So no copy is still to come.
    let left = queue.show().await.unwrap().summary.messages;
    assert_eq!((left.ready, left.in_flight, served.broker.stats().delivered), (0, 0, 500));
    assert!(consumers.try_join_next().is_none(), "a consumer has failed");
    done.sort_unstable();
    assert!(done.iter().copied().eq(1..=500), "{done:?}");
    assert_eq!(publisher.flush().await.stored, 500);
}

#[tokio::test(flavor = "multi_thread")]
async fn queues_are_declared_shown_changed_and_deleted() {
    let served = Served::new().await;
    let client = client_of(&served);
    let queue = client.queue("jobs");
    let missing = queue.show().await.unwrap_err();
    assert_eq!((missing.advice(), missing.code()), (Advice::Fix, Some("QUEUE_NOT_FOUND")));
    let defaults = QueueSettings::default();
    let declared = queue.declare(&defaults).await.unwrap();
    assert_eq!((declared.result.as_str(), &declared.settings), ("created", &defaults));
    let settings = QueueSettings { max_attempts: 1, ..defaults };
    assert_eq!(queue.declare(&settings).await.unwrap_err().code(), Some("QUEUE_EXISTS"));
    assert_eq!(queue.change(&settings, declared.revision).await.unwrap().result, "changed");
    let stale = queue.change(&settings, declared.revision).await.unwrap_err();
    assert_eq!(stale.code(), Some("REVISION_MISMATCH"));
    queue.publish_all(["a", "b", "c"].map(Message::from)).await;
    one(&queue).await.reject().await.unwrap();
    assert_eq!(&queue.peek(32).await.unwrap()[0].payload[..], b"b");
    assert!(queue.pause().await.unwrap() && !queue.pause().await.unwrap());
    assert_eq!(queue.explain().await.unwrap().receive[0].reason, "paused");
    assert!(queue.resume().await.unwrap());
    let summary = client.queues().await.unwrap().remove(0);
    assert_eq!((summary.messages.ready, summary.messages.dead), (2, 1));
    assert_eq!(serde_json::to_value(&summary).unwrap()["messages"]["ready"], json!(2));
    assert_eq!(queue.purge(true).await.unwrap().purged, 3);
    queue.delete().await.unwrap();
    assert!(client.queues().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_leaves_all_other_settings_as_they_are() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    let settings = QueueSettings { lease_ms: 500, max_dead: 7, ..QueueSettings::default() };
    let declared = queue.declare(&settings).await.unwrap();
    let changes = json!({"max_attempts": 4, "lease_ms": null});
    let changed = queue.update(&changes, Some(declared.revision)).await.unwrap();
    assert_eq!(changed.settings, QueueSettings { lease_ms: 30_000, max_attempts: 4, ..settings });
    let stale = queue.update(&changes, Some(declared.revision)).await.unwrap_err();
    assert_eq!(stale.code(), Some("REVISION_MISMATCH"));
    let unknown = queue.update(&json!({"colour": "red"}), None).await.unwrap_err();
    assert_eq!(unknown.code(), Some("INVALID_REQUEST"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_reports_progress_and_learns_that_it_is_cancelled() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let id = queue.publish("a").await.unwrap().id;
    let held = one(&queue).await;
    assert_eq!(queue.cancel_running(id).await.unwrap(), "in_flight");
    assert!(held.progress("x".repeat(255)).is_err());
    held.progress(40).unwrap();
    tokio::time::timeout(testkit::PATIENCE, held.cancelled()).await.unwrap();
    let found = queue.message(id).await.unwrap();
    assert_eq!((found.cancelling, found.progress), (true, Some(40.into())));
    held.nack().await.unwrap();
    assert_eq!(queue.outcome(id).await.unwrap()["how"], "cancelled");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_message_is_looked_at_and_cancelled() {
    let served = Served::new().await;
    let queue = client_of(&served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let reminder = Message::new("a").delay(Duration::from_secs(3 * 86_400)).fairness_key("f");
    let id = queue.publish(reminder).await.unwrap().id;
    let found = queue.message(id).await.unwrap();
    assert_eq!((found.state.as_str(), found.attempts), ("delayed", 0));
    assert_eq!(found.message.fairness_key.as_deref(), Some("f"));
    assert_eq!(queue.cancel(id).await.unwrap(), "delayed");
    for error in [queue.message(id).await.unwrap_err(), queue.cancel(id).await.unwrap_err()] {
        assert_eq!((error.advice(), error.code()), (Advice::Fix, Some("MESSAGE_NOT_FOUND")));
    }
    queue.publish("b").await.unwrap();
    let held = one(&queue).await;
    assert_eq!(queue.message(held.id).await.unwrap().state, "in_flight");
    assert_eq!(queue.cancel(held.id).await.unwrap_err().code(), Some("MESSAGE_IN_FLIGHT"));
    let totals = queue.show().await.unwrap().totals.unwrap();
    assert_eq!((totals.published, totals.delivered), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_messages_go_where_they_are_sent_or_are_purged_alone() {
    let served = Served::new().await;
    let (jobs, review) = (client_of(&served).queue("jobs"), client_of(&served).queue("review"));
    for queue in [&jobs, &review] {
        queue.declare(&QueueSettings::default()).await.unwrap();
    }
    for at in 0..4 {
        jobs.publish(at.to_string()).await.unwrap();
        one(&jobs).await.reject().await.unwrap();
    }
    jobs.publish("alive").await.unwrap();
    assert_eq!(jobs.redrive(&[1]).await.unwrap().redriven, 1);
    let moved = jobs.redrive_to(Some(&[2]), Some("review")).await.unwrap();
    assert_eq!((moved.redriven, moved.dead, moved.stay.len()), (1, 2, 0));
    assert_eq!(&one(&review).await.payload[..], b"1");
    let nowhere = jobs.redrive_to(None, Some("nowhere")).await.unwrap_err();
    assert_eq!(nowhere.code(), Some("QUEUE_NOT_FOUND"));
    assert_eq!(jobs.purge_dead().await.unwrap().purged, 2);
    let left = jobs.show().await.unwrap().summary.messages;
    assert_eq!((left.ready, left.dead), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn more_queues_than_a_page_has_are_all_listed() {
    let served = Served::new().await;
    let client = client_of(&served);
    for at in 0..1_001 {
        client.queue(format!("q&{at}")).declare(&QueueSettings::default()).await.unwrap();
    }
    assert_eq!(client.queues().await.unwrap().len(), 1_001);
}

async fn with_jobs(served: &Served, count: usize) -> Queue {
    let queue = client_of(served).queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    queue
        .publish_all((0..count).map(|at| Message::new(vec![0xff; at * 100]).header("a", "b")))
        .await;
    queue
}

async fn next(messages: &mut Subscription) -> plimsoll_client::Delivery {
    timeout(SOON, messages.next()).await.unwrap().unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_brings_all_in_order_and_the_next_message_with_each_ack() {
    let served = Served::new().await;
    let queue = with_jobs(&served, 300).await;
    let mut messages = queue.subscribe().credit(8).start();
    let first = next(&mut messages).await;
    // The subscription does not know of this ack: only a stream gets credit from it.
    queue.ack(first.receipt()).await.unwrap();
    let begun = Instant::now();
    while queue.show().await.unwrap().summary.messages.ready > 291 {
        assert!(begun.elapsed() < SOON, "the subscription has no stream");
        sleep(Duration::from_millis(10)).await;
    }
    first.ack().await.unwrap();
    for at in 1..300 {
        let delivery = next(&mut messages).await;
        assert_eq!(
            (&delivery.payload[..], delivery.header("a")),
            (&vec![0xff; at * 100][..], Some("b"))
        );
        assert_eq!((delivery.attempts, delivery.ack().await.unwrap()), (1, Settled::Done));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_delivery_frees_its_credit_before_its_lease_is_over() {
    let served = Served::new().await;
    let mut messages = with_jobs(&served, 20).await.subscribe().credit(2).start();
    for id in 1..=20 {
        assert_eq!(next(&mut messages).await.id, id);
    }
}

/// What is given back must not come again over the stream that is ending.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_subscription_costs_its_unread_messages_no_attempt() {
    let served = Served::new().await;
    let queue = with_jobs(&served, 6).await;
    let mut messages = queue.subscribe().credit(3).start();
    let held = next(&mut messages).await;
    drop(messages);
    held.ack().await.unwrap();
    let mut attempts = Vec::new();
    for _ in 0..5 {
        let delivery = one(&queue).await;
        attempts.push((delivery.id, delivery.attempts));
    }
    attempts.sort_unstable();
    assert_eq!(attempts, [(2, 1), (3, 1), (4, 1), (5, 1), (6, 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_of_one_caller_is_not_that_of_the_next() {
    let served = Served::new().await;
    let client = Client::builder(served.url()).transparent_proxy().publish_timeout(SOON / 3);
    let queue = client.build().unwrap().queue("jobs");
    queue.declare(&QueueSettings { max_delayed: 1, ..QueueSettings::default() }).await.unwrap();
    let delayed = || Message::new("a").delay(SOON * 9);
    queue.publish(delayed()).await.unwrap();
    let both = async move { tokio::join!(biased; queue.publish(delayed()), queue.publish("b")) };
    let (refused, stored) = tokio::spawn(both).await.unwrap();
    assert_eq!((refused.unwrap_err().reason(), stored.unwrap().id), ("queue_full", 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_runtime_that_used_the_client_holds_up_no_other() {
    let served = Served::new().await;
    let queue = with_jobs(&served, 2).await;
    one(&queue).await.ack().await.unwrap();
    let own = queue.clone();
    let side = tokio::task::spawn_blocking(move || {
        let side = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let delivery = side.block_on(async {
            for _ in 0..20 {
                own.publish("a").await.unwrap();
            }
            next(&mut own.subscribe().credit(4).start()).await
        });
        (side, delivery)
    });
    let (side, delivery) = side.await.unwrap();
    timeout(SOON, queue.publish("b")).await.unwrap().unwrap();
    timeout(SOON, delivery.ack()).await.unwrap().unwrap();
    side.shutdown_background();
}

/// Those that found no place on the one connection got nothing until the wait of another was over.
#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_idle_subscriptions_keep_no_other_waiting() {
    let served = Served::new().await;
    let client = client_of(&served);
    let (idle, busy) = (client.queue("idle"), client.queue("busy"));
    for queue in [&idle, &busy] {
        queue.declare(&QueueSettings::default()).await.unwrap();
    }
    // A credit of 1 polls, and one of 2 streams.
    let _idle: Vec<_> = (0..400).map(|nth| idle.subscribe().credit(1 + nth % 2).start()).collect();
    sleep(Duration::from_millis(500)).await;
    let mut last = busy.subscribe().start();
    busy.publish("hello").await.unwrap();
    timeout(SOON, last.next()).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_client_publishes_and_acknowledges_on_a_binary_connection() {
    let served = Served::new().await;
    let (url, sent) = recording(&served).await;
    let client = Client::new(url).unwrap();
    let queue = client.queue("jobs");
    queue.declare(&QueueSettings::default()).await.unwrap();
    let was_binary = |text: &str| {
        let all = sent.lock().unwrap();
        let mut all = all.iter().map(|bytes| String::from_utf8_lossy(bytes));
        all.any(|of| of.contains("upgrade: plimsoll") && !of.contains("POST") && of.contains(text))
    };
    for id in 1..5_000 {
        assert_eq!(queue.publish("payload").await.unwrap().id, id);
        assert_eq!(one(&queue).await.ack().await.unwrap(), Settled::Done);
        if id > 20 && was_binary("payload") && was_binary("receipts") {
            let missing = client.queue("missing").publish("x").await.unwrap_err();
            assert_eq!(missing.code(), Some("QUEUE_NOT_FOUND"));
            return;
        }
    }
    panic!("a busy client got no binary connection");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subscriptions_of_many_queues_share_a_connection_with_their_acks() {
    let served = Served::new().await;
    let (url, sent) = recording(&served).await;
    let (client, mut subscriptions) = (Client::new(url).unwrap(), Vec::new());
    let names = Vec::from_iter((0..100).map(|nth| format!("a/{nth}")));
    for name in &names {
        let queue = client_of(&served).queue(name);
        queue.declare(&QueueSettings::default()).await.unwrap();
        queue.publish(name.clone()).await.unwrap();
        // On a slow disk a shorter lease is extended, with another request that has receipts.
        subscriptions.push(client.subscribe(name).credit(2).lease(SOON * 100).start());
    }
    for (name, subscription) in names.iter().zip(&mut subscriptions) {
        let delivery = next(subscription).await;
        assert_eq!(delivery.payload, name);
        assert_eq!(delivery.ack().await.unwrap(), Settled::Done);
    }
    let all = Vec::from_iter(
        sent.lock().unwrap().iter().map(|of| String::from_utf8_lossy(of).into_owned()),
    );
    let counts = |text| Vec::from_iter(all.iter().map(|of| of.matches(text).count()));
    assert_eq!((counts("credit"), counts("receipts")), (vec![96, 4], vec![100, 0]));
}
