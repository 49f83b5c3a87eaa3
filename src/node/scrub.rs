//! Reads all open logs slowly, again and again, so that damage is found before its records are needed.

use super::Node;
use crate::error::{Damage, ReadError};
use crate::log::{Checked, DamageStats, Log};
use crate::segment::Found;
use crate::types::{LogName, Offset};
use std::collections::VecDeque;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

/// Bytes a second while the node commits, and while it does not. It is faster only where its period demands that.
const BUSY_RATE: u64 = 256 << 10;
const IDLE_RATE: u64 = 4 << 20;
/// A step counts as so many bytes at least.
const STEP_MIN: u64 = 16 << 10;

/// Checks every record of a node's open logs once in a period. Call [`Scrub::step`] on a thread that may block.
///
/// ```no_run
/// # fn run(node: plimsoll::Node) {
/// use std::time::Duration;
///
/// let mut scrub = plimsoll::Scrub::new(node, Duration::from_secs(7 * 86_400), Duration::from_secs(600));
/// loop {
///     let (found, rest) = scrub.step();
///     if let Some((log, damage)) = found {
///         println!("{:?}", log.repair(&damage, &[]));
///     }
///     std::thread::sleep(rest);
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Scrub {
    node: Node,
    period: Duration,
    pause: Duration,
    /// What is left of this pass, each file with its log and base.
    files: VecDeque<(LogName, Offset)>,
    checked: Option<Checked>,
    /// Where the last step has met damage.
    damaged: Option<Checked>,
    /// The bytes of all logs when this pass began, and the rests since then.
    bytes: u64,
    rested: Duration,
    /// The node's commits at the last step.
    commits: u64,
}

impl Scrub {
    /// It rests for at least `pause` between two passes, unless the period is too short for that.
    #[must_use]
    pub fn new(node: Node, period: Duration, pause: Duration) -> Self {
        let (files, rested) = (VecDeque::new(), Duration::ZERO);
        Self {
            node,
            period,
            pause,
            files,
            checked: None,
            damaged: None,
            bytes: 0,
            rested,
            commits: 0,
        }
    }

    /// Reads a little. Gives any damage that it has met, and how long to rest before the next step. It writes a damaged file header
    /// again by itself. If other damage is not [repaired](Log::repair) by the next step, this pass leaves the rest of that file out.
    pub fn step(&mut self) -> (Option<(Log, Damage)>, Duration) {
        self.step_with(|_, _| {})
    }

    /// The same, and shows each good record that it reads. That way the substitutes of earlier repairs can be found.
    pub fn step_with(
        &mut self,
        show: impl FnMut(&Log, &Found<'_>),
    ) -> (Option<(Log, Damage)>, Duration) {
        if self.files.is_empty() {
            self.begin_pass();
        }
        let (bytes, found) = self.read(show);
        let mut stats = self.stats();
        stats.scrubbed_bytes += bytes;
        stats.scrub_bytes_left = stats.scrub_bytes_left.saturating_sub(bytes);
        stats.scrub_findings += u64::from(found.is_some());
        if self.files.is_empty() {
            (stats.scrub_passes, stats.scrub_bytes_left) = (stats.scrub_passes + 1, 0);
            return (found, (10 * self.rested).max(self.pause).min(self.period / 4));
        }
        drop(stats);
        let rest = self.rest_after(bytes.max(STEP_MIN));
        self.rested += rest;
        (found, rest)
    }

    fn stats(&self) -> MutexGuard<'_, DamageStats> {
        self.node.inner.damage_stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin_pass(&mut self) {
        let logs = self.node.inner.open_logs();
        for log in &logs {
            self.files.extend(log.segments().iter().map(|file| (log.name().clone(), file.base)));
        }
        let held: u64 = logs.iter().map(|log| log.bytes().held).sum();
        (self.bytes, self.rested) = (held + STEP_MIN * self.files.len() as u64, Duration::ZERO);
        self.stats().scrub_bytes_left = held;
        // The clock says where a first pass begins, so that a node which is restarted often still comes to every file.
        if self.stats().scrub_passes == 0 {
            let half = (self.period / 2).as_millis().max(1);
            let into = u128::from(self.node.inner.clock.unix_millis()) % half;
            let first = into * self.files.len() as u128 / half;
            self.files.rotate_left(usize::try_from(first).unwrap_or(0));
        }
    }

    fn read(&mut self, mut show: impl FnMut(&Log, &Found<'_>)) -> (u64, Option<(Log, Damage)>) {
        let Some((name, base)) = self.files.front() else { return (0, None) };
        let log = self.node.inner.open_log(name.as_str());
        let read = log
            .as_ref()
            .map(|log| log.shared().scrub(*base, &mut self.checked, |found| show(log, found)));
        let bytes = match log.zip(read) {
            Some((_, Ok((bytes, true)))) => return (bytes, None),
            Some((_, Ok((bytes, false)))) => bytes,
            Some((log, Err(ReadError::Damaged(damage)))) if self.damaged != self.checked => {
                self.damaged = self.checked;
                return (0, Some((log, damage)));
            }
            Some((log, Err(ReadError::Disk(error)))) => {
                tracing::error!(log = %log.name(), %error, "the scrub cannot read a file");
                0
            }
            _ => 0,
        };
        self.files.pop_front();
        (self.checked, self.damaged) = (None, None);
        (bytes, None)
    }

    fn rest_after(&mut self, bytes: u64) -> Duration {
        let commits = self.node.inner.counts.stats();
        let commits = commits.direct + commits.buffered;
        let is_idle = std::mem::replace(&mut self.commits, commits) == commits;
        let wanted = bytes as f64 / if is_idle { IDLE_RATE } else { BUSY_RATE } as f64;
        // A pass takes half of the period at most.
        let allowed = self.period.as_secs_f64() / 2.0 * bytes as f64 / self.bytes.max(1) as f64;
        Duration::from_secs_f64(wanted.min(allowed))
    }
}
