//! When the next call may begin. Pure: time is handed in.

use super::hints::Hints;
use super::{NotReady, PacedBy};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// Longer times are cut to this, because no clock can tell a moment that is too far away.
pub(super) const FAR: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// A call without a response for so long has failed, or the API has counted it by now.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);
/// Bounds the memory of a pacer that is never shown a response.
const UNANSWERED_MAX: usize = 10_000;
/// The most budgets that are kept, the tightest ones.
const BUDGETS_MAX: usize = 64;
const BACKOFF_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(super) struct Schedule {
    interval: Duration,
    /// The earliest next call by the own rate.
    next: Instant,
    paused_until: Instant,
    /// The last pause after a refusal that named no time; zero after a success.
    backoff: Duration,
    budgets: Vec<Budget>,
    /// When the calls began that have no response yet. The API may not have counted them in what it reports.
    unanswered: VecDeque<Instant>,
}

#[derive(Debug)]
struct Budget {
    left: u64,
    end: Instant,
    /// So many of the next responses may be older than the one that named this budget. They do not replace it.
    overtaken: usize,
}

impl Schedule {
    pub(super) fn new(calls: u32, period: Duration, now: Instant) -> Self {
        // Rounded up, or one more call would fit into a period.
        let nanos = period.min(FAR).as_nanos().div_ceil(calls.max(1).into());
        let interval = u64::try_from(nanos).map_or(FAR, Duration::from_nanos);
        let (budgets, unanswered) = (Vec::new(), VecDeque::new());
        Self {
            interval,
            next: now,
            paused_until: now,
            backoff: Duration::ZERO,
            budgets,
            unanswered,
        }
    }

    /// The earliest turn of a caller with so many others `ahead` of it. It may be now.
    pub(super) fn turn(&self, now: Instant, ahead: u32) -> NotReady {
        let mut latest = (self.next.max(now), PacedBy::Rate);
        if self.paused_until > latest.0 {
            latest = (self.paused_until, PacedBy::RetryAfter);
        }
        let spaced = |calls: u32| self.interval.saturating_mul(calls).min(FAR);
        latest.0 += spaced(ahead);
        for budget in self.budgets.iter().filter(|budget| budget.end > now) {
            // Those ahead that the budget does not cover go first when it is reset.
            let uncovered =
                u32::try_from(budget.left).ok().and_then(|left| ahead.checked_sub(left));
            let until = uncovered.map(|calls| budget.end + spaced(calls));
            if let Some(until) = until.filter(|until| *until > latest.0) {
                latest = (until, PacedBy::Budget);
            }
        }
        NotReady { until: latest.0, wait: latest.0 - now, by: latest.1 }
    }

    /// Counts a call that begins now, if it is its turn.
    pub(super) fn take(&mut self, now: Instant, ahead: u32) -> Result<(), NotReady> {
        let turn = self.turn(now, ahead);
        if ahead > 0 || turn.until > now {
            return Err(turn);
        }
        self.count(now);
        Ok(())
    }

    pub(super) fn count(&mut self, now: Instant) {
        self.forget(now);
        // From now and not from its turn: a late call must not bring the next one closer.
        self.next = now + self.interval;
        self.budgets.iter_mut().for_each(|budget| budget.left = budget.left.saturating_sub(1));
        if self.unanswered.len() == UNANSWERED_MAX {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(now);
    }

    /// Takes in what a response said.
    pub(super) fn learn(&mut self, hints: &Hints, now: Instant) {
        self.forget(now);
        self.unanswered.pop_front();
        // A response during a pause belongs to a call from before it, and says nothing about whether the pause was enough.
        if now >= self.paused_until {
            match hints.backoff {
                Some(first) => self.backoff = (self.backoff * 2).clamp(first, BACKOFF_MAX),
                None if !hints.is_failure => self.backoff = Duration::ZERO,
                None => {}
            }
        }
        if let Some(pause) = hints.backoff.map(|first| first.max(self.backoff)).or(hints.pause) {
            self.paused_until = self.paused_until.max(now + pause);
        }
        self.budgets.retain(|budget| hints.budgets.is_empty() || budget.overtaken > 0);
        for budget in &mut self.budgets {
            budget.overtaken = budget.overtaken.saturating_sub(1);
        }
        let overtaken = self.unanswered.len();
        self.budgets.extend(hints.budgets.iter().map(|told| Budget {
            left: told.calls.saturating_sub(overtaken as u64),
            end: now + told.lasts,
            overtaken,
        }));
        self.budgets.sort_by_key(|budget| (budget.left, Reverse(budget.end)));
        self.budgets.truncate(BUDGETS_MAX);
    }

    pub(super) fn remaining(&self, now: Instant) -> Option<u64> {
        self.budgets.iter().filter(|budget| budget.end > now).map(|budget| budget.left).min()
    }

    fn forget(&mut self, now: Instant) {
        // Calls that never get a response would else be taken off every later budget too.
        if self.budgets.iter().any(|budget| budget.left == 0 && budget.end <= now) {
            self.unanswered.clear();
        }
        while self.unanswered.pop_front_if(|begun| now - *begun > ANSWERED_WITHIN).is_some() {}
        self.budgets.retain(|budget| budget.end > now);
    }
}
