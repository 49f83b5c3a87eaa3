//! A seed replays a run: the same requests, on simulated disks of one seed, get the same receipts and leave the same records.

use broker_tests::common;
use broker_tests::common::{message, name, no_backoff, on_disk};
use plimsoll::clock::{Clock, SystemClock};
use plimsoll::fs::sim::SimFileSystem;
use plimsoll::{LogOptions, Node, Offset};
use plimsoll_broker_core::api::{Delivered, NewMessage, Receive, Verb};
use plimsoll_broker_core::broker::Broker;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A clock that stands still: how long the scheduler takes must not be in what is written.
#[derive(Debug)]
struct Still;

impl Clock for Still {
    fn elapsed(&self) -> Duration {
        Duration::from_secs(1_000)
    }

    fn unix_millis(&self) -> u64 {
        1_700_000_000_000
    }

    fn sleep(&self, time: Duration) {
        SystemClock.sleep(time);
    }
}

/// Of each log its records: offset, headers, payload.
type Records = BTreeMap<String, Vec<(Offset, Vec<u8>, Vec<u8>)>>;

async fn receive(broker: &Broker, queue: &str, max: usize) -> Vec<Delivered> {
    let wait = Duration::from_secs(5);
    let ask = Receive { max, wait, lease: None, consumer: None, concurrency: None };
    let mut received = broker.receive(&name(queue), ask).await.unwrap();
    received.hand_off.done();
    received.messages
}

/// One broker's life. Gives the receipts that it issued, and what it wrote.
async fn life(seed: u64) -> (Vec<String>, Records) {
    let fs = SimFileSystem::new(seed);
    fs.prepare_dir("/").unwrap();
    let mut options = on_disk(&fs);
    options.clock = Some(Arc::new(Still));
    let broker = Broker::start(options).await.unwrap();
    let queues: Vec<String> = (0..12).map(|at| format!("queue{at}")).collect();
    let mut receipts = Vec::new();
    for queue in &queues {
        broker.declare(&name(queue), no_backoff(), None).await.unwrap();
        let messages = (0..6).map(|at| NewMessage {
            key: (at % 2 == 0).then(|| format!("key{at}")),
            fairness_key: (at % 3 == 0).then(|| format!("tenant{at}")),
            ..message(&format!("{queue} {at}"))
        });
        for answer in broker.publish(&name(queue), messages.collect()).await.unwrap() {
            answer.unwrap();
        }
    }
    for (at, queue) in queues.iter().enumerate() {
        let got = receive(&broker, queue, 1).await;
        receipts.push(got[0].receipt.clone());
        let verb = [Verb::Ack, Verb::Nack, Verb::Reject][at % 3];
        common::settle(&broker, &name(queue), verb, vec![got[0].receipt.clone()], None)
            .await
            .unwrap();
    }
    broker.stop().await;
    drop(broker);
    (receipts, records(&fs))
}

fn records(fs: &SimFileSystem) -> Records {
    let node = Node::builder("/data").file_system(Arc::new(fs.clone())).open().unwrap();
    let mut records = Records::new();
    for name in node.logs().unwrap() {
        let log = node.open_log(&name, LogOptions::default()).unwrap();
        let mut reader = log.read_from(log.head()).unwrap();
        let all = records.entry(name.as_str().to_owned()).or_default();
        while let Some(record) = reader.next().unwrap() {
            all.push((record.offset, record.headers, record.payload));
        }
    }
    node.close().unwrap();
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_seed_and_the_same_requests_leave_the_same_records() {
    let (first, second, other) = (life(7).await, life(7).await, life(8).await);
    assert_eq!(first.0, second.0, "receipts");
    assert!(first.1.len() > 12 && first.1.values().any(|records| records.len() > 5));
    for (log, records) in &first.1 {
        assert_eq!(Some(records), second.1.get(log), "{log}");
    }
    assert_eq!(first.1.len(), second.1.len());
    assert_ne!(first.0, other.0, "another seed has other keys");
}
