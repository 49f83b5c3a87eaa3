//! Long backlogs, and messages that leave while they wait.

use broker_tests::common::text;
use broker_tests::scene::{DAY, Scene, TICK, WINDOW, each, of, overall, texts};
use plimsoll::fs::sim::{Fault, OpKind, What};
use plimsoll_broker_core::api::{NewMessage, Verb};
use plimsoll_broker_core::event::Event;
use serde_json::json;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(25);

fn keyed(key: &str, count: usize) -> Vec<NewMessage> {
    vec![NewMessage { fairness_key: Some(key.into()), ..of(key) }; count]
}

#[tokio::test(flavor = "multi_thread")]
async fn t6_a_backlog_that_waits_is_read_once_and_takes_no_memory() {
    let scene = Scene::new(&[each(1)], &("a ".repeat(20_000) + "b1")).await;
    assert_eq!(scene.all().await, "a b1");
    let view = scene.view().await;
    assert_eq!((view.throttled, view.is_partial), (19_999, false));
    assert!(view.index_bytes < 1_000, "{view:?}");
    // From here on the front of the backlog cannot be read.

    scene.fs.inject(Fault::nth(OpKind::Read, 0, What::Errno(5)).on("00000000.seg").forever());
    scene.publish("a c1").await;
    assert_eq!(scene.all().await, "c1");
}

