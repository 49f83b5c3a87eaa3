//! The ledger against lists of all handoffs.

use super::ledger::Ledger;
use super::*;
use crate::api::{Limit, Missing, QueueId, Throttle};
use crate::boot::{ORIGIN_US, clock_id};
use crate::event::{BucketId, Draws, Stamp, ThrottleEvent};
use crate::name::QueueName;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::VecDeque;
use std::iter::once;

const QUEUE: QueueId = QueueId(1);
const SECOND: u64 = 1_000_000;

fn ledger(limits: &[(u32, u64)], bytes: usize) -> Ledger {
    let limits = limits.iter().map(|&(count, per_ms)| Limit { count, per_ms }).collect();
    let throttle = Throttle {
        name: "t".into(),
        key: Vec::new(),
        when_key_missing: Missing::default(),
        limits,
    };
    let mut ledger = Ledger::new([0; 16], bytes);
    ledger.declare(QUEUE, &QueueName::new("q").unwrap(), merge(&[], once(&throttle)));
    ledger
}

fn bucket(key: usize) -> BucketId {
    bucket_id(&[0; 16], "t", &[&key.to_string()])
}

/// Hands one delivery over, or says when to ask again.
fn deliver(ledger: &mut Ledger, key: usize, now: u64) -> Result<(), u64> {
    let tokens = ledger.request(QUEUE, once(bucket(key)), now).map_err(|refusal| refusal.until)?;
    ledger.spend(tokens[0], now);
    Ok(())
}

proptest! {
    #[test]
    fn t1_t17_no_closed_window_has_more_than_its_count(
        limits in vec((prop_oneof![1..9u32, 500..800u32], prop_oneof![1..9u64, Just(2_678_400_000)]), 1..3),
        bytes in prop_oneof![Just(0), Just(200), Just(usize::MAX)],
        steps in vec((0..8, 0..3usize, 1..900usize), 1..80),
    ) {
        let (mut ledger, window) = (ledger(&limits, bytes), limits[0].1 * 1_000);
        let (mut now, mut pending, mut handed) = (0, VecDeque::new(), [const { Vec::new() }; 3]);
        for (step, key, count) in steps {
            match step {
                0 => now += window - 1 + key as u64,
                1 => now += window * count as u64 / 900,
                2 | 3 => {
                    let granted = (0..count).map_while(|_| ledger.request(QUEUE, once(bucket(key)), now).ok());
                    pending.extend(granted.map(|tokens| (key, tokens[0])));
                }
                4 | 5 => for (key, token) in pending.drain(..count.min(pending.len())) {
                    now += u64::from(step == 5);
                    ledger.spend(token, now);
                    handed[key].push(now);
                },
                6 => pending.pop_back().into_iter().for_each(|(_, token)| ledger.give_back(token)),
                _ => drop(ledger.tidy(now)),
            }
        }
        for (count, per_ms) in limits {
            for run in handed.iter().flat_map(|times| times.windows(count as usize + 1)) {
                prop_assert!(run[count as usize] - run[0] > per_ms * 1_000);
            }
        }
    }
}

#[test]
fn t2_a_large_limit_has_room_again_at_most_a_128th_late_and_takes_little_memory() {
    let (mut ledger, mut now, mut handed) = (ledger(&[(20_000, 1_000)], usize::MAX), 0, Vec::new());
    while handed.len() < 70_000 {
        match deliver(&mut ledger, 0, now) {
            Ok(()) => {
                handed.push(now);
                now += 30;
            }
            Err(until) => {
                let exact = handed[handed.len() - 20_000] + SECOND + 1;
                assert!((exact..=exact + SECOND / 128).contains(&until), "{until} for {exact}");
                now = until;
            }
        }
    }
    assert!(ledger.tidy(now).unwrap() < 20_000);
}

#[test]
fn t2_a_long_limit_caps_the_total_and_a_short_one_each_burst() {
    let mut ledger = ledger(&[(60, 60_000), (20, 1_000)], usize::MAX);
    for (second, count) in (0..).zip([10, 20, 10, 5, 5, 1, 1, 1, 1, 1, 5]) {
        let now = second * (SECOND + 1);
        (0..count).for_each(|_| deliver(&mut ledger, 0, now).unwrap());
        assert!(count < 20 || deliver(&mut ledger, 0, now).is_err());
    }
    assert_eq!(deliver(&mut ledger, 0, 12 * SECOND), Err(60 * SECOND + 1));
    assert_eq!(deliver(&mut ledger, 0, 60 * SECOND + 1), Ok(()));
}

