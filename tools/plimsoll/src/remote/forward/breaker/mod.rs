//! A circuit breaker. Pure: time is handed in.
//!
//! | state | calls | leaves |
//! |---|---|---|
//! | closed | all | to open, when [`ROW`] different messages have failed in a row |
//! | open | none | to half open, when the pause ends |
//! | half open | one, the probe | to closed if the probe succeeds, else to open for twice as long |

#[cfg(test)]
mod tests;

use super::verdict::{Outcome, Verdict};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest hold. It only saves the attempt.
pub(super) const MOMENT: Duration = Duration::from_millis(1);
/// So many failures without a success look like an outage.
pub(super) const ROW: usize = 5;
/// In an outage a message is rejected only at this failure. Never to reject it would block its ordering key for good.
const LAST_FAILURE: u32 = 10;
/// A longer `Retry-After` may be meant for its message alone, so other messages probe.
const LONG_PAUSE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Call,
    /// With [`Verdict::Held`], the message comes again at once.
    Settle(Verdict),
    /// The message goes back, and the others wait with it for so long.
    Wait(Duration),
    /// The message goes back for so long, and others pass it.
    Postpone(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    /// The mean time between deliveries under the slowest throttle.
    spacing: Duration,
    /// The time between deliveries that the API and the broker have lately allowed.
    pub(super) pace: Duration,
    first: Duration,
    longest: Duration,
}

impl Timing {
    pub(super) fn new(spacing: Duration, longest: Option<Duration>) -> Self {
        let first = (spacing * 2).max(Duration::from_secs(1));
        let longest = longest.unwrap_or((first * 30).min(HOUR));
        Self { spacing, pace: MOMENT, first: first.min(longest), longest }
    }

    fn back_off(self, doublings: u32, is_long: bool) -> Duration {
        (self.first * (1 << doublings.min(16))).min(self.longest * if is_long { 10 } else { 1 })
    }

    /// Failed messages go ahead of new ones. If each waits this long, half of the deliveries are left to new ones.
    fn to_pass(self, failed: usize) -> Duration {
        (self.spacing.max(self.pace) * 2).saturating_mul(failed.try_into().unwrap_or(u32::MAX))
    }
}

/// A call that has ended.
#[derive(Clone, Debug)]
pub(super) struct Ended {
    pub(super) id: u64,
    pub(super) begun: Instant,
    pub(super) outcome: Outcome,
    pub(super) error: Option<String>,
    /// What the API asks for, or zero.
    pub(super) pause: Duration,
    /// The API has said that the pause is for all messages.
    pub(super) is_for_all: bool,
    pub(super) is_last_attempt: bool,
    /// False if [`ROW`] messages of any keys were rejected since the last success.
    pub(super) may_reject: bool,
}

/// A message that has failed, and will come again.
#[derive(Debug)]
struct Failed {
    count: u32,
    first: Instant,
    last: Instant,
    error: Option<String>,
    /// If it is not back by then, another worker has it.
    expires: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed,
    Open,
    HalfOpen { since: Instant, probe: Option<Instant> },
}

#[derive(Debug)]
pub(super) struct Breaker {
    state: State,
    /// A rate limit also pauses a closed breaker.
    paused_until: Instant,
    /// When the last successful call began.
    succeeded: Option<Instant>,
    /// Since that success: the first messages that failed, how many were rejected, and how often the breaker opened.
    row: Vec<u64>,
    rejected: usize,
    openings: u32,
    failed: HashMap<u64, Failed>,
    next_sweep: Instant,
}

