//! The order of what can go, and ordered queues.

use broker_tests::common::no_backoff;
use broker_tests::scene::{Scene, TICK, WINDOW, each, of, overall, texts};
use plimsoll::fs::sim::OpKind;
use plimsoll_broker_core::api::{Band, Fault, NewMessage, NoMessages, Seq, Verb};
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

/// The plain scheduler looks at every message each time.
#[tokio::test(flavor = "multi_thread")]
async fn t14_the_same_messages_go_as_with_a_plain_scheduler() {
    let mut chance = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut below = |bound: u32| chance.next_u32() % bound;
    let scene = Scene::new(&[overall(9), each(2)], "").await;
    // Rank of the priority, whether it is new, number, customer.
    let mut ready = BTreeSet::new();
    let (mut now, mut number, mut handed) = (Duration::ZERO, 0, Vec::new());
    for round in 0..150 {
        for _ in 0..below(4) {
            let (rank, customer) =
                (below(2) as u8, char::from(b'a' + below(3) as u8 * below(4) as u8));
            number += 1;
            ready.insert((rank, true, number, customer));
            let priority = Band::new(9 - rank).unwrap();
            scene
                .publish_all(vec![NewMessage { priority, ..of(&format!("{customer}{number}")) }])
                .await;
        }
        let (step, max) = (WINDOW / 10 * below(5), 1 + below(6) as usize);
        now += step;
        scene.pass(step).await;
        handed.retain(|(at, _)| *at + WINDOW >= now);
        let goes = |one: &(u8, bool, u32, char)| {
            let has_room =
                handed.len() < 9 && handed.iter().filter(|(_, of)| *of == one.3).count() < 2;
            handed.extend(has_room.then_some((now, one.3)));
            has_room
        };
        let plain: Vec<_> = ready.extract_if(.., goes).take(max).collect();
        let got = scene.take(max).await;
        let names: Vec<_> = plain.iter().map(|one| format!("{}{}", one.3, one.2)).collect();
        assert_eq!(texts(&got), names.join(" "), "round {round}");
        if below(4) == 0 && got.iter().all(|one| one.attempts < 5) {
            scene.settle(Verb::Nack, &got).await;
            ready.extend(plain.iter().map(|one| (one.0, false, one.2, one.3)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn t14_retries_go_before_due_messages_and_these_before_new_ones() {
    let scene = Scene::new(&[each(1)], "a1 a4").await;
    let late = |text, delay_ms| NewMessage { delay_ms, ..of(text) };
    scene.publish_all(vec![late("a3", 900), late("a2", 500)]).await;
    scene.settle(Verb::NackAfter(WINDOW / 2), &scene.take(9).await).await;
    for next in ["a1", "a2", "a3", "a4"] {
        assert_eq!(scene.after(WINDOW + TICK).await, next);
    }
}

async fn ordered(messages: &str) -> Scene {
    let scene = Scene::with(json!({ "ordering_key": [{ "header": "customer" }] }), |_| ()).await;
    scene.publish(messages).await;
    scene
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_key_has_one_message_out_also_over_a_retry_and_a_crash() {
    let mut scene = ordered("a1 a2 b1 b2 c1 c2 a3").await;
    let first = scene.take(9).await;
    assert_eq!(
        (texts(&first), scene.ask(1).await.why),
        ("a1 b1 c1".into(), Some(NoMessages::Ordered))
    );
    scene.settle(Verb::NackAfter(WINDOW), &first[..1]).await;
    scene.settle(Verb::Ack, &first[1..2]).await;
    scene.crash().await;
    assert_eq!(scene.all().await, "b2");
    scene.pass(WINDOW).await;
    let again = scene.take(9).await;
    assert_eq!(texts(&again), "a1");
    scene.settle(Verb::Reject, &again).await;
    let second = scene.take(9).await;
    scene.broker.redrive(&scene.queue, None).await.unwrap();
    assert_eq!([texts(&second), scene.all().await], ["a2", ""]);
    scene.settle(Verb::Ack, &second).await;
    assert_eq!(scene.all().await, "a1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_message_holds_back_only_its_own_ordering_key() {
    let scene = Scene::with(json!({ "ordering_key": ["fairness_key"] }), |_| ()).await;
    scene.declare(&[each(1)]).await;
    let keyed = |(key, text): (&str, _)| NewMessage { fairness_key: Some(key.into()), ..of(text) };
    assert_eq!(scene.all().await, "");
    scene
        .publish_all(
            [("x", "a1"), ("x", "a2"), ("x", "b1"), ("y", "c1"), ("y", "d1")].map(keyed).into(),
        )
        .await;
    scene.settle(Verb::Ack, &scene.take(9).await).await;
    assert_eq!(scene.all().await, "d1");
    scene.broker.cancel(&scene.queue, Seq(2)).await.unwrap();
    assert_eq!(scene.all().await, "b1");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_queue_refuses_what_it_cannot_keep_in_order() {
    let scene = ordered("").await;
    for (wrong, says) in [
        (of("1"), "lacks"),
        (NewMessage { delay_ms: 1, ..of("a2") }, "delay"),
        (NewMessage { priority: Band::new(9).unwrap(), ..of("a2") }, "priority"),
        (NewMessage { fairness_key: Some("k".into()), ..of("a2") }, "fairness key"),
    ] {
        let refused = scene.broker.publish(&scene.queue, vec![of("a1"), wrong]).await;
        assert!(matches!(refused, Err(Fault::Invalid(why)) if why.contains(says)), "{says}");
    }
    assert_eq!(scene.all().await, "");
    let changed = scene.broker.declare(&scene.queue, no_backoff(), Some(1)).await;
    assert!(changed.unwrap_err().to_string().contains("ordering_key cannot be changed"));
    let settings = json!({ "ordering_key": [{ "header": "customer" }], "when_ordering_key_missing": "unordered" });
    let lenient = scene.beside("lenient", settings).await;
    lenient.publish("1 a1 2 a2").await;
    assert_eq!(lenient.all().await, "1 a1 2");
}

#[tokio::test(flavor = "multi_thread")]
async fn held_ordering_keys_are_passed_without_reading_their_messages_again() {
    let scene = ordered("").await;
    scene.declare(&[each(1)]).await;
    let round = |nth| (0..3_000).map(move |key| of(&format!("{key}x{nth}")));
    scene.publish_all(round(1).chain(round(2)).collect()).await;
    let first = scene.take(usize::MAX).await;
    assert_eq!(first.len(), 3_000);
    scene.publish("free1").await;
    scene.fs.record(true);
    scene.settle(Verb::Ack, &first).await;
    assert_eq!(texts(&scene.take(1).await), "free1");
    let reads = scene.fs.trace().iter().filter(|op| op.kind == OpKind::Read).count();
    assert!(reads < 100, "{reads}");
    // A held message that leaves lets its key go on.
    scene.publish("0x3").await;
    scene.broker.cancel(&scene.queue, Seq(3_001)).await.unwrap();
    scene.pass(WINDOW + TICK).await;
    let second = scene.take(usize::MAX).await;
    assert_eq!((second.len(), texts(&second[2_999..])), (3_000, "0x3".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_message_that_expires_lets_its_ordering_key_go_on() {
    for is_read_from_disk in [false, true] {
        let mut scene = Scene::with(json!({ "ordering_key": ["fairness_key"] }), |_| ()).await;
        scene.declare(&[each(9)]).await;
        scene.broker.hold_bucket("each", &["a".into()], 9 * WINDOW).await.unwrap();
        assert_eq!(scene.all().await, "");
        let keyed = |(key, text, ttl_ms): (&str, _, _)| NewMessage {
            fairness_key: Some(key.into()),
            ttl_ms,
            ..of(text)
        };
        let all = [
            ("x", "a1", None),
            ("y", "a2", Some(1_000)),
            ("y", "b1", None),
            ("z", "a3", Some(1_000)),
        ];
        scene.publish_all(all.map(keyed).into()).await;
        if is_read_from_disk {
            scene.crash().await;
        }
        assert_eq!(scene.all().await, "");
        assert_eq!(scene.after(WINDOW).await, "b1");
        assert_eq!(scene.broker.totals()[0].1.outlived, 2);
        scene.crash().await;
        assert_eq!(scene.after(9 * WINDOW).await, "a1");
    }
}
