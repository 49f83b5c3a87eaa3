//! Whose turn it is: messages with fairness keys.

mod tenants;

use broker_tests::common;
use broker_tests::common::{ack, message, name, no_backoff, receive, start, text};
use plimsoll_broker_core::api::{
    Band, Delivery, NewMessage, Overflow, QueueSettings, Settled, Verb,
};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;

fn of(key: &str, count: usize) -> Vec<NewMessage> {
    let one = || NewMessage { fairness_key: Some(key.to_owned()), ..message(key) };
    (0..count).map(|_| one()).collect()
}

async fn publish(broker: &Broker, queue: &QueueName, messages: Vec<NewMessage>) {
    for messages in messages.chunks(500) {
        let answers = broker.publish(queue, messages.to_vec()).await.unwrap();
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    }
}

/// One customer's backlog cannot delay another customer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "second tier"]
async fn nobody_waits_for_anothers_backlog() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    publish(&broker, &jobs, of("large", 5_000)).await;
    publish(&broker, &jobs, of("small", 3)).await;
    publish(&broker, &jobs, vec![message("none")]).await;
    let mut seen = Vec::new();
    for at in 0..400 {
        // Also of what was there before a start.
        if at == 20 {
            broker.stop().await;
            drop(broker);
            broker = start(dir.path()).await;
        }
        let got = receive(&broker, &jobs, 1, SOON).await;
        seen.push(text(&got[0]).to_owned());
        assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Done);
    }
    let small = seen.iter().filter(|text| *text == "small").count();
    assert_eq!((small, seen.iter().filter(|text| *text == "none").count()), (3, 1));
    // All are delivered, in the end, once.
    let mut left = 5_004 - seen.len();
    while left > 0 {
        for one in receive(&broker, &jobs, 32, SOON).await {
            assert_eq!(ack(&broker, &jobs, &one.receipt).await, Settled::Done);
            left -= 1;
        }
    }
    assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.stored(), 0);
    broker.stop().await;
}

/// Messages that were read ahead stood before whoever came then: 160 of them.
#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_waits_for_a_few_dozen_at_most() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    publish(&broker, &jobs, of("large", 500)).await;
    assert_eq!(receive(&broker, &jobs, 1, SOON).await.len(), 1);
    publish(&broker, &jobs, of("small", 3)).await;
    let mut seen = Vec::new();
    while seen.len() < 100 {
        seen.extend(receive(&broker, &jobs, 1, SOON).await.iter().map(|one| text(one).to_owned()));
    }
    let small: Vec<_> = (0..100).filter(|at| seen[*at] == "small").collect();
    assert!(small.len() == 3 && small[0] < 50, "{small:?}");
    assert!(small[2] - small[0] >= 4, "they take turns: {small:?}");
    broker.stop().await;
}

/// The turn went from one to the other with every delivery of the queue: with urgent ones between, it was always the same.
#[tokio::test(flavor = "multi_thread")]
async fn other_priorities_take_nobodys_turn() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..12 {
        let urgent = NewMessage { priority: Band::new(9).unwrap(), ..message("urgent") };
        publish(&broker, &jobs, vec![message("plain"), urgent]).await;
        publish(&broker, &jobs, of("keyed", 1)).await;
        for _ in 0..2 {
            let got = receive(&broker, &jobs, 1, SOON).await;
            seen.push(text(&got[0]).to_owned());
        }
    }
    let count = |what: &str| seen.iter().filter(|text| *text == what).count();
    assert!(count("plain") >= 4 && count("keyed") >= 4, "{seen:?}");
    broker.stop().await;
}

/// What did not fit into one read was forgotten until all others were delivered.
#[tokio::test(flavor = "multi_thread")]
async fn large_messages_of_one_key_come_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    let pad = "x".repeat(150_000);
    for at in 0..40 {
        let one = NewMessage { payload: format!("{at} {pad}").into(), ..of("a", 1).remove(0) };
        publish(&broker, &jobs, vec![one]).await;
    }
    let mut seen: Vec<u32> = Vec::new();
    while seen.len() < 40 {
        let got = receive(&broker, &jobs, 5, SOON).await;
        seen.extend(
            got.iter().map(|one| text(one).split(' ').next().unwrap().parse::<u32>().unwrap()),
        );
    }
    assert_eq!(seen, (0..40).collect::<Vec<_>>());
    // Also after a purge.
    publish(&broker, &jobs, of("a", 100)).await;
    broker.purge(&jobs, false).await.unwrap();
    publish(&broker, &jobs, of("new", 1)).await;
    assert_eq!(text(&receive(&broker, &jobs, 5, SOON).await[0]), "new");
    broker.stop().await;
}