#[test]
fn case_g2_no_window_lets_twice_its_count_through() {
    for (count, per_ms, every_ms) in [(3, 1_000, 100), (17, 30_000, 250)] {
        let mut ledger = ledger(&[(count, per_ms)], usize::MAX);
        let tries = (950..950 + 10 * per_ms).step_by(every_ms);
        let handed: Vec<_> =
            tries.filter(|ms| deliver(&mut ledger, 0, ms * 1_000).is_ok()).collect();
        let count = count as usize;
        assert!(handed.len() >= 9 * count);
        assert!(handed.windows(count + 1).all(|run| run[count] - run[0] > per_ms));
    }
}

#[test]
fn t7_t17_case_g8_keys_that_are_used_once_stay_in_the_budget_and_are_forgotten() {
    let mut ledger = ledger(&[(1, 1_000)], 1 << 20);
    let served: Vec<_> = (0..100_000).filter(|key| deliver(&mut ledger, *key, 0).is_ok()).collect();
    assert!(served.len() > 5_000 && ledger.names()["t"].is_some());
    assert!(ledger.tidy(SECOND).unwrap() < (1 << 20) + (64 << 10));
    assert!(served.iter().all(|key| deliver(&mut ledger, *key, SECOND).is_err()));
    assert_eq!((ledger.tidy(SECOND + 1), ledger.names()["t"]), (Some(0), None));
    assert_eq!(deliver(&mut ledger, 99_999, SECOND + 1), Ok(()));
}

/// One delivery in ten seconds, drawn at 100 s of boot 1. Its last event is so many seconds later.
fn history(last_event: u64) -> super::History {
    let BucketId { throttle, hash } = bucket(0);
    let mut draws = vec![Draws { throttle, keep_us: 10 * SECOND, buckets: vec![hash] }];
    let mut history = super::History::default();
    for at_us in (100..=100 + last_event).map(|second| second * SECOND) {
        let draws = std::mem::take(&mut draws);
        history.apply(&ThrottleEvent::Drawn { boot: 1, at_us, pending_since_us: at_us, draws });
    }
    history
}

/// How many milliseconds after a takeover by another machine the next delivery may go.
fn next_after_takeover(ledger: &mut Ledger, history: &super::History) -> u64 {
    let (now, stamp) = (500 * SECOND, Stamp { boot: 2, boot_ms: 0, wall_ms: 0 });
    ledger.restore(history, 2, now, &stamp);
    (deliver(ledger, 0, now).unwrap_err() - now) / 1_000
}

fn in_cluster(count: u32) -> Ledger {
    let mut ledger = ledger(&[(count, 10_000)], usize::MAX);
    ledger.is_in_cluster = true;
    let declared = ledger.of_queue(QUEUE);
    ledger.declare(QUEUE, &QueueName::new("q").unwrap(), declared);
    ledger
}

#[test]
fn g3_g4_g5_a_takeover_keeps_the_age_of_deliveries_and_allows_for_the_last_owner() {
    // It was handed over by 101 s, which is 6 s before the last event. Clocks may differ by a thousandth.
    assert_eq!(next_after_takeover(&mut in_cluster(1), &history(7)), 4_010);
    // It may still be handed over for a second.
    assert_eq!(next_after_takeover(&mut in_cluster(1), &history(0)), 11_011);
    assert!(
        history(7).is_stale(108 * SECOND, true) && !history(7).is_stale(108 * SECOND - 1, true)
    );
}

/// No other history of these tests has two windows, so the mistake can be switched on beside them.
#[test]
fn the_shortest_window_decides_when_a_history_is_stale() {
    let mut history = history(2);
    let hour = Draws { throttle: 0, keep_us: 3_600 * SECOND, buckets: vec![0] };
    for (at_us, draws) in [(103 * SECOND, vec![hour]), (107 * SECOND, Vec::new())] {
        history.apply(&ThrottleEvent::Drawn { boot: 1, at_us, pending_since_us: at_us, draws });
    }
    assert!(history.is_stale(108 * SECOND, true));
    #[cfg(all(feature = "failpoints", debug_assertions))]
    {
        fail::cfg("planted_longest_window_counts", "return").unwrap();
        let is_noticed = !history.is_stale(108 * SECOND, true);
        fail::remove("planted_longest_window_counts");
        assert!(is_noticed);
    }
}

