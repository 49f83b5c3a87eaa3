//! A disk that takes no events for a while: who waits is told, nothing is promised that cannot be kept, and it goes on by itself.

use broker_tests::clock::Clock;
use broker_tests::common;
use broker_tests::common::{
    ack, ask, declare, disk, events_written, message, name, on_disk, publish, receive, text,
};
use broker_tests::served::Served;
use plimsoll::fs::sim::{Fault as Bad, OpKind, SimFileSystem, What};
use plimsoll_broker_core::api::{Fault, NewMessage, QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;

const SOON: Duration = testkit::PATIENCE;

fn options(fs: &SimFileSystem) -> BrokerOptions {
    let mut options = on_disk(fs);
    // Nothing in reserve, so that a full disk is met at once.
    options.node.limits.pool.kept_back = plimsoll::Size(0);
    options.node.limits.pool.budget_cap = plimsoll::Size(0);
    options.node.limits.pool.prepared = 0;
    options.answer_max = Duration::from_secs(1);
    options
}

/// With no space for an event a receive had no answer, for as long as there was none, and its queue was said to have no
/// consumer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q7_while_no_event_can_be_written_receivers_are_told_so() {
    let fs = disk(3);
    let broker = Broker::start(options(&fs)).await.unwrap();
    let jobs = name("jobs");
    let settings = QueueSettings { max_attempts: 1_000, ..QueueSettings::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, "held").await;
    publish(&broker, &jobs, "next").await;
    let held = receive(&broker, &jobs, 1, SOON).await;
    fs.inject(Bad::nth(OpKind::Create, 0, What::Errno(28)).forever());
    let served = Served::over(broker.clone(), tempfile::tempdir().unwrap(), |_| {});
    let ready = async || served.ask("GET", "/readyz", "").await;
    assert_eq!(ready().await.status, 200, "workers still go on");
    // Events go on until their file is full; the first that finds no other is answered, with what is certain.
    let longer = Verb::Extend(Duration::from_secs(600));
    let mut last = Ok(Vec::new());
    for _ in 0..10_000 {
        last = common::settle(&broker, &jobs, longer, vec![held[0].receipt.clone()], None).await;
        if last.is_err() {
            break;
        }
    }
    assert!(matches!(last, Err(Fault::Unknown(_))), "{last:?}");
    let told = broker.receive(&jobs, ask(1, Duration::ZERO)).await;
    assert!(matches!(&told, Err(Fault::Unavailable(why)) if why.contains("event log")), "{told:?}");
    let why = broker.explain(&jobs).await.unwrap();
    assert!(why.receive.iter().any(|waits| waits.reason == "storage"), "{why:?}");
    until("it is not ready", async || ready().await.status == 503).await;
    assert!(ready().await.text().contains("for lack of space"));
    // Space comes back, and nobody has to do anything.
    fs.clear_faults();
    let next = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!((text(&next[0]), next[0].attempts), ("next", 1));
    assert_eq!(ack(&broker, &jobs, &held[0].receipt).await, Settled::Done);
    until("it is ready again", async || ready().await.status == 200).await;
    broker.stop().await;
}

/// Each data directory has an engine of its own, and each took the whole of what a device allows for spares.
#[tokio::test(flavor = "multi_thread")]
async fn data_directories_on_one_device_share_what_it_allows_for_spares() {
    const KEPT_BACK: u64 = 1 << 20;
    let fs = disk(6);
    fs.prepare_dir("/other").unwrap();
    fs.set_capacity(Some(1 << 30));
    let mut options = on_disk(&fs);
    options.data.push("/other".into());
    options.node.limits.pool.kept_back = plimsoll::Size(KEPT_BACK);
    let broker = Broker::start(options).await.unwrap();
    let pools = loop {
        let pools: Vec<_> = broker.nodes().iter().flat_map(|node| node.stats().pools).collect();
        if pools.iter().all(|pool| pool.kept_back_missing == 0 && pool.kept_back_bytes > 0) {
            break pools;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(pools.len(), 2);
    assert_eq!(pools.iter().map(|pool| pool.kept_back_bytes).sum::<u64>(), KEPT_BACK, "{pools:?}");
    broker.stop().await;
}

/// A shard whose events fail at once again was loaded again without a pause, tens of times a second.
#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_fails_again_and_again_is_loaded_with_pauses() {
    let fs = disk(4);
    let broker = Broker::start(options(&fs)).await.unwrap();
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "kept").await;
    events_written(&broker, &jobs).await;
    fs.inject(Bad::nth(OpKind::Write, 0, What::Errno(5)).forever());
    fs.inject(Bad::nth(OpKind::Sync, 0, What::Errno(5)).forever());
    let begun = tokio::time::Instant::now();
    while begun.elapsed() < Duration::from_secs(3) {
        let refused = broker.pause(&jobs, true).await;
        assert!(refused.is_err(), "{refused:?}");
    }
    let reloads = broker.stats().reloads;
    assert!((1..=8).contains(&reloads), "{reloads} in 3 s");
    fs.clear_faults();
    for _ in 0..100 {
        if broker.pause(&jobs, false).await.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let got = receive(&broker, &jobs, 1, Duration::from_secs(20)).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["kept"]);
    broker.stop().await;
}

