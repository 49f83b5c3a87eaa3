//! What is given back with a delay: when it is ready, before and after a restart.

use super::bench::{Bench, LOW, QUEUE, id};
use crate::api::{Counts, QueueSettings, Settled, Verb};
use crate::event::{End, Entry, Event};
use crate::state::{Frame, Standing, delay_ms};

const DELAY: u32 = 60_000;

/// One that waits, and one behind it that does not.
fn delayed() -> Bench {
    let mut bench = Bench::with(2);
    let first = bench.take(1)[0];
    bench.give_back(first, DELAY);
    bench
}

#[test]
fn a_message_is_ready_when_its_delay_is_over_and_then_before_newer_ones() {
    let mut bench = delayed();
    let first = id(LOW, 0, 1);
    let want = Counts { ready: 1, in_flight: 0, delayed: 1, redelivered: 0, dead: 0 };
    assert_eq!((bench.counts(), bench.counts().stored()), (want, 2));
    assert_eq!(bench.planned(9), [id(LOW, 1, 1)]);
    assert_eq!(bench.queue().floor(LOW), first.place.offset, "its record stays");
    bench.pass(u64::from(DELAY) - 1);
    let now = bench.frame.now_ms;
    assert_eq!(bench.queue_mut().wake(now, 9), 0);
    assert_eq!(bench.queue_mut().wake(now + 1, 9), 1);
    assert_eq!(bench.planned(9), [id(LOW, 0, 2), id(LOW, 1, 1)]);
}

#[test]
fn q6_a_delayed_message_was_given_back() {
    let mut bench = delayed();
    let first = id(LOW, 0, 1);
    assert_eq!(bench.queue().check(&first), Standing::Returned);
    assert_eq!(bench.settle(Verb::Ack, first), Settled::Gone);
    assert_eq!(bench.settle(Verb::Nack, first), Settled::Already);
    bench.end(first, End::Acked);
    bench.give_back(first, 1);
    assert_eq!(bench.counts().delayed, 1, "what was given back is not in flight");
    assert_eq!(bench.queue().next_due(), Some(bench.frame.now_ms + u64::from(DELAY)));
}

#[test]
fn a_purge_takes_what_is_delayed() {
    let mut bench = delayed();
    bench.purge(false);
    assert_eq!((bench.counts(), bench.queue().bytes()), (Counts::default(), 0));
    assert_eq!(bench.replayed(bench.frame).queue(QUEUE).unwrap().counts(), bench.counts());
}

/// Restarted from its events and from a snapshot: how long the message still waits.
fn left(bench: &Bench, frame: Frame) -> Option<u64> {
    let mut bench = Bench { log: bench.log.clone(), ..Bench::with(2) };
    let mut lefts = Vec::new();
    for _ in 0..2 {
        let shard = bench.replayed(frame);
        let due = shard.queue(QUEUE).unwrap().next_due();
        lefts.push(due.map(|at| at - frame.now_ms));
        bench.log = Entry::snapshot(bench.replayed(bench.frame).snapshot());
    }
    assert_eq!(lefts[0], lefts[1], "a snapshot says something else");
    lefts[0]
}

#[test]
fn q5_a_delay_goes_on_by_boot_time_in_the_same_boot() {
    let bench = delayed();
    let Frame { now_ms, wall_ms, .. } = bench.frame;
    for wall_ms in [0, wall_ms, u64::MAX] {
        let frame = Frame { now_ms: now_ms + 20_000, wall_ms, ..bench.frame };
        assert_eq!(left(&bench, frame), Some(40_000));
    }
    assert_eq!(left(&bench, Frame { now_ms: now_ms + 60_000, ..bench.frame }), None);
}

#[test]
fn q5_in_another_boot_a_delay_goes_on_by_the_wall_clock_and_never_for_longer_than_in_full() {
    let bench = delayed();
    let wall = bench.frame.wall_ms;
    let cases =
        [(wall + 20_000, Some(40_000)), (0, Some(60_000)), (wall, Some(60_000)), (u64::MAX, None)];
    for (wall_ms, want) in cases {
        assert_eq!(left(&bench, Frame { boot: 2, now_ms: 30, wall_ms }), want, "at {wall_ms}");
    }
    // A container's boot time may begin anew without another boot id.
    let back = Frame { now_ms: 3, wall_ms: wall + 20_000, ..bench.frame };
    assert_eq!(left(&bench, back), Some(40_000));
}

#[test]
fn q5_a_delay_that_went_on_in_another_boot_is_kept_in_a_snapshot_of_that() {
    let mut bench = delayed();
    let wall_ms = bench.frame.wall_ms + 20_000;
    bench.restart(Frame { boot: 2, now_ms: 30, wall_ms });
    bench.log = Entry::snapshot(bench.shard.snapshot());
    bench.restart(Frame { boot: 2, now_ms: 1_030, wall_ms: 0 });
    assert_eq!(bench.queue().next_due(), Some(40_030));
}

#[test]
fn an_undone_delivery_of_what_was_delayed_is_ready_at_once() {
    let mut bench = delayed();
    bench.pass(u64::from(DELAY));
    let now = bench.frame.now_ms;
    bench.queue_mut().wake(now, 9);
    let second = bench.take(1)[0];
    bench.end(second, End::Undone);
    for shard in [&bench.shard, &bench.replayed(bench.frame)] {
        let queue = shard.queue(QUEUE).unwrap();
        assert_eq!(queue.check(&id(LOW, 0, 1)), Standing::Returned);
        assert_eq!((queue.counts().ready, queue.counts().delayed), (2, 0));
    }
}

#[test]
fn the_delay_of_a_queue_doubles_within_its_bound_and_is_spread() {
    let settings = QueueSettings {
        retry_delay_ms: 1_000,
        retry_delay_max_ms: 5_000,
        ..QueueSettings::default()
    };
    for (attempt, full) in [(1, 1_000), (2, 2_000), (3, 4_000), (4, 5_000), (1_000, 5_000)] {
        assert_eq!(delay_ms(&settings, attempt, 0), full);
        let all: Vec<_> = (0..9_999).map(|chance| delay_ms(&settings, attempt, chance)).collect();
        let bounds = (all.iter().min().copied(), all.iter().max().copied());
        assert_eq!(bounds, (Some(full.div_ceil(2)), Some(full)), "attempt {attempt}");
    }
    assert_eq!(delay_ms(&QueueSettings { retry_delay_ms: 0, ..settings.clone() }, 3, 7), 0);
    assert_eq!(delay_ms(&QueueSettings { retry_delay_ms: 1, ..settings }, 1, 7), 1, "never none");
}

/// Consumers that fail would make an entry in memory of each message of a backlog.
#[test]
fn q4_no_more_is_delivered_while_a_hundred_thousand_wait_for_their_retry() {
    let mut bench = Bench::with(100_001);
    let items = bench.take(100_000).into_iter().map(|id| (id, DELAY)).collect::<Vec<_>>();
    let (at, last) = (bench.at(), items[99_999]);
    let back =
        |items: &[_]| Event::Returned { queue: QUEUE, at, error: None, items: items.to_vec() };
    bench.apply(back(&items[..99_999]));
    assert!(!bench.queue().is_held_up());
    bench.apply(back(&[last]));
    assert!(bench.queue().is_held_up());
    bench.pass(u64::from(DELAY));
    let now = bench.frame.now_ms;
    assert_eq!(bench.queue_mut().wake(now, 1), 1);
    assert!(!bench.queue().is_held_up(), "it ends by itself");
}
