//! Idempotency keys: a refusal leaves no mark, what is stored is stored once, over restarts too.

use broker_tests::common;
use broker_tests::common::{
    ack, declare, disk, message, name, on_disk, options, receive, start, text,
};
use plimsoll::fs::Space;
use plimsoll::fs::sim::{Fault as Bad, OpKind, SimFileSystem, What};
use plimsoll::{LogName, LogOptions, Node};
use plimsoll_broker_core::api::{
    Fault, NewMessage, Overflow, PublishAnswer, QueueId, QueueSettings, Seq, Settled, Verb,
};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use plimsoll_broker_core::event::{Entry, Stamp};
use plimsoll_broker_core::name::QueueName;
use plimsoll_broker_core::state::{Frame, Shard};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;

const SOON: Duration = testkit::PATIENCE;

fn keyed(key: &str, payload: &str) -> NewMessage {
    NewMessage { key: Some(key.to_owned()), ..message(payload) }
}

async fn publish(broker: &Broker, queue: &QueueName, message: NewMessage) -> PublishAnswer {
    broker.publish(queue, vec![message]).await.unwrap().pop().unwrap()
}

/// The mark was set before the message was stored; the store failed, and the retry was told "duplicate": the message existed
/// nowhere.
#[tokio::test(flavor = "multi_thread")]
async fn case_f7_a_refused_publish_leaves_no_mark() {
    let fs = SimFileSystem::new(7);
    fs.prepare_dir("/").unwrap();
    let sim = |fs: &SimFileSystem| {
        let mut options = common::defaults(vec!["/data".into()]);
        options.node.segment_size = 64 << 10;
        options.fs = Some(Arc::new(fs.process()));
        options
    };
    let broker = Broker::start(sim(&fs)).await.unwrap();
    let queue = name("orders");
    let settings = QueueSettings { max_queue_depth: 1, ..QueueSettings::default() };
    broker.declare(&queue, settings, None).await.unwrap();
    publish(&broker, &queue, message("in the way")).await.unwrap();
    // The queue is full.
    let refused = publish(&broker, &queue, keyed("K1", "pay")).await;
    assert!(matches!(refused, Err(Fault::Full(_))), "{refused:?}");
    let got = receive(&broker, &queue, 1, SOON).await;
    ack(&broker, &queue, &got[0].receipt).await;
    // The disk does not take it.
    fs.inject(Bad::nth(OpKind::Write, 0, What::Errno(5)).forever());
    fs.inject(Bad::nth(OpKind::Sync, 0, What::Errno(5)).forever());
    let failed = publish(&broker, &queue, keyed("K1", "pay")).await;
    assert!(matches!(failed, Err(Fault::Unknown(_) | Fault::Unavailable(_))), "{failed:?}");
    fs.clear_faults();
    // The disk is nearly full.
    let total = 1 << 40;
    let full = Space { total, available: total / 50, ..Space::default() };
    fs.set_space(Some(full));
    until("the level changes", async || {
        broker.nodes()[0].pressure().level == plimsoll::Level::Hard
    })
    .await;
    let refused = publish(&broker, &queue, keyed("K1", "pay")).await;
    assert!(matches!(refused, Err(Fault::Limited(_))), "{refused:?}");
    fs.set_space(None);
    until("the level changes", async || broker.nodes()[0].pressure().level == plimsoll::Level::Ok)
        .await;
    // The retry stores it, once; the third is told so, also after the process was killed.
    let mut stored = publish(&broker, &queue, keyed("K1", "pay")).await;
    for _ in 0..100 {
        // The log is opened again meanwhile.
        if stored.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        stored = publish(&broker, &queue, keyed("K1", "pay")).await;
    }
    let stored = stored.unwrap();
    assert!(!stored.duplicate);
    let again = publish(&broker, &queue, keyed("K1", "pay")).await.unwrap();
    assert_eq!((again.seq, again.duplicate), (stored.seq, true));
    drop(broker);
    fs.process_death();
    let broker = Broker::start(sim(&fs)).await.unwrap();
    let again = publish(&broker, &queue, keyed("K1", "pay")).await.unwrap();
    assert_eq!((again.seq, again.duplicate), (stored.seq, true));
    let other = publish(&broker, &queue, keyed("K1", "pay twice")).await;
    assert!(matches!(other, Err(Fault::KeyReused(seq)) if seq == stored.seq), "{other:?}");
    let got = receive(&broker, &queue, 5, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["pay"]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_with_one_key_at_once_are_stored_once() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let queue = name("orders");
    declare(&broker, &queue).await;
    let at_once = (0..50).map(|_| publish(&broker, &queue, keyed("same", "pay")));
    let answers = futures_util::future::join_all(at_once).await;
    let first = answers[0].as_ref().unwrap().seq;
    assert!(answers.iter().all(|answer| answer.as_ref().unwrap().seq == first));
    let new = answers.iter().filter(|answer| !answer.as_ref().unwrap().duplicate).count();
    assert_eq!(new, 1);
    // Within one publish too.
    let twice =
        broker.publish(&queue, vec![keyed("k", "a"), keyed("k", "a"), keyed("l", "b")]).await;
    let twice: Vec<_> =
        twice.unwrap().into_iter().map(|answer| answer.unwrap().duplicate).collect();
    assert_eq!(twice, [false, true, false]);
    assert_eq!(broker.show(&queue).await.unwrap().summary.counts.ready, 3);
    broker.stop().await;
}

/// A duplicate counted each time that its publish was looked at: after a delay, and where the queue had no room for all.
#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let queue = name("orders");
    let settings = QueueSettings { max_queue_depth: 2, ..QueueSettings::default() };
    broker.declare(&queue, settings, None).await.unwrap();
    publish(&broker, &queue, keyed("k", "a")).await.unwrap();
    // There is room for the first; so that the second can be refused, what comes behind it is looked at again.
    let answers = vec![message("b"), message("c"), keyed("k", "a")];
    let answers = broker.publish(&queue, answers).await.unwrap();
    assert!(answers[0].is_ok() && matches!(answers[1], Err(Fault::Full(_))), "{answers:?}");
    assert!(matches!(&answers[2], Ok(stored) if stored.duplicate), "{answers:?}");
    assert_eq!(broker.stats().duplicates, 1);
    broker.stop().await;
}

