//! Messages that nobody finishes, with much going on behind them: their files come back all the same.

use broker_tests::common;
use broker_tests::common::{ack, ask, message, name, on_disk, publish, receive, text};
use plimsoll::fs::sim::{Seeded, SimFileSystem};
use plimsoll_broker_core::api::{Delivered, QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;
/// What a queue's files may take with a few messages in it: some of its 64 KiB files.
const FEW_FILES: u64 = 6 * (64 << 10);

async fn declare(broker: &Broker, queue: &QueueName) {
    let settings = QueueSettings { max_attempts: 3, lease_ms: 600_000, ..common::no_backoff() };
    broker.declare(queue, settings, None).await.unwrap();
}

/// Publishes and acknowledges some 800 KB.
async fn traffic(broker: &Broker, queue: &QueueName) {
    for at in 0..10 {
        let batch = (0..20).map(|part| message(&format!("{at}-{part}-{}", "x".repeat(4_000))));
        assert!(broker.publish(queue, batch.collect()).await.unwrap().iter().all(Result::is_ok));
        let mut left = 20;
        while left > 0 {
            let got = receive(broker, queue, left, SOON).await;
            left -= got.len();
            let receipts = got.into_iter().map(|one| one.receipt).collect();
            common::settle(broker, queue, Verb::Ack, receipts, None).await.unwrap();
        }
    }
}

async fn few_files_are_left(broker: &Broker, queue: &QueueName) {
    let mut on_disk = 0;
    for _ in 0..400 {
        on_disk = broker.show(queue).await.unwrap().bytes_on_disk;
        if on_disk <= FEW_FILES {
            return;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    panic!("{on_disk} bytes are kept by a few messages");
}

fn ids(messages: &[Delivered]) -> Vec<(u64, &str, u32)> {
    let ids = messages.iter().map(|one| (one.message.seq.0, text(one), one.attempts));
    ids.collect()
}

async fn crash_and_start(fs: &SimFileSystem, seed: u64) -> Broker {
    if seed.is_multiple_of(2) {
        fs.process_death()
    } else {
        fs.power_cut(&mut Seeded::new(seed))
    }
    Broker::start(on_disk(&fs.process())).await.unwrap()
}

/// One message in flight kept all files of a queue, until its disk was full.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn q1_space_comes_back_behind_messages_that_nobody_finishes() {
    for seed in 0..4 {
        let fs = common::disk(seed);
        let jobs = name("jobs");
        let mut broker = Broker::start(on_disk(&fs.process())).await.unwrap();
        declare(&broker, &jobs).await;
        for payload in ["held", "back", "dead", "late"] {
            publish(&broker, &jobs, payload).await;
        }
        let first = receive(&broker, &jobs, 4, SOON).await;
        assert_eq!(first.len(), 4);
        traffic(&broker, &jobs).await;
        few_files_are_left(&broker, &jobs).await;
        let receipt = |at: usize| vec![first[at].receipt.clone()];
        assert_eq!(
            common::settle(&broker, &jobs, Verb::Reject, receipt(2), None).await.unwrap(),
            [Settled::Done]
        );
        for round in 0..3 {
            broker = crash_and_start(&fs, seed + round).await;
            traffic(&broker, &jobs).await;
            few_files_are_left(&broker, &jobs).await;
        }
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!((counts.in_flight, counts.ready, counts.dead), (3, 0, 1));
        // The receipts of before hold; what is given back is what it was, and comes before what is new.
        assert_eq!(ack(&broker, &jobs, &first[0].receipt).await, Settled::Done);
        publish(&broker, &jobs, "new").await;
        let both = vec![first[3].receipt.clone(), first[1].receipt.clone()];
        assert_eq!(
            common::settle(&broker, &jobs, Verb::Nack, both, None).await.unwrap(),
            [Settled::Done; 2]
        );
        assert_eq!(broker.peek(&jobs, 1).await.unwrap()[0].seq, first[1].message.seq);
        let mut again = Vec::new();
        while again.len() < 3 {
            again.extend(receive(&broker, &jobs, 3, SOON).await);
        }
        assert_eq!(ids(&again)[..2], [(2, "back", 2), (4, "late", 2)]);
        assert_eq!(again[0].message.published_ms, first[1].message.published_ms);
        assert_eq!(text(&again[2]), "new");
        for one in &again {
            assert_eq!(ack(&broker, &jobs, &one.receipt).await, Settled::Done);
        }
        let nothing = broker.receive(&jobs, ask(1, Duration::ZERO)).await.unwrap();
        assert!(nothing.messages.is_empty());
        broker.stop().await;
    }
}