impl Breaker {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: State::Closed,
            paused_until: now,
            succeeded: None,
            row: Vec::new(),
            rejected: 0,
            openings: 0,
            failed: HashMap::new(),
            next_sweep: now,
        }
    }

    /// A delivery has come. If its call is made, [`Self::begin`] must follow.
    pub(super) fn admit(&mut self, id: u64, timing: Timing, now: Instant) -> Step {
        if now < self.paused_until {
            return Step::Wait(self.paused_until - now);
        }
        if self.state == State::Open {
            self.state = State::HalfOpen { since: now, probe: None };
        }
        let State::HalfOpen { since, probe } = self.state else { return Step::Call };
        if let Some(begun) = probe.filter(|begun| now < *begun + timing.longest) {
            return Step::Wait((now - begun).max(timing.first / 4));
        }
        // A new message is the best probe, and then the one that failed longest ago. Else one bad message would keep the breaker open.
        let Some(last) = self.failed.get(&id).map(|failed| failed.last) else { return Step::Call };
        let older = self.failed.values().filter(|other| other.last < last).take(3);
        let gap = timing.first.max(timing.to_pass(self.failed.len())).min(HOUR);
        let turn = older.fold(since + gap, |turn, _| turn + gap);
        self.failed.entry(id).and_modify(|failed| failed.expires = failed.expires.max(turn + gap));
        if now < turn { Step::Postpone(turn - now) } else { Step::Call }
    }

    pub(super) const fn begin(&mut self, now: Instant) {
        if let State::HalfOpen { probe, .. } = &mut self.state {
            *probe = Some(now);
        }
    }

    pub(super) fn finish(&mut self, call: Ended, timing: Timing, now: Instant) -> Step {
        if now >= self.next_sweep {
            self.failed.retain(|_, failed| now < failed.expires);
            self.next_sweep = now + timing.longest;
        }
        let earlier = self.failed.remove(&call.id);
        let (count, first) = earlier.map_or((1, now), |failed| (failed.count + 1, failed.first));
        let is_closed = self.state == State::Closed;
        // Once others have passed a waiting message, its refusals say nothing about the API.
        let is_alone = is_closed
            && self.succeeded >= Some(first)
            && matches!(call.outcome, Outcome::Limited | Outcome::Failed(Verdict::Held));
        let is_long = call.pause > LONG_PAUSE && !call.is_for_all;
        if !is_alone {
            self.change_state(&call, is_long, timing, now);
        }
        let may_reject = (call.may_reject && self.rejected < ROW) || count >= LAST_FAILURE;
        let backs_off = timing.back_off(count - 1, is_alone);
        let waits = backs_off.max(timing.to_pass(self.failed.len() + 1).min(HOUR));
        let step = match call.outcome {
            Outcome::Sure(verdict) => return Step::Settle(verdict),
            Outcome::Unreachable => return Step::Wait((self.paused_until - now).max(MOMENT)),
            Outcome::Failed(Verdict::Rejected) if may_reject => {
                self.rejected += 1;
                return Step::Settle(Verdict::Rejected);
            }
            Outcome::Failed(Verdict::Failed) if call.is_last_attempt => {
                return Step::Settle(Verdict::Failed);
            }
            Outcome::Failed(Verdict::Failed) => Step::Settle(Verdict::Failed),
            Outcome::Limited if count == 1 && !is_long => Step::Wait(call.pause),
            Outcome::Limited | Outcome::Failed(_) => Step::Postpone(waits.max(call.pause)),
        };
        let expires = now + waits + call.pause + (timing.longest * 20).max(LONG_PAUSE);
        self.failed.insert(call.id, Failed { count, first, last: now, error: call.error, expires });
        step
    }

    fn change_state(&mut self, call: &Ended, is_long: bool, timing: Timing, now: Instant) {
        // A call from before the last pause brings no news.
        let (is_news, is_closed) = (call.begun >= self.paused_until, self.state == State::Closed);
        if let (State::HalfOpen { probe, .. }, true) = (&mut self.state, is_news) {
            *probe = None;
        }
        if call.outcome == Outcome::Sure(Verdict::Done) && (is_news || is_closed) {
            (self.state, self.rejected, self.openings) = (State::Closed, 0, 0);
            self.succeeded = self.succeeded.max(Some(call.begun));
            return self.row.clear();
        }
        let is_failure = !matches!(call.outcome, Outcome::Sure(_));
        let is_repeat = self.row.contains(&call.id);
        if is_failure && !is_repeat && self.row.len() < ROW {
            self.row.push(call.id);
        }
        // If a pause has not helped, a few refused messages would take turns, and pause the others for good.
        let is_down = !is_closed
            || self.row.len() == ROW
            || call.outcome == Outcome::Unreachable
            || (call.outcome == Outcome::Limited && is_repeat);
        let opens = is_news && (is_long || (is_failure && is_down));
        let mut pause = if is_long { Duration::ZERO } else { call.pause };
        if opens {
            pause = pause.max(timing.back_off(self.openings, is_long));
            self.openings = self.openings.saturating_add(1);
        }
        if !pause.is_zero() {
            self.paused_until = self.paused_until.max(now + pause);
            self.state = if is_closed && !opens { State::Closed } else { State::Open };
        }
    }

    /// That of the message's last call.
    pub(super) fn error(&self, id: u64) -> Option<String> {
        self.failed.get(&id)?.error.clone()
    }

    pub(super) fn may_be_forgotten(&self, now: Instant) -> bool {
        let is_calm = self.state == State::Closed && now >= self.paused_until;
        (is_calm || now > self.paused_until + HOUR)
            && self.failed.values().all(|failed| now >= failed.expires)
    }
}