/// A message that is acknowledged is freed with its segment; its key stays known all the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_known_after_its_message_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let queue = name("orders");
    declare(&broker, &queue).await;
    let first = publish(&broker, &queue, keyed("first", "x")).await.unwrap();
    let big = "y".repeat(60_000);
    for _ in 0..40 {
        publish(&broker, &queue, message(&big)).await.unwrap();
    }
    let mut left = 41;
    while left > 0 {
        let got = receive(&broker, &queue, 32, SOON).await;
        left -= got.len();
        for one in got {
            ack(&broker, &queue, &one.receipt).await;
        }
    }
    // Its segment goes.
    for _ in 0..200 {
        if broker.show(&queue).await.unwrap().bytes_on_disk <= 1 << 20 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(broker.show(&queue).await.unwrap().bytes_on_disk <= 1 << 20);
    for _ in 0..2 {
        let again = publish(&broker, &queue, keyed("first", "x")).await.unwrap();
        assert_eq!((again.seq, again.duplicate), (first.seq, true));
    }
    broker.stop().await;
    drop(broker);
    let broker = Broker::start(options(dir.path())).await.unwrap();
    let again = publish(&broker, &queue, keyed("first", "x")).await.unwrap();
    assert_eq!((again.seq, again.duplicate), (first.seq, true));
    broker.stop().await;
}

/// One queue may use what the others do not: an eighth of the room was full after some 62,000 keys.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_has_the_room_for_keys_that_others_do_not_use() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let queue = name("orders");
    let settings = QueueSettings { max_queue_depth: 0, ..QueueSettings::default() };
    broker.declare(&queue, settings, None).await.unwrap();
    let first = publish(&broker, &queue, keyed("first", "x")).await.unwrap();
    for batch in 0..80 {
        let batch = (0..1_000).map(|at| keyed(&format!("{batch}-{at}"), "x")).collect();
        broker.publish(&queue, batch).await.unwrap();
    }
    let again = publish(&broker, &queue, keyed("first", "x")).await.unwrap();
    assert_eq!((again.seq, again.duplicate), (first.seq, true));
    assert_eq!(broker.stats().marks_dropped, 0);
    broker.stop().await;
}

/// Takes the next message and ends it so.
async fn end(broker: &Broker, queue: &QueueName, verb: Verb) -> String {
    let got = receive(broker, queue, 1, SOON).await;
    let settled =
        common::settle(broker, queue, verb, vec![got[0].receipt.clone()], None).await.unwrap();
    assert_eq!(settled, [Settled::Done]);
    text(&got[0]).to_owned()
}

