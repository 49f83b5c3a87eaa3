//! Dead letters on their way to another queue.

use broker_tests::common;
use broker_tests::common::{declare, name, options, publish, receive, text};
use plimsoll::fs::sim::OpKind;
use plimsoll_broker_core::api::{Counts, QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event::DeadReason;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;
use testkit::asynchronous::until;

const SOON: Duration = testkit::PATIENCE;

fn to(queue: &str) -> QueueSettings {
    QueueSettings { dead_letter_queue: Some(queue.to_owned()), ..QueueSettings::default() }
}

/// Rejects so many messages of `jobs`.
async fn reject(broker: &Broker, count: usize) {
    for _ in 0..count {
        let got = receive(broker, &name("jobs"), 1, SOON).await;
        let receipt = vec![got[0].receipt.clone()];
        let error = Some("no such address");
        let done = common::settle(broker, &name("jobs"), Verb::Reject, receipt, error).await;
        assert_eq!(done.unwrap(), [Settled::Done]);
    }
}

async fn count(broker: &Broker, queue: &QueueName) -> Counts {
    broker.show(queue).await.unwrap().summary.counts
}

/// Waits until nothing is dead in `jobs`.
async fn all_moved(broker: &Broker) {
    for _ in 0..600 {
        if broker.show(&name("jobs")).await.unwrap().summary.counts.dead == 0 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("dead letters stay: {:?}", broker.explain(&name("jobs")).await);
}

/// The queues are in different data directories, each with storage of its own.
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_say_where_they_died() {
    let dir = tempfile::tempdir().unwrap();
    let mut two = options(dir.path());
    two.data.push(dir.path().join("more"));
    let broker = Broker::start(two).await.unwrap();
    let (jobs, grave) = (name("jobs"), name("grave"));
    let elsewhere = QueueSettings { data_dir: 1, ..QueueSettings::default() };
    broker.declare(&grave, elsewhere, None).await.unwrap();
    broker.declare(&jobs, to("grave"), None).await.unwrap();
    publish(&broker, &jobs, "a").await;
    publish(&broker, &jobs, "b").await;
    reject(&broker, 1).await;
    all_moved(&broker).await;
    let got = receive(&broker, &grave, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["a"]);
    let letter = got[0].message.content.dead_letter.clone().unwrap();
    assert_eq!((letter.name.as_str(), letter.seq.0, letter.attempts), ("jobs", 1, 1));
    assert_eq!(letter.reason, DeadReason::Rejected);
    assert_eq!(letter.error.as_deref(), Some("no such address"));
    assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.ready, 1);
    broker.stop().await;
}

/// A full dead-letter queue keeps dead letters where they are, and says so; they go on by themselves when there is room, or when
/// the queue that was deleted is there again.
#[tokio::test(flavor = "multi_thread")]
async fn q7_q8_dead_letters_wait_for_their_queue_and_say_why() {
    let dir = tempfile::tempdir().unwrap();
    let broker = common::start(dir.path()).await;
    let (jobs, grave) = (name("jobs"), name("grave"));
    let small = QueueSettings { max_queue_depth: 1, ..QueueSettings::default() };
    broker.declare(&grave, small, None).await.unwrap();
    broker.declare(&jobs, to("grave"), None).await.unwrap();
    for payload in ["a", "b"] {
        publish(&broker, &jobs, payload).await;
    }
    reject(&broker, 2).await;
    let waits = async |word: &str| {
        for _ in 0..200 {
            let explained = broker.explain(&jobs).await.unwrap().dead_letters;
            if explained.iter().any(|why| why.detail.contains(word)) {
                assert_eq!(broker.waiting_letters()[0].0, jobs);
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("nothing says {word:?}");
    };
    waits("max_queue_depth").await;
    assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.dead, 1);
    let first = receive(&broker, &grave, 9, SOON).await;
    assert_eq!((first.len(), text(&first[0])), (1, "a"));
    broker.delete(&grave, None).await.unwrap();
    waits("there is no queue").await;
    declare(&broker, &grave).await;
    all_moved(&broker).await;
    let second = receive(&broker, &grave, 9, SOON).await;
    assert_eq!(second.iter().map(text).collect::<Vec<_>>(), ["b"]);
    // Told a moment after the last one has arrived.
    for _ in 0..100 {
        if broker.explain(&jobs).await.unwrap().dead_letters.is_empty() {
            return broker.stop().await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{:?} still wait", broker.waiting_letters());
}

/// What was redriven after it was read, and before it was on its way, was ready here and arrived there too.
#[tokio::test(flavor = "multi_thread")]
async fn q1_a_dead_letter_is_redriven_or_moved_and_not_both() {
    const MESSAGES: u64 = 96;
    let fs = common::disk(1);
    let mut options = common::on_disk(&fs);
    // All is read from files, which is seen.
    options.node.recent_max = 0;
    let broker = Broker::start(options).await.unwrap();
    let (jobs, grave) = (name("jobs"), name("grave"));
    declare(&broker, &grave).await;
    declare(&broker, &jobs).await;
    let messages = (0..MESSAGES).map(|_| common::message("once"));
    broker.publish(&jobs, messages.collect()).await.unwrap();
    while count(&broker, &jobs).await.dead < MESSAGES {
        let got = receive(&broker, &jobs, 32, SOON).await;
        let receipts = got.into_iter().map(|one| one.receipt).collect();
        common::settle(&broker, &jobs, Verb::Reject, receipts, None).await.unwrap();
    }
    fs.record(true);
    broker.declare(&jobs, to("grave"), Some(1)).await.unwrap();
    while !fs.trace().iter().any(|op| op.kind == OpKind::Read) {
        tokio::task::yield_now().await;
    }
    let redriven = broker.redrive(&jobs, None).await.unwrap().redriven;
    all_moved(&broker).await;
    let (stay, moved) = (count(&broker, &jobs).await.ready, count(&broker, &grave).await.ready);
    assert_eq!((stay, moved), (redriven, MESSAGES - redriven));
    broker.stop().await;
}

/// One dead letter that its queue could never take kept all behind it, until there were too many and they went.
#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_is_too_large_lets_others_pass() {
    let dir = tempfile::tempdir().unwrap();
    let broker = common::start(dir.path()).await;
    let (jobs, grave) = (name("jobs"), name("grave"));
    let small = QueueSettings { max_bytes: 5, ..QueueSettings::default() };
    broker.declare(&grave, small, None).await.unwrap();
    broker.declare(&jobs, to("grave"), None).await.unwrap();
    for payload in ["too large", "a", "b"] {
        publish(&broker, &jobs, payload).await;
    }
    reject(&broker, 3).await;
    let mut got = Vec::new();
    while got.len() < 2 {
        got.extend(receive(&broker, &grave, 9, SOON).await);
    }
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["a", "b"]);
    // A dead letter is removed only after its copy can be received.
    until("both have left", async || count(&broker, &jobs).await.dead == 1).await;
    let left = broker.dead(&jobs, None, 9).await.unwrap();
    assert_eq!(left.dead.iter().map(|dead| dead.seq.0).collect::<Vec<_>>(), [1]);
    broker.stop().await;
}
