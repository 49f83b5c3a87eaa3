//! More dead messages than memory keeps. The simulator tries the same with a few messages, through crashes and failovers.

use crate::backup::{save, serve};
use broker_tests::common;
use broker_tests::common::{message, name, text};
use broker_tests::scene::{Scene, of, receipts};
use broker_tests::served::Served;
use plimsoll_broker_core::api::{Fault, NewMessage, QueueSettings, Seq, Verb};
use plimsoll_broker_core::backup::Record;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(100);
const DEAD: u64 = 11_500;
/// What 10,000 entries and one more page take.
const ENTRY_BYTES: f64 = 320.0 * 10_128.0;

/// Each receive of 32 has its own error, and dies a millisecond after the one before.
async fn reject_all(scene: &Scene) {
    loop {
        let got = scene.take(32).await;
        let Some(first) = got.first() else { return };
        let error = format!("error of {}", first.message.seq);
        let (broker, queue) = (&scene.broker, &scene.queue);
        common::settle(broker, queue, Verb::Reject, receipts(&got), Some(&error)).await.unwrap();
        scene.clock.advance(Duration::from_millis(1));
    }
}

async fn has_few_entries(served: &Served) -> bool {
    served.metric("plimsoll_memory_account_bytes{use=\"entries\"}").await <= ENTRY_BYTES
}

async fn until_paged(scene: &Scene) {
    let (served, _) = serve(&scene.broker);
    scene.until(STEP, async || has_few_entries(&served).await).await;
    served.leave_broker();
}

async fn with_dead(settings: Value, messages: impl Iterator<Item = NewMessage>) -> Scene {
    let scene = Scene::with(settings, |_| ()).await;
    scene.publish_all(messages.collect()).await;
    reject_all(&scene).await;
    until_paged(&scene).await;
    scene
}

fn numbered() -> impl Iterator<Item = NewMessage> {
    (1..=DEAD).map(|id| message(&format!("job {id}")))
}

async fn dead_ids(scene: &Scene) -> Vec<u64> {
    let (mut ids, mut after) = (Vec::new(), None);
    loop {
        let page = scene.broker.dead(&scene.queue, after, 1_000).await.unwrap();
        ids.extend(page.dead.iter().map(|dead| dead.seq.0));
        after = page.next;
        if after.is_none() {
            assert_eq!(page.total, ids.len() as u64);
            return ids;
        }
    }
}

async fn has_dead(scene: &Scene, ids: RangeInclusive<u64>) {
    assert!(dead_ids(scene).await.into_iter().eq(ids));
}

async fn change(scene: &Scene, change: impl FnOnce(&mut QueueSettings)) {
    let mut view = scene.broker.show(&scene.queue).await.unwrap();
    change(&mut view.settings);
    scene.broker.declare(&scene.queue, view.settings, Some(view.summary.revision)).await.unwrap();
}

async fn dead_count(scene: &Scene) -> u64 {
    scene.broker.show(&scene.queue).await.unwrap().summary.counts.dead
}

