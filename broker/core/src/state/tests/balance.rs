//! The balance of a queue, and what ends a wrong one.

use super::bench::{Bench, LOW, QUEUE, SIZE, id};
use crate::api::{Band, Turn, Verb};
use crate::event::{Entry, Place};
use crate::state::balance::{KIND, Reconciled};
use crate::state::{Queue, Waiting};
use plimsoll::Offset;

fn place(offset: u64) -> Place {
    Place { band: LOW, offset: Offset(offset) }
}

/// Confirmed, held and missing.
fn figures(queue: &Queue) -> (u64, u64, i64) {
    let balance = queue.balance();
    (balance.confirmed, balance.held, balance.missing)
}

fn ack(bench: &mut Bench, count: usize) {
    for delivery in bench.take(count) {
        bench.settle(Verb::Ack, delivery);
    }
}

fn snapshot(bench: &mut Bench, stores_balances: bool) {
    bench.shard.stores_balances = stores_balances;
    bench.log = Entry::snapshot(bench.shard.snapshot()).into_iter().collect();
}

fn reconcile(bench: &mut Bench, event: &Reconciled) {
    let mut rest = Vec::new();
    event.encode(&mut rest);
    bench.queue_mut().reconcile(event);
    bench.log.push(Entry::Newer { kind: KIND, queue: QUEUE, rest });
}

/// Of ten messages, 0 and 1 are acknowledged before a good check. Then 2 is passed, 3 is acknowledged and 4 is in flight. After the
/// check that finds this, 5 is acknowledged.
fn with_one_missing() -> Bench {
    let mut bench = Bench::with(10);
    ack(&mut bench, 2);
    assert_eq!(bench.queue_mut().check_balance(), 0);
    bench.queue_mut().pass(place(2));
    ack(&mut bench, 1);
    bench.take(1);
    assert_eq!(bench.queue_mut().check_balance(), 1);
    ack(&mut bench, 1);
    assert_eq!(bench.queue_mut().check_balance(), 1);
    assert_eq!(bench.queue().suspect_from(LOW), Some(Offset(2)));
    bench
}

#[test]
#[should_panic(expected = "missing: 3")]
fn a_cursor_that_passes_messages_fails_any_test() {
    Bench::with(5).queue_mut().skip(LOW, Offset(3));
}

#[test]
fn a_gap_was_never_confirmed_and_counts_once() {
    let mut bench = Bench::with(10);
    bench.deliver(&[id(LOW, 2, 1)], None);
    for gap in [6..8, 0..4, 0..4, 7..8] {
        bench.queue_mut().pass_gap(LOW, Offset(gap.start)..Offset(gap.end));
    }
    assert_eq!((figures(bench.queue()), bench.queue().balance().gaps), ((5, 5, 0), 5));
}

#[test]
fn a_snapshot_keeps_the_balance_and_one_without_it_begins_with_what_is_held() {
    for (stores_balances, confirmed) in [(true, 10), (false, 6)] {
        let mut bench = Bench::with(10);
        ack(&mut bench, 4);
        bench.take(1);
        snapshot(&mut bench, stores_balances);
        bench.restart(bench.frame);
        assert_eq!(figures(bench.queue()), (confirmed, 6, 0));
        assert_eq!(bench.shard.stores_balances, stores_balances);
    }
}

#[test]
fn a_redelivery_brings_back_only_what_left_between_the_two_checks() {
    for has_snapshot in [false, true] {
        let mut bench = with_one_missing();
        if has_snapshot {
            snapshot(&mut bench, true);
            bench.restart(bench.frame);
            assert_eq!(bench.queue_mut().check_balance(), 1);
        }
        let event = bench.queue().plan_redelivery();
        reconcile(&mut bench, &event);
        for _ in 0..2 {
            assert_eq!(Vec::from_iter(bench.queue().untaken(LOW)), [2, 3, 6, 7, 8, 9].map(Offset));
            assert_eq!(figures(bench.queue()), (11, 7, 0));
            bench.restart(bench.frame);
        }
    }
}

#[test]
fn a_release_and_a_purge_book_what_is_missing() {
    let mut bench = with_one_missing();
    reconcile(&mut bench, &Reconciled::default());
    assert_eq!((figures(bench.queue()), bench.queue().balance().released), ((10, 5, 0), 1));
    assert_eq!(bench.queue().suspect_from(LOW), None);

    let mut bench = with_one_missing();
    bench.purge(false);
    assert_eq!((figures(bench.queue()), bench.queue().balance().purged), ((10, 1, 0), 5));
}

#[test]
fn a_delayed_message_that_is_confirmed_while_its_log_is_opened_again_is_no_gap() {
    let (mut bench, band) = (Bench::new(), Band::DEFAULT.by(Turn::Due));
    bench.publish(band, 2);
    for offset in [0, 1].map(Offset) {
        bench.queue_mut().wait(Place { band, offset }, 1 << 40, SIZE);
    }
    bench.queue_mut().restore_waiting(band, vec![Waiting::new(Offset(0), 1 << 40, SIZE)]);
    assert_eq!((bench.counts().delayed, bench.queue().balance().gaps), (2, 0));
}
