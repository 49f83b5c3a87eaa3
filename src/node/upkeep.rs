//! Frees space across all logs of a node, open or not: by retention, and under pressure first unused space and then the oldest records.
//!
//! The worker opens a closed log for a moment when that has something to free. It keeps a summary of each, to know when that is.

use super::{Inner, Node, threads};
use crate::error::OpenError;
use crate::format::name::LogName;
use crate::log::{Helper, Log, LogOptions, Retention};
use crate::pool::Ledger;
use crate::types::{Level, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

/// So many closed logs are opened in one turn of the worker.
pub(super) const VISITS_A_TURN: usize = 16;
/// A log that grows is retained so often.
const RETAIN_EVERY: Duration = Duration::from_secs(1);
/// Any other is retained so many times in the age that it keeps.
const RETAINS_AN_AGE: u32 = 16;
/// The pause after a closed log could not be opened or retained.
const RETRY: Duration = Duration::from_secs(10);
/// Without retention, the program has so long to open its logs before the worker looks for those that it has not opened.
const START: Duration = Duration::from_secs(60);

type Policy = Arc<dyn Fn(&LogName) -> Retention + Send + Sync>;

/// What is known of a closed log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Summary {
    device: u64,
    /// What it can give back at level soft or hard, and at level reserve.
    unused: [u64; 2],
    /// When the worker may try that.
    shrink_at: Duration,
    /// The time of the file that it would give up under pressure.
    oldest: Option<u64>,
    retain_at: Option<Duration>,
}

impl Summary {
    fn unused(&self, short: &BTreeMap<u64, Level>, now: Duration) -> u64 {
        let level = short.get(&self.device).filter(|_| self.shrink_at <= now);
        level.map_or(0, |level| self.unused[usize::from(*level == Level::Reserve)])
    }
}

#[derive(Default)]
pub(super) struct Upkeep {
    policy: Option<Policy>,
    /// When the logs on disk may be listed. None once they are.
    list_at: Option<Duration>,
    /// Closed logs that may have something to free. Without a summary nobody has looked into one.
    closed: BTreeMap<LogName, Option<Summary>>,
    /// Of each open log, its end when it was last retained, and when its age is due.
    retained: BTreeMap<LogName, (Offset, Option<Duration>)>,
    retain_at: Duration,
}

impl fmt::Debug for Upkeep {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Upkeep").field("closed", &self.closed.len()).finish_non_exhaustive()
    }
}

impl Upkeep {
    pub(super) fn new(now: Duration) -> Self {
        Self { list_at: Some(now + START), ..Self::default() }
    }
}

impl Node {
    /// Lets the node apply retention to all its logs by itself, also to those that are not open. `policy` gives a log's limits, which
    /// mean what they do for [`Log::retain`]. It must be quick, and give the same for the same name. It replaces the last one, and is not
    /// stored: set it after each start.
    ///
    /// Under pressure the node first frees unused space. It then frees the oldest files among all logs that have
    /// [`Retention::under_pressure`], until the pressure would end.
    ///
    /// ```
    /// use plimsoll::{Node, NodeOptions, Retention};
    ///
    /// # let dir = tempfile::tempdir()?;
    /// let node = Node::open(dir.path(), NodeOptions::default())?;
    /// node.set_retention(|name| match name.as_str().starts_with("events/") {
    ///     true => Retention::default().bytes(10 << 30).under_pressure(1 << 20),
    ///     false => Retention::default(),
    /// });
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn set_retention(&self, policy: impl Fn(&LogName) -> Retention + Send + Sync + 'static) {
        let new = Upkeep {
            policy: Some(Arc::new(policy)),
            list_at: Some(Duration::ZERO),
            ..Upkeep::default()
        };
        // The old policy is dropped without the lock.
        let _old = std::mem::replace(&mut *self.inner.upkeep(), new);
    }
}

impl Inner {
    fn upkeep(&self) -> MutexGuard<'_, Upkeep> {
        self.upkeep.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn retention(&self, name: &LogName) -> Retention {
        let policy = self.upkeep().policy.clone();
        policy.map(|policy| policy(name)).unwrap_or_default()
    }

