//! What the machine has, and what of it this process takes, for whoever asks how a broker is.
//!
//! Levels of pressure come from the engine, which reads what it needs itself; nothing here decides anything.

use parking_lot::Mutex;
use plimsoll::clock::{Clock, SystemClock};
use std::time::Duration;
use sysinfo::{MemoryRefreshKind, ProcessRefreshKind, ProcessesToUpdate, System};

/// How old figures may be: whoever asks more often gets the same ones again.
pub(crate) const KEPT: Duration = Duration::from_secs(1);

/// The shortest time that the use of processors can be counted over.
pub const SHORTEST: Duration = sysinfo::MINIMUM_CPU_UPDATE_INTERVAL;

/// Figures of one moment. What the kernel does not tell is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Usage {
    /// Processors of the machine.
    pub cpus: Option<u64>,
    /// How much of all processors' time was used since the look before, from 0 to 100; `None` at the first look.
    pub cpu_percent: Option<f64>,
    /// Memory of the machine, in bytes.
    pub memory_total: Option<u64>,
    /// How much of it can be had without swapping, as the kernel estimates it.
    pub memory_available: Option<u64>,
    /// This process's part of [`Usage::cpu_percent`], of all processors as well.
    pub own_cpu_percent: Option<f64>,
    /// The processor time that this process has taken since its start.
    pub own_cpu_time: Option<Duration>,
    /// When this process started, Unix seconds.
    pub started: Option<u64>,
    /// Memory that this process has in RAM, files that it maps included.
    pub resident: Option<u64>,
    /// File descriptors that this process has open.
    pub open_files: Option<u64>,
    /// How many it may have open.
    pub open_files_max: Option<u64>,
}

/// Reads them. It holds what use is counted from, so one is kept for as long as somebody asks.
#[derive(Debug)]
pub struct Meter {
    kept: Duration,
    look: Mutex<Look>,
}

#[derive(Debug)]
struct Look {
    /// Nothing on a system that is not known.
    system: Option<System>,
    /// When the figures were read, and the processor time that this process had taken by then.
    last: Option<(Duration, Option<u64>)>,
    usage: Usage,
}

impl Default for Meter {
    fn default() -> Self {
        Self::new()
    }
}

impl Meter {
    /// One that has not looked yet. Reads nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::kept_for(KEPT)
    }

    /// Like [`Meter::new`], for figures that may be `kept` old instead of [`KEPT`]; [`SHORTEST`] at least.
    #[must_use]
    pub fn kept_for(kept: Duration) -> Self {
        let look = Look { system: System::new().ok(), last: None, usage: Usage::default() };
        Self { kept: kept.max(SHORTEST), look: Mutex::new(look) }
    }

    /// The figures; older ones than [`KEPT`] are read again. Reads some small files of `/proc` and counts the entries of a folder there, which takes
    /// milliseconds with thousands of connections: not for a thread that others wait for.
    pub fn read(&self) -> Usage {
        let mut look = self.look.lock();
        let now = SystemClock.elapsed();
        if look.last.is_none_or(|(at, _)| now.saturating_sub(at) >= self.kept) {
            look.refresh(now);
        }
        look.usage
    }
}

