//! Two queues share their throttles, and one of them is ordered. The test moves the clock, so it knows each handoff exactly.

use super::options;
use broker_tests::common;
use broker_tests::common::sweep;
use broker_tests::common::{ask, name, no_backoff, text};
use broker_tests::scene::{WINDOW, each, of, overall, receipts, set};
use broker_tests::still::StillClock;
use fastrand::Rng;
use futures_util::StreamExt;
use plimsoll::clock::Clock;
use plimsoll::fs::sim::{Fault, OpKind, Reached, Seeded, What};
use plimsoll_broker_core::api::{Delivery, HoldScope, QueueSettings, Receive, Settle, Verb};
use plimsoll_broker_core::broker::{Broker, BrokerOptions};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const QUEUES: [&str; 2] = ["fast", "ordered"];
const MESSAGES: usize = 40;
const OVERALL: u32 = 12;
const EACH: u32 = 4;

struct Handoff {
    at: Duration,
    queue: &'static str,
    customer: u8,
    seq: u64,
}

async fn consume(
    broker: &Broker,
    queue: &'static str,
    clock: &StillClock,
    handed: &RefCell<Vec<Handoff>>,
    mut chance: Rng,
) {
    let of = name(queue);
    loop {
        let ask =
            Receive { lease: Some(WINDOW), ..ask(1 + chance.u64(..4) as usize, Duration::ZERO) };
        let received = broker.receive(&of, ask).await;
        tokio::time::sleep(Duration::from_millis(1 + chance.u64(..3))).await;
        // Some receivers vanish.
        let Some(mut got) = received.ok().filter(|_| chance.u64(..8) > 0) else { continue };
        got.hand_off.done();
        handed.borrow_mut().extend(got.messages.iter().map(|one| Handoff {
            at: clock.elapsed(),
            queue,
            customer: text(one).as_bytes()[0],
            seq: one.message.seq.0,
        }));
        let _ = match chance.u64(..10) {
            0 => common::settle(broker, &of, Verb::Nack, receipts(&got.messages), None).await,
            1 => broker
                .settle(
                    &of,
                    Settle::holding(receipts(&got.messages), Some(HoldScope::Key), WINDOW / 9),
                )
                .await
                .map(|settlement| settlement.results),
            _ => common::settle(broker, &of, Verb::Ack, receipts(&got.messages), None).await,
        };
    }
}

async fn fill(broker: &Broker, chance: &mut Rng) {
    for (queue, ordering_key) in QUEUES.map(name).iter().zip([Vec::new(), each(1).key]) {
        let settings = QueueSettings {
            delivery: Delivery::Fast,
            max_attempts: 1_000,
            ordering_key,
            ..no_backoff()
        };
        broker.declare(queue, settings, None).await.unwrap();
        broker.declare_throttles(queue, set("s", &[overall(OVERALL), each(EACH)])).await.unwrap();
        let messages =
            (0..MESSAGES).map(|_| of(["a", "b", "c", "d", "e"][chance.u64(..5) as usize]));
        assert!(broker.publish(queue, messages.collect()).await.unwrap().iter().all(Result::is_ok));
    }
}

/// Crashes five times, and then lets the queues drain.
async fn live(seed: u64) -> Vec<Handoff> {
    let (mut chance, fs) = (Rng::with_seed(seed), broker_tests::common::disk(seed));
    let (clock, handed) = (Arc::new(StillClock::new(1_700_000_000_000)), RefCell::default());
    for life in 0..6 {
        let process = fs.process();
        let mut clocked = BrokerOptions { snapshot_bytes: 300, ..options(&process) };
        clock.set_in(&mut clocked);
        let broker = Broker::start(clocked).await.unwrap();
        if life == 0 {
            fill(&broker, &mut chance).await;
        }
        if life < 5 {
            process.crash_at(fs.ops() + 1 + chance.u64(..120));
            let failed = What::FailedSync { errno: 5, reached: Reached::Some(seed) };
            process.inject(Fault::nth(OpKind::Sync, chance.u64(..40), failed));
        }
        let consumers = (0..4).map(|nth| {
            consume(
                &broker,
                QUEUES[nth % 2],
                &clock,
                &handed,
                Rng::with_seed(chance.u64(..1 << 40)),
            )
        });
        let time = async {
            let is_left = || broker.list(None, 2).iter().any(|queue| queue.counts.stored() > 0);
            for _ in 0..20_000 {
                tokio::time::sleep(Duration::from_millis(2)).await;
                clock.advance(WINDOW / 25);
                if process.is_dead() || !is_left() {
                    return;
                }
            }
            panic!("T5, T9: seed {seed} does not drain: {:?}", broker.throttles());
        };
        tokio::select! {
            _ = futures_util::future::join_all(consumers) => {}
            () = time => {}
        }
        fs.clear_faults();
        match chance.u64(..2) {
            0 => fs.process_death(),
            _ => fs.power_cut(&mut Seeded::new(seed * 100 + life)),
        }
    }
    handed.into_inner()
}

fn keeps<'a>(count: u32, handed: impl Iterator<Item = &'a Handoff> + Clone) -> bool {
    handed.clone().zip(handed.skip(count as usize)).all(|(first, last)| last.at - first.at > WINDOW)
}

#[tokio::test(flavor = "multi_thread")]
async fn t1_t5_t9_limits_and_order_hold_over_crashes_and_failing_disks() {
    let seeds = std::env::var("BROKER_LIVES").ok().and_then(|text| text.parse().ok()).unwrap_or(8);
    let check = async |seed| {
        let handed = live(seed).await;
        assert!(keeps(OVERALL, handed.iter()), "T1: seed {seed}");
        for customer in b'a'..=b'e' {
            let own = handed.iter().filter(|one| one.customer == customer);
            assert!(keeps(EACH, own.clone()), "T1: seed {seed}, customer {customer}");
            assert!(
                own.filter(|one| one.queue == "ordered").is_sorted_by_key(|one| one.seq),
                "order: seed {seed}"
            );
        }
        let all: BTreeSet<_> = handed.iter().map(|one| (one.queue, one.seq)).collect();
        assert_eq!(all.len(), 2 * MESSAGES, "Q1: seed {seed}");
    };
    futures_util::stream::iter(sweep(1..=seeds)).for_each_concurrent(8, check).await;
}
