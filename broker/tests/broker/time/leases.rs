//! Time: leases go by the boot clock, whatever the wall clock does.

use crate::time::start;
use broker_tests::common;
use broker_tests::common::{ack, declare, name, publish, receive};
use broker_tests::still::StillClock;
use plimsoll_broker_core::api::{Settled, Verb};
use std::sync::Arc;
use std::time::Duration;
use testkit::asynchronous::until;

const HOUR_MS: u64 = 3_600_000;
const WALL_MS: u64 = 1_800_000_000_000;

/// Ages came from the wall clock: a step of it made what was healthy look dead.
#[tokio::test(flavor = "multi_thread")]
async fn case_k1_a_step_of_the_wall_clock_ends_no_lease_and_keeps_none() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(StillClock::new(WALL_MS));
    let broker = start(dir.path(), &clock).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "one").await;
    let first = receive(&broker, &jobs, 1, Duration::ZERO).await;
    assert_eq!(first.len(), 1);
    for wall in [WALL_MS + HOUR_MS, WALL_MS - HOUR_MS] {
        clock.0.set_wall(wall);
        tokio::time::sleep(Duration::from_millis(150)).await;
        let counts = broker.show(&jobs).await.unwrap().summary.counts;
        assert_eq!((counts.in_flight, counts.ready), (1, 0), "the lease ended early");
    }
    // 30 s of lease, by the boot clock, and it is ready again.
    clock.advance(Duration::from_secs(31));
    until("the lease ends", async || broker.show(&jobs).await.unwrap().summary.counts.ready == 1)
        .await;
    let again = receive(&broker, &jobs, 1, Duration::ZERO).await;
    assert_eq!(again[0].attempts, 2);
    assert_eq!(ack(&broker, &jobs, &again[0].receipt).await, Settled::Done);
    broker.stop().await;
}

/// Redelivery must come when the lease that was asked for is over, not seconds later.
#[tokio::test(flavor = "multi_thread")]
async fn q5_an_extended_lease_runs_as_long_as_it_was_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(StillClock::new(WALL_MS));
    let broker = start(dir.path(), &clock).await;
    let jobs = name("jobs");
    declare(&broker, &jobs).await;
    publish(&broker, &jobs, "slow").await;
    let receipts = vec![receive(&broker, &jobs, 1, Duration::ZERO).await[0].receipt.clone()];
    let longer = Verb::Extend(Duration::from_secs(60));
    assert_eq!(
        common::settle(&broker, &jobs, longer, receipts, None).await.unwrap(),
        [Settled::Done]
    );
    let is_ready = async || broker.show(&jobs).await.unwrap().summary.counts.ready == 1;
    clock.advance(Duration::from_millis(59_990));
    // A few ticks, in which it could end.
    tokio::time::sleep(Duration::from_millis(150)).await;
    assert!(!is_ready().await, "the lease ended early");
    clock.advance(Duration::from_millis(200));
    until("the lease ends", is_ready).await;
    assert_eq!(receive(&broker, &jobs, 1, Duration::ZERO).await[0].attempts, 2);
    broker.stop().await;
}