/// The oldest go, whosoever turn it is.
#[tokio::test(flavor = "multi_thread")]
async fn q4_the_oldest_give_way_and_not_those_whose_turn_is_next() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    let (max_messages, overflow) = (100, Overflow::DropOldest);
    let settings = QueueSettings { max_messages, overflow, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, of("large", 95)).await;
    publish(&broker, &jobs, of("small", 5)).await;
    assert_eq!(receive(&broker, &jobs, 1, SOON).await.len(), 1);
    publish(&broker, &jobs, of("new", 90)).await;
    let mut seen = Vec::new();
    while seen.len() < 99 {
        seen.extend(receive(&broker, &jobs, 32, SOON).await.iter().map(|one| text(one).to_owned()));
    }
    let count = |key: &str| seen.iter().filter(|text| *text == key).count();
    assert_eq!((count("new"), count("small"), count("large")), (90, 5, 4));
    broker.stop().await;
}

/// Before its first message was taken, a band of keyed messages seemed to have none that could give way: nobody went on.
#[tokio::test(flavor = "multi_thread")]
async fn q8_keyed_messages_give_way_before_any_was_delivered() {
    let dir = tempfile::tempdir().unwrap();
    let broker = start(dir.path()).await;
    let (max_messages, overflow) = (1, Overflow::DropOldest);
    let settings = QueueSettings { max_messages, overflow, ..no_backoff() };
    for round in 0..20 {
        let jobs = name(&format!("jobs-{round}"));
        broker.declare(&jobs, settings.clone(), None).await.unwrap();
        let publishes = (0..4).map(|_| publish(&broker, &jobs, of("a", 1)));
        let all = futures_util::future::join_all(publishes);
        tokio::time::timeout(SOON, all).await.expect("they wait for ever");
        assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.stored(), 1);
        assert_eq!(receive(&broker, &jobs, 5, SOON).await.len(), 1);
    }
    broker.stop().await;
}

/// A delivery that went out before it was on the disk is answered like any other.
#[tokio::test(flavor = "multi_thread")]
async fn q1_q6_fast_deliveries_lose_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    let settings = QueueSettings { delivery: Delivery::Fast, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, vec![message("a"), message("b")]).await;
    let got = receive(&broker, &jobs, 1, SOON).await;
    assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Done);
    assert_eq!(ack(&broker, &jobs, &got[0].receipt).await, Settled::Already);
    broker.stop().await;
    drop(broker);
    broker = start(dir.path()).await;
    let got = receive(&broker, &jobs, 2, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["b"]);
    broker.stop().await;
}

/// A receive gave only what was of one kind: what had to be read was left for the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_receive_fills_up_from_lower_priorities() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    broker.declare(&jobs, no_backoff(), None).await.unwrap();
    let with = |priority, text: &str| NewMessage {
        priority: Band::new(priority).unwrap(),
        ..message(text)
    };
    let keyed = |priority, text: &str| NewMessage {
        fairness_key: Some(text.to_owned()),
        ..with(priority, text)
    };
    let expired = NewMessage { ttl_ms: Some(1), ..with(5, "expired") };
    for round in 0..3 {
        // What was just published, what was there before a start, and what was given back.
        if round < 2 {
            let all = vec![
                with(1, "1"),
                keyed(3, "3 a"),
                keyed(3, "3 b"),
                expired.clone(),
                with(5, "5"),
                keyed(8, "8"),
                with(9, "9"),
            ];
            publish(&broker, &jobs, all).await;
        }
        if round > 0 {
            broker.stop().await;
            drop(broker);
            broker = start(dir.path()).await;
        }
        // The broker's clock counts in milliseconds.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let got = receive(&broker, &jobs, 10, SOON).await;
        let texts: Vec<_> = got.iter().map(text).collect();
        assert_eq!(texts, ["9", "8", "5", "3 a", "3 b", "1"], "round {round}");
        let verb = if round == 1 { Verb::Nack } else { Verb::Ack };
        let receipts = got.into_iter().map(|one| one.receipt).collect();
        common::settle(&broker, &jobs, verb, receipts, None).await.unwrap();
    }
    // Many of one key are more than are read at once.
    publish(&broker, &jobs, of("many", 100)).await;
    publish(&broker, &jobs, vec![with(1, "low")]).await;
    for count in [32, 32, 32, 5] {
        let got = receive(&broker, &jobs, 32, SOON).await;
        assert_eq!(got.len(), count);
        assert_eq!(text(&got[count - 1]) == "low", count == 5);
    }
    broker.stop().await;
}