    /// Of a log that is about to be closed. Applies its retention first.
    pub(super) fn summary(&self, log: &Log) -> Summary {
        let (retain_at, shared) = (self.retain(log), log.shared());
        let oldest =
            self.retention(log.name()).under_pressure.and_then(|least| shared.oldest_file(least));
        let [(unused, shrink_at), (when_full, _)] =
            [Level::Soft, Level::Reserve].map(|level| shared.unused_at(level));
        Summary {
            device: shared.device(),
            unused: [unused, when_full],
            shrink_at,
            oldest: oldest.map(|(millis, _)| millis),
            retain_at,
        }
    }

    pub(super) fn note_closed(&self, name: &LogName, summary: Summary) {
        if summary.unused[0] > 0 || summary.oldest.is_some() || summary.retain_at.is_some() {
            self.upkeep().closed.insert(name.clone(), Some(summary));
        }
    }

    pub(super) fn forget_closed(&self, name: &LogName) {
        let mut upkeep = self.upkeep();
        upkeep.closed.remove(name);
        upkeep.retained.remove(name);
    }

    /// Applies the limits on size and age. Returns when that is due again without an append.
    fn retain(&self, log: &Log) -> Option<Duration> {
        let limits = Retention { under_pressure: None, ..self.retention(log.name()) };
        let now = self.clock.elapsed();
        if limits != Retention::default()
            && let Err(error) = log.retain(limits)
        {
            tracing::warn!(log = %log.name(), %error, "retention cannot be applied");
            return Some(now + RETRY);
        }
        limits
            .age
            .filter(|_| log.head() < log.durable())
            .map(|age| now.saturating_add(age / RETAINS_AN_AGE))
    }

    /// This part of the worker's turn.
    pub(super) fn keep_up(&self) {
        let (short, has_policy) = (self.watch.short_devices(), self.upkeep().policy.is_some());
        if short.is_empty() && !has_policy {
            return self.hub.set_unused(BTreeMap::new());
        }
        self.list_unopened();
        self.visit_closed(&short);
        if has_policy {
            self.retain_open();
        }
        self.count_unused(&short);
        if has_policy {
            short.keys().for_each(|device| self.free_oldest(*device));
        }
    }

    fn list_unopened(&self) {
        let now = self.clock.elapsed();
        if self.upkeep().list_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let names = self.list_logs(|level, look| level.iter().map(look).collect());
        let Ok(mut names) =
            names.inspect_err(|error| tracing::warn!(%error, "the logs cannot be listed"))
        else {
            return self.upkeep().list_at = Some(now + START);
        };
        // A directory without files may be about to become a folder of logs.
        let has_files = |name: &LogName| self.dirs.iter().any(|dir| dir.has_files(&*self.fs, name));
        names.retain(|name| !self.slots().contains_key(name) && has_files(name));
        let mut upkeep = self.upkeep();
        names.into_iter().for_each(|name| _ = upkeep.closed.entry(name).or_default());
    }

    /// Opens closed logs that are unknown, due for retention, or have unused space on a disk that is short of it.
    fn visit_closed(&self, short: &BTreeMap<u64, Level>) {
        let now = self.clock.elapsed();
        let is_due = |summary: Summary| {
            summary.unused(short, now) > 0 || summary.retain_at.is_some_and(|at| at <= now)
        };
        let upkeep = self.upkeep();
        let due = upkeep.closed.iter().filter(|(_, summary)| summary.is_none_or(is_due));
        let due = Vec::from_iter(due.map(|(name, _)| name.clone()).take(VISITS_A_TURN));
        drop(upkeep);
        for name in due {
            self.with_log(&name, |log| {
                while log.shared().wants_shrink().is_some() && log.shared().shrink() {}
            });
        }
    }

