//! Hours of a breaker between a model of a queue and an API.

use super::*;
use std::collections::{BTreeSet, VecDeque};

const CONCURRENCY: usize = 8;
const DONE: Answer = (Outcome::Sure(Verdict::Done), 0);
/// 429, and 503 with a time.
const LIMITS: [Outcome; 2] = [Outcome::Limited(Verdict::Held), Outcome::Limited(Verdict::Failed)];

/// With the seconds of `Retry-After`.
type Answer = (Outcome, u64);

#[derive(Default)]
struct Seen {
    /// The second of each success.
    done: Vec<u64>,
    refusals: usize,
    attempts_used: usize,
}

const fn ended(id: u64, begun: Instant, (outcome, pause): Answer) -> Ended {
    Ended {
        id,
        is_retried: false,
        error: None,
        begun,
        status: None,
        outcome,
        pause: Duration::from_secs(pause),
        is_guess: false,
        may_be_own: pause > 0,
    }
}

/// `api` gets the message and the second.
fn play(messages: u64, seconds: u64, mut api: impl FnMut(u64, u64) -> Answer) -> Seen {
    let start = Instant::now();
    let mut breaker = Breaker::new(Timing::new(Duration::ZERO, None), start);
    let (mut ready, mut delayed) = ((0..messages).collect::<BTreeSet<_>>(), BTreeSet::new());
    let (mut now, mut held_until, mut calls) = (start, start, VecDeque::new());
    let (mut seen, mut overall) = (Seen::default(), Overall::default());
    while (now - start).as_secs() < seconds {
        while delayed.first().is_some_and(|(due, _)| *due <= now) {
            ready.insert(delayed.pop_first().unwrap().1);
        }
        let (id, step) = if now >= held_until
            && calls.len() < CONCURRENCY
            && let Some(id) = ready.pop_first()
        {
            (id, breaker.arrive(id, overall, now, || Ok(())))
        } else if let Some((id, begun)) = calls.pop_front() {
            now += MOMENT;
            let (outcome, pause) = api(id, (now - start).as_secs());
            seen.refusals += usize::from(outcome != DONE.0);
            overall.failures += u32::from(pause == 0);
            if outcome == DONE.0 {
                overall = Overall { succeeded: Some(begun), failures: 0 };
            }
            (id, breaker.finish(ended(id, begun, (outcome, pause)), overall, now))
        } else {
            now += MOMENT * 100;
            continue;
        };
        match step {
            Step::Call => calls.push_back((id, now)),
            Step::Settle(Verdict::Done) => seen.done.push((now - start).as_secs()),
            Step::Settle(_) => seen.attempts_used += 1,
            Step::Wait(time) => {
                held_until = held_until.max(now + time);
                ready.insert(id);
            }
            Step::Postpone(time) => {
                delayed.insert((now + breaker.expect_back(id, time, now), id));
            }
        }
    }
    seen
}

#[test]
fn a_long_pause_for_one_message_costs_the_others_a_second() {
    for limit in LIMITS {
        let seen = play(100, 3_500, |id, _| if id == 0 { (limit, 3_600) } else { DONE });
        assert_eq!((seen.done.len(), seen.done.last(), seen.refusals), (99, Some(&1), 1));
    }
}

#[test]
fn a_long_pause_for_all_gets_few_probes_and_uses_no_attempt() {
    for limit in LIMITS {
        for (hours, counts_down) in [(1, true), (1, false), (10, false)] {
            let end = hours * 3_600;
            let seen = play(1_000, end + 3_700, |_, now| match end.saturating_sub(now) {
                0 => DONE,
                left => (limit, if counts_down { left } else { 3_600 }),
            });
            assert!(seen.refusals as u64 <= 16 + 12 * hours, "{} refusals", seen.refusals);
            assert_eq!((seen.done.len(), seen.attempts_used), (1_000, 0));
            assert!(seen.done[0] <= end + 300);
        }
    }
}

#[test]
fn a_limit_for_each_minute_is_probed_only_in_the_first() {
    for limit in LIMITS {
        let mut used = HashMap::new();
        let seen = play(2_000, 1_200, |_, now| {
            let calls = *used.entry(now / 60).and_modify(|of| *of += 1).or_insert(1);
            if calls <= 100 { DONE } else { (limit, 60 - now % 60) }
        });
        assert!(seen.refusals <= 19 * CONCURRENCY + 5, "{} refusals", seen.refusals);
        assert_eq!((seen.done.len(), seen.attempts_used), (2_000, 0));
    }
}

#[test]
fn a_message_that_returns_into_the_next_outage_uses_no_attempt() {
    let seen =
        play(
            100,
            12_000,
            |_, now| {
                if now < 7_200 && now % 3_600 < 100 { (LIMITS[1], 3_600) } else { DONE }
            },
        );
    assert_eq!((seen.done.len(), seen.attempts_used), (100, 0));
}

