//! One message by its number: looked at, and cancelled.

use broker_tests::common;
use broker_tests::common::{
    ack, declare, message, name, no_backoff, options, publish, receive, start, text,
};
use plimsoll_broker_core::api::{
    Band, Counts, Fault, FaultKind, MessageState, MessageView, NewMessage, QueueSettings, Seq,
    Settled, Verb,
};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::event::DeadReason;
use plimsoll_broker_core::name::QueueName;
use std::time::Duration;

const SOON: Duration = testkit::PATIENCE;
const THREE_DAYS_MS: u64 = 3 * 24 * 60 * 60 * 1_000;

async fn send(broker: &Broker, queue: &QueueName, message: NewMessage) -> Seq {
    broker.publish(queue, vec![message]).await.unwrap().remove(0).unwrap().seq
}

async fn look(broker: &Broker, queue: &QueueName, seq: Seq) -> MessageView {
    let shown = broker.message(queue, seq).await.unwrap();
    assert_eq!(shown.message.seq, seq);
    shown
}

async fn counts(broker: &Broker, queue: &QueueName) -> Counts {
    broker.show(queue).await.unwrap().summary.counts
}

async fn reject(broker: &Broker, queue: &QueueName) -> Seq {
    let got = receive(broker, queue, 1, SOON).await.remove(0);
    let (verb, error) = (Verb::Reject, Some("no such address"));
    let settled = common::settle(broker, queue, verb, vec![got.receipt], error).await;
    assert_eq!(settled.unwrap(), [Settled::Done]);
    got.message.seq
}

fn kind<T: std::fmt::Debug>(answer: Result<T, Fault>) -> FaultKind {
    answer.unwrap_err().kind()
}

/// A reminder in three days is looked at, cancelled, and never delivered; after a restart neither.
#[tokio::test(flavor = "multi_thread")]
async fn a_reminder_that_is_no_longer_wanted_is_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    let reminder = |text| NewMessage { delay_ms: THREE_DAYS_MS, ..message(text) };
    let first = send(&broker, &jobs, reminder("pay")).await;
    let second = send(&broker, &jobs, reminder("call")).await;
    let shown = look(&broker, &jobs, first).await;
    assert_eq!(shown.message.content.payload, "pay");
    let MessageState::Delayed { until_ms } = shown.state else { panic!("{shown:?}") };
    let due_ms = shown.message.published_ms + THREE_DAYS_MS;
    assert!(until_ms.abs_diff(due_ms) < 60_000, "{until_ms}, published for {due_ms}");
    let cancelled = broker.cancel(&jobs, first).await.unwrap();
    assert_eq!((cancelled.seq, cancelled.was.name()), (first, "delayed"));
    for _ in 0..2 {
        assert_eq!(kind(broker.message(&jobs, first).await), FaultKind::NoMessage);
        assert_eq!(kind(broker.cancel(&jobs, first).await), FaultKind::NoMessage);
        assert_eq!(counts(&broker, &jobs).await, Counts { delayed: 1, ..Counts::default() });
        assert_eq!(look(&broker, &jobs, second).await.state.name(), "delayed");
        broker.stop().await;
        broker = start(dir.path()).await;
    }
    broker.stop().await;
}

