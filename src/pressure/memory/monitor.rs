//! See [`MemoryMonitor`].

use super::level::{Held, Lines};
use super::reading::{LimitFrom, MemoryReading, MemoryReason};
use super::{GroupMemory, MemorySample, MemorySource};
use crate::clock::Clock;
use crate::limits::{Limits, MemoryLimits, Size};
use crate::pressure::gauge::{Gauge, GaugeCell, is_old};
use crate::pressure::since::Since;
use crate::types::{Fraction, Level};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// What of physical memory is taken for the limit where nothing else is one.
const OF_PHYSICAL: Fraction = Fraction::percent(60);

/// The pressure of memory.
///
/// Only [`MemoryMonitor::sample`] reads files; it holds no lock meanwhile. [`MemoryMonitor::gauge`] takes none at all.
#[derive(Debug)]
pub struct MemoryMonitor {
    source: Arc<dyn MemorySource>,
    clock: Arc<dyn Clock>,
    gauge: GaugeCell,
    /// Buffers now, and at the last sample: what they grew by since is in no sample.
    buffers: Arc<AtomicU64>,
    sampled: Sampled,
    state: Mutex<State>,
}

/// The last sample, for whoever holds no lock. A reader may see two of them mixed, for one answer.
#[derive(Debug)]
struct Sampled {
    /// Buffers and heap.
    counted: AtomicU64,
    used: AtomicU64,
    soft: AtomicU64,
    hard: AtomicU64,
}

#[derive(Debug)]
struct State {
    limits: MemoryLimits,
    /// A start-up field: later limits do not change it.
    limit: Option<Size>,
    /// When it was begun, and what it gave.
    sample: Option<(Duration, MemorySample)>,
    bound: Option<Bound>,
    lines: Lines,
    held: Held,
    failed: Option<MemoryReason>,
    /// There never was a sample, because this system offers none. That is no pressure.
    is_absent: bool,
    since: Since,
}

/// What use is held against.
#[derive(Clone, Debug)]
struct Bound {
    used: u64,
    limit: u64,
    from: LimitFrom,
}

/// The limit that is nearest: a configured one adds to those of groups and cannot lift them, as the kernel would not care.
fn bound(sample: &MemorySample, configured: Option<Size>) -> Bound {
    let physical = if sample.physical > 0 { sample.physical } else { u64::MAX };
    let configured = configured.map(|Size(limit)| GroupMemory {
        used: sample.process,
        limit: limit.min(physical),
        file: String::new(),
    });
    match (&sample.group, configured) {
        (Some(group), configured)
            if !configured.as_ref().is_some_and(|own| own.nearer_than(group)) =>
        {
            Bound {
                used: group.used,
                limit: group.limit,
                from: LimitFrom::Group(group.file.clone()),
            }
        }
        (_, Some(own)) => Bound { used: own.used, limit: own.limit, from: LimitFrom::Configured },
        _ => {
            let limit = OF_PHYSICAL.of(physical);
            Bound { used: sample.process, limit, from: LimitFrom::Physical }
        }
    }
}

impl State {
    fn judge(&self, now: Duration) -> (Gauge, MemoryReason) {
        let level = self.held.level;
        let unknown = match &self.sample {
            _ if self.failed.is_some() => self.failed.clone(),
            None => Some(MemoryReason::NoSample),
            Some((begun, _)) => is_old(*begun, now).then_some(MemoryReason::SampleOld),
        };
        if let Some(reason) = unknown {
            return (if self.is_absent { Gauge::default() } else { Gauge::unknown(level) }, reason);
        }
        let used = self.bound.as_ref().map_or(0, |bound| bound.used);
        match level {
            Level::Ok => (Gauge::default(), MemoryReason::Enough),
            Level::Soft => {
                (Gauge { level, permille: self.lines.permille(used) }, MemoryReason::Used)
            }
            _ => (Gauge { level, permille: 1000 }, MemoryReason::Used),
        }
    }
}

