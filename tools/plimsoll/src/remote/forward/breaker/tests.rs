//! Hours of a breaker between a model of a queue and an API.

use super::*;
use std::collections::{BTreeSet, VecDeque};

const CONCURRENCY: usize = 8;
const DONE: Answer = (Outcome::Sure(Verdict::Done), 0);
/// As 503, 422 and 500.
const WAITS: Answer = (Outcome::Failed(Verdict::Held), 0);
const REJECTS: Answer = (Outcome::Failed(Verdict::Rejected), 0);
const FAILS: Answer = (Outcome::Failed(Verdict::Failed), 0);

/// With the seconds of `Retry-After`.
type Answer = (Outcome, u64);

const fn limited(seconds: u64) -> Answer {
    (Outcome::Limited, seconds)
}

#[derive(Clone, Copy)]
struct Queue {
    messages: u64,
    max_attempts: u32,
    /// All messages share an ordering key.
    is_ordered: bool,
    /// The time that a delivery takes.
    spacing: Duration,
}

const fn queue(messages: u64) -> Queue {
    Queue { messages, max_attempts: 1, is_ordered: false, spacing: Duration::ZERO }
}

#[derive(Debug, Default)]
struct Seen {
    /// The second of each success.
    done: Vec<u64>,
    /// The calls that did not succeed.
    failures: usize,
    attempts_used: usize,
    dead: usize,
}

impl Queue {
    /// `api` gets the message and the second.
    fn play(self, seconds: u64, mut api: impl FnMut(u64, u64) -> Answer) -> Seen {
        let (start, timing) = (Instant::now(), Timing::new(self.spacing, None));
        let (mut breaker, mut seen, mut attempts) =
            (Breaker::new(start), Seen::default(), HashMap::new());
        let mut left = (0..self.messages).collect::<BTreeSet<_>>();
        let (mut ready, mut delayed) = (left.clone(), BTreeSet::new());
        let (mut now, mut held_until, mut calls) = (start, start, VecDeque::new());
        while (now - start).as_secs() < seconds && !left.is_empty() {
            while delayed.first().is_some_and(|(due, _)| *due <= now) {
                ready.insert(delayed.pop_first().unwrap().1);
            }
            let (id, step) = if now >= held_until
                && calls.len() < CONCURRENCY
                && (!self.is_ordered || ready.first() == left.first())
                && let Some(id) = ready.pop_first()
            {
                held_until = now + self.spacing;
                (id, breaker.admit(id, timing, now))
            } else if let Some((id, begun)) = calls.pop_front() {
                now += MOMENT;
                let (outcome, pause) = api(id, (now - start).as_secs());
                seen.failures += usize::from(outcome != DONE.0);
                let is_last_attempt = attempts.get(&id).unwrap_or(&0) + 1 == self.max_attempts;
                let call = Ended { is_last_attempt, ..ended(id, begun, (outcome, pause)) };
                (id, breaker.finish(call, timing, now))
            } else {
                now += MOMENT * 100;
                continue;
            };
            match step {
                Step::Call => {
                    breaker.begin(now);
                    calls.push_back((id, now));
                }
                Step::Settle(Verdict::Done) => {
                    left.remove(&id);
                    seen.done.push((now - start).as_secs());
                }
                Step::Settle(verdict) => {
                    seen.attempts_used += 1;
                    let used = *attempts.entry(id).and_modify(|used| *used += 1).or_insert(1);
                    if verdict == Verdict::Rejected || used == self.max_attempts {
                        seen.dead += usize::from(left.remove(&id));
                    } else {
                        delayed.insert((now + Duration::from_secs(5), id));
                    }
                }
                Step::Wait(time) => {
                    held_until = held_until.max(now + time);
                    ready.insert(id);
                }
                Step::Postpone(time) => drop(delayed.insert((now + time, id))),
            }
        }
        seen
    }

    /// All calls get `answer` for an hour.
    fn outage(self, answer: Answer) -> Seen {
        let seen = self.play(4_000, |_, now| if now < 3_600 { answer } else { DONE });
        assert_eq!((seen.done.len() + seen.dead) as u64, self.messages, "{answer:?}");
        seen
    }
}

const fn ended(id: u64, begun: Instant, (outcome, pause): Answer) -> Ended {
    Ended {
        id,
        begun,
        outcome,
        error: None,
        pause: Duration::from_secs(pause),
        is_for_all: false,
        is_last_attempt: false,
        may_reject: true,
    }
}

/// The pauses of 1 to 16 s, and then those of 30 s.
const PROBES_IN_AN_HOUR: usize = 5 + 119;

#[test]
fn an_outage_that_pauses_uses_no_attempt_and_ends_within_a_probe_interval() {
    for answer in [WAITS, limited(1), (Outcome::Unreachable, 0)] {
        for messages in [1, 4, 20, 1_000] {
            let seen = queue(messages).outage(answer);
            assert_eq!(seen.attempts_used, 0);
            assert!(seen.done[0] <= 3_635 && seen.done.last() <= Some(&3_665), "{seen:?}");
            // Fewer messages than a row back off by themselves.
            let most = if messages == 4 { 4 } else { 1 } * PROBES_IN_AN_HOUR + ROW * CONCURRENCY;
            assert!(seen.failures <= most, "{messages} of {answer:?}: {}", seen.failures);
        }
    }
}

#[test]
fn an_outage_that_rejects_costs_five_messages_and_at_most_one_for_ten_probes() {
    assert_eq!(queue(1_000).outage(REJECTS).dead, ROW);
    for small in [queue(20), Queue { is_ordered: true, ..queue(1_000) }] {
        assert!(small.outage(REJECTS).dead <= ROW + PROBES_IN_AN_HOUR / 10);
    }
}