/// What stands before and behind it in the backlog is delivered in order, whatever is in memory of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_in_the_middle_of_a_backlog_leaves_alone() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    let texts: Vec<String> = (1..=400).map(|number| number.to_string()).collect();
    let messages = texts.iter().map(|text| message(text)).collect();
    broker.publish(&jobs, messages).await.unwrap();
    // The next ones are in memory from now on.
    assert_eq!(text(&receive(&broker, &jobs, 1, SOON).await[0]), "1");
    let cancelled = [3, 4, 5, 9, 200, 399, 400];
    for (at, number) in cancelled.into_iter().enumerate() {
        if at == 4 {
            broker.stop().await;
            broker = start(dir.path()).await;
        }
        let shown = look(&broker, &jobs, Seq(number)).await;
        assert_eq!(shown.message.content.payload, number.to_string());
        assert_eq!((shown.state, shown.attempts), (MessageState::Ready, 0));
        assert_eq!(broker.cancel(&jobs, Seq(number)).await.unwrap().was, MessageState::Ready);
        assert_eq!(kind(broker.cancel(&jobs, Seq(number)).await), FaultKind::NoMessage);
    }
    let left = 399 - cancelled.len() as u64;
    for restarts in [false, true] {
        if restarts {
            broker.stop().await;
            broker = start(dir.path()).await;
        }
        assert_eq!(counts(&broker, &jobs).await.ready, left);
        let shown = broker.peek(&jobs, 6).await.unwrap();
        assert_eq!(shown.iter().map(|one| one.seq.0).collect::<Vec<_>>(), [2, 6, 7, 8, 10, 11]);
    }
    let mut got = Vec::new();
    while (got.len() as u64) < left {
        let some = receive(&broker, &jobs, 32, SOON).await;
        got.extend(some.iter().map(|one| one.message.seq.0));
        for one in some {
            assert_eq!(ack(&broker, &jobs, &one.receipt).await, Settled::Done);
        }
    }
    let want = (2..=400).filter(|number| !cancelled.contains(number));
    assert_eq!(got, want.collect::<Vec<_>>());
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_in_flight_is_not_cancelled_until_it_comes_back() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "a").await;
    let got = receive(&broker, &jobs, 1, SOON).await.remove(0);
    let shown = look(&broker, &jobs, Seq(1)).await;
    let MessageState::InFlight { consumer: None, until_ms: Some(_) } = shown.state else {
        panic!("{shown:?}")
    };
    assert_eq!((shown.attempts, shown.first_delivered_ms), (1, Some(got.first_delivered_ms)));
    let fault = broker.cancel(&jobs, Seq(1)).await.unwrap_err();
    assert_eq!(fault.kind(), FaultKind::MessageInFlight);
    assert!(fault.to_string().contains("in flight"), "{fault}");
    let receipt = vec![got.receipt.clone()];
    assert_eq!(
        common::settle(&broker, &jobs, Verb::Nack, receipt, None).await.unwrap(),
        [Settled::Done]
    );
    assert_eq!(broker.cancel(&jobs, Seq(1)).await.unwrap().was, MessageState::Ready);
    assert_eq!(ack(&broker, &jobs, &got.receipt).await, Settled::Gone);
    assert_eq!(counts(&broker, &jobs).await, Counts::default());
    // One that is done is not there, nor is one that never was.
    publish(&broker, &jobs, "b").await;
    let got = receive(&broker, &jobs, 1, SOON).await.remove(0);
    ack(&broker, &jobs, &got.receipt).await;
    for seq in [Seq(0), Seq(2), Seq(3), Seq(u64::MAX)] {
        assert_eq!(kind(broker.message(&jobs, seq).await), FaultKind::NoMessage);
        assert_eq!(kind(broker.cancel(&jobs, seq).await), FaultKind::NoMessage);
    }
    assert_eq!(kind(broker.cancel(&name("none"), Seq(1)).await), FaultKind::NoQueue);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_message_is_looked_at_and_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    for payload in ["a", "b"] {
        publish(&broker, &jobs, payload).await;
        reject(&broker, &jobs).await;
    }
    let shown = look(&broker, &jobs, Seq(1)).await;
    let MessageState::Dead { reason: DeadReason::Rejected, died_ms } = shown.state else {
        panic!("{shown:?}")
    };
    assert!(died_ms > 0);
    assert_eq!(shown.error.as_deref(), Some("no such address"));
    assert_eq!(broker.cancel(&jobs, Seq(1)).await.unwrap().was.name(), "dead");
    let left = broker.dead(&jobs, None, 9).await.unwrap().dead;
    assert_eq!(left.iter().map(|dead| dead.seq.0).collect::<Vec<_>>(), [2]);
    broker.stop().await;
}

