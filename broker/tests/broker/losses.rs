//! A record that holds no message, or an event that is lost, takes no other message along.

use broker_tests::common;
use broker_tests::common::Journal;
use broker_tests::common::{ack, declare, message, name, publish, receive, text};
use plimsoll::clock::SystemClock;
use plimsoll::fs::OsFileSystem;
use plimsoll_broker_core::api::{NewMessage, Seq, Verb};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::name::QueueName;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use testkit::PATIENCE;
use testkit::asynchronous::until_long;

const LANE: &str = "data/logs/broker/queue/0000000000000001/4";
const EVENTS: &str = "data/logs/broker/events/01";

async fn start(dir: &Path, journal: Journal) -> Broker {
    let mut options = journal.with(BrokerOptions::new(vec![dir.join("data")]));
    // Its messages are alike, and must fill files.
    (options.node.segment_size, options.node.compress) = (64 << 10, false);
    Broker::start(options).await.unwrap()
}

async fn stop(broker: Broker) {
    broker.stop().await;
}

/// Publishes messages whose payloads begin with their ids.
async fn fill(broker: &Broker, queue: &QueueName, ids: std::ops::RangeInclusive<u64>, len: usize) {
    let all: Vec<NewMessage> = ids.map(|id| message(&format!("{id:<len$}"))).collect();
    for batch in all.chunks(32) {
        assert!(broker.publish(queue, batch.to_vec()).await.unwrap().iter().all(Result::is_ok));
    }
}

/// Acknowledges all that is ready, one at a time, so that the read-ahead is full for long.
async fn drain(broker: &Broker, queue: &QueueName) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    until_long("the queue is empty", async || {
        while let Some(one) = receive(broker, queue, 1, Duration::ZERO).await.pop() {
            ids.insert(text(&one).trim().parse().unwrap());
            ack(broker, queue, &one.receipt).await;
        }
        broker.show(queue).await.unwrap().summary.counts.ready == 0
    })
    .await;
    ids
}

fn last_file(log: &Path) -> PathBuf {
    fs::read_dir(log).unwrap().map(|file| file.unwrap().path()).max().unwrap()
}

/// The bytes of a file that are written.
fn used(file: &Path) -> usize {
    fs::read(file).unwrap().iter().rposition(|byte| *byte != 0).unwrap()
}

fn flip_and_repair(dir: &Path, file: &Path, at: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[at] ^= 1;
    fs::write(file, bytes).unwrap();
    plimsoll::repair::repair(&OsFileSystem, &SystemClock, &dir.join("data"), None).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_message_behind_a_full_read_ahead_takes_no_other_along() {
    let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
    let broker = start(dir.path(), Journal::Always).await;
    declare(&broker, &jobs).await;
    fill(&broker, &jobs, 1..=513, 8).await;
    broker.cancel(&jobs, Seq(513)).await.unwrap();
    stop(broker).await;
    let broker = start(dir.path(), Journal::Always).await;
    assert_eq!(drain(&broker, &jobs).await, (1..=512).collect());
    stop(broker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_of_the_newest_message_takes_no_other_along() {
    let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
    let broker = start(dir.path(), Journal::Never).await;
    declare(&broker, &jobs).await;
    fill(&broker, &jobs, 1..=512, 8).await;
    publish(&broker, &jobs, "the newest").await;
    stop(broker).await;
    let file = last_file(&dir.path().join(LANE));
    let at = fs::read(&file).unwrap().windows(10).position(|bytes| bytes == b"the newest");
    flip_and_repair(dir.path(), &file, at.unwrap());
    let broker = start(dir.path(), Journal::Never).await;
    assert_eq!(drain(&broker, &jobs).await, (1..=512).collect());
    stop(broker).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn after_a_repair_only_messages_are_counted_and_no_id_comes_again() {
    let kinds: [fn(&mut NewMessage); 3] = [
        |_| {},
        |message| message.fairness_key = Some("a".to_owned()),
        |message| message.delay_ms = 1,
    ];
    for (kind, lost) in kinds.into_iter().flat_map(|kind| [1, 150, 300].map(|lost| (kind, lost))) {
        let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
        let broker = start(dir.path(), Journal::Never).await;
        declare(&broker, &jobs).await;
        let mut all = Vec::from_iter((1..=300).map(|id| message(&format!("  {id} "))));
        all.iter_mut().for_each(kind);
        assert!(broker.publish(&jobs, all).await.unwrap().iter().all(Result::is_ok));
        stop(broker).await;
        let payload = format!("  {lost} ");
        let file = last_file(&last_file(dir.path().join(LANE).parent().unwrap()));
        let bytes = fs::read(&file).unwrap();
        let at = bytes.windows(payload.len()).position(|bytes| bytes == payload.as_bytes());
        flip_and_repair(dir.path(), &file, at.unwrap());
        // The second start has the gap from a snapshot.
        stop(start(dir.path(), Journal::Never).await).await;
        let broker = start(dir.path(), Journal::Never).await;
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!(counts.ready + counts.delayed, 299, "without {lost}");
        assert!(publish(&broker, &jobs, "301").await > 300, "without {lost}");
        assert_eq!(drain(&broker, &jobs).await, (1..=301).filter(|id| *id != lost).collect());
        stop(broker).await;
    }
}

/// Messages 1 to 4 are given back, dead, cancelled and in flight. The three that stay are then only in the side log.
async fn leave_some_behind(broker: &Broker, queue: &QueueName) {
    let first = receive(broker, queue, 2, PATIENCE).await;
    let later = Verb::NackAfter(Duration::from_secs(3_600));
    for (one, verb) in first.into_iter().zip([later, Verb::Reject]) {
        common::settle(broker, queue, verb, vec![one.receipt], None).await.unwrap();
    }
    broker.cancel(queue, Seq(3)).await.unwrap();
    assert_eq!(receive(broker, queue, 1, PATIENCE).await[0].message.seq, Seq(4));
    let mut left = 60;
    while left > 0 {
        let got = receive(broker, queue, left.min(32), PATIENCE).await;
        left -= got.len();
        let receipts = got.into_iter().map(|one| one.receipt).collect();
        common::settle(broker, queue, Verb::Ack, receipts, None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn a_repair_of_any_event_loses_no_message() {
    let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
    let broker = start(dir.path(), Journal::Never).await;
    declare(&broker, &jobs).await;
    fill(&broker, &jobs, 1..=4, 8).await;
    fill(&broker, &jobs, 5..=70, 4_000).await;
    let events = last_file(&dir.path().join(EVENTS));
    let from = used(&events) + 24;
    leave_some_behind(&broker, &jobs).await;
    let first_file = dir.path().join(LANE).join(format!("{:020}.seg", 0));
    assert!(last_file(&dir.path().join(LANE)) > first_file);
    until_long("the first file is freed", async || !first_file.exists()).await;
    stop(broker).await;
    // No event is shorter than the step.
    for at in (from..used(&events)).step_by(36) {
        let copy = tempfile::tempdir().unwrap();
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.arg("-r").arg(dir.path().join("data")).arg(copy.path()).status().unwrap().success()
        );
        flip_and_repair(copy.path(), &last_file(&copy.path().join(EVENTS)), at);
        let broker = start(copy.path(), Journal::Never).await;
        for id in [1, 2, 4].into_iter().chain(65..=70) {
            let found = broker.message(&jobs, Seq(id)).await;
            assert!(found.is_ok(), "byte {at}: message {id}: {found:?}");
        }
        assert!(drain(&broker, &jobs).await.is_superset(&(65..=70).collect()), "byte {at}");
        stop(broker).await;
    }
}
