//! `webhook.remember_ms`: ids outlast their messages, the files of the dedup log, and power cuts.

use broker_tests::common::message;
use broker_tests::scene::Scene;
use plimsoll::fs::FileSystem;
use plimsoll_broker_core::api::{NewMessage, Verb};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);

fn keyed(id: u32, len: usize) -> NewMessage {
    NewMessage { key: Some(format!("webhook:{id}")), ..message(&"x".repeat(len)) }
}

async fn is_repeat(scene: &Scene, message: NewMessage) -> bool {
    scene.broker.publish(&scene.queue, vec![message]).await.unwrap().remove(0).unwrap().duplicate
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_remembered_for_three_days_and_no_longer() {
    let hook = json!({ "sender": "github", "secret": "s", "remember_ms": 72 * 3_600_000 });
    let mut scene = Scene::with(json!({ "webhook": hook }), |of| of.shards_used = 1).await;
    let other = scene.beside("other", json!({})).await;
    let files = || scene.fs.list(Path::new("/data/logs/broker/marks/01")).unwrap();
    for (of, count, len) in [(&scene, 20, 20_000), (&other, 3_000, 100)] {
        of.publish_all((0..count).map(|id| keyed(id, len)).collect()).await;
        of.settle(Verb::Ack, &of.take(usize::MAX).await).await;
        of.until(Duration::from_secs(1), async || files().len() > count as usize / 3_000).await;
    }
    let first = files().into_iter().map(|of| of.name).min().unwrap();
    scene.until(HOUR / 60, async || files().iter().all(|of| of.name != first)).await;
    assert!(!is_repeat(&other, keyed(0, 100)).await);
    // This one is only in its message's record.
    assert!(!is_repeat(&scene, keyed(20, 20_000)).await);
    for (hours, is_known) in [(30, true), (30, true), (13, false)] {
        scene.pass(HOUR * hours).await;
        scene.crash().await;
        for id in 0..=20 {
            assert_eq!(is_repeat(&scene, keyed(id, 20_000)).await, is_known, "{id}");
        }
    }
}
