//! Unique keys. A text such as `a1` is a message of customer `a`.

use broker_tests::common::Journal;
use broker_tests::common::{self, name, no_backoff};
use broker_tests::scene::{DAY, Scene, of, texts};
use plimsoll::fs::sim::{Fault as Bad, OpKind, What};
use plimsoll_broker_core::api::{Band, NewMessage, QueueSettings, Seq, Verb};
use plimsoll_broker_core::broker::BrokerOptions;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::asynchronous::until;

async fn unique(settings: Value) -> Scene {
    unique_on(settings, |_| ()).await
}

async fn unique_on(mut settings: Value, change: impl FnOnce(&mut BrokerOptions)) -> Scene {
    let scene = Scene::with(json!({}), change).await;
    (settings["unique_key"], settings["lease_ms"]) =
        (json!([{ "header": "customer" }]), json!(600_000));
    settings.as_object_mut().unwrap().entry("retry_delay_ms").or_insert(json!(0));
    let settings = serde_json::from_value(settings).unwrap();
    scene.broker.declare(&name("unique"), settings, None).await.unwrap();
    let mut scene = scene;
    scene.queue = name("unique");
    scene
}

/// The ids, with `=` before that of an earlier message.
async fn send(scene: &Scene, messages: Vec<NewMessage>) -> String {
    let answers = scene.broker.publish(&scene.queue, messages).await.unwrap().into_iter();
    let answers = answers.map(Result::unwrap);
    Vec::from_iter(answers.map(|of| format!("{}{}", if of.duplicate { "=" } else { "" }, of.seq)))
        .join(" ")
}

async fn ids(scene: &Scene, texts: &str) -> String {
    send(scene, texts.split_whitespace().map(of).collect()).await
}

