//! A disk holds more jobs that resemble each other, and only the operator can tell.

use broker_tests::common;
use broker_tests::scene::{DAY, Scene};
use broker_tests::served::Served;
use plimsoll_broker_core::api::{NewMessage, Verb};
use serde_json::json;
use std::time::Duration;

const DISK: u64 = 12 << 20;

/// About 4 KB, of which a fifth is its own.
fn job(nth: u64) -> NewMessage {
    let letters = |seed, len| {
        let mut random = fastrand::Rng::with_seed(seed);
        String::from_iter((0..len).map(|_| random.alphabetic()))
    };
    common::message(&(letters(0, 800).repeat(4) + &letters(nth, 800)))
}

async fn compressing(compress: bool) -> Scene {
    Scene::with(json!({}), |options| {
        (options.node.compress, options.node.segment_size) = (compress, 256 << 10);
    })
    .await
}

/// Publishes until the disk has no space for another file. Gives how many jobs were confirmed.
async fn fill(scene: &Scene) -> u64 {
    let mut count = 0;
    while scene.fs.used() < DISK {
        scene.publish_all((count + 1..=count + 50).map(job).collect()).await;
        scene.clock.advance(Duration::from_millis(200));
        count += 50;
    }
    scene.fs.set_capacity(Some(scene.fs.used()));
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn three_times_the_jobs_fit_and_drain_from_a_full_disk_past_one_that_is_stuck() {
    let (plain, mut scene) = (fill(&compressing(false).await).await, compressing(true).await);
    let count = fill(&scene).await;
    assert!(count >= 3 * plain, "{count} jobs, and {plain} without compression");
    scene.crash().await;
    let catalogue = format!("/data/logs/broker/catalogue/{:020}.seg", 0);
    let small = plimsoll::inspect::segment(&scene.fs, catalogue.as_ref(), &|| ()).records;
    assert!(small.count > 1 && small.bytes == small.plain_bytes, "small logs stay plain");
    let stuck = scene.take(1).await;
    scene.settle(Verb::NackAfter(DAY), &stuck).await;
    let mut next = 2;
    while next <= count {
        let got = scene.take(32).await;
        for one in &got {
            assert!(one.message.content.payload == job(next).payload, "job {next}");
            next += 1;
        }
        assert!(!got.is_empty(), "job {next} does not come");
        scene.settle(Verb::Ack, &got).await;
    }
    let is_freed = async || scene.broker.show(&scene.queue).await.unwrap().bytes_on_disk < DISK / 8;
    scene.until(Duration::from_millis(500), is_freed).await;
    scene.pass(DAY + Duration::from_secs(1)).await;
    assert!(scene.take(1).await[0].message.content.payload == job(1).payload);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_who_may_see_the_node_sees_stored_sizes() {
    let scene = compressing(true).await;
    scene.publish_all((1..=500).map(job).collect()).await;
    // Its files are larger, and its messages smaller.
    let other = scene.beside("jobs-random", json!({})).await;
    let random = |_| NewMessage {
        payload: Vec::from_iter((0..4_000).map(|_| fastrand::u8(..))).into(),
        ..job(0)
    };
    other.publish_all((1..=300).map(random).collect()).await;
    scene.pass(Duration::from_secs(11)).await;
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    let admin = served.admin().await;
    for (grant, sees) in [
        (json!({ "rights": ["watch"] }), true),
        (json!({ "rights": ["watch"], "prefix": "jobs" }), false),
        (json!({ "rights": ["publish"], "tenant": "acme" }), false),
    ] {
        let token = served.token(&admin, grant.clone()).await.0;
        let get = async |path: &str| {
            served.ask_as(&token, &format!("GET {path}"), "").await.has(200).json()
        };
        let (shown, listed) = (get("/queue/jobs").await, get("/queue?sort=size").await);
        let (plain, size) =
            (shown["bytes"].as_u64().unwrap(), shown["bytes_on_disk"].as_u64().unwrap());
        assert!(if sees { size < plain / 2 } else { size == plain }, "{grant}: {shown}");
        let row = &listed["queues"][usize::from(sees)];
        assert_eq!(
            (&row["name"], row["figures"]["bytes_on_disk"] == plain),
            (&json!("jobs"), !sees),
            "{grant}"
        );
        let metrics = served.connect().await.ask_with("GET", "/metrics", &token, "").await;
        let is_plain =
            metrics.text().contains(&format!("queue_disk_bytes{{queue=\"jobs\"}} {plain}\n"));
        assert!(metrics.status == 403 || is_plain != sees, "{grant}");
    }
    let node = served.ask_as(&admin, "GET /node", "").await.json();
    let usage = &node["data"][0]["usage"];
    assert!(
        usage["live_plain_bytes"].as_u64()
            > usage["live_bytes"].as_u64().map(|live| live + 1_000_000),
        "{usage}"
    );
}
