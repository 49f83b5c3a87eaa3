//! What a shard's events say of buckets: all that a start needs to go on counting. Pure.
//!
//! A handoff has no event. So a delivery counts from the latest moment at which it can have been handed over: the first event that
//! says it is not pending any more, or else the start.

use super::account::OVERFLOW_BUCKETS;
use super::drift;
use super::lease::Counts;
use super::sliced::{SLICE, SlicedMap};
use super::window::Bucket;
use crate::boot::{ORIGIN_US, clock_id};
use crate::event::{BucketId, Draws, Hold, Stamp, ThrottleEvent};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// After so long without a delivery, an event of its own says that the last ones were handed over.
const OPEN_US: u64 = 1_000_000;
/// A broker alone notes the time no more often than this, since it loses it only by a reboot.
const ALONE_US: u64 = 60_000_000;
/// The most buckets of one part of [`Counts`], or of a [`Restore`].
const PART_MAX: usize = 8_192;
/// The most holds in a snapshot whose buckets are merged.
const HOLDS_MAX: usize = 1_000;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Boot and time of the last event.
    boot: u64,
    at: u64,
    /// That time by the history's own clock, which stands still between two boots. Buckets go by it, so a new boot changes none.
    own_at: u64,
    /// Draws that may still be pending, with the times of their events.
    open: VecDeque<(u64, Vec<Draws>)>,
    /// Each with its longest window.
    buckets: SlicedMap<BucketId, (u64, Bucket)>,
    /// When the last stamp leaves its window.
    ends: u64,
    /// The same for each length of window.
    ends_by_keep: BTreeMap<u64, u64>,
    holds: BTreeMap<BucketId, Hold>,
    tidy_at: u64,
    /// Its snapshots must not grow with the number of keys.
    pub(crate) is_merged: bool,
}

/// How far a start has come with counting a history.
#[derive(Debug, Default)]
pub(crate) struct Restore {
    /// Those that are left. The first goes on with the bucket `from`.
    pub(super) throttles: BTreeSet<u64>,
    from: u64,
    /// When it began, by the broker's clock and by the history's.
    pub(super) now: u64,
    own_now: u64,
    /// Until then the shard's last owner may hand over what it has drawn.
    pub(crate) handed_by: u64,
}

impl Restore {
    pub(crate) fn is_done(&self) -> bool {
        self.throttles.is_empty()
    }
}

/// Buckets with their longest windows and their steps. A bucket may come several times.
type Part = Vec<(u64, u64, Vec<(u64, u32)>)>;

/// A time by another clock, which shows `to` when this one shows `from`.
const fn convert(at: u64, from: u64, to: u64) -> u64 {
    if at < from { to.saturating_sub(from - at) } else { to.saturating_add(at - from) }
}

/// Each run of tokens of one bucket: the bucket, its longest window, and how many.
fn tokens(draws: &[Draws]) -> impl Iterator<Item = (BucketId, u64, u32)> {
    draws.iter().flat_map(|of| {
        of.buckets.chunk_by(u64::eq).map(|run| {
            let count = u32::try_from(run.len()).unwrap_or(u32::MAX);
            (
                BucketId { throttle: of.throttle, hash: run[0] },
                of.keep_us.saturating_add(drift(of.keep_us)),
                count,
            )
        })
    })
}

impl History {
    pub(crate) fn apply(&mut self, event: &ThrottleEvent) {
        match event {
            ThrottleEvent::Drawn { boot, at_us, pending_since_us, draws } => {
                if !self.is_same_boot(*boot, *at_us) {
                    // They are older than all draws of this boot. Another machine may still hand them over.
                    self.open.iter_mut().for_each(|(at, _)| *at = 0);
                }
                self.own_at = self.own_time(*boot, *at_us);
                if self.buckets.is_empty() {
                    (self.own_at, self.ends) = (*at_us, 0);
                    self.ends_by_keep.clear();
                }
                (self.boot, self.at) = (*boot, *at_us);
                while let Some((_, done)) =
                    self.open.pop_front_if(|(at, _)| *at < *pending_since_us)
                {
                    tokens(&done).for_each(|(bucket, keep, count)| {
                        self.count(bucket, keep, &[(*at_us, count)])
                    });
                }
                if !draws.is_empty() {
                    self.open.push_back((*at_us, draws.clone()));
                }
            }
            ThrottleEvent::Counted { bucket, keep_us, steps } => {
                self.count(*bucket, *keep_us, steps)
            }
            ThrottleEvent::BucketHeld(bucket, hold) => drop(self.holds.insert(*bucket, *hold)),
            _ => {}
        }
    }

    const fn is_same_boot(&self, boot: u64, now: u64) -> bool {
        boot == self.boot && now >= self.at
    }