async fn stored(scene: &Scene) -> u64 {
    scene.broker.show(&scene.queue).await.unwrap().summary.counts.stored()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_counts_in_every_unfinished_state_and_through_crashes() {
    let mut scene = unique(json!({})).await;
    assert_eq!(ids(&scene, "a1 a2 b1 c1 7 8").await, "1 =1 2 3 4 5");
    let late = NewMessage { delay_ms: 864_000_000, priority: Band::new(9).unwrap(), ..of("d1") };
    assert_eq!(send(&scene, vec![late]).await, "6");
    let got = scene.take(2).await;
    scene.settle(Verb::NackAfter(DAY), &got[1..]).await;
    for _ in 0..2 {
        assert_eq!(ids(&scene, "a3 b2 c2 d2").await, "=1 =2 =3 =6");
        scene.crash().await;
    }
    scene.settle(Verb::Ack, &got[..1]).await;
    scene.pass(DAY * 2).await;
    assert_eq!(ids(&scene, "b3 d3").await, "=2 =6");
    assert!(!ids(&scene, "a4").await.contains('='));
    scene.broker.purge(&scene.queue, false).await.unwrap();
    assert!(!ids(&scene, "a5 b5 c5 d5").await.contains('='));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_replaces_a_message_that_waits_but_not_one_in_flight() {
    for order in [json!([]), json!([{ "header": "customer" }])] {
        let mut scene = unique(json!({ "when_duplicate": "replace", "ordering_key": order })).await;
        assert_eq!(ids(&scene, "a1 b1 a2 c1").await, "1 2 3 4");
        let got = scene.take(2).await;
        assert_eq!(texts(&got), "b1 a2");
        scene.settle(Verb::NackAfter(DAY), &got[1..]).await;
        assert_eq!(ids(&scene, "b2 a3 c2").await, "=2 5 6");
        assert_eq!(scene.all().await, "a3 c2");
        scene.crash().await;
        assert_eq!((scene.all().await, stored(&scene).await), (String::new(), 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_repeat_starts_the_delay_anew() {
    let scene = unique(json!({ "when_duplicate": "replace" })).await;
    for text in ["a1", "a2", "a3"] {
        send(&scene, vec![NewMessage { delay_ms: 5_000, ..of(text) }]).await;
        assert_eq!(scene.after(Duration::from_secs(4)).await, "");
    }
    assert_eq!(scene.after(Duration::from_secs(2)).await, "a3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_whose_deletion_was_lost_is_completed_by_the_next_start() {
    // In the journal, the message would be lost with the deletion.
    let own_logs = |options: &mut BrokerOptions| Journal::Never.set(&mut options.node);
    let mut scene = unique_on(json!({ "when_duplicate": "replace" }), own_logs).await;
    scene.publish("a1 b1").await;
    // Faults go by the names that files have after a start.
    scene.crash().await;
    assert_eq!(ids(&scene, "c1").await, "3");
    common::events_written(&scene.broker, &scene.queue).await;
    scene.fs.inject(Bad::nth(OpKind::Write, 0, What::Errno(5)).on("events/").forever());
    scene.publish("a2").await;
    let lost = scene.fs.clone();
    scene.crash().await;
    lost.clear_faults();
    scene.fs.clear_faults();
    assert_eq!((scene.all().await, stored(&scene).await), ("b1 c1 a2".to_owned(), 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_has_expired_behind_another_holds_no_key() {
    let scene = unique(json!({})).await;
    send(&scene, vec![of("b1"), NewMessage { ttl_ms: Some(1_000), ..of("a1") }]).await;
    assert_eq!(ids(&scene, "a2").await, "=2");
    scene.pass(Duration::from_secs(2)).await;
    assert_eq!((ids(&scene, "a3").await, scene.all().await), ("3".to_owned(), "b1 a3".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_leaves_dead_what_would_be_a_second_of_its_key() {
    for crashes in [false, true] {
        let mut scene = unique(json!({})).await;
        for texts in ["a1 b1 c1", "a2"] {
            assert!(!ids(&scene, texts).await.contains('='));
            scene.settle(Verb::Reject, &scene.take(9).await).await;
        }
        scene.publish("b2").await;
        if crashes {
            scene.crash().await;
        }
        let done = scene.broker.redrive_to(&scene.queue, None, None).await.unwrap();
        assert_eq!((done.redriven, done.dead, done.stay[0].messages), (2, 2, 2));
        assert_eq!(ids(&scene, "a3 b3 c3").await, "=1 =5 =3");
        assert_eq!(scene.all().await, "a1 c1 b2");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finds_the_key_of_a_message_whose_file_is_gone() {
    let mut scene = unique(json!({})).await;
    scene.publish("a1").await;
    scene.take(1).await;
    for _ in 0..10 {
        scene.publish_all(vec![common::message(&"x".repeat(4_000)); 20]).await;
        scene.settle(Verb::Ack, &scene.take(20).await).await;
    }
    let on_disk = async || scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk;
    scene.until(Duration::from_millis(100), async || on_disk().await < 400_000).await;
    scene.crash().await;
    assert_eq!(ids(&scene, "a2").await, "=1");
}

/// Whatever was confirmed as new is delivered or replaced, and a key never has two messages out.
#[tokio::test(flavor = "multi_thread")]
async fn publishers_and_a_worker_that_race_never_get_two_of_a_key() {
    for per_key in [0, 5] {
        let settings = json!({ "when_duplicate": "replace", "max_in_flight_per_key": per_key });
        let scene = unique(settings).await;
        let publishers = ["a", "b", "a", "b"].map(|key| {
            let scene = scene.clone();
            tokio::spawn(async move {
                let mut last = 0;
                for _ in 0..60 {
                    last = ids(&scene, &format!("{key}1")).await.parse().unwrap_or(last);
                }
                (key, last)
            })
        });
        let mut delivered = BTreeMap::new();
        while publishers.iter().any(|of| !of.is_finished()) || stored(&scene).await > 0 {
            assert!(stored(&scene).await <= 2);
            let got = scene.take(9).await;
            for one in &got {
                let before = delivered.insert(common::text(one)[..1].to_owned(), one.message.seq.0);
                assert!(before < Some(one.message.seq.0));
            }
            // This fails for a message that was replaced while it was out.
            scene.settle(Verb::Ack, &got).await;
        }
        for publisher in publishers {
            let (key, last) = publisher.await.unwrap();
            assert!(delivered[key] >= last);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_that_fails_frees_its_key_and_replaces_nothing() {
    let mut scene = unique(json!({ "when_duplicate": "replace" })).await;
    scene.publish("a1").await;
    scene.crash().await;
    scene.publish("c1").await;
    common::events_written(&scene.broker, &scene.queue).await;
    scene.fs.inject(Bad::nth(OpKind::Write, 0, What::Errno(5)).forever());
    let answers = scene.broker.publish(&scene.queue, vec![of("a2"), of("b1")]).await.unwrap();
    assert!(answers.iter().all(Result::is_err));
    scene.fs.clear_faults();
    // A shard that loads its state again answers nothing, and pauses between its attempts.
    let clock = std::sync::Arc::clone(&scene.clock);
    let ticks = tokio::spawn(async move {
        loop {
            clock.advance(Duration::from_millis(50));
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let publish = async || scene.broker.publish(&scene.queue, vec![of("b2")]).await;
    until("it is stored", async || publish().await.is_ok_and(|of| of[0].is_ok())).await;
    ticks.abort();
    until("nothing else is stored", async || stored(&scene).await == 3).await;
    assert_eq!(scene.all().await, "a1 c1 b2");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_cannot_work_are_refused() {
    let scene = unique(json!({})).await;
    let changed = scene.broker.declare(&scene.queue, no_backoff(), Some(1)).await;
    assert!(changed.unwrap_err().to_string().contains("unique_key cannot be changed"));
    for (settings, field) in [
        (
            json!({ "unique_key": ["fairness_key"], "when_duplicate": "debounce", "max_in_flight_per_key": 2 }),
            "max_in_flight_per_key",
        ),
        (
            json!({ "unique_key": [{ "header": "a" }], "when_duplicate": "debounce", "ordering_key": ["fairness_key"] }),
            "when_duplicate",
        ),
        (json!({ "unique_key": ["fairness_key"], "max_queue_depth": 0 }), "max_queue_depth"),
        (json!({ "unique_key": ["fairness_key"], "max_delayed": 2_000_001 }), "max_delayed"),
        (
            json!({ "ordering_key": ["fairness_key"], "max_in_flight_per_key": 2 }),
            "max_in_flight_per_key",
        ),
    ] {
        let settings: QueueSettings = serde_json::from_value(settings).unwrap();
        assert_eq!(settings.check().unwrap_err().field, field);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_debounce_runs_the_last_change_after_the_one_in_flight_however_that_ends() {
    for (crashes, order) in
        [(false, json!([])), (true, json!([])), (true, json!([{ "header": "customer" }]))]
    {
        let settings =
            json!({ "when_duplicate": "debounce", "ordering_key": order, "delivery": "fast" });
        let mut scene = unique(settings).await;
        scene.publish("a1 b1 c1 d1 e1 f1").await;
        let got = scene.take(6).await;
        assert_eq!(ids(&scene, "a2 a3 b2 c2 d2 e2 f2 g1").await, "7 8 9 10 11 12 13 14");
        if crashes {
            scene.crash().await;
        }
        let other = scene.take(9).await;
        assert_eq!(texts(&other), "g1");
        scene.settle(Verb::Ack, &other).await;
        scene.broker.cancel(&scene.queue, Seq(12)).await.unwrap();
        let ends = [
            (Verb::Ack, "a3"),
            (Verb::Nack, "b2"),
            (Verb::NackAfter(DAY), "c2"),
            (Verb::Reject, "d2"),
            (Verb::Nack, "e1"),
        ];
        for ((verb, next), running) in ends.into_iter().zip(got.chunks(1)) {
            scene.settle(verb, running).await;
            if next == "d2" {
                assert_eq!(scene.broker.redrive(&scene.queue, None).await.unwrap().redriven, 0);
            }
            let after = scene.take(9).await;
            assert_eq!(texts(&after), next);
            scene.settle(Verb::Ack, &after).await;
        }
        // The lease of f1 ends.
        assert_eq!(scene.after(DAY * 2).await, "f2");
        scene.crash().await;
        assert_eq!((scene.all().await, stored(&scene).await), (String::new(), 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_tenant_is_no_attribute_for_callers() {
    let scene = Scene::with(json!({ "tenant_fairness": false }), |_| ()).await;
    send(&scene, vec![NewMessage { tenant: Some("acme".into()), ..of("a1") }]).await;
    let peeked = scene.broker.peek(&scene.queue, 1).await.unwrap().remove(0);
    let found = scene.broker.message(&scene.queue, Seq(1)).await.unwrap().message;
    for message in [peeked, found, scene.take(1).await.remove(0).message] {
        assert_eq!(message.content.attributes, plimsoll_broker_core::api::Attributes::NONE);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_message_gives_way_to_a_replacement() {
    for mode in ["replace", "debounce"] {
        let scene =
            unique(json!({ "when_duplicate": mode, "max_messages": 3, "overflow": "drop_oldest" }))
                .await;
        for text in ["a1", "b1", "c1", "c2", "d1", "d2"] {
            send(&scene, vec![of(text)]).await;
        }
        assert_eq!(texts(&scene.take(9).await), "b1 c2 d2");
    }
}

async fn is_full_for(scene: &Scene, message: NewMessage) -> bool {
    let answers = scene.broker.publish(&scene.queue, vec![message]).await.unwrap();
    matches!(answers[0], Err(plimsoll_broker_core::api::Fault::Full(_)))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_takes_replacements_also_many_at_once() {
    let bytes = 3 * of("a1").size();
    for (settings, delay_ms) in [
        (json!({ "max_delayed": 3 }), 5_000),
        (json!({ "max_messages": 3, "overflow": "drop_oldest" }), 5_000),
        (json!({ "max_bytes": bytes, "overflow": "drop_oldest" }), 5_000),
        (json!({ "max_messages": 3 }), 5_000),
        (json!({ "max_bytes": bytes }), 0),
        (json!({ "max_queue_depth": 3 }), 0),
        (json!({ "max_ready": 3 }), 0),
        (json!({ "max_ready_bytes": bytes }), 0),
    ] {
        let mut scene = unique(json!({ "when_duplicate": "debounce" })).await;
        assert!(super::groups::change(&scene, settings.clone()).await);
        let one = |text: &str| NewMessage { delay_ms, ..of(text) };
        let some = |texts: &str| Vec::from_iter(texts.split(' ').map(one));
        send(&scene, some("a1 b1 c1")).await;
        tokio::join!(send(&scene, some("a2 b2 a3")), send(&scene, some("c2 b3")));
        assert!(is_full_for(&scene, one("d1")).await, "{settings}");
        assert_eq!(is_full_for(&scene, one("a44")).await, settings.to_string().contains("bytes"));
        scene.crash().await;
        send(&scene, some("a5 b5 c5")).await;
        assert_eq!(scene.after(DAY).await, "a5 b5 c5", "{settings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replacement_needs_room_where_the_earlier_message_leaves_none() {
    let scene =
        unique(json!({ "when_duplicate": "debounce", "max_delayed": 1, "max_queue_depth": 1 }))
            .await;
    let late = |text| NewMessage { delay_ms: 5_000, ..of(text) };
    send(&scene, vec![of("a1"), late("b1")]).await;
    assert!(is_full_for(&scene, late("a2")).await && is_full_for(&scene, of("b2")).await);
    assert_eq!(texts(&scene.take(9).await), "a1");
    assert!(is_full_for(&scene, of("a3")).await, "one in flight stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_other_message_gives_way_after_a_crash_during_a_replacement() {
    use plimsoll_broker_core::{api::QueueId, logs, message};
    for limit in ["max_ready", "max_messages"] {
        let mut scene =
            unique(json!({ "when_duplicate": "replace", "overflow": "drop_oldest" })).await;
        assert!(super::groups::change(&scene, json!({ limit: 3_000 })).await);
        scene.publish("a1").await;
        // The last one replaces the one before it, which is not deleted yet.
        let (node, log) = scene.open(&logs::queue(QueueId(2), Band::DEFAULT)).await;
        let mut total = of("a1").size();
        let all = Vec::from_iter((2..=3_001).map(|seq| {
            let (one, mut headers) = (of(if seq < 3_000 { "7" } else { "b1" }), Vec::new());
            total += one.size();
            let head = message::MessageHead { seq: Seq(seq), band: Band::DEFAULT, total };
            message::encode_headers(&head, &one, &mut headers);
            (headers, one.payload)
        }));
        for some in all.chunks(100) {
            let records =
                some.iter().map(|(headers, payload)| plimsoll::NewRecord { headers, payload });
            log.publish(plimsoll::WriteClass::Publish, &Vec::from_iter(records)).unwrap();
        }
        node.close().unwrap();
        scene.crash().await;
        assert_eq!(texts(&scene.take(1).await), "a1", "{limit}");
        assert_eq!(stored(&scene).await, 3_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_keys() {
    let from = |tenant: &str, text: &str| {
        let mut message =
            NewMessage { tenant: Some(tenant.into()), key: Some(text.into()), ..of(text) };
        message.headers.push("plimsoll-tenant", "acme");
        message
    };
    for (settings, repeat, at_once) in [
        (json!({}), "=2", 3),
        (json!({ "when_duplicate": "debounce" }), "4", 3),
        (json!({ "when_duplicate": "debounce", "tenant_fairness": false }), "4", 3),
        (
            json!({ "when_duplicate": "replace", "ordering_key": [{ "header": "customer" }] }),
            "4",
            1,
        ),
    ] {
        let mut scene = unique(settings).await;
        assert_eq!(
            send(
                &scene,
                vec![
                    from("acme", "a1"),
                    from("globex", "a2"),
                    NewMessage { tenant: None, ..from("", "a3") }
                ]
            )
            .await,
            "1 2 3"
        );
        assert_eq!(send(&scene, vec![from("globex", "a4")]).await, repeat);
        scene.crash().await;
        assert_eq!(send(&scene, vec![from("acme", "a1")]).await, "=1");
        assert_eq!((scene.take(9).await.len(), stored(&scene).await), (at_once, 3));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_is_dropped_on_its_way_to_a_dead_letter_queue_or_back() {
    let letters = unique(json!({})).await;
    let mut pages = letters.clone();
    pages.queue = name("pages");
    let settings = json!({ "unique_key": [{ "header": "customer" }], "when_duplicate": "debounce", "dead_letter_queue": "unique" });
    pages
        .broker
        .declare(&pages.queue, serde_json::from_value(settings).unwrap(), None)
        .await
        .unwrap();
    // More than move at once: a repeat does not stop those behind it.
    for texts in ["a1", "a2", "a3", &"7 ".repeat(300)] {
        pages.publish(texts).await;
        pages.settle(Verb::Reject, &pages.take(300).await).await;
    }
    until("all letters arrive", async || stored(&letters).await == 303).await;
    let done = letters.broker.redrive_to(&letters.queue, None, None).await.unwrap();
    assert_eq!((done.redriven, done.stay[0].messages), (301, 2));
    assert_eq!((stored(&pages).await, letters.all().await), (301, "a2 a3".to_owned()));
}