/// Each call has a message and its status.
fn last_step(calls: &[(u64, u16)]) -> Step {
    let (mut now, mut overall, mut step) = (Instant::now(), Overall::default(), Step::Call);
    let mut breaker = Breaker::new(Timing::new(Duration::ZERO, None), now);
    for &(id, status) in calls {
        now += Duration::from_secs(5);
        let outcome = match status {
            200 => DONE.0,
            400 => Outcome::Failed(Verdict::Rejected),
            _ => Outcome::Failed(Verdict::Failed),
        };
        assert_eq!(breaker.arrive(id, overall, now, || Ok(())), Step::Call);
        overall.succeeded = overall.succeeded.max((status == 200).then_some(now));
        step = breaker.finish(
            Ended { status: Some(status), ..ended(id, now, (outcome, 0)) },
            overall,
            now,
        );
    }
    step
}

#[test]
fn a_status_from_which_a_message_has_recovered_rejects_no_other() {
    assert_eq!(last_step(&[(1, 400), (2, 200), (1, 400)]), Step::Settle(Verdict::Rejected));
    assert!(matches!(last_step(&[(1, 400), (2, 400), (2, 200), (1, 400)]), Step::Postpone(_)));
    let later = [(2, 400), (2, 200), (1, 400), (3, 200), (1, 400)];
    assert_eq!(last_step(&later), Step::Settle(Verdict::Failed));
}

#[test]
fn a_message_whose_server_errors_vary_uses_its_attempts() {
    assert_eq!(last_step(&[(1, 500), (2, 200), (1, 502)]), Step::Settle(Verdict::Failed));
}

fn pass_row(length: u64, answer: Answer, seconds: u64) {
    let seen = play(length + 1, seconds, |id, _| if id < length { answer } else { DONE });
    assert_eq!(seen.done.len(), 1, "{length} of {answer:?}");
}

#[test]
fn a_row_of_thousands_of_failures_is_passed() {
    pass_row(5_000, (Outcome::Failed(Verdict::Rejected), 0), 2_000);
    pass_row(5_000, (Outcome::Failed(Verdict::Failed), 0), 2_400);
}

#[test]
fn a_long_row_of_refusals_is_passed() {
    pass_row(600, (LIMITS[0], 1), 200);
    pass_row(100, (LIMITS[0], 60), 1_200);
    pass_row(40, (LIMITS[0], 3_600), 9_000);
}

#[test]
fn a_refused_message_makes_way_although_the_broker_is_slow() {
    let (start, overall, lag) = (Instant::now(), Overall::default(), Duration::from_secs(3));
    let mut breaker = Breaker::new(Timing::new(Duration::ZERO, None), start);
    for now in [start, start + lag] {
        assert_eq!(breaker.arrive(1, overall, now, || Ok(())), Step::Call);
        breaker.finish(ended(1, now, (LIMITS[0], 1)), overall, now);
    }
    let step = breaker.arrive(1, overall, start + lag * 2, || Ok(()));
    assert!(matches!(step, Step::Postpone(time) if time > lag), "{step:?}");
}

#[test]
fn a_refused_message_makes_way_for_longer_than_the_failing_ones_take() {
    let (start, overall, lag) = (Instant::now(), Overall::default(), Duration::from_secs(1));
    let mut breaker = Breaker::new(Timing::new(Duration::ZERO, None), start);
    let failed = (Outcome::Failed(Verdict::Rejected), 0);
    let calls = (2..8).map(|id| (id, start, failed));
    for (id, now, answer) in calls.chain([start, start + lag].map(|at| (1, at, (LIMITS[0], 1)))) {
        assert_eq!(breaker.arrive(id, overall, now, || Ok(())), Step::Call);
        breaker.finish(ended(id, now, answer), overall, now);
    }
    // Each of the six comes back meanwhile, and goes ahead of new messages.
    let step = breaker.arrive(1, overall, start + lag * 3, || Ok(()));
    assert!(matches!(step, Step::Postpone(time) if time > lag * 7), "{step:?}");
}

#[test]
fn failing_messages_leave_a_gap_although_deliveries_take_longer_than_the_probe_interval() {
    let (mut now, overall) = (Instant::now(), Overall::default());
    let mut breaker = Breaker::new(Timing::new(Duration::ZERO, Some(MOMENT * 100)), now);
    let mut back = BTreeSet::from([1, 2, 3].map(|id| (now, id)));
    for _ in 0..12 {
        let Some((_, id)) = back.pop_first().filter(|of| of.0 <= now) else { return };
        now += MOMENT * 300;
        let mut step = breaker.arrive(id, overall, now, || Ok(()));
        if step == Step::Call {
            step =
                breaker.finish(ended(id, now, (Outcome::Failed(Verdict::Failed), 0)), overall, now);
        }
        let Step::Postpone(time) = step else { panic!("{step:?}") };
        back.insert((now + breaker.expect_back(id, time, now), id));
    }
    panic!("one of them is always ready");
}
