//! Replays.

use super::{SECOND, Topic, ids, topic};
use broker_tests::common;
use broker_tests::scene::{Scene, of, receipts, texts};
use plimsoll_broker_core::api::{Fault, Position, Seq, Settled, Verb};
use serde_json::json;

async fn replay(scene: &Scene, from: Position) -> u64 {
    scene.broker.pause(&scene.queue, true).await.unwrap();
    let replayed = scene.broker.replay(&scene.queue, from).await.unwrap().replayed;
    scene.broker.pause(&scene.queue, false).await.unwrap();
    replayed
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_from_the_position_on_are_new_and_old_receipts_are_gone() {
    let mut orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish("1 2 3 4 5 6").await;
    let old = billing.take(5).await;
    let try_replay = async || billing.broker.replay(&billing.queue, Position::Earliest).await;
    assert!(matches!(try_replay().await, Err(Fault::SubscriptionActive(_))));
    billing.broker.pause(&billing.queue, true).await.unwrap();
    assert!(matches!(try_replay().await, Err(Fault::SubscriptionActive(_))));
    for (one, verb) in
        old.iter().zip([Verb::Reject, Verb::Ack, Verb::Ack, Verb::Reject, Verb::Nack])
    {
        billing.settle(verb, std::slice::from_ref(one)).await;
    }
    assert_eq!(replay(&billing, Position::Id(Seq(3))).await, 4);

    orders.crash().await;
    let billing = orders.at("billing");
    let new = billing.take(9).await;
    assert_eq!(texts(&new), "3 4 5 6");
    assert!(new.iter().all(|one| one.attempts == 1));
    let answers =
        common::settle(&billing.broker, &billing.queue, Verb::Ack, receipts(&old), None).await;
    assert_eq!(answers.unwrap(), [Settled::Gone; 5]);
    billing.settle(Verb::Ack, &new).await;
    let view = billing.broker.show(&billing.queue).await.unwrap();
    assert_eq!((view.summary.counts.dead, view.bytes), (1, 1), "earlier ones stay as they are");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_goes_back_before_the_start_but_not_before_the_topic() {
    let orders = topic(json!({})).await;
    orders.publish("1 2").await;
    orders.broker.purge(&orders.queue, false).await.unwrap();
    orders.publish("3 4").await;
    let billing =
        orders.subscribe("billing", json!({ "subscription": { "start": "latest" } })).await;
    let refused = billing.broker.replay(&billing.queue, Position::Id(Seq(2))).await;
    assert!(matches!(refused, Err(Fault::MessagesDeleted(Seq(3)))));
    assert_eq!(replay(&billing, Position::Earliest).await, 2);
    assert_eq!(billing.drain().await, "3 4");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_splits_the_pages_of_dead_messages() {
    let mut orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish_all(vec![of("1"); 10_600]).await;
    billing.settle(Verb::Reject, &billing.take(usize::MAX).await).await;
    let has_pages = || {
        orders
            .fs
            .files()
            .iter()
            .any(|file| file.to_str().unwrap().contains("side/") && file.extension().is_some())
    };
    billing.until(SECOND, async || has_pages()).await;
    for _ in 0..5 {
        billing.pass(SECOND).await;
    }
    assert_eq!(replay(&billing, Position::Id(Seq(201))).await, 10_400);
    orders.crash().await;
    let counts = orders.broker.show(&billing.queue).await.unwrap().summary.counts;
    assert_eq!((counts.dead, counts.ready), (200, 10_400));
    let dead = orders.broker.dead(&billing.queue, None, 1_000).await.unwrap().dead;
    assert!(dead.iter().map(|dead| dead.seq.0).eq(1..=200));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_is_found_behind_deleted_messages_with_later_times() {
    const NOON_MS: u64 = 1_700_049_600_000;
    let orders = topic(json!({})).await;
    let publish_at = async |unix_ms, text| {
        orders.clock.0.set_wall(unix_ms);
        orders.publish(text).await;
    };
    publish_at(NOON_MS + 600_000, "ahead").await;
    publish_at(NOON_MS - 2_000, "deleted").await;
    assert_eq!(orders.broker.purge(&orders.queue, false).await.unwrap().purged, 2);
    publish_at(NOON_MS - 1_000, "early").await;
    publish_at(NOON_MS, "noon").await;
    publish_at(NOON_MS - 500, "after").await;

    let start = json!({ "subscription": { "start": "2023-11-15T12:00:00Z" } });
    let billing = orders.subscribe("billing", start).await;
    assert_eq!(billing.drain().await, "noon after");
    assert_eq!(replay(&billing, Position::Time(NOON_MS)).await, 2);
    assert_eq!(ids(&orders.log(Position::Time(NOON_MS)).await.unwrap()), [4, 5]);
    assert_eq!(orders.log(Position::Time(NOON_MS + 1)).await.unwrap().next, Seq(6));
}
