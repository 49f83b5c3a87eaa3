//! What one node has counted for one job name: a day of points, two histograms, and the workers on which the job fails.
//!
//! Points go by the wall clock, so that those of several nodes can be added up.

use crate::api::{FailingWorker, JobFigures, JobHistory, QueueId, Seq, Slowdown, Span};
use crate::name::ConsumerName;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::VecDeque;

/// The upper bounds of the buckets of a [`Times`].
pub(crate) const BOUNDS_MS: [u64; 13] = [
    5, 25, 100, 500, 1_000, 5_000, 15_000, 60_000, 300_000, 900_000, 3_600_000, 21_600_000,
    86_400_000,
];
const FAILING_MAX: usize = 8;
const ERROR_MAX: usize = 200;
/// A worker's failure begins a new count if the failure before it is so old.
const FAILURES_APART_MS: u64 = 3_600_000;
/// So many of Celery's last deliveries are remembered, to find the worker that has retried a task.
const TASKS_MAX: usize = 64;

/// A histogram with [`BOUNDS_MS`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Times {
    pub(crate) counts: [u64; BOUNDS_MS.len() + 1],
    pub(crate) sum_ms: u64,
}

impl Times {
    fn note(&mut self, ms: u64) {
        self.counts[BOUNDS_MS.iter().take_while(|bound| **bound < ms).count()] += 1;
        self.sum_ms = self.sum_ms.wrapping_add(ms);
    }

    fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_ms = self.sum_ms.wrapping_add(other.sum_ms);
    }
}

/// The sums of one step.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Point {
    /// The Unix second at which the step begins.
    start: u64,
    finished: u64,
    failed: u64,
    dead: u64,
    runs: u64,
    run_ms: u64,
    run_max_ms: u64,
    waits: u64,
    wait_ms: u64,
}

fn mean(sum_ms: u64, count: u64) -> Option<f64> {
    (count > 0).then(|| (sum_ms as f64 / count as f64 * 10.0).round() / 10.0)
}

impl Point {
    fn add(&mut self, other: &Self) {
        self.finished += other.finished;
        self.failed += other.failed;
        self.dead += other.dead;
        self.runs += other.runs;
        self.run_ms = self.run_ms.saturating_add(other.run_ms);
        self.run_max_ms = self.run_max_ms.max(other.run_max_ms);
        self.waits += other.waits;
        self.wait_ms = self.wait_ms.saturating_add(other.wait_ms);
    }

    fn sum<'a>(points: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        points.into_iter().for_each(|point| sum.add(point));
        sum
    }

    fn run_mean_ms(&self) -> Option<f64> {
        mean(self.run_ms, self.runs)
    }

    fn run_max_ms(&self) -> Option<u64> {
        (self.runs > 0).then_some(self.run_max_ms)
    }
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending<'a> {
    Finished,
    Failed { error: Option<&'a str>, is_dead: bool },
}

/// See the top of the file.
#[derive(Debug, Default)]
pub(crate) struct Record {
    /// The step that runs. It is apart from the others, because each message changes it.
    current: Point,
    /// The oldest first. Older ones cover longer steps.
    earlier: Vec<Point>,
    /// Finished, failed and dead since the start.
    totals: [u64; 3],
    run: Times,
    wait: Times,
    failing: Vec<FailingWorker>,
    /// A hash of the id of each of Celery's last tasks, and who got the task.
    tasks: VecDeque<(u64, Option<ConsumerName>)>,
}

impl Record {
    /// The most bytes that one takes: 280 points, the failing workers and Celery's tasks.
    pub(crate) const BYTES: u64 = 32 << 10;

    /// The Unix second at which the last step with a delivery or a settlement began.
    pub(crate) const fn last_active(&self) -> u64 {
        self.current.start
    }

    fn point(&mut self, now_ms: u64) -> &mut Point {
        if (now_ms / 1_000).wrapping_sub(self.current.start) >= Span::TenMinutes.steps().0 {
            self.begin_step(now_ms);
        }
        &mut self.current
    }

    /// Merges the points that no span shows one by one any more.
    #[cold]
    fn begin_step(&mut self, now_ms: u64) {
        let step = Span::TenMinutes.steps().0;
        let start = now_ms / 1_000 / step * step;
        self.earlier.reserve_exact(1);
        self.earlier
            .push(std::mem::replace(&mut self.current, Point { start, ..Point::default() }));
        for point in &mut self.earlier {
            // The wall clock may have been set back.
            point.start = point.start.min(start);
            for (finer, coarser) in [(Span::TenMinutes, Span::Hour), (Span::Hour, Span::Day)] {
                if point.start < finer.start(now_ms) {
                    point.start -= point.start % coarser.steps().0;
                }
            }
        }
        self.earlier.retain(|point| point.start >= Span::Day.start(now_ms));
        self.earlier.dedup_by(|later, point| {
            let is_same = later.start == point.start;
            if is_same {
                point.add(later);
            }
            is_same
        });
    }

