//! Messages that are worth nothing after a time.

use crate::time::start;
use broker_tests::common;
use broker_tests::common::{message, name, no_backoff, receive, text};
use broker_tests::still::StillClock;
use plimsoll_broker_core::api::{Counts, NewMessage, QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn clock() -> Arc<StillClock> {
    Arc::new(StillClock::new(1_800_000_000_000))
}

/// Publishes a message that lives for a minute.
async fn mortal(broker: &Broker, queue: &QueueName, payload: &str) {
    let message = NewMessage { ttl_ms: Some(60_000), ..message(payload) };
    broker.publish(queue, vec![message]).await.unwrap()[0].as_ref().unwrap();
}

pub(crate) async fn counts(broker: &Broker, queue: &QueueName) -> Counts {
    broker.show(queue).await.unwrap().summary.counts
}

/// Waits for what an owner does by itself.
async fn until_depth(clock: &StillClock, broker: &Broker, queue: &QueueName, depth: u64) {
    for _ in 0..500 {
        if counts(broker, queue).await.depth() == depth {
            return;
        }
        // The owner looks by this clock, which nobody else has to move.
        clock.advance(Duration::from_millis(10));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{:?}, not {depth}", counts(broker, queue).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_message_is_not_delivered_and_one_behind_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    // Both are in memory for a receiver when their time is over.
    assert!(receive(&broker, &jobs, 1, Duration::ZERO).await.is_empty());
    mortal(&broker, &jobs, "old").await;
    let lasting = vec![message("lasting")];
    broker.publish(&jobs, lasting).await.unwrap();
    mortal(&broker, &jobs, "behind").await;
    clock.advance(MINUTE);
    let got = receive(&broker, &jobs, 5, 5 * SECOND).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["lasting"]);
    until_depth(&clock, &broker, &jobs, 1).await;
    assert_eq!(broker.stats().outlived, 2);
    broker.stop().await;
}

/// A queue that is full of messages that nobody wants any more refused new ones for as long as nobody received.
#[tokio::test(flavor = "multi_thread")]
async fn q8_expired_messages_make_room_before_a_queue_is_called_full() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let settings = QueueSettings { max_queue_depth: 3, ..no_backoff() };
    for _ in 0..2 {
        // The second time they are of an earlier life of the broker.
        let broker = start(dir.path(), &clock).await;
        broker.declare(&jobs, settings.clone(), None).await.unwrap();
        for payload in ["a", "b", "c"] {
            mortal(&broker, &jobs, payload).await;
        }
        let more = broker.publish(&jobs, vec![message("d")]).await.unwrap();
        assert!(more[0].is_err(), "it holds more than it may");
        broker.stop().await;
        clock.advance(MINUTE);
    }
    let broker = start(dir.path(), &clock).await;
    let more = broker.publish(&jobs, vec![message("d")]).await.unwrap();
    assert!(more[0].is_ok(), "{more:?}");
    assert_eq!(counts(&broker, &jobs).await.ready, 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_in_flight_is_its_consumers_and_leaves_when_it_comes_back_too_late() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    let settings =
        QueueSettings { message_ttl_ms: 20_000, dead_letter_expired: true, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    mortal(&broker, &jobs, "done").await;
    mortal(&broker, &jobs, "failed").await;
    let mut got = receive(&broker, &jobs, 2, 5 * SECOND).await;
    while got.len() < 2 {
        got.extend(receive(&broker, &jobs, 1, 5 * SECOND).await);
    }
    clock.advance(25 * SECOND);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(counts(&broker, &jobs).await.in_flight, 2);
    for (delivered, verb) in got.iter().zip([Verb::Ack, Verb::Nack]) {
        let settled = common::settle(&broker, &jobs, verb, vec![delivered.receipt.clone()], None)
            .await
            .unwrap();
        assert_eq!(settled, [Settled::Done]);
    }
    until_depth(&clock, &broker, &jobs, 0).await;
    assert_eq!(counts(&broker, &jobs).await.dead, 1, "kept, as the queue says");
    broker.stop().await;
}

/// Who redrives a message wants it, though its time was over: it was removed again at once, and told as delivered.
#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_message_does_not_expire_again() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let mut broker = start(dir.path(), &clock).await;
    let settings = QueueSettings { dead_letter_expired: true, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    mortal(&broker, &jobs, "rejected").await;
    mortal(&broker, &jobs, "expired").await;
    let got = receive(&broker, &jobs, 1, 5 * SECOND).await;
    common::settle(&broker, &jobs, Verb::Reject, vec![got[0].receipt.clone()], None).await.unwrap();
    clock.advance(MINUTE);
    until_depth(&clock, &broker, &jobs, 0).await;
    assert_eq!(counts(&broker, &jobs).await.dead, 2);
    assert_eq!(broker.redrive(&jobs, None).await.unwrap().redriven, 2);
    // Also by what is stored of it.
    broker.stop().await;
    drop(broker);
    broker = start(dir.path(), &clock).await;
    let mut again = Vec::new();
    while again.len() < 2 {
        again.extend(receive(&broker, &jobs, 2, 5 * SECOND).await);
    }
    assert_eq!(again.iter().map(text).collect::<Vec<_>>(), ["rejected", "expired"]);
    broker.stop().await;
}

/// One that waits for its retry longer than it lives kept its place.
#[tokio::test(flavor = "multi_thread")]
async fn q8_what_expires_while_it_waits_for_its_retry_makes_room() {
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    let settings = QueueSettings { max_messages: 1, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    mortal(&broker, &jobs, "old").await;
    let got = receive(&broker, &jobs, 1, 5 * SECOND).await;
    let later = Verb::NackAfter(60 * MINUTE);
    common::settle(&broker, &jobs, later, vec![got[0].receipt.clone()], None).await.unwrap();
    assert!(broker.publish(&jobs, vec![message("no")]).await.unwrap()[0].is_err());
    clock.advance(MINUTE);
    assert!(broker.publish(&jobs, vec![message("new")]).await.unwrap()[0].is_ok());
    broker.stop().await;
}

/// One record stamped far in the future kept its whole segment from being freed, and one from long ago was dropped at once.
#[tokio::test(flavor = "multi_thread")]
async fn case_k2_a_wrong_wall_clock_at_the_publish_keeps_no_file_and_drops_nothing() {
    const MIB: u64 = 1 << 20;
    let dir = tempfile::tempdir().unwrap();
    let (clock, jobs) = (clock(), name("jobs"));
    let broker = start(dir.path(), &clock).await;
    let settings = QueueSettings { message_ttl_ms: 10_000, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    // Now, in the year 2100, in 1970, and as if nanoseconds were milliseconds.
    let now = 1_800_000_000_000;
    for wall_ms in [now, 4_102_444_800_000, 0, now * 1_000_000, now] {
        clock.0.set_wall(wall_ms);
        let large = "x".repeat(250_000);
        let four = vec![message(&large); 4];
        assert!(broker.publish(&jobs, four).await.unwrap().iter().all(Result::is_ok));
    }
    clock.advance(9 * SECOND);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(counts(&broker, &jobs).await.ready, 20, "none goes before its time");
    assert!(broker.show(&jobs).await.unwrap().bytes_on_disk > 4 * MIB);
    clock.advance(2 * SECOND);
    until_depth(&clock, &broker, &jobs, 0).await;
    for _ in 0..500 {
        if broker.show(&jobs).await.unwrap().bytes_on_disk <= 2 * MIB {
            return broker.stop().await;
        }
        clock.advance(Duration::from_millis(10));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{} bytes stay", broker.show(&jobs).await.unwrap().bytes_on_disk);
}
