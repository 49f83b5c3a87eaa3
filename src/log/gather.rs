//! Whether the next commit waits for the writers that the last one released. Decides only; who waits is a ticket's matter.

use std::time::Duration;

/// The longest time that a commit waits for them. Writers of large batches need several milliseconds to come back.
const MAX: Duration = Duration::from_millis(8);

/// Commits that do not wait after one that waited in vain, at most.
const PAUSE_MAX: u32 = 64;

/// A commit of the journal with so many logs shows that its writers are independent.
pub(super) const MANY_LOGS: usize = 4;

/// Writers just released come back a moment later. Where they all share the next commit they do not make two halves that
/// alternate, each of which waits for the other's sync beside its own. But two halves keep the device busy all the time: one
/// commit of all takes the time until they are back and a sync, two halves take two syncs. So waiting is a gain where writers
/// are back sooner than a sync takes.
///
/// How soon is told by the first half of them: some may have something else to do, and are not worth the wait.
#[derive(Debug, Default)]
pub(crate) struct Gather {
    /// Writers that the last commit released and that have not come back yet.
    returning: u32,
    /// The last commit of the journal had records of many logs.
    had_many_logs: bool,
    /// As many are left when half of them are back.
    half: u32,
    /// When it released them.
    released_at: Duration,
    /// Smoothed time until half of them were back; `None` until that was seen.
    usual: Option<Duration>,
    /// Until when the next commit waits for them, if somebody sees to it that it waits no longer.
    until: Option<Duration>,
    /// So many commits do not wait, and how many it will be after the next wait that is in vain.
    pause: u32,
    next_pause: u32,
}

impl Gather {
    /// A commit released so many writers at `now`.
    pub(crate) fn released(&mut self, writers: u32, now: Duration) {
        (self.returning, self.half, self.released_at) = (writers, writers / 2, now);
        self.pause = self.pause.saturating_sub(1);
    }

    /// A commit of the journal begins, with records of at least so many logs.
    pub(super) fn note_logs(&mut self, logs: usize) {
        self.had_many_logs = logs >= MANY_LOGS;
    }

    pub(super) fn are_all_back(&self) -> bool {
        self.returning == 0
    }

    /// A commit begins: what was waited for is over.
    pub(crate) fn commit_begins(&mut self) {
        if self.until.take().is_some() && self.returning == 0 {
            // Slower than it came: where many waits are in vain, one that was not must not bring them all back.
            self.next_pause = self.next_pause.saturating_sub(1);
        }
    }

    /// Somebody appends, perhaps a writer that was released. `now` is asked for only where it counts.
    pub(crate) fn came_back(&mut self, sync_time: Duration, now: impl FnOnce() -> Duration) {
        if self.returning == 0 {
            return;
        }
        self.returning -= 1;
        if self.returning == self.half {
            // Whoever was away for longer than a commit takes did not come back, but came anew: one long pause is not to
            // count for the next hundred commits.
            let took = now().saturating_sub(self.released_at).min(sync_time);
            let before = self.usual.unwrap_or(took);
            self.usual = Some((before * 7 + took) / 8);
        }
    }

    /// How long a small commit of the journal waits in any case, if the last one had many logs. Their writers arrive at all
    /// times, so a short wait saves requests to the device. The writers of a few logs would only lose time.
    pub(crate) fn waits_for_others(&self, sync_time: Duration, now: Duration) -> Option<Duration> {
        let until = self.released_at + (sync_time / 4).min(MAX);
        until
            .checked_sub(now)
            .filter(|left| self.had_many_logs && self.returning > 0 && !left.is_zero())
    }