    /// What its own clock shows now. Nobody knows how long ago the last event of another boot was, so that counts as now.
    const fn own_time(&self, boot: u64, now: u64) -> u64 {
        let now = match boot {
            _ if boot == self.boot => now,
            // An earlier version has written it in this boot.
            _ if boot == clock_id(self.boot) => now.saturating_sub(ORIGIN_US),
            _ => 0,
        };
        self.own_at.saturating_add(now.saturating_sub(self.at))
    }

    /// The steps go by the clock of the last event.
    fn count(&mut self, id: BucketId, keep: u64, steps: &[(u64, u32)]) {
        let (kept, bucket) = self.buckets.entry(id).or_default();
        *kept = keep;
        for &(at, count) in steps {
            let at = convert(at, self.at, self.own_at);
            bucket.expire(keep, at);
            bucket.stamp(at, count);
            bucket.coarsen(keep);
            let ends = self.ends_by_keep.entry(keep).or_default();
            *ends = at.saturating_add(keep).max(*ends);
            self.ends = self.ends.max(*ends);
        }
    }

    /// Open draws will count from `handed_by`.
    pub(super) fn restore(&self, boot: u64, now: u64, handed_by: u64) -> Restore {
        let own_now = self.own_time(boot, now);
        Restore { throttles: self.throttles(), from: 0, now, own_now, handed_by }
    }

    /// The next part of what counts after a start, with its throttle.
    pub(super) fn next_part(&self, of: &mut Restore) -> Option<(u64, Part)> {
        let (throttle, Restore { now, own_now, handed_by, .. }) = (*of.throttles.first()?, &*of);
        let earliest = match () {
            () if planted!("failover_restarts_windows") => *now,
            () if planted!("reboot_restarts_windows") => ORIGIN_US,
            () => 0,
        };
        let id = |hash| BucketId { throttle, hash };
        let (mut stamped, mut part) = (self.buckets.range(id(of.from)..=id(u64::MAX)), Part::new());
        for (id, (keep, bucket)) in stamped.by_ref().take(PART_MAX) {
            let live = bucket.steps().filter(|(at, _)| at.saturating_add(*keep) >= self.own_at);
            let steps = live.map(|(at, count)| (convert(at, *own_now, *now).max(earliest), count));
            part.push((id.hash, *keep, steps.collect()));
        }
        if let Some((next, _)) = stamped.next() {
            of.from = next.hash;
            return Some((throttle, part));
        }
        for (granted, draws) in &self.open {
            let at = if planted!("restart_counts_from_grant") { *granted } else { *handed_by };
            let own = draws.chunks(1).filter(|of| of[0].throttle == throttle).flat_map(tokens);
            part.extend(own.map(|(id, keep, count)| (id.hash, keep, vec![(at, count)])));
        }
        of.throttles.pop_first();
        of.from = 0;
        Some((throttle, part))
    }

    /// A bucket's steps by the clock of the last event.
    fn steps(&self, bucket: &Bucket) -> impl Iterator<Item = (u64, u32)> {
        bucket.steps().map(|(at, count)| (convert(at, self.own_at, self.at), count))
    }

    /// What counts under a throttle, from a bucket on. The last event must be of this boot. Open draws count from `handed_by`.
    pub(crate) fn counts(
        &self,
        throttle: u64,
        from: u64,
        (now, handed_by): (u64, u64),
        stamp: &Stamp,
    ) -> Counts {
        let age = |at: u64| now.wrapping_sub(at).cast_signed();
        let range = BucketId { throttle, hash: from }..=BucketId { throttle, hash: u64::MAX };
        let (mut stamped, mut counts) = (self.buckets.range(range), Counts::default());
        for (id, (keep, bucket)) in stamped.by_ref().take(PART_MAX) {
            let live = self.steps(bucket).filter(|(at, _)| at.saturating_add(*keep) >= now);
            let steps = Vec::from_iter(live.map(|(at, count)| (age(at), count)));
            counts.buckets.extend((!steps.is_empty()).then_some((id.hash, *keep, steps)));
        }
        counts.next = stamped.next().map(|(id, _)| id.hash);
        if from == 0 {
            let open = self.open.iter().flat_map(|(_, draws)| tokens(draws));
            let open = open.filter(|_| !planted!("gather_omits_pending"));
            for (id, keep, count) in open.filter(|(id, ..)| id.throttle == throttle) {
                counts.buckets.push((id.hash, keep, vec![(age(handed_by), count)]));
            }
            let holds = self.holds(stamp).filter(|(id, _)| id.throttle == throttle);
            counts.holds = holds.map(|(id, left_ms)| (id.hash, left_ms * 1_000)).collect();
        }
        counts
    }

    /// The closed buckets, and for how many more milliseconds.
    pub(crate) fn holds(&self, now: &Stamp) -> impl Iterator<Item = (BucketId, u64)> {
        self.holds.iter().map(|(id, hold)| (*id, hold.left_ms(now))).filter(|(_, left)| *left > 0)
    }