impl MemoryMonitor {
    /// A monitor that has not looked yet: until the first sample memory counts as soft.
    #[must_use]
    pub fn new(source: Arc<dyn MemorySource>, clock: Arc<dyn Clock>, limits: &Limits) -> Self {
        let state = State {
            limits: limits.memory,
            limit: limits.memory.limit,
            sample: None,
            bound: None,
            lines: Lines::default(),
            held: Held::default(),
            failed: None,
            is_absent: false,
            since: Since::new(clock.unix_millis()),
        };
        let far = || AtomicU64::new(u64::MAX);
        let (counted, used) = (AtomicU64::new(0), AtomicU64::new(0));
        let sampled = Sampled { counted, used, soft: far(), hard: far() };
        let (gauge, buffers) = (GaugeCell::default(), Arc::default());
        Self { source, clock, gauge, buffers, sampled, state: Mutex::new(state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The debit: growth since the sample may lift the level before the next one, and never lowers it.
    fn with_growth(&self, gauge: Gauge) -> Gauge {
        let used = self.used_now();
        let [soft, hard] = [&self.sampled.soft, &self.sampled.hard].map(|line| line.load(Relaxed));
        let lines = Lines { soft, hard, clear: 0 };
        let level = lines.begun(used);
        let permille = if level == Level::Ok { 0 } else { lines.permille(used) };
        gauge.max(Gauge { level, permille })
    }

    #[inline]
    fn counted(&self) -> u64 {
        self.buffers.load(Relaxed).saturating_add(super::heap::bytes())
    }

    #[inline]
    pub(crate) fn used_now(&self) -> u64 {
        let grown = self.counted().saturating_sub(self.sampled.counted.load(Relaxed));
        self.sampled.used.load(Relaxed).saturating_add(grown)
    }

    fn publish(&self, state: &mut State) -> Gauge {
        let now = self.clock.elapsed();
        let (gauge, reason) = state.judge(now);
        let begun = state.sample.as_ref().map(|(begun, _)| *begun);
        self.gauge.set(gauge, begun.or(state.is_absent.then_some(Duration::MAX)));
        let seen = self.with_growth(gauge);
        // That nothing is known before the first sample is no change.
        if reason != MemoryReason::NoSample {
            state.since.note(seen.level, now, self.clock.unix_millis());
        }
        seen
    }

    /// Looks at memory, and gives the level that follows. Blocks for as long as the kernel takes.
    pub fn sample(&self) -> Level {
        let (begun, counted) = (self.clock.elapsed(), self.counted());
        let answer = self.source.read();
        let mut state = self.state();
        let answer = answer.and_then(|sample| match &sample.warning {
            // There is nothing to compare the use with.
            Some(why)
                if sample.physical == 0 && sample.group.is_none() && state.limit.is_none() =>
            {
                Err(std::io::Error::new(
                    std::io::ErrorKind::NotFound,
                    format!("{why}; set limits.memory.limit"),
                ))
            }
            _ => Ok(sample),
        });
        state.is_absent =
            state.sample.is_none() && answer.as_ref().is_err_and(crate::pressure::gauge::is_absent);
        let newest = state.sample.as_ref().is_none_or(|(newest, _)| *newest <= begun);
        match answer {
            // A call that began before the last good one says nothing new.
            _ if !newest => {}
            Ok(sample) => {
                let said = state.sample.as_ref().and_then(|(_, sample)| sample.warning.clone());
                if let Some(warning) =
                    sample.warning.as_ref().filter(|new| said.as_ref() != Some(*new))
                {
                    tracing::warn!(warning, "memory: a limit or its use cannot be read");
                }
                let bound = bound(&sample, state.limit);
                state.failed = None;
                state.lines = Lines::of(&state.limits, bound.limit);
                state.held = state.held.next(bound.used, &state.lines, begun, state.limits.hold);
                self.sampled.counted.store(counted, Relaxed);
                self.sampled.used.store(bound.used, Relaxed);
                self.sampled.soft.store(state.lines.soft, Relaxed);
                self.sampled.hard.store(state.lines.hard, Relaxed);
                state.bound = Some(bound);
                state.sample = Some((begun, sample));
            }
            Err(error) => {
                let (errno, text) = (error.raw_os_error(), error.to_string());
                state.failed = Some(MemoryReason::SampleFailed { errno, text });
            }
        }
        self.publish(&mut state).level
    }

    /// Where the node counts the bytes of its buffers. What they grew by since the last sample counts as used at once.
    pub(crate) const fn buffers(&self) -> &Arc<AtomicU64> {
        &self.buffers
    }

    /// The level now, at [`Clock::elapsed`] `now`. Takes no lock: a few loads, for each append.
    #[must_use]
    pub fn gauge(&self, now: Duration) -> Gauge {
        self.with_growth(self.gauge.get(now))
    }

    /// Whether the level is ok, at so many milliseconds.
    #[inline]
    pub(crate) fn is_ok(&self, now_millis: u64) -> bool {
        self.gauge.is_ok(now_millis) && self.used_now() < self.sampled.soft.load(Relaxed)
    }

    /// Other limits from now on, which [`Limits::changed_live`] has passed; `limits.memory.limit` stays what it was.
    pub fn set_limits(&self, limits: &Limits) {
        let mut state = self.state();
        state.limits = limits.memory;
        if let Some(bound) = state.bound.clone() {
            state.lines = Lines::of(&state.limits, bound.limit);
            let now = self.clock.elapsed();
            state.held = state.held.next(bound.used, &state.lines, now, state.limits.hold);
            self.sampled.soft.store(state.lines.soft, Relaxed);
            self.sampled.hard.store(state.lines.hard, Relaxed);
        }
        self.publish(&mut state);
    }

    /// All that is known of memory, at [`Clock::elapsed`] `now`.
    #[must_use]
    pub fn reading(&self, now: Duration) -> MemoryReading {
        let mut state = self.state();
        self.publish(&mut state);
        let (gauge, mut reason) = state.judge(now);
        let seen = self.with_growth(gauge);
        if seen.level > gauge.level {
            reason = MemoryReason::Used;
        }
        let bound = state.bound.clone();
        let (sample, begun) = match &state.sample {
            Some((begun, sample)) => (sample.clone(), Some(*begun)),
            None => (MemorySample::default(), None),
        };
        MemoryReading {
            level: seen.level,
            permille: seen.permille,
            reason,
            since_unix_millis: state.since.unix_millis(),
            hard_for: state.since.hard_for(now),
            used: self.used_now(),
            limit: bound.as_ref().map_or(0, |bound| bound.limit),
            limit_from: bound.map(|bound| bound.from).unwrap_or_default(),
            soft: state.lines.soft,
            hard: state.lines.hard,
            clear: state.lines.clear,
            process: sample.process,
            physical: sample.physical,
            buffers: self.buffers.load(Relaxed),
            age: begun.map(|begun| now.saturating_sub(begun)),
            warning: sample.warning,
        }
    }
}
