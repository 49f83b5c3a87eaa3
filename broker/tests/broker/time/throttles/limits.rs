//! What counts in which bucket, and for how long.

use broker_tests::common::{ask, receive};
use broker_tests::scene::{DAY, Scene, TICK, WINDOW, each, overall, set};
use broker_tests::still::StillClock;
use plimsoll_broker_core::api::{Missing, QueueThrottles, Throttle, Verb};
use plimsoll_broker_core::event::Event;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(flavor = "multi_thread")]
async fn t4_a_message_draws_from_all_its_buckets_or_from_none() {
    let scene = Scene::new(&[overall(3), each(1)], "a1 a2 a3 b1 c1 d1").await;
    assert_eq!(scene.all().await, "a1 b1 c1");
    scene.declare(&[each(1)]).await;
    assert_eq!(scene.all().await, "d1");
}

#[tokio::test(flavor = "multi_thread")]
async fn t15_messages_without_the_key_share_a_bucket_or_pass() {
    let scene = Scene::new(&[each(1)], "1 2 a1 a2 3").await;
    assert_eq!(scene.all().await, "1 a1");
    scene.declare(&[Throttle { when_key_missing: Missing::Unthrottled, ..each(1) }]).await;
    assert_eq!(scene.all().await, "2 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn t11_the_strictest_limit_of_any_queue_holds_and_counts_outlive_their_queue() {
    let scene = Scene::new(&[each(4)], "a1 a2 a3 a4 a5").await;
    scene.take(1).await;
    let other = scene.beside("other", json!({})).await;
    other.declare(&[each(2)]).await;
    other.publish("a8 a9").await;
    assert_eq!([other.all().await, scene.all().await], ["a8", ""]);
    scene.broker.delete(&other.queue, None).await.unwrap();
    assert_eq!(scene.all().await, "a2 a3");
    let mut scene = scene;
    scene.declare(&[]).await;
    scene.crash().await;
    scene.pass(WINDOW / 2).await;
    scene.declare(&[each(4)]).await;
    assert_eq!(scene.all().await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn t13_a_queue_that_always_asks_first_leaves_the_other_its_share() {
    for count in [1, 10] {
        let greedy = Scene::new(&[overall(count)], &"1 ".repeat(100)).await;
        let other = greedy.beside("other", json!({})).await;
        other.declare(&[overall(count)]).await;
        other.publish(&"2 ".repeat(100)).await;
        let mut got = [0, 0];
        for _ in 0..7 {
            got[0] += greedy.take(99).await.len() as u32;
            got[1] += other.take(99).await.len() as u32;
            got[0] += greedy.take(99).await.len() as u32;
            other.pass(Duration::ZERO).await;
            greedy.pass(WINDOW + TICK).await;
        }
        assert_eq!(got, [4 * count, 3 * count]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t13_a_paused_queue_claims_nothing() {
    let busy = Scene::new(&[overall(2)], "1 2 3 4").await;
    let paused = busy.beside("paused", json!({})).await;
    paused.declare(&[overall(2)]).await;
    paused.publish("9").await;
    paused.broker.pause(&paused.queue, true).await.unwrap();
    let first = busy.take(2).await;
    assert_eq!((first.len(), paused.ask(1).await.messages.len()), (2, 0));
    assert_eq!(busy.after(WINDOW + TICK).await, "3 4");
}

#[tokio::test(flavor = "multi_thread")]
async fn t13_a_queue_without_receivers_claims_nothing() {
    let busy = Scene::new(&[overall(2)], "1 2 3 4").await;
    let idle = busy.beside("idle", json!({})).await;
    idle.declare(&[overall(2)]).await;
    idle.publish("9").await;
    assert_eq!((busy.all().await, idle.view().await.throttled), ("1 2".into(), 1));
    assert_eq!(busy.after(WINDOW + TICK).await, "3 4");
}

#[tokio::test(flavor = "multi_thread")]
async fn t10_a_set_lapses_but_not_while_its_receive_waits_nor_by_a_restart() {
    let mut scene = Scene::new(&[], "").await;
    let (broker, queue) = (scene.broker.clone(), scene.queue.clone());
    let short = set("s", &[overall(1)]).lapsing_after(WINDOW).unwrap();
    let waiting =
        tokio::spawn(
            async move { broker.receive_declaring(&queue, ask(1, 6 * WINDOW), short).await },
        );
    scene.until(Duration::ZERO, async || scene.view().await.throttles.len() == 1).await;
    scene.pass(3 * WINDOW).await;
    assert_eq!(scene.view().await.throttles.len(), 1);
    scene.crash().await;
    waiting.abort();
    for (time, throttles) in [(WINDOW, 1), (WINDOW / 2, 0)] {
        scene.pass(time).await;
        assert_eq!(scene.broker.throttles().len(), throttles);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t9_case_g4_refusals_and_restarts_delay_by_a_window_at_most() {
    for snapshot_bytes in [1, 4 << 20] {
        let mut scene =
            Scene::with(json!({}), |options| options.snapshot_bytes = snapshot_bytes).await;
        scene.declare(&[overall(2)]).await;
        scene.publish("1 2 3 4 5 6 7").await;
        assert_eq!(scene.all().await, "1 2");
        for _ in 0..80 {
            assert_eq!(scene.after(WINDOW / 100).await, "");
        }
        scene.declare(&[overall(2)]).await;
        scene.crash().await;
        // The start knows the handoffs to within two seconds.
        assert_eq!([scene.after(WINDOW / 5).await, scene.after(WINDOW / 5).await], ["", "3 4"]);
        // A reboot, and the wall clock is far ahead.
        scene.clock = Arc::new(StillClock::new(1_800_000_000_000));
        scene.crash().await;
        assert_eq!([scene.after(WINDOW).await, scene.after(TICK).await], ["", "5 6"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t8_case_g1_case_g7_waiting_receivers_get_each_window_in_full_and_in_turn() {
    let scene = Scene::new(&[overall(10)], &"1 ".repeat(200)).await;
    scene.take(10).await;
    let waiting = async || scene.broker.show(&scene.queue).await.unwrap().waiting;
    let mut receivers = Vec::new();
    for nth in 1..=40 {
        let of = scene.clone();
        receivers
            .push(tokio::spawn(async move { receive(&of.broker, &of.queue, 1, 6 * WINDOW).await }));
        scene.until(Duration::ZERO, async || waiting().await == nth).await;
    }
    while !receivers.is_empty() {
        scene.pass(WINDOW).await;
        assert_eq!(waiting().await, receivers.len() as u64);
        scene.clock.advance(Duration::from_millis(1));
        for served in receivers.drain(..10) {
            assert_eq!(served.await.unwrap()[0].attempts, 1);
        }
    }
    assert_eq!(scene.broker.throttles()[0].tokens_expired, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn t19_a_queue_without_throttles_has_no_index_and_writes_nothing_new() {
    let scene = Scene::new(&[], "a1 a2 b1").await;
    scene.settle(Verb::Nack, &scene.take(2).await).await;
    assert_eq!(scene.view().await, QueueThrottles::default());
    assert_eq!(scene.after(DAY).await, "a1 a2 b1");
    let events = scene.events().await;
    assert!(
        events.len() >= 3 && !events.iter().any(|event| matches!(event, Event::Throttle { .. }))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn t9_t11_a_start_keeps_the_counts_that_only_another_queues_limit_needs() {
    let mut scene = Scene::new(&[overall(2)], "1 2 3").await;
    let mut hourly = overall(2);
    hourly.limits[0].per_ms = 3_600_000;
    scene.beside("other", json!({})).await.declare(&[hourly]).await;
    assert_eq!(
        [scene.all().await, scene.after(WINDOW).await, scene.after(2 * WINDOW).await],
        ["1 2", "", ""]
    );
    scene.crash().await;
    assert_eq!(scene.after(WINDOW).await, "");
}

/// The real clock moves between the look for messages and the look for the reason.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_whose_bucket_is_just_opening_is_not_called_empty() {
    use broker_tests::common::{ask, disk, message, name, on_disk};
    let broker = plimsoll_broker_core::broker::Broker::start(on_disk(&disk(1))).await.unwrap();
    let (queue, mut left) = (name("work"), 100);
    let limits = serde_json::json!([{ "count": 1, "per_ms": 10 }]);
    let each = serde_json::json!({ "name": "each", "key": [{ "header": "of" }], "limits": limits });
    let settings = serde_json::from_value(serde_json::json!({ "throttles": [each] })).unwrap();
    broker.declare(&queue, settings, None).await.unwrap();
    let mut one = message("x");
    one.headers.push("of", "acme");
    broker.publish(&queue, vec![one; left]).await.unwrap();
    while left > 0 {
        let mut got = broker.receive(&queue, ask(1, std::time::Duration::ZERO)).await.unwrap();
        assert_ne!(got.why, Some(plimsoll_broker_core::api::NoMessages::Empty), "{left} are ready");
        got.hand_off.done();
        left -= got.messages.len();
    }
    broker.stop().await;
}

/// More queues than an owner looks at in one round.
#[tokio::test(flavor = "multi_thread")]
async fn idle_queues_report_in_turn_and_a_session_among_them_lapses_on_time() {
    let settings = json!({ "throttles": [overall(2)] });
    let scene = Scene::with(settings.clone(), |of| of.shards_used = 1).await;
    scene.publish("1 2").await;
    assert_eq!(scene.all().await, "1 2");
    let mut last = scene.clone();
    for nth in 0..200 {
        last = scene.beside(&nth.to_string(), settings.clone()).await;
        last.publish("1").await;
    }
    let strict = set("s", &[overall(1)]).lapsing_after(WINDOW / 2).unwrap();
    last.broker.declare_throttles(&last.queue, strict).await.unwrap();
    let view = || scene.broker.throttles().remove(0);
    assert_eq!((view().active.throttle, view().active.sessions), (overall(1), 1));
    for _ in 0..4 {
        scene.pass(WINDOW / 10).await;
    }
    scene.until(TICK, async || view().waiting == 200).await;
    scene.pass(WINDOW / 5).await;
    scene.until(TICK, async || view().active.sessions == 0).await;
    assert_eq!(view().active.throttle, overall(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_window_goes_on_after_a_reboot() {
    let mut hourly = overall(1);
    hourly.limits[0].per_ms = 3_600_000;
    let (mut scene, minutes) = (Scene::new(&[hourly], "1 2").await, Duration::from_mins);
    assert_eq!([scene.all().await, scene.after(minutes(1)).await], ["1", ""]);
    for _ in 0..2 {
        assert_eq!([scene.after(minutes(25)).await, scene.after(TICK).await], ["", ""]);
        scene.clock = Arc::new(StillClock::new(1_800_000_000_000));
        scene.crash().await;
    }
    assert_eq!([scene.after(minutes(8)).await, scene.after(minutes(3)).await], ["", "2"]);
}