/// Somebody took a dead letter and published it again, with its key, to the queue that it had died in: it was answered as a
/// duplicate, and was nowhere.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_is_published_again_by_hand_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    // A snapshot is written as often as can be.
    let options = || BrokerOptions { snapshot_bytes: 1, ..options(dir.path()) };
    let mut broker = Broker::start(options()).await.unwrap();
    let (jobs, failed) = (name("jobs"), name("failed"));
    declare(&broker, &failed).await;
    let dead_letter_queue = Some("failed".to_owned());
    let settings = QueueSettings { dead_letter_queue, ..QueueSettings::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    for (round, restarts) in [false, true, true].into_iter().enumerate() {
        let mail = keyed("K1", "mail");
        let stored = publish(&broker, &jobs, mail.clone()).await.unwrap();
        assert!(!stored.duplicate, "round {round}");
        let again = publish(&broker, &jobs, mail).await.unwrap();
        assert_eq!((again.seq, again.duplicate), (stored.seq, true), "while it lives");
        assert_eq!(end(&broker, &jobs, Verb::Reject).await, "mail");
        assert_eq!(end(&broker, &failed, Verb::Ack).await, "mail");
        if restarts {
            broker.stop().await;
            drop(broker);
            broker = Broker::start(options()).await.unwrap();
        }
    }
    // With other content too: the key is free.
    assert!(!publish(&broker, &jobs, keyed("K1", "other")).await.unwrap().duplicate);
    broker.stop().await;
}

/// A late retry must not bring back what was purged, dropped or done.
#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_purged_and_dropped_messages_count_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = start(dir.path()).await;
    let (jobs, small) = (name("jobs"), name("small"));
    declare(&broker, &jobs).await;
    let (max_messages, overflow) = (1, Overflow::DropOldest);
    let settings = QueueSettings { max_messages, overflow, ..QueueSettings::default() };
    broker.declare(&small, settings, None).await.unwrap();
    let mut stored = Vec::new();
    for (queue, key) in [(&jobs, "done"), (&jobs, "purged"), (&small, "dropped")] {
        stored.push((queue, key, publish(&broker, queue, keyed(key, "x")).await.unwrap().seq));
        if key == "done" {
            end(&broker, queue, Verb::Ack).await;
        }
    }
    publish(&broker, &small, message("new")).await.unwrap();
    broker.purge(&jobs, true).await.unwrap();
    for restarted in [false, true] {
        if restarted {
            broker.stop().await;
            drop(broker);
            broker = start(dir.path()).await;
        }
        for (queue, key, seq) in &stored {
            let again = publish(&broker, queue, keyed(key, "x")).await.unwrap();
            assert_eq!((again.seq, again.duplicate), (*seq, true), "{key}, {restarted}");
        }
    }
    broker.stop().await;
}

/// A message that died by an event that was lost lives again: published once more meanwhile, it would be there twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_free_and_its_message_listed_only_when_the_death_is_durable() {
    let fs = disk(8);
    let jobs = name("jobs");
    let mut broker = Broker::start(on_disk(&fs)).await.unwrap();
    declare(&broker, &jobs).await;
    for round in 0..5 {
        let mail = || keyed(&format!("K{round}"), "mail");
        publish(&broker, &jobs, mail()).await.unwrap();
        // Its files are open under the names that faults go by.
        broker.stop().await;
        drop(broker);
        broker = Broker::start(common::in_own_logs(&fs)).await.unwrap();
        let got = receive(&broker, &jobs, 1, SOON).await;
        fs.inject(Bad::nth(OpKind::Sync, 0, What::Errno(5)).on("events/"));
        let receipt = vec![got[0].receipt.clone()];
        let (rejected, listed, peeked, stored) = tokio::join!(
            common::settle(&broker, &jobs, Verb::Reject, receipt, None),
            broker.dead(&jobs, None, 9),
            broker.peek_dead(&jobs, None, 9),
            publish(&broker, &jobs, mail())
        );
        fs.clear_faults();
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!(counts.ready + counts.in_flight, 1, "{rejected:?} {stored:?} {counts:?}");
        let shown = [listed.map(|of| of.dead.len()), peeked.map(|of| of.messages.len())];
        assert!(shown.iter().flatten().all(|count| *count as u64 <= counts.dead), "{shown:?}");
        broker.purge(&jobs, true).await.unwrap();
        for one in receive(&broker, &jobs, 1, Duration::ZERO).await {
            ack(&broker, &jobs, &one.receipt).await;
        }
        let _ = common::settle(&broker, &jobs, Verb::Ack, vec![got[0].receipt.clone()], None)
            .await
            .unwrap();
    }
    broker.stop().await;
}