/// Keys whose messages are to be freed are written to a log of their own first. Where that found no space it was tried forty
/// times a second, with a warning each.
#[tokio::test(flavor = "multi_thread")]
async fn marks_that_find_no_space_are_tried_again_with_pauses() {
    let fs = disk(5);
    let broker = Broker::start(common::Journal::Never.with(options(&fs))).await.unwrap();
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    // More than a file holds.
    for at in 0..40 {
        let keyed = NewMessage { key: Some(at.to_string()), ..message(&"x".repeat(4_000)) };
        broker.publish(&jobs, vec![keyed]).await.unwrap();
    }
    // The event log gets its file.
    let first = receive(&broker, &jobs, 1, Duration::ZERO).await;
    assert_eq!(ack(&broker, &jobs, &first[0].receipt).await, Settled::Done);
    fs.inject(Bad::nth(OpKind::Create, 0, What::Errno(28)).forever());
    fs.record(true);
    loop {
        let got = receive(&broker, &jobs, 32, Duration::ZERO).await;
        if got.is_empty() {
            break;
        }
        let receipts = got.into_iter().map(|delivered| delivered.receipt).collect();
        common::settle(&broker, &jobs, Verb::Ack, receipts, None).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let tries = fs.trace().iter().filter(|op| op.kind == OpKind::Create).count();
    assert!((1..20).contains(&tries), "{tries} in 2 s");
    fs.clear_faults();
    broker.stop().await;
}

/// Each priority of each queue kept its last large file for ever: a small disk was full of empty queues, and publishing stopped.
#[tokio::test(flavor = "multi_thread")]
async fn an_empty_queue_gives_its_large_files_back() {
    let fs = disk(9);
    let clock = Arc::new(Clock::new(0));
    let start = || {
        let mut options = on_disk(&fs);
        // With the journal, these messages would be finished before they need a file.
        (options.node.segment_size, options.node.journal) = (1 << 20, false);
        options.clock = Some(Arc::<Clock>::clone(&clock));
        Broker::start(options)
    };
    let broker = start().await.unwrap();
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    let large = "x".repeat(20_000);
    for _ in 0..20 {
        publish(&broker, &jobs, &large).await;
        let got = receive(&broker, &jobs, 1, SOON).await;
        assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Done);
    }
    let on_disk = async |broker: &Broker| broker.show(&jobs).await.unwrap().bytes_on_disk;
    assert!(on_disk(&broker).await > 64 << 10);
    // A quiet time, and then the engine's own.
    for _ in 0..400 {
        clock.advance(Duration::from_secs(30));
        tokio::time::sleep(Duration::from_millis(25)).await;
        if on_disk(&broker).await <= 64 << 10 {
            break;
        }
    }
    assert_eq!(on_disk(&broker).await, 64 << 10);
    // Nothing else is another: the next number, also after a crash, and what is published now.
    assert_eq!(publish(&broker, &jobs, "next").await, 21);
    fs.process_death();
    let broker = start().await.unwrap();
    assert_eq!(broker.troubled(), []);
    assert_eq!(publish(&broker, &jobs, "last").await, 22);
    let got = receive(&broker, &jobs, 2, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["next", "last"]);
    broker.stop().await;
}
