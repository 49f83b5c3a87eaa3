//! Dead messages, restarts included.

use broker_tests::common;
use broker_tests::common::{declare, name, no_backoff, options, publish, receive};
use plimsoll_broker_core::api::{DeadMessage, Moved, QueueSettings, Seq, Settled, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event::DeadReason;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

/// Takes the next message, and ends its delivery with a word.
async fn fail(broker: &Broker, queue: &QueueName, verb: Verb, error: Option<&str>) {
    let got = receive(broker, queue, 1, SOON).await;
    let receipts = vec![got[0].receipt.clone()];
    let settled = common::settle(broker, queue, verb, receipts, error).await.unwrap();
    assert_eq!(settled, [Settled::Done]);
}

async fn settle(broker: &Broker, queue: &QueueName, verb: Verb, receipt: &str) -> Settled {
    common::settle(broker, queue, verb, vec![receipt.to_owned()], None).await.unwrap()[0]
}

async fn dead(broker: &Broker, queue: &QueueName) -> Vec<DeadMessage> {
    broker.dead(queue, None, 1_000).await.unwrap().dead
}

/// Why and when a message died is the same after restarts, from events and from a snapshot alike.
#[tokio::test(flavor = "multi_thread")]
async fn why_and_when_a_message_died_survives_restarts_and_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let mut often = options(dir.path());
    // A snapshot after every few events.
    often.snapshot_bytes = 64;
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    declare(&broker, &jobs).await;
    for payload in ["a", "b", "c"] {
        publish(&broker, &jobs, payload).await;
    }
    fail(&broker, &jobs, Verb::Reject, Some("no such address")).await;
    for attempt in 1..=5 {
        // What was said last is what is shown.
        let error = (attempt < 5).then(|| format!("try {attempt}"));
        fail(&broker, &jobs, Verb::Nack, error.as_deref()).await;
    }
    let told = dead(&broker, &jobs).await;
    let [first, second] = told.as_slice() else { panic!("{told:?}") };
    assert_eq!((first.seq, first.reason), (Seq(1), DeadReason::Rejected));
    assert_eq!(first.error.as_deref(), Some("no such address"));
    assert_eq!((second.seq, second.reason, second.attempts), (Seq(2), DeadReason::Attempts, 5));
    assert_eq!(second.error.as_deref(), Some("try 4"));
    assert!(second.died_ms >= first.died_ms && first.died_ms > 0);
    broker.stop().await;
    drop(broker);

    let broker = Broker::start(often.clone()).await.unwrap();
    assert_eq!(dead(&broker, &jobs).await, told, "from its events");
    for _ in 0..20 {
        broker.pause(&jobs, true).await.unwrap();
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    broker.stop().await;
    drop(broker);

    let broker = Broker::start(often).await.unwrap();
    assert_eq!(dead(&broker, &jobs).await, told, "from a snapshot");
    broker.stop().await;
}

/// A receipt from before the redrive settles nothing: whoever has it gave the message up, and another works on it now.
#[tokio::test(flavor = "multi_thread")]
async fn q6_attempts_start_anew_and_an_old_receipt_settles_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let settings = QueueSettings { max_attempts: 2, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, "a").await;
    let old = receive(&broker, &jobs, 1, SOON).await.remove(0).receipt;
    assert_eq!(settle(&broker, &jobs, Verb::Reject, &old).await, Settled::Done);
    assert_eq!(
        broker.redrive(&jobs, None).await.unwrap(),
        Moved { redriven: 1, ..Moved::default() }
    );
    broker.stop().await;
    drop(broker);

    let broker = Broker::start(options(dir.path())).await.unwrap();
    assert_eq!(settle(&broker, &jobs, Verb::Ack, &old).await, Settled::Gone);
    for attempt in 1..=2 {
        let got = receive(&broker, &jobs, 1, SOON).await.remove(0);
        assert_eq!(got.attempts, attempt);
        assert_eq!(settle(&broker, &jobs, Verb::Ack, &old).await, Settled::Gone);
        assert_eq!(settle(&broker, &jobs, Verb::Nack, &got.receipt).await, Settled::Done);
    }
    let told = dead(&broker, &jobs).await;
    assert_eq!((told[0].reason, told[0].attempts), (DeadReason::Attempts, 2));
    broker.stop().await;
}

/// Of too many dead messages those go that died first, also when the limit is lowered; and they are counted.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_keeps_only_so_many_dead_messages() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let at_most = |max_dead| QueueSettings { max_dead, ..no_backoff() };
    broker.declare(&jobs, at_most(2), None).await.unwrap();
    for payload in ["a", "b", "c", "d"] {
        publish(&broker, &jobs, payload).await;
    }
    // The first message dies last.
    let first = receive(&broker, &jobs, 1, SOON).await.remove(0);
    for _ in 0..3 {
        fail(&broker, &jobs, Verb::Reject, None).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!(settle(&broker, &jobs, Verb::Reject, &first.receipt).await, Settled::Done);
    let numbers = async |broker: &Broker| {
        let mut numbers = Vec::new();
        // The event that lets them go follows the one that they died by.
        for _ in 0..100 {
            numbers = dead(broker, &jobs).await.iter().map(|one| one.seq.0).collect();
            if numbers.len() <= 2 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        numbers
    };
    assert_eq!(numbers(&broker).await, [1, 4]);
    assert_eq!(broker.stats().dead_trimmed, 2);
    broker.stop().await;
    drop(broker);

    let broker = Broker::start(options(dir.path())).await.unwrap();
    assert_eq!(numbers(&broker).await, [1, 4]);
    broker.declare(&jobs, at_most(1), Some(1)).await.unwrap();
    for _ in 0..100 {
        if numbers(&broker).await == [1] {
            return broker.stop().await;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("{:?} are dead", numbers(&broker).await);
}