    /// Calls `work` with a log, which is opened for that if it is closed.
    pub(super) fn with_log<T>(&self, name: &LogName, work: impl FnOnce(&Log) -> T) -> Option<T> {
        self.with_slot(name, |open| {
            let known = self.upkeep().closed.remove(name).flatten();
            if let Some(log) = open {
                return Some(work(log));
            }
            self.check_open().ok()?;
            // Recovery would hide from the log's owner that a file was cut.
            let options = LogOptions { create: false, refuse_cut: true, ..LogOptions::default() };
            let log = self.recover(name, None, options).inspect_err(|error| {
                tracing::debug!(log = %name, %error, "a closed log cannot be opened to free space");
                if matches!(error, OpenError::Disk(_)) {
                    let retain_at = Some(self.clock.elapsed() + RETRY);
                    self.note_closed(name, Summary { retain_at, ..Summary::default() });
                }
            });
            let log = open.insert(log.ok()?);
            if known.is_none_or(|known| known.unused[1] == 0) {
                log.shared().assume_acks();
            }
            let (done, report) = (work(log), log.recovery_report());
            // Otherwise it stays open, so that its owner learns what recovery has found.
            if log.is_healthy()
                && report.records_past_vouched == 0
                && report.healed.is_none()
                && let Err(error) = self.close_slot(open)
            {
                tracing::warn!(log = %name, %error, "a log cannot be closed cleanly");
            }
            Some(done)
        })
    }

    fn retain_open(&self) {
        let (now, mut upkeep) = (self.clock.elapsed(), self.upkeep());
        if now < upkeep.retain_at {
            return;
        }
        upkeep.retain_at = now + RETAIN_EVERY;
        let (mut before, mut retained) = (std::mem::take(&mut upkeep.retained), BTreeMap::new());
        drop(upkeep);
        for log in self.open_logs().into_iter().filter(|log| !log.shared().has_stopped()) {
            let is_current = |(end, at): &(Offset, Option<Duration>)| {
                *end == log.durable() && at.is_none_or(|at| now < at)
            };
            let last = before.remove(log.name()).filter(is_current);
            retained.insert(
                log.name().clone(),
                last.unwrap_or_else(|| (log.durable(), self.retain(&log))),
            );
        }
        // Unless the policy has changed meanwhile.
        let mut upkeep = self.upkeep();
        if !upkeep.retain_at.is_zero() {
            upkeep.retained = retained;
        }
    }

    /// Tells the logs how much unused space each short device is about to get back.
    fn count_unused(&self, short: &BTreeMap<u64, Level>) {
        let (now, mut unused) =
            (self.clock.elapsed(), BTreeMap::from_iter(short.keys().map(|device| (*device, 0))));
        let mut add = |device, bytes| _ = unused.entry(device).and_modify(|sum| *sum += bytes);
        // A log that rests has none.
        let names = if short.is_empty() { BTreeSet::new() } else { self.hub.in_use().clone() };
        for log in names.iter().filter_map(|name| self.open_log(name.as_str())) {
            let (bytes, shrink_at) = log.shared().unused_at(log.shared().level());
            // After a failure nobody counts on it.
            add(log.shared().device(), if shrink_at <= now { bytes } else { 0 });
        }
        let upkeep = self.upkeep();
        upkeep
            .closed
            .values()
            .flatten()
            .for_each(|summary| add(summary.device, summary.unused(short, now)));
        let is_counted = upkeep.closed.values().all(Option::is_some);
        drop(upkeep);
        self.hub.set_unused(if is_counted { unused } else { BTreeMap::new() });
    }

    /// Frees the oldest files on a device, for as long as it lacks more than its unused space, and at most for a turn.
    fn free_oldest(&self, device: u64) {
        let until = self.clock.elapsed() + threads::TURN;
        let missing = || self.hub.missing_on(device, self.watch.shortage(device).1);
        if missing() == 0 {
            return;
        }
        let oldest_of =
            |log: &Log| log.shared().oldest_file(self.retention(log.name()).under_pressure?);
        let open = self
            .open_logs()
            .into_iter()
            .filter(|log| log.shared().device() == device && !log.shared().has_stopped());
        let mut files = BTreeSet::from_iter(
            open.filter_map(|log| Some((oldest_of(&log)?.0, log.name().clone()))),
        );
        files.extend(self.upkeep().closed.iter().filter_map(|(name, summary)| {
            Some((summary.filter(|summary| summary.device == device)?.oldest?, name.clone()))
        }));
        while missing() > 0
            && self.clock.elapsed() < until
            && let Some((_, name)) = files.pop_first()
        {
            let next = self.with_log(&name, |log| {
                let freed = log.truncate_before(oldest_of(log)?.1).ok()?;
                // The space of a file that a reader is in does not come back, so more records would go for nothing.
                oldest_of(log).filter(|_| freed.bytes_freed > 0)
            });
            files.extend(next.flatten().map(|(millis, _)| (millis, name)));
        }
    }
}