    /// A job is delivered. `waited_ms` is known of its first delivery.
    pub(crate) fn deliver(&mut self, now_ms: u64, waited_ms: Option<u64>) {
        let point = self.point(now_ms);
        if let Some(ms) = waited_ms {
            point.waits += 1;
            point.wait_ms = point.wait_ms.saturating_add(ms);
            self.wait.note(ms);
        }
    }

    /// Celery acknowledges a task that it retries, and publishes it again with the same id. Only that shows the failure.
    pub(crate) fn deliver_task(
        &mut self,
        now_ms: u64,
        (id, is_retry): (u64, bool),
        worker: Option<&ConsumerName>,
    ) {
        if is_retry {
            let before =
                self.tasks.iter().rfind(|task| task.0 == id).and_then(|task| task.1.clone());
            let ending = Ending::Failed { error: Some("Celery retried the task"), is_dead: false };
            self.end(now_ms, None, before.as_ref(), ending);
        }
        if self.tasks.len() == TASKS_MAX {
            self.tasks.pop_front();
        }
        self.tasks.push_back((id, worker.cloned()));
    }

    /// An attempt has ended. It has no run time unless its worker has settled it.
    pub(crate) fn end(
        &mut self,
        now_ms: u64,
        run_ms: Option<u64>,
        worker: Option<&ConsumerName>,
        ending: Ending<'_>,
    ) {
        let point = self.point(now_ms);
        if let Some(ms) = run_ms {
            point.runs += 1;
            point.run_ms = point.run_ms.saturating_add(ms);
            point.run_max_ms = point.run_max_ms.max(ms);
            self.run.note(ms);
        }
        let worker = worker.map(ConsumerName::as_str);
        match ending {
            Ending::Finished => {
                self.current.finished += 1;
                self.totals[0] += 1;
                let known = self.failing.iter_mut().find(|known| known.worker.as_deref() == worker);
                known.into_iter().for_each(|known| known.finished += 1);
            }
            Ending::Failed { error, is_dead } => self.fail(now_ms, worker, error, is_dead),
        }
    }

    fn fail(&mut self, now_ms: u64, worker: Option<&str>, error: Option<&str>, is_dead: bool) {
        self.current.failed += 1;
        self.current.dead += u64::from(is_dead);
        self.totals[1] += 1;
        self.totals[2] += u64::from(is_dead);
        let place = self.failing.iter().position(|known| known.worker.as_deref() == worker);
        let known = place.map(|place| self.failing.remove(place));
        let known = known.filter(|known| now_ms.abs_diff(known.last_ms) < FAILURES_APART_MS);
        let mut known = known.unwrap_or_else(|| FailingWorker {
            worker: worker.map(str::to_owned),
            since_ms: now_ms,
            ..FailingWorker::default()
        });
        (known.failed, known.last_ms) = (known.failed + 1, now_ms);
        known.error = error.map(|text| text[..text.floor_char_boundary(ERROR_MAX)].to_owned());
        // The list is in the order of the last failures, so a worker that keeps failing stays.
        if self.failing.len() == FAILING_MAX {
            self.failing.remove(0);
        }
        self.failing.push(known);
    }

    /// The failure that was counted last is one of this message.
    pub(crate) fn note_failed(&mut self, message: (QueueId, Seq)) {
        if let Some(last) = self.failing.last_mut() {
            last.message = Some(message);
        }
    }

    pub(super) fn forget_errors(&mut self, is_gone: &dyn Fn(QueueId, Seq) -> bool) {
        for known in &mut self.failing {
            known.error.take_if(|_| known.message.is_some_and(|(queue, seq)| is_gone(queue, seq)));
        }
    }

    /// Its figures from the Unix second `from` on. Without `with_points` they have one point, which is the sum.
    pub(crate) fn report(&self, name: JobKey, from: u64, with_points: bool) -> Report {
        let all = Vec::from_iter(self.earlier.iter().copied().chain([self.current]));
        let within = &all[all.partition_point(|point| point.start < from)..];
        let failing = self.failing.iter().filter(|known| known.last_ms / 1_000 >= from);
        Report {
            name,
            is_celery: !self.tasks.is_empty(),
            last_active: self.last_active(),
            points: if with_points { within.to_vec() } else { vec![Point::sum(within)] },
            slow: slowdown(&all).filter(|_| !within.is_empty()),
            failing: failing.cloned().collect(),
            totals: self.totals,
            run: self.run,
            wait: self.wait,
        }
    }
}