    /// How long whoever could lead a commit now waits instead; `None` if it leads. The last writer that is back leads at
    /// once: nobody is woken for it. Not for a single writer: it is back when its own append leads.
    pub(crate) fn waits(
        &mut self,
        sync_time: Duration,
        now: impl FnOnce() -> Duration,
    ) -> Option<Duration> {
        let worth =
            |usual: &Duration| self.returning > 0 && self.pause == 0 && *usual * 2 <= sync_time;
        let usual = self.usual.filter(worth)?;
        let now = now();
        let most = (usual * 3).max(sync_time / 8).min(MAX);
        let until = *self.until.get_or_insert(self.released_at + most);
        let left = until.checked_sub(now).filter(|left| !left.is_zero());
        if left.is_none() {
            // Some have something else to do: the next commits do not wait, more of them each time.
            self.next_pause = (self.next_pause * 2 + 1).min(PAUSE_MAX);
            // The commit that waited ends it by one.
            self.pause = self.next_pause + 1;
            (self.returning, self.until) = (0, None);
        }
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_millis(2);

    const fn micros(micros: u64) -> Duration {
        Duration::from_micros(micros)
    }

    /// Four writers that are all back `after` their release, some times.
    fn of_writers(sync_time: Duration, after: Duration) -> Gather {
        let mut gather = Gather::default();
        for _ in 0..20 {
            gather.released(4, micros(0));
            (0..4).for_each(|_| gather.came_back(sync_time, || after));
        }
        gather.released(4, micros(0));
        gather
    }

    #[test]
    fn waits_for_writers_that_are_back_soon_until_the_last_one_is() {
        let mut gather = of_writers(SYNC, micros(100));
        assert_eq!(gather.waits(SYNC, || micros(10)), Some(micros(290)));
        assert_eq!(gather.waits(SYNC, || micros(60)), Some(micros(240)), "no later");
        (0..3).for_each(|_| gather.came_back(SYNC, || micros(80)));
        assert!(gather.waits(SYNC, || micros(80)).is_some());
        gather.came_back(SYNC, || micros(90));
        assert_eq!(gather.waits(SYNC, || micros(90)), None, "the last one leads");
    }

    #[test]
    fn waits_for_writers_of_large_batches_on_a_slow_disk() {
        let sync = micros(5_000);
        let mut gather = of_writers(sync, micros(1_500));
        for back_at in [1_000, 1_500, 3_000] {
            gather.came_back(sync, || micros(back_at));
            assert!(gather.waits(sync, || micros(back_at)).is_some(), "after {back_at} µs");
        }
    }

    #[test]
    fn the_journal_waits_a_quarter_of_a_sync_for_as_many_writers_as_it_has_released() {
        let mut gather = Gather::default();
        gather.note_logs(2);
        gather.released(16, micros(0));
        assert_eq!(gather.waits_for_others(SYNC, micros(100)), None);
        gather.note_logs(4);
        gather.released(4, micros(0));
        assert_eq!(gather.waits_for_others(SYNC, micros(100)), Some(micros(400)));
        assert_eq!(gather.waits_for_others(SYNC, micros(500)), None);
        (0..4).for_each(|_| gather.came_back(SYNC, || micros(50)));
        assert_eq!(gather.waits_for_others(SYNC, micros(100)), None);
    }

    #[test]
    fn waits_for_nobody_before_it_was_seen_that_they_come_back() {
        let mut gather = Gather::default();
        gather.released(4, micros(0));
        assert_eq!(gather.waits(SYNC, || micros(1)), None);
    }

    #[test]
    fn does_not_wait_where_a_sync_is_as_fast_as_the_writers() {
        assert_eq!(of_writers(micros(90), micros(60)).waits(micros(90), || micros(1)), None);
        assert!(of_writers(micros(90), micros(40)).waits(micros(90), || micros(1)).is_some());
    }

    /// How many of some commits wait, of whose four writers two are back at once and the others only if `all_are`.
    fn waits_in_a_hundred(all_are: impl Fn(u32) -> bool) -> u32 {
        let mut gather = of_writers(SYNC, micros(100));
        let mut waits = 0;
        for commit in 0..100 {
            gather.released(4, micros(0));
            (0..2).for_each(|_| gather.came_back(SYNC, || micros(100)));
            waits += u32::from(gather.waits(SYNC, || micros(110)).is_some());
            if all_are(commit) {
                (0..2).for_each(|_| gather.came_back(SYNC, || micros(120)));
            }
            assert_eq!(gather.waits(SYNC, || SYNC / 4), None, "not for longer than it was said");
            gather.commit_begins();
        }
        waits
    }

    #[test]
    fn slow_writers_are_waited_for_a_few_times_only_and_never_as_long_as_they_take() {
        assert_eq!(waits_in_a_hundred(|_| true), 100);
        assert!((1..10).contains(&waits_in_a_hundred(|_| false)));
        assert!(waits_in_a_hundred(|commit| commit % 2 == 0) < 30, "half of the waits in vain");
        assert!(waits_in_a_hundred(|commit| commit % 10 != 0) > 80, "a tenth of them");
    }

    #[test]
    fn one_long_pause_does_not_count_for_long() {
        let mut gather = of_writers(SYNC, micros(100));
        (0..4).for_each(|_| gather.came_back(SYNC, || Duration::from_secs(3600)));
        gather.released(4, micros(0));
        assert!(gather.waits(SYNC, || micros(1)).is_some());
    }

    #[test]
    fn never_waits_longer_than_its_bound() {
        let slow = Duration::from_secs(1);
        let mut gather = of_writers(slow, Duration::from_millis(400));
        assert_eq!(gather.waits(slow, || micros(0)), Some(MAX));
    }
}