#[tokio::test(flavor = "multi_thread")]
async fn none_is_deleted_and_each_can_be_listed_found_saved_and_run_again() {
    let mut scene = with_dead(json!({}), numbered()).await;
    let alerts = scene.broker.attention();
    assert!(alerts.iter().any(|item| item.reason == "many_dead"), "{alerts:?}");
    scene.crash().await;
    let (served, caller) = serve(&scene.broker);
    assert!(has_few_entries(&served).await);
    let saved = save(&caller).await.into_iter().filter_map(|(record, _)| match record {
        Record::Message(one) => one.state.dead.and(one.state.error).map(|_| one.id),
        _ => None,
    });
    assert!(saved.eq(1..=DEAD));
    let found = served.get("/queue/jobs/search?state=dead&text=job+300&limit=1").await;
    let found = &found["messages"][0];
    assert_eq!(json!([found["id"], found["error"]]), json!(["300", "error of 289"]));
    let one = scene.broker.message(&scene.queue, Seq(700)).await.unwrap();
    assert_eq!((one.attempts, one.error.as_deref()), (1, Some("error of 673")));
    has_dead(&scene, 1..=DEAD).await;
    until_paged(&scene).await;

    scene.broker.cancel(&scene.queue, Seq(1)).await.unwrap();
    scene.broker.redrive(&scene.queue, Some(vec![Seq(2), Seq(900)])).await.unwrap();
    served.leave_broker();
    scene.crash().await;
    assert_eq!(scene.all().await, "job 2 job 900");
    let done = scene.broker.redrive(&scene.queue, None).await.unwrap();
    assert_eq!((done.redriven, done.dead), (DEAD - 3, 0));
    scene.crash().await;
    let again = scene.take(usize::MAX).await;
    assert!(again.iter().all(|one| text(one) == format!("job {}", one.message.seq)));
    assert!(again.iter().map(|one| one.message.seq.0).eq((3..=DEAD).filter(|id| *id != 900)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_later_max_dead_deletes_the_oldest_and_a_later_dead_letter_queue_gets_the_rest() {
    let mut scene = with_dead(json!({}), numbered()).await;
    change(&scene, |settings| settings.max_dead = DEAD - 320).await;
    scene.until(STEP, async || dead_count(&scene).await == DEAD - 320).await;
    common::events_written(&scene.broker, &scene.queue).await;
    scene.crash().await;
    has_dead(&scene, 321..=DEAD).await;
    until_paged(&scene).await;
    let letters = scene.beside("letters", json!({})).await;
    change(&scene, |settings| settings.dead_letter_queue = Some("letters".into())).await;
    scene.until(STEP, async || dead_count(&scene).await == 0).await;
    let moved = letters.take(usize::MAX).await.into_iter();
    assert!(moved.map(|one| one.message.content.dead_letter.unwrap().seq.0).eq(321..=DEAD));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_keeps_unique_keys_apart_and_a_purge_frees_the_files() {
    let keyed = (1..=DEAD).map(|id| of(&format!("customer-{id}-")));
    let scene = Scene::with(json!({}), |_| ()).await;
    let settings = json!({ "unique_key": [{ "header": "customer" }], "max_queue_depth": 20_000 });
    let mut scene = Scene { queue: name("unique"), ..scene };
    scene
        .broker
        .declare(&scene.queue, serde_json::from_value(settings).unwrap(), None)
        .await
        .unwrap();
    scene.publish_all(keyed.collect()).await;
    reject_all(&scene).await;
    until_paged(&scene).await;
    scene.crash().await;
    scene.publish("customer-5-").await;
    let done = scene.broker.redrive(&scene.queue, Some(vec![Seq(5), Seq(400)])).await.unwrap();
    assert_eq!(done.redriven, 1);
    let repeat = scene.broker.publish(&scene.queue, vec![of("customer-400-")]).await.unwrap();
    assert!(repeat[0].as_ref().unwrap().duplicate);

    assert_eq!(scene.broker.purge_dead(&scene.queue).await.unwrap().purged, DEAD - 1);
    scene.crash().await;
    assert!(dead_ids(&scene).await.is_empty());
    scene.settle(Verb::Ack, &scene.take(2).await).await;
    let bytes = async || scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk;
    scene.until(STEP, async || bytes().await <= 256 << 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_page_raises_the_alert_and_its_messages_can_be_delivered_again() {
    let mut scene = with_dead(json!({}), std::iter::repeat_n(message("job"), 15_000)).await;
    // One bit is corrected, and three are not.
    for (bits, is_listed) in [(1, true), (7, false)] {
        scene.crash().await;
        let wanted = b"error of 161";
        for file in
            scene.fs.files().iter().filter(|file| file.starts_with("/data/logs/broker/side"))
        {
            let bytes = scene.fs.cached(file).unwrap();
            if let Some(at) = bytes.windows(wanted.len()).position(|some| some == wanted) {
                scene.fs.flip(file, at as u64, bits).unwrap();
            }
        }
        let listed = BTreeSet::from_iter(dead_ids(&scene).await);
        assert!(listed.contains(&161) == is_listed && listed.contains(&DEAD));
    }
    let has_alert = async || scene.broker.attention().iter().any(|item| item.reason == "balance");
    scene.until(STEP, has_alert).await;
    let (served, _) = serve(&scene.broker);
    served.ask_as("", "POST /queue/jobs/reconcile", r#"{"action":"redeliver"}"#).await.is(200, "");
    served.leave_broker();
    scene.crash().await;
    let again = BTreeSet::from_iter(scene.take(300).await.iter().map(|one| one.message.seq.0));
    assert!((129..=256).all(|id| again.contains(&id)));
}

#[tokio::test(flavor = "multi_thread")]
async fn from_level_soft_on_a_queue_whose_dead_fill_the_disk_refuses_only_its_own_publishes() {
    let scene = Scene::with(json!({}), |_| ()).await;
    let other = scene.beside("other", json!({})).await;
    scene.publish_all(vec![message(&"x".repeat(20_000)); 1_500]).await;
    reject_all(&scene).await;
    let (served, _) = serve(&scene.broker);
    let limits = r#"{"disk":{"soft":{"share":"60%"}}}"#;
    served.ask_as("", "PATCH /limits", limits).await.is(200, "");
    scene.fs.set_capacity(Some(scene.fs.used() + (25 << 20)));
    let publish = async || scene.broker.publish(&scene.queue, vec![message("new")]).await.unwrap();
    let is_refused = async || matches!(publish().await[0], Err(Fault::Limited(_)));
    scene.until(STEP, is_refused).await;
    let explained = scene.broker.explain(&scene.queue).await.unwrap().publish;
    assert!(explained.iter().any(|why| why.detail.contains("dead messages")), "{explained:?}");
    other.publish("taken").await;
    scene.broker.purge_dead(&scene.queue).await.unwrap();
    scene.publish("taken").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_max_dead_that_is_set_to_its_earlier_default_outlasts_restarts_and_a_compaction() {
    let mut scene = Scene::with(json!({ "max_dead": 10_000 }), |_| ()).await;
    let other = scene.beside("other", json!({})).await;
    for changes in [0, 1_100] {
        for lease_ms in 1_000..1_000 + changes {
            let other = Scene { queue: other.queue.clone(), ..scene.clone() };
            change(&other, |settings| settings.lease_ms = lease_ms).await;
        }
        scene.crash().await;
        assert_eq!(scene.broker.show(&scene.queue).await.unwrap().settings.max_dead, 10_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_takes_the_traces_of_those_in_pages_and_not_that_of_a_retry_between_them() {
    let mut scene = Scene::with(json!({}), |_| ()).await;
    scene.publish_all(numbered().collect()).await;
    let (served, _) = serve(&scene.broker);
    let dies = json!({ "trace": "here" });
    served.work("jobs", "reject", dies.clone()).await.is(200, "");
    served
        .work("jobs", "nack", json!({ "trace": "here", "delay_ms": 3_600_000 }))
        .await
        .is(200, "");
    served.work("jobs", "reject", dies).await.is(200, "");
    served.leave_broker();
    reject_all(&scene).await;
    until_paged(&scene).await;
    scene.broker.purge_dead(&scene.queue).await.unwrap();
    for _ in 0..2 {
        let (served, _) = serve(&scene.broker);
        for (id, trace) in [(1, Value::Null), (2, json!("here")), (3, Value::Null)] {
            assert_eq!(
                served.get(&format!("/queue/jobs/messages/{id}/trace")).await["trace"],
                trace
            );
        }
        served.leave_broker();
        scene.crash().await;
    }
}