/// Finds the first point from which each mean run time is at least twice the mean of all earlier runs, and the mean of all later runs is
/// at least three times that. A few runs, or a few milliseconds, show nothing.
fn slowdown(points: &[Point]) -> Option<Slowdown> {
    let (mut found, mut later, mut fastest) = (None, Point::default(), f64::INFINITY);
    let all = Point::sum(points);
    for point in points.iter().rev() {
        let Some(own_ms) = point.run_mean_ms() else { continue };
        later.add(point);
        fastest = fastest.min(own_ms);
        let runs_before = all.runs - later.runs;
        let Some(before_ms) = mean(all.run_ms - later.run_ms, runs_before) else { break };
        let now_ms = later.run_mean_ms()?;
        let is_slow = fastest >= 2.0 * before_ms + 25.0 && now_ms >= 3.0 * before_ms + 50.0;
        if is_slow && runs_before >= 5 && later.runs >= 3 {
            found = Some(Slowdown { since_ms: point.start * 1_000, before_ms, now_ms });
        }
    }
    found
}

/// A queue and a job name. None stands for the names beyond the bound.
pub(crate) type JobKey = Option<(String, String)>;

/// What nodes tell each other of a [`Record`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) name: JobKey,
    is_celery: bool,
    last_active: u64,
    points: Vec<Point>,
    slow: Option<Slowdown>,
    failing: Vec<FailingWorker>,
    /// Finished, failed and dead since the start.
    pub(crate) totals: [u64; 3],
    pub(crate) run: Times,
    pub(crate) wait: Times,
}

impl Report {
    /// One report for each name, sorted by name. A queue that has changed its leader has reports from several nodes.
    pub(crate) fn merged(mut all: Vec<Self>) -> Vec<Self> {
        all.sort_by(|one, other| {
            (&one.name, one.last_active).cmp(&(&other.name, other.last_active))
        });
        all.dedup_by(|later, report| {
            let is_same = later.name == report.name;
            if is_same {
                report.add(std::mem::take(later));
            }
            is_same
        });
        all
    }

    fn add(&mut self, later: Self) {
        self.is_celery |= later.is_celery;
        let now_ms = Point::sum(&later.points).run_mean_ms();
        self.points.extend(later.points);
        self.totals.iter_mut().zip(later.totals).for_each(|(count, more)| *count += more);
        self.run.add(&later.run);
        self.wait.add(&later.wait);
        // A new leader has not seen the fast runs. The job stays slow unless that leader sees it fast again.
        let still = self.slow.filter(|slow| now_ms.is_none_or(|now| now >= 3.0 * slow.before_ms));
        self.slow = still.or(later.slow);
        for new in later.failing {
            match self.failing.iter_mut().find(|known| known.worker == new.worker) {
                Some(known) => {
                    known.since_ms = known.since_ms.min(new.since_ms);
                    known.last_ms = known.last_ms.max(new.last_ms);
                    known.failed += new.failed;
                    known.finished += new.finished;
                    known.error = new.error;
                }
                None => self.failing.push(new),
            }
        }
    }

    pub(crate) fn figures(&self) -> JobFigures {
        let (sum, mut failing) = (Point::sum(&self.points), self.failing.clone());
        failing.sort_by_key(|known| Reverse(known.failed));
        failing.truncate(FAILING_MAX);
        let (queue, job) = self.name.clone().unzip();
        JobFigures {
            queue,
            job,
            celery: self.is_celery,
            finished: sum.finished,
            failed: sum.failed,
            dead: sum.dead,
            run_mean_ms: sum.run_mean_ms(),
            run_max_ms: sum.run_max_ms(),
            wait_mean_ms: mean(sum.wait_ms, sum.waits),
            slow: self.slow,
            failing,
        }
    }

