//! A worker was refused by its third party.

use broker_tests::common;
use broker_tests::scene::{Scene, WINDOW, each, overall, receipts, texts};
use plimsoll_broker_core::api::{Delivered, HoldScope, NoMessages, Settle, Settled, Verb};
use serde_json::json;
use std::time::Duration;

async fn hold(scene: &Scene, got: &[Delivered], scope: HoldScope, time: Duration) -> Settled {
    scene
        .broker
        .settle(&scene.queue, Settle::holding(receipts(got), Some(scope), time))
        .await
        .unwrap()
        .results[0]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_closes_one_key_costs_no_attempt_and_survives_a_crash() {
    for snapshot_bytes in [1, 4 << 20] {
        let mut scene =
            Scene::with(json!({ "max_attempts": 1 }), |of| of.snapshot_bytes = snapshot_bytes)
                .await;
        scene.declare(&[overall(99), each(9)]).await;
        scene.publish("a1 a2 a3 b1").await;
        let first = scene.take(2).await;
        assert_eq!(hold(&scene, &first[..1], HoldScope::Key, 3 * WINDOW).await, Settled::Done);
        assert_eq!(hold(&scene, &first[..1], HoldScope::Key, 9 * WINDOW).await, Settled::Already);
        assert_eq!(hold(&scene, &first[1..], HoldScope::Key, WINDOW).await, Settled::Done);
        assert_eq!(scene.after(WINDOW).await, "b1");
        scene.crash().await;
        assert_eq!(scene.after(WINDOW).await, "");
        scene.pass(WINDOW).await;
        let again = scene.take(9).await;
        assert_eq!((texts(&again), again[0].attempts), ("a1 a2 a3".into(), 1));
        let old = common::settle(&scene.broker, &scene.queue, Verb::Ack, receipts(&first), None)
            .await
            .unwrap();
        assert_eq!(old, [Settled::Gone; 2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_without_a_bucket_holds_its_queue_until_a_resume() {
    let mut scene = Scene::new(&[], "a1 b1").await;
    hold(&scene, &scene.take(1).await, HoldScope::Key, WINDOW).await;
    scene.crash().await;
    let refused = scene.ask(1).await;
    assert_eq!((refused.why, refused.ends_in), (Some(NoMessages::Throttled), Some(WINDOW)));
    scene.pass(WINDOW).await;
    scene.declare(&[each(9)]).await;
    hold(&scene, &scene.take(1).await, HoldScope::Queue, WINDOW).await;
    assert_eq!(scene.all().await, "");
    scene.broker.pause(&scene.queue, false).await.unwrap();
    assert_eq!(scene.all().await, "a1 b1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_was_held_still_expires_after_a_snapshot() {
    let mut scene =
        Scene::with(json!({ "message_ttl_ms": 15_000 }), |of| of.snapshot_bytes = 1).await;
    scene.publish("1").await;
    hold(&scene, &scene.take(1).await, HoldScope::Queue, WINDOW).await;
    scene.pass(WINDOW / 2).await;
    scene.declare(&[]).await;
    scene.crash().await;
    assert_eq!(scene.after(2 * WINDOW).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_that_was_ended_stays_so_though_its_queue_had_left_the_throttle() {
    let mut scene = Scene::new(&[each(9)], "a1 b1").await;
    let left = scene.beside("left", json!({})).await;
    left.declare(&[each(9)]).await;
    left.publish("a2 b2").await;
    hold(&left, &left.take(2).await, HoldScope::Key, 9 * WINDOW).await;
    left.declare(&[]).await;
    scene.broker.hold_bucket("each", &["a".into()], Duration::ZERO).await.unwrap();
    // The second one waits for what the first has led to.
    left.pass(WINDOW).await;
    left.pass(WINDOW).await;
    scene.crash().await;
    assert_eq!(scene.all().await, "a1");
}