/// Priorities and fairness keys have logs of their own.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_found_in_whatever_log_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    let priority = |number: u64| Band::new(u8::try_from(number % 10).unwrap()).unwrap();
    for number in 1..=40 {
        let fairness_key = (number % 3 == 0).then(|| (number % 4).to_string());
        let one = message(&number.to_string());
        let one = NewMessage { priority: priority(number), fairness_key, ..one };
        assert_eq!(send(&broker, &jobs, one).await, Seq(number));
    }
    for number in 1..=40 {
        let shown = look(&broker, &jobs, Seq(number)).await.message.content;
        assert_eq!((shown.payload, shown.priority), (number.to_string().into(), priority(number)));
    }
    for number in (2..=40).step_by(2) {
        broker.cancel(&jobs, Seq(number)).await.unwrap();
    }
    let mut got = Vec::new();
    while got.len() < 20 {
        got.extend(receive(&broker, &jobs, 32, SOON).await.iter().map(|one| one.message.seq.0));
    }
    got.sort_unstable();
    assert_eq!(got, (1..=40).step_by(2).collect::<Vec<_>>());
    broker.stop().await;
}

/// A retry of its publish that comes late must not bring it back.
#[tokio::test(flavor = "multi_thread")]
async fn the_key_of_a_cancelled_message_keeps_its_five_minutes() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let mut broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    let keyed = NewMessage { key: Some("k".to_owned()), ..message("a") };
    let seq = send(&broker, &jobs, keyed.clone()).await;
    broker.cancel(&jobs, seq).await.unwrap();
    for _ in 0..2 {
        let again = broker.publish(&jobs, vec![keyed.clone()]).await.unwrap().remove(0).unwrap();
        assert_eq!((again.seq, again.duplicate), (seq, true));
        assert_eq!(counts(&broker, &jobs).await, Counts::default());
        broker.stop().await;
        broker = start(dir.path()).await;
    }
    broker.stop().await;
}

/// A queue with a strict limit has room for another as soon as one is cancelled.
#[tokio::test(flavor = "multi_thread")]
async fn q4_a_cancelled_message_makes_room() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    let settings = QueueSettings { max_messages: 3, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    for payload in ["a", "b", "c"] {
        publish(&broker, &jobs, payload).await;
    }
    let full = broker.publish(&jobs, vec![message("d")]).await.unwrap().remove(0);
    assert_eq!(kind(full), FaultKind::Full);
    broker.cancel(&jobs, Seq(2)).await.unwrap();
    publish(&broker, &jobs, "d").await;
    let got = receive(&broker, &jobs, 9, SOON).await;
    assert_eq!(got.iter().map(text).collect::<Vec<_>>(), ["a", "c", "d"]);
    broker.stop().await;
}

/// The ready ones stay, which `purge` with the dead ones deletes too.
#[tokio::test(flavor = "multi_thread")]
async fn the_dead_are_purged_alone() {
    let dir = tempfile::tempdir().unwrap();
    let jobs = name("jobs");
    let broker = start(dir.path()).await;
    declare(&broker, &jobs).await;
    for payload in ["a", "b", "c", "d"] {
        publish(&broker, &jobs, payload).await;
    }
    reject(&broker, &jobs).await;
    reject(&broker, &jobs).await;
    receive(&broker, &jobs, 1, SOON).await;
    let purged = broker.purge_dead(&jobs).await.unwrap();
    assert_eq!((purged.purged, purged.in_flight), (2, 1));
    let left = Counts { ready: 1, in_flight: 1, ..Counts::default() };
    assert_eq!(counts(&broker, &jobs).await, left);
    assert_eq!(broker.purge_dead(&jobs).await.unwrap().purged, 0);
    broker.stop().await;
    let broker = Broker::start(options(dir.path())).await.unwrap();
    assert_eq!(counts(&broker, &jobs).await, left);
    assert_eq!(kind(broker.purge_dead(&name("none")).await), FaultKind::NoQueue);
    broker.stop().await;
}