    /// The lowest comes first in a list.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        let sum = Point::sum(&self.points);
        Reverse((sum.failed, self.slow.is_some(), sum.run_ms))
    }

    /// Its points as columns. It says nothing of nodes yet.
    pub(crate) fn history(report: Option<&Self>, span: Span, now_ms: u64) -> JobHistory {
        let ((step, count), from, nothing) = (span.steps(), span.start(now_ms), Self::default());
        let Self { points, run, wait, .. } = report.unwrap_or(&nothing);
        let mut history = JobHistory {
            job: report.map(Self::figures),
            step_ms: step * 1_000,
            bounds_ms: BOUNDS_MS.into(),
            run_counts: run.counts.into(),
            wait_counts: wait.counts.into(),
            ..JobHistory::default()
        };
        for nth in 0..count {
            // Another node's clock may be a little ahead.
            let is_own =
                |point: &&Point| (point.start.saturating_sub(from) / step).min(count - 1) == nth;
            let sum = Point::sum(points.iter().filter(is_own));
            history.at_ms.push((from + (nth + 1) * step) * 1_000);
            history.finished.push(sum.finished);
            history.failed.push(sum.failed);
            history.dead.push(sum.dead);
            history.run_mean_ms.push(sum.run_mean_ms());
            history.run_max_ms.push(sum.run_max_ms());
            history.wait_mean_ms.push(mean(sum.wait_ms, sum.waits));
        }
        history
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A whole number of days.
    const START_MS: u64 = 20_000 * 86_400_000;
    const FAILED: Ending<'static> = Ending::Failed { error: Some("no"), is_dead: false };

    fn report(record: &Record, span: Span, now_ms: u64) -> Report {
        record.report(None, span.start(now_ms), true)
    }

    /// One run a second, with these run times.
    fn ran(from_ms: u64, times: impl IntoIterator<Item = u64>) -> Record {
        let mut record = Record::default();
        for (second, ms) in (0..).zip(times) {
            record.end(from_ms + second * 1_000, Some(ms), None, Ending::Finished);
        }
        record
    }

    #[test]
    fn two_days_of_runs_stay_within_the_bound_and_each_span_has_its_counts() {
        let (mut record, mut now_ms) = (Record::default(), START_MS);
        for _ in 0..2 * 8_640 {
            now_ms += 10_000;
            record.end(now_ms, Some(7), None, Ending::Finished);
            assert!(record.earlier.capacity() <= 280, "{}", record.earlier.capacity());
        }
        assert!(280 * size_of::<Point>() as u64 + (10 << 10) < Record::BYTES);
        for span in [Span::TenMinutes, Span::Hour, Span::Day] {
            let history = Report::history(Some(&report(&record, span, now_ms)), span, now_ms);
            let (step, count) = span.steps();
            let whole = vec![step / 10; usize::try_from(count).unwrap() - 1];
            assert_eq!(history.finished, [whole, vec![1]].concat());
            assert_eq!(history.at_ms.last(), Some(&(now_ms + step * 1_000)));
        }
    }

    #[test]
    fn a_clock_that_is_set_back_loses_no_count() {
        let mut record = ran(START_MS + 500_000, [1; 30]);
        record.end(START_MS, Some(1), None, Ending::Finished);
        assert_eq!(report(&record, Span::Hour, START_MS).figures().finished, 31);
    }

    #[test]
    fn a_job_is_slow_from_its_first_slow_step_until_it_is_fast_again() {
        let slow = |times: &[&[u64]]| {
            let record = ran(START_MS, times.concat());
            report(&record, Span::Hour, START_MS + 200_000).slow
        };
        let found = Slowdown { since_ms: START_MS + 60_000, before_ms: 40.0, now_ms: 600.0 };
        assert_eq!(slow(&[&[40; 60], &[600; 90]]), Some(found));
        assert_eq!(slow(&[&[40; 60], &[600; 20], &[40; 20]]), None);
        assert_eq!(slow(&[&[1; 60], &[20; 60]]), None);
        assert_eq!(slow(&[&[40; 60], &[9_000]]), None);
    }

    #[test]
    fn a_failover_adds_counts_up_and_keeps_a_job_slow_only_while_it_is() {
        let first = ran(START_MS, [[40; 60], [600; 60]].concat());
        for (ms, is_slow) in [(600, true), (40, false)] {
            let (second, now_ms) = (ran(START_MS + 200_000, [ms; 10]), START_MS + 210_000);
            let both = [&second, &first].map(|record| report(record, Span::Hour, now_ms));
            let figures = Report::merged(both.into())[0].figures();
            assert_eq!((figures.finished, figures.slow.is_some()), (130, is_slow));
        }
    }

    #[test]
    fn a_worker_that_keeps_failing_outlasts_others_and_begins_anew_after_an_hour() {
        let (mut record, bad) = (Record::default(), ConsumerName::new("bad").unwrap());
        for nth in 0..100 {
            let other = ConsumerName::new(&nth.to_string()).unwrap();
            record.end(START_MS + nth, None, Some(&other), FAILED);
            record.end(START_MS + nth, None, Some(&bad), FAILED);
        }
        let first = |record: &Record| {
            let worst = report(record, Span::Day, START_MS).figures().failing;
            let own = worst.into_iter().find(|known| known.worker.as_deref() == Some("bad"));
            own.map(|known| (known.since_ms - START_MS, known.failed))
        };
        assert_eq!((record.failing.len(), first(&record)), (FAILING_MAX, Some((0, 100))));
        record.end(START_MS + 4_000_000, None, Some(&bad), FAILED);
        assert_eq!(first(&record), Some((4_000_000, 1)));
    }
}
