//! A damaged record costs one message at most, and the broker goes on by itself.

use broker_tests::common::{self, Journal, name};
use broker_tests::scene::{DAY, Scene, each, of, texts};
use broker_tests::served::Served;
use plimsoll::fs::sim::SimFileSystem;
use plimsoll_broker_core::access::{Grant, Right};
use plimsoll_broker_core::api::{DeadReason, NewMessage, Seq, Verb};
use plimsoll_broker_core::broker::Broker;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until_long;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Bit,
    /// More than a checksum can correct.
    Bytes,
}

impl Harm {
    fn strike(self, fs: &SimFileSystem, file: &Path, at: usize) {
        let bytes = if self == Self::Bit { at..at + 1 } else { at..at + 2 };
        bytes.for_each(|at| fs.flip(file, at as u64, 1 << (at % 8)).unwrap());
    }

    /// Harms the last place in a queue's files that has this text.
    fn strike_text(self, fs: &SimFileSystem, text: &str) {
        let find = |file: PathBuf| {
            let bytes = fs.cached(&file).unwrap();
            Some((bytes.windows(text.len()).rposition(|bytes| bytes == text.as_bytes())?, file))
        };
        let files =
            fs.files().into_iter().filter(|file| file.starts_with("/data/logs/broker/queue"));
        let (at, file) = files.filter_map(find).next_back().unwrap();
        self.strike(fs, &file, at);
    }
}

/// Starts a broker on a copy of the scene's disk, after something has happened to that.
async fn after(scene: &Scene, change: impl FnOnce(&SimFileSystem)) -> Result<Scene, String> {
    let (fs, mut options) = (scene.fs.fork(), scene.options.clone());
    fs.process_death();
    change(&fs);
    options.fs = Some(Arc::new(fs.process()));
    let broker = Broker::start(options.clone()).await.map_err(|error| error.to_string())?;
    Ok(Scene { broker, fs: fs.process(), options, ..scene.clone() })
}

fn alerts(broker: &Broker) -> Vec<String> {
    let all = broker.attention().into_iter().filter(|item| item.reason == "damaged");
    all.map(|item| item.detail).collect()
}

