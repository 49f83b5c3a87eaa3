//! The parts of the index. `tests/time/throttles` compares the whole scheduler with a plain one.

use super::runs::Runs;
use super::*;
use plimsoll::Offset;
use proptest::collection::vec;
use proptest::prelude::*;

proptest! {
    #[test]
    fn runs_are_a_queue(steps in vec((prop_oneof![Just(1), -99..99i64, 1i64 << 30..1 << 40], 0..3), 1..300)) {
        let mut at = 1 << 20;
        let (mut runs, mut plain) = (Runs::new(Offset(at)), VecDeque::from([at]));
        for (step, pops) in steps.into_iter().chain([(1, 300)]) {
            at = at.saturating_add_signed(step);
            if plain.is_empty() { runs = Runs::new(Offset(at)) } else { runs.push(Offset(at)) }
            plain.push_back(at);
            for first in (0..pops).map_while(|_| plain.pop_front()) {
                prop_assert_eq!(runs.first(), Offset(first));
                runs.pop();
            }
            prop_assert_eq!(runs.len(), plain.len() as u64);
        }
    }
}

fn candidate(offset: u64, bucket: u64) -> Candidate {
    let mut label = Label::default();
    label.buckets[0] = bucket;
    let place = Place { band: Band::DEFAULT, offset: Offset(offset) };
    Candidate { place, stage: Stage::New, label, is_single: false }
}

#[test]
fn t7_a_waiting_message_takes_eight_bytes_at_most_and_an_empty_index_none() {
    let mut index = Index::default();
    // As far apart as the messages of 100,000 customers.
    (0..100_000).for_each(|nth| index.add(&candidate(nth * 100, 1 + nth % 1_000)));
    while let Some(one) = index.first(0) {
        index.park(Obstacle {
            line: one.label.buckets[0],
            throttle: 1,
            until: Some(9),
            is_asked: false,
        });
    }
    assert_eq!(index.throttled(), 100_000);
    assert!(index.bytes() <= 8 * 100_000, "{}", index.bytes());
    while index.first(9).is_some() {
        index.pop(true);
    }
    assert_eq!((index.bytes(), index.throttled(), index.next_timer(9)), (0, 0, None));
}

#[test]
fn t14_no_message_passes_an_older_one_whose_line_has_not_heard_of_room() {
    let mut index = Index::default();
    index.add(&Candidate { is_single: true, ..candidate(5, 1) });
    index.park(Obstacle { line: 1, throttle: 1, until: Some(9), is_asked: false });
    index.add(&candidate(7, 1));
    index.add(&candidate(3, 1 << 9));
    let mut order = Vec::new();
    while let Some(one) = index.first(0) {
        if !index.wake_earlier(&one) {
            order.push(one.place.offset.0);
            index.pop(true);
        }
    }
    assert_eq!(order, [3, 5, 7]);
}

#[test]
fn many_lines_are_all_woken_and_only_so_many_between_two_breaks() {
    for until in [9, NEVER] {
        let (mut index, steps) = (Index::default(), STEPS_MAX as u64);
        for line in 1..=3 * steps {
            index.add(&candidate(line, line));
            index.park(Obstacle { line, throttle: 1, until: Some(until), is_asked: false });
        }
        assert!(index.next_timer(0) <= Some(crate::throttle::HANDOFF_US));
        for left in [2, 1, 0] {
            index.wake_buckets(until == NEVER && left > 0);
            while index.first(9).is_some() {
                index.pop(true);
            }
            assert_eq!(index.throttled(), left * steps);
            index.woken = 0;
        }
        assert_eq!((index.bytes(), index.next_timer(9)), (0, None));
    }
}
