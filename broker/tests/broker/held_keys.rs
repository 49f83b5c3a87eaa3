//! Held idempotency keys outlast the key window, their messages, the files of the dedup log, and power cuts.

use broker_tests::common::message;
use broker_tests::scene::Scene;
use broker_tests::served::Served;
use plimsoll::fs::FileSystem;
use plimsoll_broker_core::api::{Fault, HoldKeys, NewMessage, Verb};
use serde_json::json;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(86_400);

fn keyed(row: u64, len: usize) -> NewMessage {
    NewMessage { key: Some(format!("row-{row}")), ..message(&"x".repeat(len)) }
}

fn request(hold: Range<u64>, release: Range<u64>) -> HoldKeys {
    let hold = hold.map(|row| (row, format!("row-{row}"))).collect();
    HoldKeys { holder: "table".into(), hold, release: release.collect() }
}

async fn hold(scene: &Scene, hold: Range<u64>, release: Range<u64>) -> Vec<u64> {
    scene.broker.hold_keys(&scene.queue, None, request(hold, release)).await.unwrap().held
}

async fn is_repeat(scene: &Scene, message: NewMessage) -> Result<bool, Fault> {
    let mut answers = scene.broker.publish(&scene.queue, vec![message]).await.unwrap();
    answers.remove(0).map(|published| published.duplicate)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_key_counts_until_its_release() {
    let mut scene = Scene::with(json!({}), |options| options.shards_used = 1).await;
    let other = scene.beside("other", json!({})).await;
    let files = || scene.fs.list(Path::new("/data/logs/broker/marks/01")).unwrap();
    assert_eq!(hold(&scene, 0..22, 0..0).await, Vec::from_iter(0..22));
    for (queue, count, len) in [(&scene, 20, 20_000), (&other, 3_000, 100)] {
        queue.publish_all((0..count).map(|row| keyed(row, len)).collect()).await;
        queue.settle(Verb::Ack, &queue.take(usize::MAX).await).await;
        let has_carried = async || files().len() > count as usize / 3_000;
        queue.until(Duration::from_secs(1), has_carried).await;
    }
    let first = files().into_iter().map(|file| file.name).min().unwrap();
    let is_freed = async || files().iter().all(|file| file.name != first);
    scene.until(Duration::from_secs(60), is_freed).await;
    assert!(!is_repeat(&other, keyed(0, 100)).await.unwrap());
    // These are only in their messages' records, and one of them dies.
    scene.publish_all(vec![keyed(20, 20_000), keyed(21, 20_000)]).await;
    scene.settle(Verb::Reject, &scene.take(1).await).await;
    for crashes in [false, true, true] {
        scene.pass(30 * DAY).await;
        if crashes {
            scene.crash().await;
        }
        for row in 0..22 {
            assert!(is_repeat(&scene, keyed(row, 20_000)).await.unwrap(), "{row}");
        }
    }
    assert_eq!(hold(&scene, 0..0, 0..21).await, [21]);
    scene.crash().await;
    for row in 0..22 {
        assert_eq!(is_repeat(&scene, keyed(row, 20_000)).await.unwrap(), row == 21, "{row}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_does_not_revive_an_earlier_use_of_its_key() {
    let mut scene = Scene::with(json!({}), |_| ()).await;
    scene.publish_all(vec![keyed(0, 1)]).await;
    scene.pass(DAY).await;
    hold(&scene, 0..1, 0..0).await;
    scene.crash().await;
    assert!(!is_repeat(&scene, keyed(0, 1)).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reserved_key_is_taken_only_while_it_is_held() {
    let scene = Scene::with(json!({}), |_| ()).await;
    let key = "plimsoll-held:1".to_owned();
    let publish =
        async || is_repeat(&scene, NewMessage { key: Some(key.clone()), ..message("x") }).await;
    assert!(matches!(publish().await, Err(Fault::Unavailable(_))));
    let request = HoldKeys { hold: [(1, key.clone())].into(), ..request(0..0, 0..0) };
    scene.broker.hold_keys(&scene.queue, None, request).await.unwrap();
    assert!(!publish().await.unwrap());
    hold(&scene, 0..0, 1..2).await;
    scene.pass(DAY).await;
    assert!(matches!(publish().await, Err(Fault::Unavailable(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_keys_and_its_own_bound() {
    let mut scene = Scene::with(json!({}), |_| ()).await;
    let ask = async |scene: &Scene, tenant, hold, release| {
        let answer =
            scene.broker.hold_keys(&scene.queue, Some(tenant), request(hold, release)).await;
        answer.map(|rows| rows.held.len())
    };
    assert!(matches!(ask(&scene, "a", 0..10_001, 0..0).await, Err(Fault::Invalid(_))));
    assert_eq!(ask(&scene, "a", 0..10_000, 0..0).await.unwrap(), 10_000);
    assert_eq!(ask(&scene, "b", 7..8, 0..5).await.unwrap(), 1);
    scene.crash().await;
    assert!(matches!(ask(&scene, "a", 10_000..10_002, 0..1).await, Err(Fault::Limited(_))));
    assert_eq!(ask(&scene, "a", 10_000..10_001, 0..0).await.unwrap(), 10_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn held_keys_count_as_state_at_once() {
    let served = Served::new().await;
    served.declare("jobs").await;
    let charged = async || served.metric(r#"plimsoll_memory_account_bytes{use="queues"}"#).await;
    let before = charged().await;
    for (request, bytes) in [(request(0..1_000, 0..0), 384_000.0), (request(0..0, 0..1_000), 0.0)] {
        served
            .ask_as("", "POST /queue/jobs/held-keys", &json!(request).to_string())
            .await
            .is(200, "");
        assert!((charged().await - before - bytes).abs() < 20_000.0);
    }
}
