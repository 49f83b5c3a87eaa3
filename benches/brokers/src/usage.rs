//! What a process and all below it have used, as Linux counts it.

use crate::calls::Calls;
use crate::results::Cost;
use anyhow::Result;
use nix::time::ClockId;
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::time::{Duration, Instant};

const LOOK: Duration = Duration::from_millis(20);
/// Processes are at rest after so many looks in a row without work.
const IDLE_LOOKS: usize = 4;
/// Timers and heartbeats take less: a share of a processor, and bytes in a look.
const IDLE_SHARE: f64 = 0.2;
const IDLE_BYTES: f64 = 65_536.0;

fn ids(dir: &str) -> impl Iterator<Item = Pid> + use<> {
    let entries = read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Pid::from_raw))
}

/// The parent in a `stat` file; none if the process has ended.
fn parent_in(stat: &str) -> Option<Pid> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok().map(Pid::from_raw)
}

fn parent(pid: Pid) -> Option<Pid> {
    parent_in(&read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Whether any thread of the process still runs.
pub(crate) fn lives(pid: Pid) -> bool {
    ids(&format!("/proc/{pid}/task")).any(|thread| parent(thread).is_some())
}

/// These processes and all below them, parents first.
pub(crate) fn tree(mut pids: Vec<Pid>) -> Vec<Pid> {
    let all: Vec<_> = ids("/proc").filter_map(|pid| Some((pid, parent(pid)?))).collect();
    let mut at = 0;
    while let Some(&above) = pids.get(at) {
        pids.extend(all.iter().filter(|(_, parent)| *parent == above).map(|(pid, _)| pid));
        at += 1;
    }
    pids
}

/// A counter for each process or thread: a plain sum would fall when one of them ends.
pub(crate) struct Counters(BTreeMap<Pid, u64>);

impl Counters {
    pub(crate) fn since(&self, before: &Self) -> f64 {
        let grown = |(id, now): (&Pid, &u64)| now.saturating_sub(*before.0.get(id).unwrap_or(&0));
        self.0.iter().map(grown).sum::<u64>() as f64
    }
}

/// Microseconds of processor time, by each process's own clock: the ticks in `/proc` are too coarse.
pub(crate) fn processor(pids: &[Pid]) -> Counters {
    let read = |&pid: &Pid| {
        let time = ClockId::pid_cpu_clock_id(pid).ok()?.now().ok()?;
        Some((pid, Duration::from(time).as_micros() as u64))
    };
    Counters(pids.iter().filter_map(read).collect())
}

/// Bytes sent to the storage layer: `write_bytes` of `proc_pid_io(5)`.
fn written(pids: &[Pid]) -> Counters {
    let read = |&pid: &Pid| {
        let io = read_to_string(format!("/proc/{pid}/io")).ok()?;
        Some((pid, io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse().ok()?))
    };
    Counters(pids.iter().filter_map(read).collect())
}

pub(crate) fn threads(pids: &[Pid]) -> impl Iterator<Item = Pid> {
    pids.iter().flat_map(|pid| ids(&format!("/proc/{pid}/task")))
}

fn statuses(pids: &[Pid]) -> impl Iterator<Item = (Pid, String)> {
    threads(pids).filter_map(|id| Some((id, read_to_string(format!("/proc/{id}/status")).ok()?)))
}

fn count_in(status: &str, field: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(field))?.trim().parse().ok()
}

/// Context switches of all threads: the voluntary ones, and the others.
fn switches(pids: &[Pid]) -> [Counters; 2] {
    let all: Vec<_> = statuses(pids).collect();
    ["voluntary_ctxt_switches:", "nonvoluntary_ctxt_switches:"].map(|field| {
        Counters(
            all.iter().filter_map(|(id, status)| Some((*id, count_in(status, field)?))).collect(),
        )
    })
}

/// The counters at the start of a measurement.
pub(crate) struct Meter {
    switches: [Counters; 2],
    written: Counters,
    calls: Option<Calls>,
    processor: Counters,
}

impl Meter {
    pub(crate) fn start(pids: &[Pid], with_calls: bool) -> Result<Self> {
        Ok(Self {
            switches: switches(pids),
            written: written(pids),
            calls: with_calls.then(|| Calls::start(pids)).transpose()?,
            processor: processor(pids),
        })
    }

    pub(crate) fn cost(&self, pids: &[Pid], messages: usize) -> Result<Cost> {
        let messages = messages as f64;
        let processor = processor(pids).since(&self.processor) / messages;
        let calls = self.calls.as_ref().map(Calls::count).transpose()?;
        let now = switches(pids);
        let [wakeups, forced] = [0, 1].map(|at| now[at].since(&self.switches[at]) / messages);
        Ok(Cost {
            processor,
            switches: wakeups + forced,
            wakeups,
            calls: calls.map(|calls| calls as f64 / messages),
            written: written(pids).since(&self.written) / messages,
        })
    }
}

/// Waits until they neither compute, write nor wait for the disk. Returns how long they did, and whether they stopped in time.
pub(crate) async fn rest(pids: &[Pid], limit: Duration) -> (Duration, bool) {
    let look = || (Instant::now(), processor(pids), written(pids));
    let (begun, mut before, mut busy, mut idle) = (Instant::now(), look(), Duration::ZERO, 0);
    while idle < IDLE_LOOKS && begun.elapsed() < limit {
        tokio::time::sleep(LOOK).await;
        let now = look();
        let passed = now.0 - before.0;
        let works = now.1.since(&before.1) > passed.as_micros() as f64 * IDLE_SHARE
            || now.2.since(&before.2) > IDLE_BYTES
            || statuses(pids).any(|(_, status)| status.contains("State:\tD"));
        (busy, idle) = if works { (busy + passed, 0) } else { (busy, idle + 1) };
        before = now;
    }
    (busy, idle == IDLE_LOOKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_process_are_read() {
        assert_eq!(parent_in("42 (a) b) S 7 42"), Some(Pid::from_raw(7)));
        assert_eq!(parent_in("42 (a) Z 7 42"), None);
        let status = "Pid:\t9\nvoluntary_ctxt_switches:\t3\nnonvoluntary_ctxt_switches:\t4\n";
        assert_eq!(count_in(status, "voluntary_ctxt_switches:"), Some(3));
    }

    #[test]
    fn who_begins_counts_and_who_ends_takes_nothing_away() {
        let of = |all: [(i32, u64); 2]| Counters(all.map(|(id, n)| (Pid::from_raw(id), n)).into());
        assert_eq!(of([(1, 15), (3, 2)]).since(&of([(1, 10), (2, 900)])), 7.0);
    }
}
