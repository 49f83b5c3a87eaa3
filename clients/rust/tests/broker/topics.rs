//! Topics: subscriptions, tails and replays.

use crate::served::client_of;
use crate::{SOON, one};
use broker_tests::served::Served;
use plimsoll_client::{
    Advice, Position, Queue, QueueSettings, SubscriptionSettings, Topic, TopicSettings, WhenBehind,
};
use serde_json::json;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use testkit::asynchronous::until;
use tokio::time::{sleep, timeout};

/// A topic with the messages 1 and 2, and a subscription.
async fn orders(served: &Served) -> (Topic, Queue) {
    let topic = client_of(served).topic("eu/orders");
    topic.declare(&TopicSettings::default()).await.unwrap();
    for payload in ["a", "b"] {
        topic.publish(payload).await.unwrap();
    }
    let billing = topic.subscription("billing", &Default::default(), &Default::default()).await;
    (topic, billing.unwrap())
}

async fn is_paused(queue: &Queue) -> bool {
    queue.show().await.unwrap().summary.paused
}

#[test]
fn a_time_is_written_as_the_broker_reads_it() {
    for (ms, text) in [
        (0, "1970-01-01T00:00:00.000Z"),
        (1_709_210_096_007, "2024-02-29T12:34:56.007Z"),
        (1_798_761_599_999, "2026-12-31T23:59:59.999Z"),
        (1 << 60, "9892-03-08T12:26:40.000Z"),
    ] {
        assert_eq!(Position::from(UNIX_EPOCH + Duration::from_millis(ms)), text.into());
        text.parse::<plimsoll_broker_core::api::Position>().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_kept_and_a_topic_shows_its_subscriptions() {
    let served = Served::new().await;
    let (topic, billing) = orders(&served).await;
    topic.as_queue().update(&json!({ "topic": { "retention_ms": 0 } }), None).await.unwrap();
    let declared = topic.declare(&TopicSettings::default()).await.unwrap();
    assert_eq!(declared.settings.topic.unwrap().retention_ms, Some(0));
    let (start, when_behind) = (SystemTime::UNIX_EPOCH.into(), Some(WhenBehind::Skip));
    let skipping = SubscriptionSettings { start, when_behind, ..Default::default() };
    let chart = topic.subscription("chart", &skipping, &QueueSettings::default()).await.unwrap();
    let settings = QueueSettings { max_attempts: 9, ..chart.show().await.unwrap().settings };
    assert_eq!(chart.change(&settings, 1).await.unwrap().settings, settings);

    one(&billing).await.ack().await.unwrap();
    topic.as_queue().purge(false).await.unwrap();
    let view = topic.as_queue().show().await.unwrap();
    assert_eq!(view.summary.topic.map(|own| (own.messages, own.first_id)), Some((1, 2)));
    let missed = view.subscriptions.iter().map(|queue| queue.subscription.as_ref().unwrap().missed);
    assert_eq!(Vec::from_iter(missed), [0, 1]);
    for error in [topic.tail(1).await.unwrap_err(), billing.replay(1).await.unwrap_err()] {
        assert_eq!((error.advice(), error.first_id()), (Advice::Fix, Some(2)), "{error}");
    }
    assert!(!is_paused(&billing).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tail_goes_on_after_a_restart_and_stops_at_deleted_messages() {
    let served = Served::new().await;
    let (topic, billing) = orders(&served).await;
    let mut tail = topic.tail("latest").await.unwrap();
    topic.publish("c").await.unwrap();
    let reading = tokio::spawn(async move {
        let ids = [tail.next().await.unwrap().id, tail.next().await.unwrap().id];
        (ids, tail)
    });
    let _served = served.again_after(Duration::from_millis(100)).await;
    topic.publish("d").await.unwrap();
    let (ids, mut tail) = timeout(SOON, reading).await.unwrap().unwrap();
    assert_eq!(ids, [3, 4]);
    topic.publish("e").await.unwrap();
    billing.delete().await.unwrap();
    topic.as_queue().purge(false).await.unwrap();
    assert_eq!(tail.next().await.unwrap_err().first_id(), Some(6));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_waits_for_running_jobs_and_leaves_the_pause_as_it_was() {
    let served = Served::new().await;
    let (_, billing) = orders(&served).await;
    let running = one(&billing).await;
    let error = billing.replay_until(1, sleep(Duration::ZERO)).await.unwrap_err();
    assert_eq!((error.advice(), error.code()), (Advice::Retry, Some("SUBSCRIPTION_ACTIVE")));
    assert!(!is_paused(&billing).await);

    let paused = || until("it is paused", async || is_paused(&billing).await);
    tokio::select! {
        ended = billing.replay(1) => panic!("{ended:?}"),
        _ = paused() => {}
    }
    until("a dropped replay resumes", async || !is_paused(&billing).await).await;

    let finish = async {
        paused().await;
        running.ack().await.unwrap();
    };
    assert_eq!(tokio::join!(billing.replay(1), finish).0.unwrap(), 2);
    let running = one(&billing).await;
    assert_eq!((running.id, running.attempts), (1, 1));

    billing.pause().await.unwrap();
    billing.replay_until(1, sleep(Duration::ZERO)).await.unwrap_err();
    running.ack().await.unwrap();
    assert_eq!(billing.replay("earliest").await.unwrap(), 2);
    assert!(is_paused(&billing).await);
}