/// The last whole snapshot of the first queue's shard, without the events after it.
fn last_snapshot(dir: &Path) -> Shard {
    let node = Node::builder(dir.join("data")).open().unwrap();
    let mut options = LogOptions::default();
    options.small = true;
    let log = node.open_log(&LogName::new("broker/events/01").unwrap(), options).unwrap();
    let mut reader = log.read_from(log.head()).unwrap();
    let (mut parts, mut whole) = (Vec::new(), Vec::new());
    while let Some(record) = reader.next().unwrap() {
        match Entry::decode(&record.payload).unwrap() {
            Entry::SnapshotBegin { .. } => parts.clear(),
            Entry::SnapshotPart(part) => parts.push(part),
            Entry::SnapshotEnd { .. } => whole = std::mem::take(&mut parts),
            _ => {}
        }
    }
    Shard::restore(&whole, &Frame::from(Stamp { boot: 1, boot_ms: 0, wall_ms: 0 })).unwrap()
}

/// Version 0.1.0 does not start with that item.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_names_a_purged_dead_message_only_if_its_queue_has_keys() {
    for (mail, named) in [(message("mail"), false), (keyed("K1", "mail"), true)] {
        let dir = tempfile::tempdir().unwrap();
        let options = || BrokerOptions { snapshot_bytes: 1, ..options(dir.path()) };
        let mut broker = Broker::start(options()).await.unwrap();
        let jobs = name("jobs");
        declare(&broker, &jobs).await;
        let seq = publish(&broker, &jobs, mail).await.unwrap().seq;
        end(&broker, &jobs, Verb::Reject).await;
        broker.purge(&jobs, true).await.unwrap();
        // More events, until a snapshot is newer than the purge.
        for round in 1.. {
            for _ in 0..40 * round {
                publish(&broker, &jobs, message("more")).await.unwrap();
                end(&broker, &jobs, Verb::Ack).await;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            broker.stop().await;
            drop(broker);
            let shard = last_snapshot(dir.path());
            if shard.queue(QueueId(1)).is_some_and(|queue| queue.next_seq() > Seq(seq.0 + 1)) {
                assert_eq!(shard.has_lost_its_key(QueueId(1), seq), named);
                break;
            }
            assert!(round < 6, "no snapshot was written");
            broker = Broker::start(options()).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_counts_as_long_as_the_setting_says_over_restarts_too() {
    let (dir, queue) = (tempfile::tempdir().unwrap(), name("jobs"));
    let clock = Arc::new(broker_tests::still::StillClock::new(1 << 40));
    let mut options = options(dir.path());
    options.key_window = Duration::from_mins(30);
    clock.set_in(&mut options);
    for duplicates in [[false, true], [true, true], [true, false]] {
        let broker = Broker::start(options.clone()).await.unwrap();
        broker.declare(&queue, QueueSettings::default(), None).await.unwrap();
        for duplicate in duplicates {
            assert_eq!(
                publish(&broker, &queue, keyed("k", "a")).await.unwrap().duplicate,
                duplicate
            );
            clock.advance(Duration::from_mins(7));
        }
        broker.stop().await;
    }
}

/// A batch that goes on in a new file is committed in two parts.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_part_of_a_batch_counts_as_stored_if_only_the_second_fails() {
    let (mut split, payload) = (0, "x".repeat(10_000));
    for (before, delay_ms) in (1..6).flat_map(|before| [(before, 0), (before, 1)]) {
        let (fs, queue) = (disk(1), name("orders"));
        let broker = Broker::start(common::in_own_logs(&fs)).await.unwrap();
        declare(&broker, &queue).await;
        let one = |nth: usize| NewMessage { delay_ms, ..keyed(&nth.to_string(), &payload) };
        broker.publish(&queue, (0..before).map(one).collect()).await.unwrap();
        fs.inject(Bad::nth(OpKind::Sync, 1, What::Errno(5)).on("queue/"));
        let answers =
            broker.publish(&queue, (before..before + 3).map(one).collect()).await.unwrap();
        fs.clear_faults();
        split += usize::from(answers[0].is_ok() && answers[2].is_err());
        for nth in 0..before + 3 {
            until("a repeat", async || publish(&broker, &queue, one(nth)).await.ok()).await;
        }
        let mut got = Vec::new();
        while got.len() < before + 3 {
            got.extend(receive(&broker, &queue, 32, SOON).await);
        }
        for delivered in &got {
            ack(&broker, &queue, &delivered.receipt).await;
        }
        let view = broker.show(&queue).await.unwrap();
        assert_eq!((got.len(), view.summary.counts.stored(), view.bytes), (before + 3, 0, 0));
        broker.stop().await;
    }
    assert!(split > 0, "no batch was split");
}