async fn damaged(scene: &Scene) -> Vec<u64> {
    let dead = scene.broker.dead(&scene.queue, None, 100).await.unwrap().dead;
    dead.iter()
        .filter(|dead| dead.reason == DeadReason::Unreadable)
        .map(|dead| dead.seq.0)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_message_dies_and_its_queue_goes_on() {
    let kinds: [fn(&mut NewMessage); 3] = [
        |_| {},
        |message| message.fairness_key = Some("a".to_owned()),
        |message| message.delay_ms = 1,
    ];
    for (kind, settings) in
        [(0, json!({})), (1, json!({})), (2, json!({})), (0, json!({ "throttles": [each(999)] }))]
    {
        let scene = Scene::with(settings, |options| Journal::Never.set(&mut options.node)).await;
        let mut all =
            Vec::from_iter((1..=300).map(|id| common::message(&format!("<{id}>{:400}", ""))));
        all.iter_mut().for_each(kinds[kind]);
        scene.publish_all(all).await;
        scene.broker.stop().await;
        for (lost, harm) in
            [(1, Harm::Bit), (150, Harm::Bytes), (300, Harm::Bit), (300, Harm::Bytes)]
        {
            let case = format!("kind {kind}, message {lost}, {harm:?}");
            let mut scene =
                after(&scene, |fs| harm.strike_text(fs, &format!("<{lost}>"))).await.unwrap();
            scene.pass(Duration::from_secs(1)).await;
            let got = scene.take(usize::MAX).await;
            let ids = Vec::from_iter(got.iter().map(|one| one.message.seq.0));
            assert_eq!(ids, Vec::from_iter((1..=300).filter(|id| *id != lost)), "{case}");
            scene.settle(Verb::Ack, &got).await;
            let names = |alert: &String| {
                alert.contains(&format!("\"jobs\" has 1 damaged message; message {lost} "))
            };
            until_long("an alert names it", async || alerts(&scene.broker).iter().any(names)).await;
            assert_eq!(
                scene.fs.files().iter().filter(|file| file.starts_with("/data/quarantine")).count(),
                1
            );
            scene.crash().await;
            scene.broker.redrive(&scene.queue, None).await.unwrap();
            assert_eq!(
                (scene.all().await, damaged(&scene).await),
                (String::new(), vec![lost]),
                "{case}"
            );
            let balance = scene.broker.balance(&scene.queue).await.unwrap();
            assert_eq!(
                (balance.confirmed, balance.held, balance.missing, balance.gaps),
                (300, 1, 0, 0),
                "{case}"
            );
            assert!(common::publish(&scene.broker, &scene.queue, "new").await > 300, "{case}");
        }
    }
}

/// Acknowledges all that comes.
async fn work(scene: &Scene) -> String {
    let mut all = Vec::new();
    while let got = scene.take(usize::MAX).await
        && !got.is_empty()
    {
        scene.settle(Verb::Ack, &got).await;
        all.extend(got);
    }
    all.sort_by(|one, other| common::text(one).cmp(common::text(other)));
    texts(&all)
}

#[tokio::test(flavor = "multi_thread")]
async fn in_an_ordered_queue_its_key_waits_or_all_do_until_it_is_deleted() {
    let settings = json!({ "ordering_key": [{ "header": "customer" }], "max_dead": 1 });
    let scene = Scene::with(settings, |options| Journal::Never.set(&mut options.node)).await;
    scene.publish("a1 b1 a222 b2 a3 b3").await;
    scene.broker.stop().await;
    for (harm, before, later) in
        [(Harm::Bit, "a1 b1 b2 b3", "a3"), (Harm::Bytes, "", "a1 a3 b1 b2 b3")]
    {
        let mut scene = after(&scene, |fs| harm.strike_text(fs, "222")).await.unwrap();
        assert_eq!(work(&scene).await, before, "{harm:?}");
        if harm == Harm::Bit {
            scene.publish("c1").await;
            scene.settle(Verb::Reject, &scene.take(1).await).await;
            scene.pass(Duration::from_secs(2)).await;
        }
        scene.crash().await;
        assert_eq!(
            (work(&scene).await, damaged(&scene).await),
            (String::new(), vec![3]),
            "{harm:?}"
        );
        until_long("an alert", async || {
            alerts(&scene.broker).concat().contains("ordering key wait")
        })
        .await;
        scene.broker.cancel(&scene.queue, Seq(3)).await.unwrap();
        assert_eq!(work(&scene).await, later, "{harm:?}");
        until_long("the alert ends", async || alerts(&scene.broker).is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compressed_message_with_a_flipped_bit_keeps_its_ordering_key() {
    let scene = Scene::with(json!({ "ordering_key": [{ "header": "customer" }] }), |options| {
        Journal::Never.set(&mut options.node);
        options.node.compress = true;
    })
    .await;
    let padded = |text| NewMessage { payload: format!("{text:1500}").into(), ..of(text) };
    scene.publish_all(["a1", "b1", "a222", "b2", "a3"].map(padded).to_vec()).await;
    scene.broker.stop().await;
    let file = PathBuf::from(format!("/data/logs/broker/queue/{:016x}/4/{:020}.seg", 1, 0));
    let (at, len, _) = records(&scene.fs, &file)[2];
    assert!(len < 100);
    for at in (at + 32..at + 32 + len).step_by(9) {
        let scene = after(&scene, |fs| Harm::Bit.strike(fs, &file, at)).await.unwrap();
        let got = work(&scene).await;
        assert_eq!(Vec::from_iter(got.split_whitespace()), ["a1", "b1", "b2"], "byte {at}");
        assert_eq!(damaged(&scene).await, [3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_repairs_a_queue_that_nobody_reads_also_on_a_full_disk() {
    let scene = Scene::with(json!({}), |options| {
        Journal::Never.set(&mut options.node);
        options.scrub_period = Duration::from_secs(1);
    })
    .await;
    scene.publish("a1 a222 a3").await;
    scene.fs.set_capacity(Some(scene.fs.used()));
    Harm::Bit.strike_text(&scene.fs, "222");
    until_long("it is found", async || {
        alerts(&scene.broker).concat().contains("0 restored, 1 lost")
    })
    .await;
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    let metrics = served.ask("GET", "/metrics", "").await;
    for line in ["records_lost_total{dir=\"/data\"} 1", "scrub_findings_total{dir=\"/data\"} 1"] {
        assert!(metrics.text().contains(line), "{line}");
    }
    assert_eq!((work(&scene).await, damaged(&scene).await), ("a1 a3".to_owned(), vec![2]));
    until_long("a metric names the queue", async || {
        served
            .ask("GET", "/metrics", "")
            .await
            .text()
            .contains("queue_damaged_messages{queue=\"jobs\"} 1")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_ends_a_delayed_message_long_before_its_turn_and_frees_its_unique_key() {
    let scene = Scene::with(
        json!({ "unique_key": [{ "header": "customer" }], "max_queue_depth": 9 }),
        |options| {
            Journal::Never.set(&mut options.node);
            options.scrub_period = Duration::from_secs(1);
        },
    )
    .await;
    let later = |text| NewMessage { delay_ms: 3_600_000, ..of(text) };
    scene.publish_all(vec![later("a1"), later("b222"), later("c3")]).await;
    // The newest records are read from memory until the log is idle.
    scene.clock.advance(Duration::from_secs(11));
    Harm::Bit.strike_text(&scene.fs, "222");
    until_long("it is dead", async || damaged(&scene).await == [2]).await;
    scene.publish("b4").await;
    scene.pass(Duration::from_secs(3_601)).await;
    assert_eq!(work(&scene).await, "a1 b4 c3");
    assert_eq!(scene.broker.balance(&scene.queue).await.unwrap().held, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_ends_a_message_that_waits_for_a_retry_or_was_redriven() {
    let mut scene = Scene::with(json!({}), |options| {
        Journal::Never.set(&mut options.node);
        options.scrub_period = Duration::from_secs(1);
    })
    .await;
    scene.publish("a1 a222 a3").await;
    scene.settle(Verb::NackAfter(Duration::from_secs(3_600)), &scene.take(3).await).await;
    scene.clock.advance(Duration::from_secs(11));
    Harm::Bit.strike_text(&scene.fs, "222");
    for _ in 0..2 {
        until_long("it is dead", async || damaged(&scene).await == [2]).await;
        scene.broker.redrive(&scene.queue, None).await.unwrap();
    }
    until_long("it is dead again", async || damaged(&scene).await == [2]).await;
    scene.pass(Duration::from_secs(3_601)).await;
    scene.crash().await;
    scene.pass(Duration::from_secs(3_601)).await;
    assert_eq!((work(&scene).await, damaged(&scene).await), ("a1 a3".to_owned(), vec![2]));
    let balance = scene.broker.balance(&scene.queue).await.unwrap();
    assert_eq!((balance.held, balance.missing), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bit_in_a_last_commit_that_is_known_to_be_durable_costs_one_message() {
    let scene = Scene::with(json!({}), |options| Journal::Never.set(&mut options.node)).await;
    scene.publish_all(["a1", "a222", "a3", "a4"].map(of).to_vec()).await;
    scene.settle(Verb::Nack, &scene.take(3).await).await;
    let crashed = after(&scene, |fs| Harm::Bit.strike_text(fs, "222")).await.unwrap();
    crashed.pass(Duration::from_secs(60)).await;
    assert_eq!((work(&crashed).await, damaged(&crashed).await), ("a1 a3 a4".to_owned(), vec![2]));
}

/// A broker that uses every kind of log, and the unfinished messages of its queues.
async fn with_everything(
    journal: Journal,
    compress: bool,
) -> (Scene, Vec<(&'static str, u64, NewMessage)>) {
    let scene = Scene::with(json!({ "result_retention_ms": DAY.as_millis() as u64 }), |options| {
        journal.set(&mut options.node);
        options.node.compress = compress;
        (options.shards_used, options.snapshot_bytes, options.payload_max) = (1, 2 << 10, 4 << 20);
    })
    .await;
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    served.ask_as("", "PUT /queue/jobs/schedules/s", r#"{"cron":"@yearly"}"#).await.is(201, "");
    served.declare("deleted").await;
    served.ask_as("", "DELETE /queue/deleted", "").await.is(200, "");
    served.leave_broker();
    let with_key = |id: u64| {
        let mut random = fastrand::Rng::with_seed(id);
        let letters = String::from_iter((0..6_000).map(|_| random.alphabetic()));
        NewMessage { key: Some(id.to_string()), ..common::message(&format!("{id:<2000}{letters}")) }
    };
    scene.publish_all((1..=20).map(with_key).collect()).await;
    let got = scene.take(20).await;
    scene.settle(Verb::Reject, &got[..1]).await;
    scene.settle(Verb::NackAfter(DAY), &got[1..2]).await;
    for one in got[3..].chunks(1) {
        scene.settle(Verb::Ack, one).await;
    }
    let first = Path::new("/data/logs/broker/queue").join(format!("{:016x}/4/{:020}.seg", 1, 0));
    let is_in = |log: &str| {
        scene.fs.files().iter().any(|file| file.starts_with(format!("/data/logs/broker/{log}")))
    };
    scene
        .until(Duration::from_millis(200), async || {
            is_in("side") && !scene.fs.files().contains(&first)
        })
        .await;
    let mut held = Vec::from_iter((1..=3).map(|id| ("jobs", id, with_key(id))));
    let other = scene.beside("other", json!({ "throttles": [each(99)] })).await;
    let messages = [
        of("a1"),
        NewMessage { delay_ms: 3_600_000, ..of("a2") },
        NewMessage { fairness_key: Some("f".to_owned()), ..of("a3") },
        common::message(&"large ".repeat(20_000)),
        of("a5"),
    ];
    other.publish_all(messages.to_vec()).await;
    held.extend((1..).zip(messages).map(|(id, message)| ("other", id, message)));
    scene.broker.create_token(Grant::new([Right::Admin])).await.unwrap();
    let (revoked, _) = scene.broker.create_token(Grant::new([Right::Admin])).await.unwrap();
    scene.broker.revoke_token(&revoked.sha256.id()).await.unwrap().unwrap();
    (scene, held)
}

/// The position of each record in a file, the length of its body, and that body's first byte.
fn records(fs: &SimFileSystem, file: &Path) -> Vec<(usize, usize, u8)> {
    let bytes = fs.cached(file).unwrap();
    let number = |at: usize, len: usize| {
        bytes[at..at + len].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    };
    let (mut records, mut at) = (Vec::new(), 8_192);
    while at + 32 <= bytes.len()
        && number(at + 12, 2) == number(12, 2)
        && number(at + 20, 4) == records.len()
    {
        let len = number(at + 8, 4) + number(at + 14, 2);
        records.push((at, len, bytes[at + 32]));
        at += (32 + len).next_multiple_of(8);
    }
    records
}

/// A byte of the header and one of the body of each record in a file, and a byte of each other structure.
fn places(fs: &SimFileSystem, file: &Path) -> Vec<(usize, Harm)> {
    if file.extension().is_none() {
        return Vec::from_iter(
            (0..fs.cached(file).unwrap().len()).step_by(97).map(|at| (at, Harm::Bit)),
        );
    }
    let bytes = records(fs, file)
        .into_iter()
        .flat_map(|(at, len, _)| [at + at / 8 % 31, at + 32 + at / 8 % (len - 1)]);
    let places = bytes.flat_map(|at| [(at, Harm::Bit), (at, Harm::Bytes)]);
    places.chain([41, 2_100, 4_096 + 17, 6_200].map(|at| (at, Harm::Bit))).collect()
}

async fn check(scene: &Scene, held: &[(&str, u64, NewMessage)], harm: Harm, case: &str) {
    let mut lost = 0;
    for (queue, id, message) in held {
        match scene.broker.message(&name(queue), Seq(*id)).await {
            Ok(found) => assert_eq!(found.message.content.payload, message.payload, "{case}"),
            Err(_) => lost += 1,
        }
    }
    assert!(lost == 0 || lost == 1 && !alerts(&scene.broker).is_empty(), "{case}: {lost} are lost");
    assert_eq!((scene.broker.tokens().len(), scene.broker.needs_tokens()), (1, true), "{case}");
    assert!(scene.broker.show(&name("deleted")).await.is_err(), "{case}");
    for queue in ["jobs", "other"].map(name) {
        let scene = Scene { queue, ..scene.clone() };
        scene.publish("new").await;
        // A receive that meets the damaged part of a large message gets nothing.
        let got = work(&scene).await + &work(&scene).await;
        assert!(got.contains("new") && (harm == Harm::Bytes || !got.contains("20 ")), "{case}");
        assert_eq!(scene.broker.balance(&scene.queue).await.unwrap().missing, 0, "{case}");
    }
    let (_, secret) = scene.broker.create_token(Grant::new([Right::Admin])).await.unwrap();
    let served = Served::over(scene.broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    let admin = format!("Authorization: Bearer {}\r\n", secret.reveal());
    assert_eq!(
        served.ask_as(&admin, "GET /queue/jobs/schedules/s", "").await.status,
        200,
        "{case}"
    );
    scene.broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_to_any_record_of_any_file_costs_one_message_at_most() {
    damage_each_record(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_to_any_compressed_record_costs_one_message_at_most() {
    damage_each_record(true).await;
}

async fn damage_each_record(compress: bool) {
    let (scene, held) = with_everything(Journal::Never, compress).await;
    scene.broker.stop().await;
    let files = scene.fs.files();
    for log in ["copies/catalogue", "marks", "parts", "results", "audit", "ends"] {
        assert!(
            files.iter().any(|file| file.starts_with(format!("/data/logs/broker/{log}"))),
            "{log}"
        );
    }
    let all = files
        .iter()
        .flat_map(|file| places(&scene.fs, file).into_iter().map(move |place| (file, place)));
    for (file, (at, harm)) in common::sweep(all) {
        let case = format!("{}, byte {at}, {harm:?}", file.display());
        let scene = after(&scene, |fs| harm.strike(fs, file, at)).await;
        check(&scene.unwrap_or_else(|why| panic!("{case}: {why}")), &held, harm, &case).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bit_in_the_journal_costs_one_message_at_most_after_a_crash() {
    let (mut scene, held) = with_everything(Journal::Always, true).await;
    // The journal notes its end meanwhile.
    for _ in 0..10 {
        scene.clock.advance(Duration::from_millis(300));
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let left = scene.fs.fork();
    let running = std::mem::replace(&mut scene.fs, left);
    running.process_death();
    let files = Vec::from_iter(
        scene
            .fs
            .files()
            .into_iter()
            .filter(|file| file.to_string_lossy().to_lowercase().contains("journal")),
    );
    let all = files
        .iter()
        .flat_map(|file| places(&scene.fs, file).into_iter().map(move |place| (file, place)));
    let all = Vec::from_iter(all.filter(|(_, (_, harm))| *harm == Harm::Bit));
    assert!(all.len() > 20, "{files:?}");
    for (file, (at, harm)) in common::sweep(all.into_iter().rev()) {
        let case = format!("{}, byte {at}", file.display());
        let scene = after(&scene, |fs| harm.strike(fs, file, at)).await;
        check(&scene.unwrap_or_else(|why| panic!("{case}: {why}")), &held, harm, &case).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_token_stays_out_if_the_catalogue_has_no_copy() {
    let (scene, _) = with_everything(Journal::Never, false).await;
    scene.broker.stop().await;
    let damage = |fs: &SimFileSystem| {
        for log in ["catalogue", "copies/catalogue"] {
            let file = PathBuf::from(format!("/data/logs/broker/{log}/{:020}.seg", 0));
            let at = fs.cached(&file).unwrap().windows(6).rposition(|bytes| bytes == b"revoke");
            Harm::Bytes.strike(fs, &file, at.unwrap());
        }
    };
    let refused = after(&scene, damage).await.err().unwrap();
    assert!(refused.contains("restore this log from a backup"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_has_a_copy_and_without_both_no_message_is_lost() {
    let (scene, held) = with_everything(Journal::Never, false).await;
    let busy = scene.beside("busy", json!({})).await;
    let of_events = || {
        Vec::from_iter(
            scene
                .fs
                .files()
                .into_iter()
                .filter(|file| file.starts_with("/data/logs/broker/events/01")),
        )
    };
    let first = of_events().remove(0);
    while of_events().contains(&first) {
        busy.publish_all(vec![of("x"); 1_000]).await;
        work(&busy).await;
        busy.pass(Duration::from_secs(1)).await;
    }
    scene.broker.stop().await;
    let parts = |file: PathBuf| {
        records(&scene.fs, &file)
            .into_iter()
            .filter(|record| record.2 == 0x19)
            .map(move |record| (file.clone(), record.0))
    };
    let parts = Vec::from_iter(of_events().into_iter().flat_map(parts));
    let strike = |parts: &[(PathBuf, usize)], fs: &SimFileSystem| {
        parts.iter().for_each(|(file, at)| Harm::Bytes.strike(fs, file, at + 40))
    };
    for last in parts.chunks(1).rev().take(2) {
        check(&after(&scene, |fs| strike(last, fs)).await.unwrap(), &held, Harm::Bit, "one part")
            .await;
    }
    let mut scene = after(&scene, |fs| strike(&parts, fs)).await.unwrap();
    for _ in 0..2 {
        for (queue, id, message) in &held {
            let found = scene.broker.message(&name(queue), Seq(*id)).await.unwrap();
            assert_eq!(found.message.content.payload, message.payload);
        }
        assert_eq!(scene.broker.balance(&scene.queue).await.unwrap().missing, 0);
        scene.crash().await;
    }
    assert!(work(&scene).await.starts_with("1 "));
}
