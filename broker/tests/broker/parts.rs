//! Large messages in storage. `steps::large` has the crashes, and the command's tests have clusters and backups.

use broker_tests::scene::{DAY, Scene};
use plimsoll::fs::FileSystem;
use plimsoll_broker_core::api::{ENVELOPE_HEADER, Fault, NewMessage, Seq, Verb};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(500);

fn large(len: usize) -> NewMessage {
    let mut pattern = vec![0; 1_009];
    fastrand::Rng::with_seed(len as u64).fill(&mut pattern);
    NewMessage { payload: pattern.repeat(len / 1_009).into(), ..NewMessage::default() }
}

async fn scene(settings: Value) -> Scene {
    Scene::with(settings, |options| options.payload_max = 32 << 20).await
}

fn files(scene: &Scene) -> Vec<PathBuf> {
    let is_part = |of: &PathBuf| {
        of.starts_with("/data/logs/broker/parts") && of.extension().is_some_and(|end| end == "seg")
    };
    scene.fs.files().into_iter().filter(is_part).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn its_key_size_delay_and_envelope_outlast_a_crash() {
    let mut scene = scene(json!({})).await;
    let headers = vec![(ENVELOPE_HEADER.into(), "e".repeat(170_000)), ("a".into(), "b".into())];
    let sent = NewMessage {
        key: Some("k".into()),
        delay_ms: 9_000,
        headers: headers.into(),
        ..large(1_200_000)
    };
    scene.publish_all(vec![sent.clone()]).await;
    scene.crash().await;
    let other = NewMessage { payload: sent.payload.slice(..1_100_000), ..sent.clone() };
    let again = scene.broker.publish(&scene.queue, vec![sent.clone(), other]).await.unwrap();
    assert!(
        matches!(again[..], [Ok(same), Err(Fault::KeyReused(_))] if same.duplicate && same.bytes == sent.size()),
        "{again:?}"
    );
    assert_eq!(scene.broker.show(&scene.queue).await.unwrap().bytes, sent.size());
    assert!(scene.broker.message(&scene.queue, Seq(1)).await.unwrap().message.content == sent);
    scene.pass(DAY).await;
    let got = scene.take(1).await;
    assert!(got[0].message.content == sent);
    scene.settle(Verb::Reject, &got).await;
    assert!(
        scene.broker.peek_dead(&scene.queue, None, 1).await.unwrap().messages[0].content == sent
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_waits_keeps_no_files_of_others_and_none_outlasts_its_queue() {
    let mut scene = scene(json!({})).await;
    let waits = NewMessage { delay_ms: DAY.as_millis() as u64, ..large(40_000) };
    scene.publish_all(vec![waits.clone()]).await;
    for _ in 0..2 {
        scene.publish_all(vec![NewMessage { delay_ms: 1, ..large(500_000) }]).await;
        scene.pass(STEP).await;
        scene.settle(Verb::Ack, &scene.take(1).await).await;
        scene.until(STEP, async || files(&scene).len() <= 2).await;
        scene.crash().await;
    }
    scene.pass(DAY).await;
    assert!(scene.take(1).await[0].message.content == waits);
    scene.broker.delete(&scene.queue, None).await.unwrap();
    testkit::asynchronous::until("its files to go", async || files(&scene).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_go_from_between_others_and_the_rest_with_their_queue() {
    let mut scene = scene(json!({})).await;
    // Each of them fills a volume of such a disk.
    scene.fs.set_capacity(Some(64 << 20));
    scene.crash().await;
    let all = Vec::from_iter((0..5).map(|nth| large(200_000 + nth)));
    scene.publish_all(all.clone()).await;
    let volumes = |scene: &Scene| {
        let names = files(scene).into_iter().map(|file| file.parent().unwrap().to_owned());
        names.collect::<std::collections::BTreeSet<_>>().len()
    };
    for id in [2, 4] {
        scene.broker.cancel(&scene.queue, Seq(id)).await.unwrap();
        scene.crash().await;
    }
    scene.until(STEP, async || volumes(&scene) == 3).await;
    scene.crash().await;
    for sent in all.iter().step_by(2) {
        assert!(scene.take(1).await[0].message.content == *sent);
    }
    scene.publish_all(all).await;
    scene.broker.delete(&scene.queue, None).await.unwrap();
    testkit::asynchronous::until("its files to go", async || files(&scene).is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_one_passes_it_and_a_full_queue_writes_no_parts() {
    let scene = scene(json!({ "max_messages": 3 })).await;
    scene.publish("first").await;
    tokio::join!(biased; scene.publish_all(vec![large(1_200_000)]), scene.publish("small"));
    let before = files(&scene);
    let refused = scene.broker.publish(&scene.queue, vec![large(200_000)]).await.unwrap();
    assert!(matches!(refused[0], Err(Fault::Full(_))) && files(&scene) == before);
    assert_eq!(scene.take(2).await[1].message.content.payload, "small");
    assert!(scene.broker.peek(&scene.queue, 1).await.unwrap()[0].content == large(1_200_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_that_the_disk_can_never_take_is_refused_with_the_limit() {
    let mut scene = scene(json!({})).await;
    scene.fs.set_capacity(Some(16 << 20));
    scene.crash().await;
    let answers = scene.broker.publish(&scene.queue, vec![large(3 << 20), large(99_000)]).await;
    let answers = answers.unwrap();
    assert!(
        matches!(answers[..], [Err(Fault::LargerThanDisk { max: 2_097_152, .. }), Ok(_)]),
        "{answers:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_volume_is_not_taken_for_a_deleted_one() {
    let mut scene = scene(json!({})).await;
    scene.fs.set_capacity(Some(64 << 20));
    scene.crash().await;
    scene.publish_all(vec![large(200_000); 3]).await;
    scene.broker.stop().await;
    let first = files(&scene).into_iter().min().unwrap();
    let volume = first.parent().unwrap();
    for file in scene.fs.files().iter().filter(|of| of.starts_with(volume)) {
        scene.fs.remove_file(file).unwrap();
    }
    scene.fs.remove_dir(volume).unwrap();
    scene.fs.sync_dir(volume.parent().unwrap()).unwrap();
    for _ in 0..2 {
        scene.crash().await;
        assert!(matches!(scene.broker.peek(&scene.queue, 1).await, Err(Fault::NotServed(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_parts_are_noticed() {
    let mut scene = scene(json!({})).await;
    scene.publish_all(vec![large(100_000), large(200_000)]).await;
    let lose = async |scene: &mut Scene, file: Option<PathBuf>| {
        let file = file.unwrap();
        scene.broker.stop().await;
        scene.fs.remove_file(&file).unwrap();
        scene.fs.sync_dir(file.parent().unwrap()).unwrap();
        scene.crash().await;
    };
    let first = files(&scene).into_iter().min();
    lose(&mut scene, first).await;
    assert!(scene.take(1).await.is_empty());
    assert_eq!(scene.broker.dead(&scene.queue, None, 9).await.unwrap().dead.len(), 1);
    assert!(scene.take(1).await[0].message.content == large(200_000));
    let last = files(&scene).into_iter().max();
    lose(&mut scene, last).await;
    assert!(matches!(scene.broker.peek(&scene.queue, 1).await, Err(Fault::NotServed(_))));
}