#[test]
fn g4_a_shard_that_returns_counts_once() {
    let (mut ledger, history) = (in_cluster(2), history(7));
    let stamp = Stamp { boot: 1, boot_ms: 0, wall_ms: 0 };
    deliver(&mut ledger, 0, 100 * SECOND).unwrap();
    ledger.forget(&history, |queue| queue == QUEUE);
    ledger.restore(&history, 1, 108 * SECOND, &stamp);
    assert_eq!([(); 2].map(|()| deliver(&mut ledger, 0, 108 * SECOND).is_ok()), [true, false]);
}

#[test]
fn a_queue_hears_of_freed_buckets_when_it_asks_and_not_before() {
    let mut ledger = ledger(&[(1, 1_000)], usize::MAX);
    ledger.news(QUEUE, true, 0);
    for (count, is_changed) in
        [(3, false), (0, false), (1_024, false), (1_025, true), (3_000, true)]
    {
        (0..2 * count).for_each(|nth| ledger.hold(bucket(nth / 2), 1).unwrap());
        assert!(ledger.queues[&QUEUE].news.freed.is_empty(), "an idle queue was visited");
        let news = ledger.news(QUEUE, true, 0);
        assert_eq!(news.changed, is_changed, "{count}");
        assert!(is_changed || news.freed.into_iter().eq((0..count).map(|key| bucket(key).hash)));
    }
}

#[test]
fn merged_buckets_count_no_less_for_any_key_through_restarts_and_across_shards() {
    const KEYS: usize = 1_500;
    let (mut rng, mut now, mut counts) = (fastrand::Rng::with_seed(1), SECOND, [0; KEYS]);
    let mut shards = [History::default(), History::default()];
    for round in 0..3 {
        for history in &mut shards {
            for (key, count) in counts.iter_mut().enumerate() {
                let (id, more) = (bucket(key), rng.usize(..4));
                (now, *count) = (now + SECOND / 10, *count + more);
                let draws = vec![Draws {
                    throttle: id.throttle,
                    keep_us: 1_000 * SECOND,
                    buckets: vec![id.hash; more],
                }];
                history.apply(&ThrottleEvent::Drawn {
                    boot: 0,
                    at_us: now,
                    pending_since_us: now,
                    draws,
                });
            }
            history.is_merged = round < 2;
            std::mem::take(history).snapshot().for_each(|event| history.apply(&event));
            assert_eq!(history.len() <= 256, round < 2);
        }
    }
    let mut ledger = ledger(&[(20, 1_000_000)], usize::MAX);
    for history in &shards {
        ledger.restore(history, 0, now, &Stamp { boot: 0, boot_ms: 0, wall_ms: 0 });
    }
    for (key, count) in counts.into_iter().enumerate() {
        let left = (0..20).take_while(|_| deliver(&mut ledger, key, now).is_ok()).count();
        // A sum of the keys would leave none. The last draw of each round counts in the next one.
        assert!(
            count + left <= 20
                && (left >= 2 || bucket(key).hash % 256 == bucket(KEYS - 1).hash % 256),
            "{count} and {left}"
        );
    }
}

const STAMP: Stamp = Stamp { boot: 0, boot_ms: 0, wall_ms: 0 };

fn note(history: &mut History, boot: u64, at_us: u64) {
    history.apply(&ThrottleEvent::Drawn {
        boot,
        at_us,
        pending_since_us: at_us,
        draws: Vec::new(),
    });
}

/// The milliseconds until the next delivery, after a start at this time.
fn wait_after_start(history: &History, boot: u64, now: u64) -> u64 {
    let mut ledger = in_cluster(1);
    ledger.restore(history, boot, now, &STAMP);
    (deliver(&mut ledger, 0, now).unwrap_err() - now) / 1_000
}

