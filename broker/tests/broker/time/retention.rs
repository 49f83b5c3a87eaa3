//! The retention for all queues. It is 100 days here, so a round comes every hour.

use broker_tests::scene::{DAY, Scene, of, texts};
use plimsoll_broker_core::api::{NewMessage, Verb};
use serde_json::{Value, json};
use std::time::Duration;

async fn retaining(settings: Value) -> Scene {
    let mut scene = Scene::with(settings, |_| ()).await;
    scene.options.retention = Some(DAY * 100);
    scene.crash().await;
    scene
}

/// Lets days pass and several rounds, and waits until so many messages are stored and dead.
async fn after(scene: &Scene, days: u32, wanted: (u64, u64)) {
    scene.pass(DAY * days).await;
    let mut looks = 0;
    scene
        .until(Duration::from_mins(10), async || {
            let counts = scene.broker.show(&scene.queue).await.unwrap().summary.counts;
            assert!(counts.stored() >= wanted.0 && looks < 1_000, "{counts:?}, not {wanted:?}");
            looks += 1;
            looks > 20 && (counts.stored(), counts.dead) == wanted
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn it_counts_from_the_last_change_through_crashes() {
    let mut scene = retaining(json!({})).await;
    scene.publish("redriven").await;
    scene.settle(Verb::Reject, &scene.take(1).await).await;
    scene.publish("nacked").await;
    scene.settle(Verb::Nack, &scene.take(1).await).await;
    scene.publish("dead lapsed untouched").await;
    scene.publish_all(vec![NewMessage { delay_ms: 200 * 86_400_000, ..of("delayed") }]).await;
    after(&scene, 1, (5, 1)).await;
    after(&scene, 60, (5, 1)).await;
    let got = scene.take(3).await;
    assert_eq!(texts(&got), "nacked dead lapsed");
    scene.broker.redrive(&scene.queue, None).await.unwrap();
    scene.settle(Verb::Nack, &got[..1]).await;
    scene.settle(Verb::Reject, &got[1..2]).await;
    for (days, left) in
        [(1, (5, 1)), (40, (4, 1)), (45, (4, 1)), (20, (1, 0)), (110, (1, 0)), (25, (0, 0))]
    {
        after(&scene, days, left).await;
        scene.crash().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_goes_from_every_kind_of_lane_and_younger_messages_stay() {
    for settings in [json!({}), json!({ "max_in_flight_per_key": 9, "dead_letter_expired": true })]
    {
        let dead = if settings == json!({}) { 0 } else { 3_600 };
        let scene = retaining(settings).await;
        let kinds = |text| {
            [
                of(text),
                NewMessage { delay_ms: 1, ..of(text) },
                NewMessage { fairness_key: Some("k".into()), ..of(text) },
            ]
        };
        assert_eq!(scene.all().await, "");
        for kind in kinds("old").iter().cycle().take(6) {
            scene.publish_all(vec![kind.clone(); 600]).await;
        }
        after(&scene, 50, (3_600, 0)).await;
        scene.publish_all(kinds("young").into()).await;
        after(&scene, 51, (3, dead)).await;
        assert_eq!(scene.all().await, "young young young");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jump_of_the_wall_clock_deletes_nothing() {
    let scene = retaining(json!({})).await;
    scene.publish("a").await;
    after(&scene, 1, (1, 0)).await;
    scene.clock.0.set_wall(1_800_000_000_000);
    after(&scene, 1, (1, 0)).await;
    after(&scene, 100, (0, 0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_with_a_date_in_the_future_keeps_no_other() {
    let scene = retaining(json!({})).await;
    for wall_ms in [1_800_000_000_000, 1_700_000_000_000] {
        scene.clock.0.set_wall(wall_ms);
        scene.publish("a").await;
    }
    after(&scene, 1, (2, 0)).await;
    after(&scene, 100, (0, 0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_row_with_dates_in_the_future_is_as_old_as_the_message_behind_it() {
    let scene = retaining(json!({})).await;
    scene.clock.0.set_wall(1_800_000_000_000);
    for _ in 0..3 {
        scene.publish_all(vec![of("ahead"); 700]).await;
    }
    scene.clock.0.set_wall(1_700_000_000_000);
    scene.publish("old").await;
    after(&scene, 50, (2_101, 0)).await;
    scene.publish_all(vec![of("young"); 700]).await;
    after(&scene, 51, (700, 0)).await;
}