#[test]
fn every_call_that_may_have_had_an_effect_uses_an_attempt() {
    let seen = Queue { max_attempts: 5, ..queue(1_000) }.outage(FAILS);
    assert_eq!((seen.attempts_used, seen.dead), (seen.failures, 0));
    assert!(seen.failures < ROW + CONCURRENCY + PROBES_IN_AN_HOUR, "{}", seen.failures);
    let alone = Queue { max_attempts: 7, ..queue(1) }.outage(FAILS);
    assert_eq!((alone.failures, alone.dead), (7, 1));
}

#[test]
fn a_bad_message_does_not_block_its_ordering_key() {
    let ordered = Queue { is_ordered: true, ..queue(20) };
    let seen = ordered.play(1, |id, _| if id % 6 == 5 { REJECTS } else { DONE });
    assert_eq!((seen.done.len(), seen.dead, seen.failures), (17, 3, 3));
    let row = ordered.play(1_000, |id, _| if id < 8 { REJECTS } else { DONE });
    assert_eq!((row.done.len(), row.dead), (12, 8));
}

#[test]
fn a_row_of_bad_messages_is_passed_at_one_for_each_probe() {
    for answer in [WAITS, REJECTS, FAILS, limited(1), limited(30)] {
        for spacing in [Duration::ZERO, MOMENT * 500] {
            let row = Queue { spacing, max_attempts: 5, ..queue(101) };
            // Each probe takes 30 s, and under a throttle a few more while failed messages make way.
            let seen = row.play(100 * 36, |id, _| if id < 100 { answer } else { DONE });
            assert_eq!(seen.done.len(), 1, "{answer:?} with {spacing:?}");
        }
    }
    let seen = queue(41).play(9_000, |id, _| if id < 40 { limited(3_600) } else { DONE });
    assert_eq!(seen.done.len(), 1);
}

#[test]
fn a_few_refused_messages_do_not_take_turns_for_good() {
    for (bad, spacing) in (1..8).flat_map(|bad| [0, 500, 5_000].map(|ms| (bad, MOMENT * ms))) {
        for answer in [WAITS, limited(1), limited(60), limited(3_600)] {
            let few = Queue { spacing, ..queue(bad + 20) };
            let seen = few.play(1_500, |id, _| if id < bad { answer } else { DONE });
            assert_eq!(seen.done.len(), 20, "{bad} of {answer:?} with {spacing:?}");
        }
    }
}

#[test]
fn messages_that_wait_for_good_leave_the_others_their_pace() {
    for answer in [WAITS, limited(1)] {
        let throttled = Queue { spacing: MOMENT * 100, ..queue(3_000) };
        let seen = throttled.play(900, |id, _| if id % 30 == 0 { answer } else { DONE });
        assert_eq!((seen.done.len(), seen.attempts_used), (2_900, 0), "{answer:?}");
    }
}

#[test]
fn a_bad_message_does_not_take_all_probes_after_an_outage() {
    let seen = queue(10).play(1_000, |id, now| if id < 3 || now < 600 { WAITS } else { DONE });
    assert_eq!(seen.done.len(), 7);
}

#[test]
fn a_success_from_before_the_outage_does_not_close_the_breaker() {
    let (start, timing) = (Instant::now(), Timing::new(Duration::ZERO, None));
    let mut breaker = Breaker::new(start);
    for (id, answer) in (0..).zip([FAILS, FAILS, FAILS, FAILS, FAILS, DONE]) {
        breaker.finish(ended(id, start, answer), timing, start + MOMENT);
    }
    let later = start + Duration::from_secs(2);
    assert_eq!(breaker.admit(6, timing, later), Step::Call);
    breaker.begin(later);
    assert!(matches!(breaker.admit(7, timing, later), Step::Wait(_)));
    breaker.finish(ended(6, later, DONE), timing, later);
    assert_eq!(breaker.state, State::Closed);
}

#[test]
fn a_long_pause_for_one_message_costs_the_others_a_second() {
    let seen = queue(100).play(3_500, |id, _| if id == 0 { limited(3_600) } else { DONE });
    assert_eq!((seen.done.len(), seen.done.last(), seen.failures), (99, Some(&1), 1));
}

#[test]
fn a_long_pause_for_all_gets_few_probes_and_uses_no_attempt() {
    for (hours, counts_down) in [(1, true), (1, false), (10, false)] {
        let end = hours * 3_600;
        let seen = queue(1_000).play(end + 3_700, |_, now| match end.saturating_sub(now) {
            0 => DONE,
            left => limited(if counts_down { left } else { 3_600 }),
        });
        assert!(seen.failures as u64 <= 16 + 12 * hours, "{} refusals", seen.failures);
        assert_eq!((seen.done.len(), seen.attempts_used), (1_000, 0));
        assert!(seen.done[0] <= end + 300);
    }
}

#[test]
fn a_limit_for_each_minute_is_not_probed() {
    let mut used = HashMap::new();
    let seen = queue(2_000).play(1_200, |_, now| {
        let calls = *used.entry(now / 60).and_modify(|calls| *calls += 1).or_insert(1);
        if calls <= 100 { DONE } else { limited(60 - now % 60) }
    });
    assert!(seen.failures <= 19 * CONCURRENCY, "{} refusals", seen.failures);
    assert_eq!((seen.done.len(), seen.attempts_used), (2_000, 0));
}

#[test]
fn a_message_that_returns_into_the_next_outage_uses_no_attempt() {
    let is_down = |now| now < 7_200 && now % 3_600 < 100;
    let seen = queue(100).play(12_000, |_, now| if is_down(now) { limited(3_600) } else { DONE });
    assert_eq!((seen.done.len(), seen.attempts_used), (100, 0));
}
