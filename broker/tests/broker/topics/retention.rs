//! What a topic deletes, and what it must keep.

use super::{SECOND, Topic, bulk, ids, topic};
use broker_tests::common::name;
use broker_tests::scene::{DAY, Scene, texts};
use plimsoll_broker_core::api::{Fault, Position, Seq, Verb};
use serde_json::json;

/// Lets the owner have several rounds.
async fn settle_down(scene: &Scene) {
    for _ in 0..10 {
        scene.pass(SECOND).await;
        tokio::time::sleep(SECOND / 100).await;
    }
}

async fn on_disk(scene: &Scene) -> u64 {
    scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_waits_for_hold_and_passes_skip() {
    let mut orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    let chart =
        orders.subscribe("chart", json!({ "subscription": { "when_behind": "skip" } })).await;
    orders.publish("1 2 3 4").await;
    billing.settle(Verb::Ack, &billing.take(3).await).await;
    chart.settle(Verb::Nack, &chart.take(1).await).await;
    orders.pass(6 * DAY).await;
    orders.publish("5").await;
    settle_down(&orders).await;
    assert_eq!(orders.kept().await, 5, "nothing goes early");

    orders.pass(DAY).await;
    orders.until(SECOND, async || orders.kept().await == 2).await;
    orders.pass(SECOND).await;
    orders.crash().await;
    assert!(matches!(orders.log(Position::Id(Seq(3))).await, Err(Fault::MessagesDeleted(Seq(4)))));
    assert!(matches!(orders.log(Position::Time(0)).await, Err(Fault::MessagesDeleted(Seq(4)))));
    assert_eq!(ids(&orders.log(Position::Id(Seq(4))).await.unwrap()), [4, 5]);
    let shown = orders.broker.show(&chart.queue).await.unwrap();
    assert_eq!(shown.summary.subscription.unwrap().missed, 2);
    assert_eq!(orders.broker.explain(&chart.queue).await.unwrap().also[0].reason, "missed");
    assert_eq!(orders.at("chart").drain().await, "1 4 5", "what was delivered is not missed");

    assert_eq!(orders.at("billing").drain().await, "4 5");
    orders.until(SECOND, async || orders.kept().await == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_keeps_at_least_so_many_bytes() {
    let orders = topic(json!({ "retention_ms": 0, "retention_bytes": 10_000 })).await;
    orders.publish_all(bulk(100)).await;
    orders.until(SECOND, async || orders.kept().await == 3).await;
    orders.until(SECOND, async || on_disk(&orders).await <= 192 << 10).await;
    orders.pass(99 * DAY).await;
    settle_down(&orders).await;
    assert_eq!(ids(&orders.log(Position::Earliest).await.unwrap()), [98, 99, 100]);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_and_running_messages_keep_no_files_beyond_the_retention() {
    let mut orders = topic(json!({ "retention_ms": 1_000 })).await;
    let (billing, mail) =
        (orders.subscribe("billing", json!({})).await, orders.subscribe("mail", json!({})).await);
    orders.publish("stuck").await;
    orders.publish_all(bulk(300)).await;
    billing.settle(Verb::Reject, &billing.take(1).await).await;
    let running = mail.take(1).await;
    billing.drain().await;
    mail.drain().await;
    orders.until(SECOND, async || on_disk(&orders).await <= 128 << 10).await;

    orders.crash().await;
    orders.at("mail").settle(Verb::Nack, &running).await;
    orders.broker.redrive(&billing.queue, None).await.unwrap();
    for subscription in ["billing", "mail"] {
        assert_eq!(texts(&orders.at(subscription).take(9).await), "stuck");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_spares_what_a_subscription_needs() {
    let orders = topic(json!({})).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish_all(bulk(100)).await;
    billing.settle(Verb::Ack, &billing.take(40).await).await;
    assert_eq!(orders.broker.purge(&orders.queue, true).await.unwrap().purged, 40);
    assert!(matches!(
        orders.broker.delete(&orders.queue, None).await,
        Err(Fault::HasSubscriptions(_))
    ));
    orders.broker.delete(&name("billing"), None).await.unwrap();
    assert_eq!(ids(&orders.log(Position::Earliest).await.unwrap()).len(), 60, "its log stays");
    assert_eq!(orders.broker.purge(&orders.queue, false).await.unwrap().purged, 60);
    orders.until(SECOND, async || on_disk(&orders).await <= 64 << 10).await;
    orders.broker.delete(&orders.queue, None).await.unwrap();
}

/// Leaves so much free space that the disk is at level soft, with less than a megabyte above level hard.
async fn make_soft(scene: &Scene) {
    let limits = json!({ "disk": { "soft": { "share": "50%" }, "hard": { "share": "20%" } }, "slow": { "max_delay": "1ms" } });
    scene.broker.change_limits(&limits).unwrap();
    let node = &scene.broker.nodes()[0];
    scene
        .until(SECOND, async || {
            scene.fs.set_capacity(Some(scene.fs.used() * 14 / 10));
            node.pressure().level == plimsoll::Level::Soft
        })
        .await;
}

async fn refusal(scene: &Scene) -> Option<&'static str> {
    let explained = scene.broker.explain(&scene.queue).await.unwrap();
    explained.publish.iter().find(|waits| waits.reason == "queue_full")?;
    match scene.broker.publish(&scene.queue, bulk(1)).await.unwrap().remove(0) {
        Err(Fault::Full(full)) => Some(full.limit),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_topic_on_a_short_disk_says_what_holds_it() {
    let orders = topic(json!({ "retention_ms": 86_400_000 })).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish_all(bulk(2_000)).await;
    make_soft(&orders).await;
    assert_eq!(refusal(&orders).await, Some("subscription"), "also within the retention");
    for _ in 0..12 {
        billing.settle(Verb::Ack, &billing.take(100).await).await;
    }
    orders.until(SECOND, async || refusal(&orders).await == Some("retention")).await;
    assert_eq!(
        orders
            .broker
            .explain(&name("jobs"))
            .await
            .unwrap()
            .publish
            .iter()
            .find(|waits| waits.reason != "delayed"),
        None
    );
    orders.pass(DAY).await;
    orders.until(SECOND, async || orders.kept().await == 800).await;
    billing.drain().await;
    orders.until(SECOND, async || orders.kept().await == 0).await;
    assert_eq!(refusal(&orders).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn shrink_deletes_only_what_no_subscription_needs() {
    let orders = topic(json!({ "when_disk_low": "shrink" })).await;
    let billing = orders.subscribe("billing", json!({})).await;
    orders.publish_all(bulk(2_000)).await;
    billing.settle(Verb::Ack, &billing.take(20).await).await;
    make_soft(&orders).await;
    orders.until(SECOND, async || refusal(&orders).await == Some("subscription")).await;
    assert_eq!(orders.kept().await, 1_980);
    billing.drain().await;
    orders.until(SECOND, async || orders.kept().await < 1_800).await;
    settle_down(&orders).await;
    assert!(orders.kept().await > 200, "it stops when there is room");
}
