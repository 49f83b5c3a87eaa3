//! The sliding windows of one bucket. Pure.
//!
//! Why no closed window has more than N handoffs: take the one in it that was granted last. At its grant each of the others was
//! pending, or had a stamp inside the window that ended then. So that grant counted them all. A stamp may be moved to a later time,
//! but never to an earlier one.
//!
//! The stamps do not depend on the limits. So the limits can change, and all that was delivered still counts.

use crate::api::Limit;
use std::collections::VecDeque;

/// So many of the newest deliveries keep their exact stamps.
const EXACT: u32 = 512;
/// Older stamps are late by at most this part of a window.
const FINE: u64 = 128;
/// The same for all stamps, where memory matters more.
const COARSE: u64 = 4;

/// Deliveries with one stamp.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct Step {
    at: u64,
    /// All deliveries up to this step. It wraps around.
    total: u32,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Bucket {
    steps: VecDeque<Step>,
    /// The total before the first step.
    dropped: u32,
    /// These count as if they were handed over now.
    pub(super) pending: u32,
}

impl Bucket {
    fn total_before(&self, index: usize) -> u32 {
        index.checked_sub(1).map_or(self.dropped, |before| self.steps[before].total)
    }

    fn total(&self) -> u32 {
        self.total_before(self.steps.len())
    }

    /// The first moment at which a limit may allow one more, if `reserved` tokens are kept for others.
    pub(super) fn room_at(&self, limit: Limit, reserved: u32, now: u64) -> u64 {
        let pending = if planted!("pending_forgotten") { 0 } else { self.pending };
        let total = self.total();
        let stamp = match limit.count.saturating_sub(pending).saturating_sub(reserved) {
            0 => now,
            left if total.wrapping_sub(self.dropped) < left => return 0,
            left => {
                let nth = self.steps.partition_point(|step| total.wrapping_sub(step.total) >= left);
                self.steps.get(nth).map_or(now, |step| step.at)
            }
        };
        stamp + limit.window_us() + u64::from(!planted!("open_edge"))
    }

    pub(super) fn counted(&self, limit: Limit, now: u64) -> u32 {
        let first = self.steps.partition_point(|step| step.at + limit.window_us() < now);
        self.total().wrapping_sub(self.total_before(first)).saturating_add(self.pending)
    }

    /// Counts deliveries that were handed over at this time or before it.
    pub(super) fn stamp(&mut self, at: u64, count: u32) {
        let total = self.total().wrapping_add(count);
        if let Some(last) = self.steps.back_mut().filter(|last| last.at >= at) {
            last.total = total;
            return;
        }
        if self.must_grow() {
            self.steps.reserve_exact(self.steps.len() / 2 + 2);
        }
        self.steps.push_back(Step { at, total });
    }

    /// The next stamp takes more memory.
    pub(super) fn must_grow(&self) -> bool {
        self.steps.len() == self.steps.capacity()
    }

    /// Forgets the stamps that are older than `keep`.
    pub(super) fn expire(&mut self, keep: u64, now: u64) {
        let keep = if planted!("evicted_early") { keep / 2 } else { keep };
        while let Some(step) = self.steps.pop_front_if(|step| step.at.saturating_add(keep) < now) {
            self.dropped = step.total;
        }
    }

    /// Forgets all stamps.
    pub(super) fn forget(&mut self) {
        *self = Self { pending: self.pending, ..Self::default() };
    }

    /// Merges old stamps, so that a bucket's memory does not grow with its limits.
    pub(super) fn compact(&mut self, limits: &[Limit], now: u64) {
        let total = self.total();
        self.merge(|step| {
            let newer = total.wrapping_sub(step.total);
            let windows = limits.iter().map(|limit| limit.window_us());
            let shortest = windows.filter(|window| step.at + window >= now).min();
            shortest.filter(|_| newer >= EXACT).map_or(1, |window| window / FINE)
        });
        // Room for many stamps, or the next one would compact again.
        self.steps.reserve_exact(self.steps.len() / 4);
    }

    /// Merges all stamps into nine at most.
    pub(super) fn coarsen(&mut self, keep: u64) {
        self.merge(|_| keep / COARSE);
    }

    /// Merges each step into the next one of the same sub-window. Widths are rounded down to powers of two: then sub-windows nest,
    /// and the delays of repeated merges do not add up.
    fn merge(&mut self, width: impl Fn(Step) -> u64) {
        let mut kept = 0;
        for index in 0..self.steps.len() {
            let step = self.steps[index];
            let shift = width(step).max(1).ilog2();
            match self.steps.get_mut(index + 1).filter(|next| next.at >> shift == step.at >> shift)
            {
                Some(next) if planted!("sub_window_early") => next.at = step.at,
                Some(_) => {}
                None => {
                    self.steps[kept] = step;
                    kept += 1;
                }
            }
        }
        self.steps.truncate(kept);
    }

    /// Stamps with their counts, the oldest first.
    pub(super) fn steps(&self) -> impl Iterator<Item = (u64, u32)> {
        let steps = self.steps.iter().enumerate();
        steps.map(|(index, step)| (step.at, step.total.wrapping_sub(self.total_before(index))))
    }

    /// Counts more steps, which may be older than those that it has.
    pub(super) fn absorb(&mut self, mut steps: Vec<(u64, u32)>) {
        steps.extend(self.steps());
        steps.sort_unstable();
        self.steps.clear();
        steps.into_iter().for_each(|(at, count)| self.stamp(at, count));
    }

    /// From any time on, it then counts as many as the one of the two that counts more.
    pub(super) fn raise_to(&mut self, other: &Self) {
        let since = |of: &Self, time| {
            of.steps()
                .filter(|step| step.0 >= time)
                .fold(0, |sum: u32, step| sum.saturating_add(step.1))
        };
        if other.steps().all(|(at, _)| since(self, at) >= since(other, at)) {
            return;
        }
        let most = |time| since(self, time).max(since(other, time));
        let times = std::collections::BTreeSet::from_iter(
            self.steps().chain(other.steps()).map(|step| step.0),
        );
        let steps = times.into_iter().map(|at| (at, most(at) - most(at.saturating_add(1))));
        let steps = steps.filter(|step| step.1 > 0).collect();
        self.forget();
        self.absorb(steps);
    }

    /// It is the same as a new one.
    pub(super) fn is_empty(&self) -> bool {
        self.pending == 0 && self.steps.is_empty()
    }

    /// About what it takes, with its place in a map.
    pub(super) fn bytes(&self) -> usize {
        2 * size_of::<(u64, Self)>() + self.steps.capacity() * size_of::<Step>()
    }
}
