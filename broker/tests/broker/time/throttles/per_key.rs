//! `max_in_flight_per_key`.

use broker_tests::common::no_backoff;
use broker_tests::scene::{DAY, Scene, TICK, WINDOW, each, of, texts};
use plimsoll_broker_core::api::{Band, NewMessage, NoMessages, QueueSettings, Verb};
use serde_json::json;
use std::collections::BTreeMap;

async fn limited(max: u32) -> Scene {
    let key = json!([{ "header": "customer" }]);
    Scene::with(json!({ "max_in_flight_per_key": max, "concurrency_key": key }), |_| ()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_has_so_many_out_also_over_a_crash_and_others_pass() {
    let mut scene = limited(2).await;
    scene.publish("a1 a2 a3 a4 a5 b1 1 2 3").await;
    let first = scene.take(9).await;
    assert_eq!(texts(&first), "a1 a2 b1 1 2 3");
    assert_eq!(scene.ask(1).await.why, Some(NoMessages::KeyInFlightCap));
    let explained = scene.broker.explain(&scene.queue).await.unwrap();
    assert_eq!(explained.receive[0].reason, "key_in_flight_cap");
    scene.crash().await;
    assert_eq!(scene.all().await, "");
    // A message that waits for its retry is not in flight.
    scene.settle(Verb::NackAfter(DAY), &first[..1]).await;
    assert_eq!(scene.all().await, "a3");
    scene.settle(Verb::Reject, &first[1..2]).await;
    assert_eq!(scene.all().await, "a4");
    scene.pass(DAY * 2).await;
    assert_eq!(scene.all().await.matches('a').count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_limit_counts_what_is_out_by_fairness_key() {
    let scene = Scene::with(json!({}), |_| ()).await;
    scene.publish_all(vec![NewMessage { fairness_key: Some("a".into()), ..of("1") }; 9]).await;
    assert_eq!(scene.take(2).await.len(), 2);
    for (revision, max, more) in [(1, 3, 1), (2, 1, 0), (3, 5, 2), (4, 0, 4)] {
        let settings = QueueSettings { max_in_flight_per_key: max, ..no_backoff() };
        scene.broker.declare(&scene.queue, settings, Some(revision)).await.unwrap();
        assert_eq!(scene.take(9).await.len(), more, "at most {max}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_needs_room_under_the_limit_and_in_its_throttle() {
    let scene = limited(2).await;
    scene.declare(&[each(3)]).await;
    scene.publish("a1 a2 a3 a4 a5 a6").await;
    scene.settle(Verb::Ack, &scene.take(9).await).await;
    assert_eq!([scene.all().await, scene.after(WINDOW + TICK).await], ["a3", "a4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_has_as_many_out_as_it_may_whatever_happens() {
    let (mut scene, mut chance) = (limited(3).await, fastrand::Rng::with_seed(1));
    let (mut out, mut unfinished) = (Vec::new(), BTreeMap::<char, usize>::new());
    for round in 0..120 {
        for _ in 0..chance.usize(..5) {
            let (key, priority) = (chance.char('a'..='d'), Band::new(chance.u8(3..6)).unwrap());
            scene.publish_all(vec![NewMessage { priority, ..of(&format!("{key}1")) }]).await;
            *unfinished.entry(key).or_default() += 1;
        }
        out.extend(scene.take(99).await);
        for (key, count) in &unfinished {
            assert_eq!(texts(&out).matches(*key).count(), 3.min(*count), "{key} in round {round}");
        }
        for _ in 0..chance.usize(..5).min(out.len()) {
            let one = [out.swap_remove(chance.usize(..out.len()))];
            let verb = if one[0].attempts < 4 && chance.bool() { Verb::Nack } else { Verb::Ack };
            scene.settle(verb, &one).await;
            let key = texts(&one).remove(0);
            unfinished.entry(key).and_modify(|count| *count -= usize::from(verb == Verb::Ack));
        }
        if round % 40 == 39 {
            scene.crash().await;
        }
    }
}
