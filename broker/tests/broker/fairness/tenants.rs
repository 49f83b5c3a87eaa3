//! Tenants take turns, and share the depth of a queue.

use crate::fairness::{SOON, publish};
use broker_tests::common;
use broker_tests::common::{ack, message, name, receive, start, text};
use futures_util::future::join_all;
use plimsoll_broker_core::api::{KeyPart, NewMessage, QueueSettings, Verb};
use plimsoll_broker_core::broker::Broker;

fn of(tenant: &str, count: usize) -> Vec<NewMessage> {
    vec![NewMessage { tenant: Some(tenant.into()), ..message(tenant) }; count]
}

/// How many of so many messages are let in. They come at once, ten in each publish.
async fn let_in(broker: &Broker, tenant: &str, count: usize) -> usize {
    let jobs = name("jobs");
    let publishes = (0..count / 10).map(|_| broker.publish(&jobs, of(tenant, 10)));
    let answers = join_all(publishes).await.into_iter().flat_map(Result::unwrap);
    answers.filter(Result::is_ok).count()
}

/// Finishes so many messages, and says whose they were.
async fn finish(broker: &Broker, count: usize) -> Vec<String> {
    let mut whose = Vec::new();
    for _ in 0..count {
        let got = receive(broker, &name("jobs"), 1, SOON).await;
        ack(broker, &name("jobs"), &got[0].receipt).await;
        whose.push(text(&got[0]).to_owned());
    }
    whose
}

#[tokio::test(flavor = "multi_thread")]
async fn rl_ten_01_a_tenant_may_fill_a_queue_and_cannot_keep_others_out() {
    let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
    let mut broker = start(dir.path()).await;
    let fairness_weights = [("heavy".to_owned(), 2)].into();
    let settings = QueueSettings { max_queue_depth: 40, fairness_weights, ..Default::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    assert_eq!(let_in(&broker, "noisy", 100).await, 40);
    assert_eq!(let_in(&broker, "quiet", 10).await, 10);
    broker.stop().await;
    drop(broker);
    broker = start(dir.path()).await;
    for (tenant, expected) in [("quiet", 10), ("noisy", 0), ("heavy", 20), ("quiet", 0)] {
        assert_eq!(let_in(&broker, tenant, 100).await, expected, "{tenant}");
    }
    assert!(broker.publish(&jobs, vec![message("nobody's")]).await.unwrap()[0].is_err());
    let whose = finish(&broker, 20).await;
    let count = |tenant| whose.iter().filter(|of| *of == tenant).count();
    assert_eq!(["noisy", "quiet", "heavy"].map(count), [5, 5, 10]);
    // The queue is still full. Only what is missing of a share is let in.
    assert_eq!([let_in(&broker, "noisy", 20).await, let_in(&broker, "heavy", 20).await], [0, 10]);
    broker.purge(&jobs, false).await.unwrap();
    assert_eq!(let_in(&broker, "noisy", 100).await, 40);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_message_leaves_its_share_and_a_redrive_brings_it_back() {
    let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
    let broker = start(dir.path()).await;
    let settings = QueueSettings { max_queue_depth: 20, ..Default::default() };
    broker.declare(&jobs, settings, None).await.unwrap();
    assert_eq!(let_in(&broker, "failing", 10).await, 10);
    for _ in 0..10 {
        let receipt = receive(&broker, &jobs, 1, SOON).await.remove(0).receipt;
        common::settle(&broker, &jobs, Verb::Reject, vec![receipt], None).await.unwrap();
    }
    assert_eq!(let_in(&broker, "noisy", 30).await, 20);
    broker.redrive(&jobs, None).await.unwrap();
    assert_eq!(let_in(&broker, "failing", 10).await, 0);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn strict_limits_have_no_shares_and_neither_have_ordered_queues() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let plain = QueueSettings { max_queue_depth: 10, ..Default::default() };
    let ordered = QueueSettings {
        ordering_key: vec![KeyPart::Header("k".into())],
        when_ordering_key_missing: plimsoll_broker_core::api::OrderingKeyMissing::Unordered,
        ..plain.clone()
    };
    for (settings, expected) in [
        (QueueSettings { max_messages: 12, ..plain.clone() }, 2),
        (QueueSettings { tenant_fairness: false, ..plain }, 0),
        (ordered, 0),
    ] {
        broker.declare(&name("jobs"), settings, None).await.unwrap();
        assert_eq!(let_in(&broker, "noisy", 20).await, 10);
        assert_eq!(let_in(&broker, "quiet", 20).await, expected);
        broker.delete(&name("jobs"), None).await.unwrap();
    }
    broker.stop().await;
}

/// Above 5,000 waiting messages the scheduler chooses.
#[tokio::test(flavor = "multi_thread")]
async fn rl_ten_04_neither_a_backlog_nor_many_keys_give_a_tenant_more_turns() {
    for backlog in [1_000, 12_000] {
        let (dir, jobs) = (tempfile::tempdir().unwrap(), name("jobs"));
        let broker = start(dir.path()).await;
        let settings = QueueSettings { max_queue_depth: 0, ..Default::default() };
        broker.declare(&jobs, settings, None).await.unwrap();
        let keyed = |(nth, one): (usize, NewMessage)| NewMessage {
            fairness_key: Some((nth % 500).to_string()),
            ..one
        };
        publish(&broker, &jobs, of("noisy", backlog).into_iter().enumerate().map(keyed).collect())
            .await;
        publish(&broker, &jobs, of("quiet", 100)).await;
        // Until the index has reached the end of the backlog.
        let mut before = 0;
        while finish(&broker, 1).await != ["quiet"] {
            before += 1;
        }
        let quiet = finish(&broker, 60).await.iter().filter(|of| *of == "quiet").count();
        assert!(before < 900 && (25..=35).contains(&quiet), "{quiet} of 60, after {before}");
        broker.stop().await;
    }
}
