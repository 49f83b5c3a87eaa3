//! Messages that are given back wait for their time: theirs, or their queue's.

use crate::time::start;
use broker_tests::common;
use broker_tests::common::{ask, declare, name, no_backoff, publish, receive, text};
use broker_tests::still::StillClock;
use plimsoll_broker_core::api::{NoMessages, QueueSettings, Settled, Verb};
use plimsoll_broker_core::broker::Broker;
use plimsoll_broker_core::name::QueueName;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

async fn settle(broker: &Broker, queue: &QueueName, verb: Verb, receipt: &str) -> Settled {
    common::settle(broker, queue, verb, vec![receipt.to_owned()], None).await.unwrap()[0]
}

/// Without the delay, or with one that is lost at a restart, a message that fails is tried as fast as consumers can ask.
#[tokio::test(flavor = "multi_thread")]
async fn q5_a_delayed_message_waits_over_a_restart_and_comes_before_newer_ones() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(StillClock::new(1_800_000_000_000));
    let jobs = name("jobs");
    let broker = start(dir.path(), &clock).await;
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "first").await;
    let first = receive(&broker, &jobs, 1, SECOND).await;
    let later = Verb::NackAfter(HOUR);
    assert_eq!(settle(&broker, &jobs, later, &first[0].receipt).await, Settled::Done);
    assert_eq!(settle(&broker, &jobs, Verb::Ack, &first[0].receipt).await, Settled::Gone);
    clock.advance(HOUR / 2);
    let none = broker.receive(&jobs, ask(1, Duration::ZERO)).await.unwrap();
    assert_eq!(none.why, Some(NoMessages::Delayed));
    let ends_in = none.ends_in.unwrap();
    assert!(ends_in <= HOUR / 2 && ends_in > HOUR / 2 - SECOND, "{ends_in:?}");
    let counts = broker.show(&jobs).await.unwrap().summary.counts;
    assert_eq!((counts.ready, counts.delayed, counts.depth()), (0, 1, 0));
    broker.stop().await;
    // The same boot: the wall clock does not matter.
    clock.0.set_wall(0);
    let broker = start(dir.path(), &clock).await;
    publish(&broker, &jobs, "second").await;
    let explained = broker.explain(&jobs).await.unwrap();
    assert_eq!(explained.would, None);
    clock.advance(HOUR / 2 - SECOND);
    assert_eq!(broker.show(&jobs).await.unwrap().summary.counts.delayed, 1);
    clock.advance(SECOND);
    // Nobody asks: it is ready by itself.
    for _ in 0..500 {
        if broker.list(None, 1)[0].counts.ready == 2 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(broker.list(None, 1)[0].counts.ready, 2, "it does not come back");
    let again = receive(&broker, &jobs, 1, SECOND).await;
    assert_eq!((text(&again[0]), again[0].attempts), ("first", 2));
    assert_eq!(text(&receive(&broker, &jobs, 1, SECOND).await[0]), "second");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_delay_of_a_queue_doubles_with_each_delivery() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(StillClock::new(1_800_000_000_000));
    let jobs = name("jobs");
    let broker = start(dir.path(), &clock).await;
    let settings =
        QueueSettings { retry_delay_ms: 60_000, retry_delay_max_ms: 120_000, ..no_backoff() };
    broker.declare(&jobs, settings, None).await.unwrap();
    publish(&broker, &jobs, "one").await;
    for most in [60, 120, 120] {
        let got = receive(&broker, &jobs, 1, 5 * SECOND).await;
        assert_eq!(settle(&broker, &jobs, Verb::Nack, &got[0].receipt).await, Settled::Done);
        let none = broker.receive(&jobs, ask(1, Duration::ZERO)).await.unwrap();
        let wait = none.ends_in.unwrap();
        assert!((most / 2..=most).contains(&wait.as_secs()), "{wait:?} of {most} s");
        clock.advance(wait);
    }
    let got = receive(&broker, &jobs, 1, 5 * SECOND).await;
    let at_once = Verb::NackAfter(Duration::ZERO);
    assert_eq!(settle(&broker, &jobs, at_once, &got[0].receipt).await, Settled::Done);
    let last = receive(&broker, &jobs, 1, SECOND).await;
    assert_eq!(last[0].attempts, 5, "a delay of nothing is one");
    settle(&broker, &jobs, Verb::Nack, &last[0].receipt).await;
    let counts = broker.show(&jobs).await.unwrap().summary.counts;
    assert_eq!((counts.dead, counts.depth()), (1, 0), "the last attempt is the last");
    broker.stop().await;
}