#[test]
fn g4_deliveries_keep_their_age_through_an_upgrade_and_reboots_and_their_snapshots() {
    let mut history = history(5);
    assert_eq!(wait_after_start(&history, clock_id(1), ORIGIN_US + 107 * SECOND), 4_010);
    note(&mut history, clock_id(1), ORIGIN_US + 107 * SECOND);
    for (boot, left) in [(2, 4_010), (3, 3_010), (4, 2_010), (5, 1_010)] {
        assert_eq!(wait_after_start(&history, clock_id(boot), ORIGIN_US), left);
        note(&mut history, clock_id(boot), ORIGIN_US);
        note(&mut history, clock_id(boot), ORIGIN_US + SECOND);
        if boot % 2 == 1 {
            std::mem::take(&mut history).snapshot().for_each(|event| history.apply(&event));
        }
    }
}

const MANY: usize = sliced::SLICE + 1_000;

/// One delivery for each of many keys, at 100 s of boot 1.
fn many_keys() -> History {
    let mut history = History::default();
    note(&mut history, 1, 100 * SECOND);
    for bucket in (0..MANY).map(bucket) {
        let steps = vec![(100 * SECOND, 1)];
        history.apply(&ThrottleEvent::Counted { bucket, keep_us: 10 * SECOND, steps });
    }
    history
}

#[test]
fn g18_many_counts_are_restored_and_evicted_in_slices() {
    let (mut history, mut ledger) = (many_keys(), in_cluster(1));
    let mut restore = ledger.restore(&history, 1, 101 * SECOND, &STAMP);
    assert!(!restore.is_done());
    while ledger.restore_more(&history, &mut restore) {}
    assert!((0..MANY).all(|key| deliver(&mut ledger, key, 101 * SECOND).is_err()));
    assert!(ledger.tidy(200 * SECOND) > Some(0) && ledger.tidy_pause() == 0);
    assert_eq!((ledger.tidy(200 * SECOND), ledger.tidy_pause()), (Some(0), SECOND));
    assert!(history.tidy(1, 200 * SECOND, &STAMP) && !history.is_empty());
    assert!(!history.tidy(1, 200 * SECOND, &STAMP) && history.is_empty());
}

#[test]
fn g18_a_gather_stays_in_its_memory_and_counts_once_if_it_begins_again() {
    let (history, now) = (many_keys(), 101 * SECOND);
    let mut lender = Lender::new(1, ledger(&[(2, 10_000)], 256 << 10));
    for _ in 0..2 {
        lender.restart_gather("t");
        let mut next = Some(0);
        while let Some(from) = next {
            let mut counts = history.counts(bucket(0).throttle, from, (now, now), &STAMP);
            while lender.ledger.absorb("t", &mut counts, now) {}
            next = counts.next;
        }
    }
    // A shard may yet declare a longer window.
    assert!(lender.ledger.tidy(200 * SECOND).unwrap() < 300 << 10);
    lender.end_gather("t");
    let mut served =
        || (0..MANY).filter(|key| deliver(&mut lender.ledger, *key, now).is_ok()).count();
    assert!(served() > 2_000);
    assert_eq!(served(), 0);
}

#[test]
fn a_token_stays_pending_when_its_shard_leaves() {
    let mut ledger = in_cluster(1);
    let tokens = ledger.request(QUEUE, once(bucket(0)), 0).unwrap();
    ledger.forget(&history(7), |_| true);
    assert!(deliver(&mut ledger, 0, 0).is_err());
    ledger.give_back(tokens[0]);
    assert_eq!(ledger.tidy(0), Some(0));
}

#[test]
fn a_tenant_leaves_a_quarter_of_the_holds_and_of_the_memory() {
    let mut ledger = ledger(&[(1, 60_000)], 100_000);
    ledger.tenancy.add((0, 0), None, "t");
    let id = bucket(0);
    let mut holds = (0..).map(bucket);
    let mut key = 0;
    while ledger.memory.used < 76_000 {
        deliver(&mut ledger, key, 0).unwrap();
        key += 1;
    }
    ledger.tidy(0);
    assert!(ledger.accounts[&id.throttle].is_over_share);
    assert_eq!(holds.position(|of| ledger.hold(of, SECOND).is_err()), Some(75_000));
}