impl Look {
    fn refresh(&mut self, now: Duration) {
        let (Some(system), Ok(me)) = (&mut self.system, sysinfo::get_current_pid()) else { return };
        system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
        // With the processor time of a process comes that of the machine.
        let kind = ProcessRefreshKind::nothing().with_cpu().with_memory();
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[me]), true, kind);
        let cpus = system.cpus().len() as u64;
        let process = system.process(me);
        let taken = process.map(sysinfo::Process::accumulated_cpu_time);
        // Counted here, as the first figures of `sysinfo` are of all the time since the machine's start.
        let own = self.last.zip(taken).and_then(|((at, before), taken)| {
            let millis = now.saturating_sub(at).as_secs_f64() * 1e3 * cpus as f64;
            let share = taken.saturating_sub(before?) as f64 / millis;
            share.is_finite().then(|| percent(share * 100.0))
        });
        let count = |files: Option<usize>| files.map(|files| files as u64);
        let known = |value: u64| (value > 0).then_some(value);
        self.usage = Usage {
            cpus: known(cpus),
            cpu_percent: self.last.map(|_| percent(system.global_cpu_usage().into())),
            memory_total: known(system.total_memory()),
            memory_available: known(system.available_memory()),
            own_cpu_percent: own,
            own_cpu_time: taken.map(Duration::from_millis),
            started: process.map(sysinfo::Process::start_time),
            resident: process.and_then(|process| known(process.memory())),
            open_files: process.and_then(|process| count(process.open_files())),
            open_files_max: process.and_then(|process| count(process.open_files_limit())),
        };
        self.last = Some((now, taken));
    }
}

/// To a tenth.
fn percent(value: f64) -> f64 {
    (value.clamp(0.0, 100.0) * 10.0).round() / 10.0
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "reads /proc by itself, to compare")]
mod tests {
    use super::*;
    use std::fs;

    /// The number behind `key` in a table like `/proc/meminfo`, in bytes.
    fn kib(path: &str, key: &str) -> u64 {
        let text = fs::read_to_string(path).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    fn near(value: Option<u64>, other: u64, by: u64) {
        assert!(value.unwrap().abs_diff(other) <= by, "{value:?} and {other}");
    }

    /// What does not change is the same as in `/proc`, what does is near it: other tests of this process run meanwhile.
    #[test]
    fn the_figures_are_those_of_proc() {
        let usage = Meter::new().read();
        let stat = fs::read_to_string("/proc/stat").unwrap();
        let cpus = stat.lines().filter(|line| line.starts_with("cpu")).count() as u64 - 1;
        assert_eq!(usage.cpus, Some(cpus));
        assert_eq!(usage.memory_total, Some(kib("/proc/meminfo", "MemTotal:")));
        near(usage.memory_available, kib("/proc/meminfo", "MemAvailable:"), 2 << 30);
        near(usage.resident, kib("/proc/self/status", "VmRSS:"), 256 << 20);
        near(usage.open_files, fs::read_dir("/proc/self/fd").unwrap().count() as u64, 200);
        let limits = fs::read_to_string("/proc/self/limits").unwrap();
        let soft = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        let soft = soft.split_whitespace().next().unwrap().parse().ok();
        assert_eq!(usage.open_files_max, soft);
    }

    #[test]
    fn use_is_counted_within_a_second_for_whoever_asks_so() {
        let meter = Meter::kept_for(Duration::ZERO);
        let (first, begun) = (meter.read(), SystemClock.elapsed());
        assert_eq!(first.cpu_percent, None);
        let mut second = first;
        while second.own_cpu_percent.is_none_or(|share| share == 0.0) {
            assert!(SystemClock.elapsed() - begun < KEPT * 30, "{second:?}");
            second = meter.read();
        }
        assert!(second.cpu_percent > Some(0.0), "{second:?}");
    }

    #[test]
    fn use_is_counted_between_two_looks_a_second_apart() {
        let meter = Meter::new();
        let first = meter.read();
        assert_eq!((first.cpu_percent, first.own_cpu_percent), (None, None));
        let begun = SystemClock.elapsed();
        let mut sum = 0u64;
        while SystemClock.elapsed() - begun < KEPT / 2 {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert_eq!(meter.read(), first, "nothing is read within a second");
        while SystemClock.elapsed() - begun < KEPT {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        let second = meter.read();
        let (all, own) = (second.cpu_percent.unwrap(), second.own_cpu_percent.unwrap());
        assert!(own > 0.0 && own <= 100.0, "{own}");
        // The kernel counts both in ticks of its own.
        assert!(all + 5.0 >= own, "{all} {own}");
    }
}