#[tokio::test(flavor = "multi_thread")]
async fn t7_what_does_not_fit_into_the_index_still_goes_in_its_order() {
    for settings in [json!({}), json!({ "ordering_key": [{ "header": "customer" }] })] {
        let scene = Scene::with(settings, |options| options.index_bytes = Some(0)).await;
        scene.declare(&[each(9)]).await;
        scene.broker.hold_bucket("each", &["a".into()], DAY).await.unwrap();
        scene.publish(&"a ".repeat(300)).await;
        scene
            .publish_all((0..900).map(|nth| of(&format!("{}x{}", nth % 300, nth / 300))).collect())
            .await;
        let mut next = [0; 300];
        scene
            .until(STEP, async || {
                let got = scene.take(100).await;
                for (customer, nth) in got.iter().map(|one| text(one).split_once('x').unwrap()) {
                    let next = &mut next[customer.parse::<usize>().unwrap()];
                    assert_eq!(nth, next.to_string());
                    *next += 1;
                }
                let view = scene.view().await;
                assert!(view.index_bytes < 2_000 && view.is_partial, "{view:?}");
                scene.settle(Verb::Ack, &got).await;
                next == [3; 300]
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_key_is_found_behind_a_long_backlog_also_after_a_start() {
    let mut scene = Scene::new(&[], "").await;
    scene.publish_all(keyed("large", 12_000)).await;
    for quiet in ["first", "second"] {
        scene.publish_all(keyed(quiet, 1)).await;
        scene.crash().await;
        assert!(texts(&scene.take(100).await).contains(quiet));
        assert_eq!(scene.broker.peek(&scene.queue, 5).await.unwrap().len(), 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_take_turns_by_their_weights_also_at_a_shared_bucket() {
    for throttles in [vec![], vec![overall(4)]] {
        let scene = Scene::with(json!({ "fairness_weights": { "gold": 3 } }), |_| ()).await;
        scene.declare(&throttles).await;
        scene.publish_all([keyed("plain", 50), keyed("gold", 50)].concat()).await;
        for _ in 0..5 {
            assert_eq!(texts(&scene.take(4).await).matches("gold").count(), 3);
            scene.pass(WINDOW + TICK).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn q4_waiting_messages_are_dropped_oldest_first_and_can_be_purged() {
    let scene = Scene::with(json!({ "max_messages": 5, "overflow": "drop_oldest" }), |_| ()).await;
    scene.declare(&[each(1)]).await;
    scene.publish("a1 a2 b1 c1 a3").await;
    scene.settle(Verb::Nack, &scene.take(9).await[2..]).await;
    scene.publish("d1").await;
    assert_eq!(scene.after(WINDOW + TICK).await, "c1 a3 d1");
    let other = scene.beside("other", json!({})).await;
    other.declare(&[each(1)]).await;
    other.publish("a4 e1 a5").await;
    assert_eq!(other.all().await, "e1");
    assert_eq!(other.broker.purge(&other.queue, false).await.unwrap().purged, 2);
    other.publish("a6").await;
    assert_eq!(other.after(WINDOW + TICK).await, "a6");
}

#[tokio::test(flavor = "multi_thread")]
async fn q3_a_waiting_message_does_not_keep_the_files_of_those_that_passed_it() {
    let mut scene = Scene::new(&[each(999)], "a1 a2").await;
    scene.broker.hold_bucket("each", &["a".into()], DAY).await.unwrap();
    scene.publish_all(vec![NewMessage { payload: vec![b'x'; 40_000].into(), ..of("b") }; 30]).await;
    scene.settle(Verb::Ack, &scene.take(99).await).await;
    scene
        .until(20 * STEP, async || {
            scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk < 400_000
        })
        .await;
    scene.crash().await;
    scene.broker.hold_bucket("each", &["a".into()], Duration::ZERO).await.unwrap();
    assert_eq!(scene.all().await, "a1 a2");
}

/// Messages that are copied get entries in memory. The first 10,000 of a backlog would seem worth it, if the others were not counted.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn t7_a_long_backlog_that_was_passed_stays_in_its_files() {
    let scene = Scene::with(json!({}), |options| options.node.segment_size = 1 << 20).await;
    scene.declare(&[each(1)]).await;
    scene
        .publish_all(vec![NewMessage { payload: vec![b'x'; 400].into(), ..of("a") }; 120_000])
        .await;
    scene.publish("b1").await;
    scene.until(STEP, async || texts(&scene.take(9).await).contains("b1")).await;
    for _ in 0..20 {
        scene.pass(WINDOW / 10).await;
        tokio::time::sleep(STEP).await;
    }
    let is_deferred = |event: &Event| matches!(event, Event::PutOff { .. });
    assert!(!scene.events().await.iter().any(is_deferred));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receive_finds_its_message_behind_more_full_buckets_than_one_turn_passes() {
    const KEYS: u64 = 5_000;
    let scene = Scene::new(&[each(1)], "").await;
    let all = || (0..KEYS).map(|key| of(&format!("{key}x"))).collect();
    scene.publish_all(all()).await;
    while let got = scene.take(100).await
        && !got.is_empty()
    {
        scene.settle(Verb::Ack, &got).await;
    }
    scene.publish_all(all()).await;
    for text in ["a", "b"] {
        scene.publish(text).await;
        assert_eq!(scene.all().await, text);
        assert_eq!(scene.view().await.throttled, KEYS);
        // After a change of the limits, each bucket is asked again.
        let mut longer = each(1);
        longer.limits[0].per_ms *= 2;
        scene.declare(&[longer]).await;
    }
    // These run on another thread.
    assert_eq!(scene.broker.throttle("each", 3).await.unwrap().top_buckets.unwrap().len(), 3);
    assert_eq!(scene.broker.purge(&scene.queue, false).await.unwrap().purged, KEYS);
    scene.publish("c").await;
    assert_eq!(scene.all().await, "c");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduler_that_starts_in_several_steps_lets_nothing_overtake() {
    let settings = json!({ "ordering_key": [{ "header": "customer" }], "max_queue_depth": 0 });
    let mut scene = Scene::with(settings, |_| ()).await;
    scene.publish_all((0..9_000).map(|nth| of(&format!("{nth}x0"))).collect()).await;
    let mut leased = 0;
    while leased < 9_000 {
        leased += scene.take(100).await.len();
    }
    scene.publish("8999x1 9000x0").await;
    scene.crash().await;
    assert_eq!(scene.all().await, "9000x0");
}
