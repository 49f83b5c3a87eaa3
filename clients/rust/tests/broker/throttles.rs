//! Throttles, holds, weights and ordered queues. Windows last an hour, so that no test depends on time.

use crate::served::client_of;
use crate::{SOON, one};
use broker_tests::served::Served;
use plimsoll_client::{
    Client, Delivery, Key, Message, Queue, QueueSettings, Receive, Subscription, Throttle,
    TopBuckets,
};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const NAME: &str = "api/v1 ?";
const ACME: &str = "a+b &c";

fn per_customer(count: u64) -> Throttle {
    Throttle::named(NAME).key([Key::header("customer")]).limit(count, HOUR)
}

async fn jobs(client: &Client, settings: &QueueSettings, customers: &[&str]) -> Queue {
    let queue = client.queue("jobs");
    queue.declare(settings).await.unwrap();
    for customer in customers {
        queue.publish(Message::new("").header("customer", *customer)).await.unwrap();
    }
    queue
}

async fn next(from: &mut Subscription, id: u64) -> Delivery {
    let delivery = tokio::time::timeout(SOON, from.next()).await.unwrap().unwrap().unwrap();
    assert_eq!((delivery.id, delivery.attempts), (id, 1));
    delivery
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_declares_its_throttles_until_it_is_closed() {
    // The first one receives, and the second one streams.
    for credit in [1, 8] {
        let served = Served::new().await;
        let client = client_of(&served);
        let queue = jobs(&client, &QueueSettings::default(), &[ACME, ACME, ACME, "b"]).await;
        let mut messages = queue.subscribe().credit(credit).throttle(per_customer(1)).start();
        next(&mut messages, 1).await.ack().await.unwrap();
        let _busy = next(&mut messages, 4).await;

        let view = queue.show().await.unwrap();
        assert_eq!(
            (&view.throttles[0].throttle, view.throttles[0].sessions),
            (&per_customer(1), 1)
        );
        assert_eq!(view.summary.messages.throttled, 2);
        let stats = client.throttle_stats(NAME, TopBuckets::default()).await.unwrap();
        assert_eq!((stats.active_buckets, stats.waiting), (2, 2));
        assert_eq!(stats.top_buckets[0].key, [ACME]);
        for (key, counted) in [(Some(ACME), 1), (None, 0)] {
            assert_eq!(client.throttle_bucket(NAME, key).await.unwrap().limits[0].counted, counted);
        }
        let other = client.subscribe("jobs").throttle(per_customer(1).key([Key::fairness_key()]));
        assert_eq!(other.await.unwrap_err().code(), Some("THROTTLE_CONFLICT"));

        messages.close().await;
        assert_eq!(client.throttles().await.unwrap(), []);
        assert_eq!(one(&queue).await.id, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_closes_a_bucket_or_the_queue_and_costs_no_attempt() {
    let served = Served::new().await;
    let client = client_of(&served);
    let queue = jobs(&client, &QueueSettings::default(), &[ACME, ACME, "b", "c"]).await;
    let mut messages = client.subscribe("jobs").throttle(per_customer(100)).await.unwrap();
    next(&mut messages, 1).await.nack().hold(HOUR).await.unwrap();
    let other = next(&mut messages, 3).await;
    assert_eq!(client.hold_bucket(NAME, [ACME], Duration::ZERO).await.unwrap().held_ms, 0);
    other.ack().await.unwrap();
    next(&mut messages, 1).await.nack().hold_queue(HOUR).await.unwrap();
    let received = queue.receive(&Receive::default()).await.unwrap();
    assert_eq!(received.reason.as_deref(), Some("throttled"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_is_ordered_and_a_change_removes_a_weight() {
    let served = Served::new().await;
    let mut settings = QueueSettings {
        ordering_key: vec![Key::header("customer")],
        fairness_weights: [("a".into(), 2), ("b".into(), 3)].into(),
        ..QueueSettings::default()
    };
    let queue = jobs(&client_of(&served), &settings, &["a", "a", "b"]).await;
    assert_eq!((one(&queue).await.id, one(&queue).await.id), (1, 3));
    settings.fairness_weights.remove("a");
    assert_eq!(queue.change(&settings, 1).await.unwrap().settings, settings);
}