    pub(super) fn throttles(&self) -> BTreeSet<u64> {
        let open = self.open.iter().flat_map(|(_, draws)| draws).map(|of| of.throttle);
        let firsts = std::iter::successors(self.buckets.keys().next(), |last| {
            let from = BucketId { throttle: last.throttle.checked_add(1)?, hash: 0 };
            self.buckets.range(from..).next().map(|(id, _)| id)
        });
        firsts.chain(self.holds.keys()).map(|id| id.throttle).chain(open).collect()
    }

    /// Buckets and holds.
    pub(crate) fn len(&self) -> usize {
        self.buckets.len() + self.holds.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.buckets.is_empty() && self.holds.is_empty()
    }

    /// Whether an event without draws would let the next start count less.
    pub(crate) fn is_behind(&self, boot: u64, now: u64, pending_since: u64) -> bool {
        let counts = !self.buckets.is_empty() && self.own_at <= self.ends;
        if !self.is_same_boot(boot, now) {
            return counts || !self.open.is_empty();
        }
        let is_done = |at: u64| at < pending_since && now - at >= OPEN_US;
        self.open
            .front()
            .map_or(counts && self.own_time(boot, now) > self.ends, |(at, _)| is_done(*at))
    }

    /// Whether so much time has passed since the last event that a reboot or a takeover would lose much of a window.
    pub(crate) fn is_stale(&self, now: u64, is_in_cluster: bool) -> bool {
        let least = if is_in_cluster { OPEN_US } else { ALONE_US };
        let mut keeps = self.ends_by_keep.iter().filter(|(_, ends)| self.own_at <= **ends);
        let shortest =
            if planted!("longest_window_counts") { keeps.next_back() } else { keeps.next() };
        let is_old = |(keep, _): (&u64, _)| now.saturating_sub(self.at) >= least.max(keep / 64);
        !self.buckets.is_empty() && shortest.is_some_and(is_old)
    }

    /// Goes on forgetting what counts no more, if that is due. Says whether more is to be looked at.
    pub(crate) fn tidy(&mut self, boot: u64, now: u64, stamp: &Stamp) -> bool {
        if now < self.tidy_at {
            return false;
        }
        let (known, mut left) = (self.own_time(boot, now), SLICE);
        let has_ended = self.buckets.retain_some(&mut left, |_, (keep, bucket)| {
            bucket.expire(*keep, known);
            !bucket.is_empty()
        });
        if !has_ended {
            return true;
        }
        self.ends_by_keep.retain(|_, ends| self.own_at <= *ends);
        self.holds.retain(|_, hold| hold.left_ms(stamp) > 0);
        // The pause grows with the work: a second for each 100,000 entries.
        self.tidy_at = now + 10 * (self.buckets.len() + self.holds.len()) as u64;
        false
    }

    /// The buckets, with those of a throttle with many keys in its overflow buckets. Each counts as much as its busiest key.
    fn merged(&self) -> BTreeMap<BucketId, (u64, Bucket)> {
        let mut merged = BTreeMap::<_, (u64, Bucket)>::new();
        for throttle in self.throttles() {
            let id = |hash| BucketId { throttle, hash };
            let all = self.buckets.range(id(0)..=id(u64::MAX));
            let are_many = all.clone().count() as u64 > OVERFLOW_BUCKETS;
            // What an earlier merge has left comes last, since it adds to the count of every key.
            for (key, (keep, bucket)) in all.rev() {
                let into = if are_many { id(key.hash % OVERFLOW_BUCKETS) } else { *key };
                let (longest, sum) = merged.entry(into).or_default();
                if into == *key {
                    sum.absorb(bucket.steps().collect())
                } else {
                    sum.raise_to(bucket)
                }
                *longest = *keep.max(longest);
                sum.coarsen(*longest);
            }
        }
        merged
    }

    /// Events that build this history again, or one that allows no more deliveries within a limit.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = ThrottleEvent> {
        let last = (!self.is_empty()).then(|| (self.at, Vec::new()));
        let drawn = self.open.iter().cloned().chain(last).map(|(at_us, draws)| {
            ThrottleEvent::Drawn { boot: self.boot, at_us, pending_since_us: 0, draws }
        });
        let counted =
            |(id, (keep_us, bucket)): (&BucketId, &(u64, Bucket))| ThrottleEvent::Counted {
                bucket: *id,
                keep_us: *keep_us,
                steps: self.steps(bucket).collect(),
            };
        let (mut merged, mut holds) = (Vec::new(), Vec::from_iter(&self.holds));
        if self.is_merged {
            merged.extend(self.merged().iter().map(counted));
            holds.sort_by_key(|(_, hold)| std::cmp::Reverse(hold.for_ms));
            holds.truncate(HOLDS_MAX);
        }
        let exact = self.buckets.iter().take_while(|_| !self.is_merged).map(counted);
        drawn
            .chain(exact)
            .chain(merged)
            .chain(holds.into_iter().map(|(id, hold)| ThrottleEvent::BucketHeld(*id, *hold)))
    }
}
