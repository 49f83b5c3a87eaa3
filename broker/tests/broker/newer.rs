//! A data directory with a word of a later version: the queue that it is about is refused and stays whole, all others are served.

use broker_tests::common;
use broker_tests::common::{ack, ask, declare, name, options, publish, receive, text};
use plimsoll::{LogName, LogOptions, NewRecord, Node, WriteClass};
use plimsoll_broker_core::api::{Declared, Fault, QueueSettings, Settled};
use plimsoll_broker_core::broker::Broker;
use std::path::Path;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

/// With so little that a snapshot of the events would be due at once.
async fn start(dir: &Path) -> Broker {
    let mut options = options(dir);
    options.snapshot_bytes = 1;
    Broker::start(options).await.unwrap()
}

/// What a later version wrote to a log.
fn write(dir: &Path, log: &str, record: &[u8]) {
    let node = Node::builder(dir.join("data")).open().unwrap();
    let mut options = LogOptions::default();
    options.small = true;
    let log = node.open_log(&LogName::new(log).unwrap(), options).unwrap();
    log.publish(WriteClass::Coordination, &[NewRecord::new(record)]).unwrap();
}

fn says(part: &str, result: Result<(), Fault>) {
    let said = matches!(&result, Err(Fault::NotServed(why)) if why.contains(part) && why.contains("later version"));
    assert!(said, "{result:?} does not say {part:?}");
}

async fn is_refused(broker: &Broker, queue: &str, part: &str) {
    let queue = name(queue);
    let published = broker.publish(&queue, vec![common::message("new")]).await;
    says(part, published.and_then(|mut all| all.remove(0)).map(|_| ()));
    says(part, broker.receive(&queue, ask(1, Duration::ZERO)).await.map(|_| ()));
    says(part, broker.peek(&queue, 1).await.map(|_| ()));
    says(part, broker.purge(&queue, true).await.map(|_| ()));
    says(part, broker.pause(&queue, true).await.map(|_| ()));
    let trouble = broker.show(&queue).await.unwrap().summary.trouble;
    assert!(trouble.is_some_and(|why| why.contains(part)));
}

/// Queues 1 and 9 are in one shard.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_with_settings_or_events_of_a_later_version_is_refused_alone() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    for number in 1..=9 {
        let queue = name(&format!("q{number}"));
        declare(&broker, &queue).await;
        publish(&broker, &queue, "old").await;
    }
    broker.stop().await;
    write(dir.path(), "broker/events/01", &[0x1f, 99, 1, 7, 7]);
    let settings = r#"{"max_attempts":3,"throttles":["api"]}"#;
    let line = format!(
        r#"{{"kind":"declare","v":1,"id":"0000000000000002","name":"q2","settings":{settings},"revision":2,"at_ms":5}}"#
    );
    write(dir.path(), "broker/catalogue", line.as_bytes());

    // Whatever else happens in the shard and in the catalogue, what is not understood is still there.
    for round in 0..3 {
        let broker = start(dir.path()).await;
        assert_eq!(broker.troubled().len(), 2);
        is_refused(&broker, "q1", "events").await;
        is_refused(&broker, "q1", "the event log of its shard keeps growing").await;
        is_refused(&broker, "q2", "throttles").await;
        let (q2, other) = (name("q2"), QueueSettings { lease_ms: 500, ..QueueSettings::default() });
        says("throttles", broker.declare(&q2, other, Some(2)).await.map(|_| ()));
        for queue in ["q9", "q3"].map(name) {
            publish(&broker, &queue, "new").await;
            let got = receive(&broker, &queue, 1, SOON).await;
            assert_eq!(text(&got[0]), if round == 0 { "old" } else { "new" });
            assert_eq!(ack(&broker, &queue, &got[0].receipt).await, Settled::Done);
        }
        // Time for a snapshot, which must not be.
        tokio::time::sleep(Duration::from_millis(200)).await;
        broker.stop().await;
    }

    // They can be deleted; then nothing is refused any more.
    let broker = start(dir.path()).await;
    for queue in ["q1", "q2"].map(name) {
        broker.delete(&queue, None).await.unwrap();
        let declared = broker.declare(&queue, QueueSettings::default(), None).await.unwrap();
        assert_eq!(declared, Declared::Created);
    }
    broker.stop().await;
    let broker = start(dir.path()).await;
    assert_eq!(broker.troubled(), []);
    let q1 = name("q1");
    assert!(broker.peek(&q1, 1).await.unwrap().is_empty());
    publish(&broker, &q1, "new").await;
    assert_eq!(text(&receive(&broker, &q1, 1, SOON).await[0]), "new");
    broker.stop().await;
}
