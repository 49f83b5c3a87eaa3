//! What a process and all below it have used, as Linux counts it.

use nix::time::ClockId;
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::fs::{read_dir, read_to_string};
use std::time::Duration;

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
pub(crate) fn written(pids: &[Pid]) -> Counters {
    let read = |&pid: &Pid| {
        let io = read_to_string(format!("/proc/{pid}/io")).ok()?;
        Some((pid, io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.parse().ok()?))
    };
    Counters(pids.iter().filter_map(read).collect())
}

fn switches_in(status: &str) -> u64 {
    let counts = status.lines().filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
    counts.filter_map(|(_, count)| count.trim().parse::<u64>().ok()).sum()
}

/// Context switches of all threads, voluntary or not.
pub(crate) fn switches(pids: &[Pid]) -> Counters {
    let threads = pids.iter().flat_map(|pid| ids(&format!("/proc/{pid}/task")));
    let read = |id| Some((id, switches_in(&read_to_string(format!("/proc/{id}/status")).ok()?)));
    Counters(threads.filter_map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_process_are_read() {
        assert_eq!(parent_in("42 (a) b) S 7 42"), Some(Pid::from_raw(7)));
        assert_eq!(parent_in("42 (a) Z 7 42"), None);
        let status = "Pid:\t9\nvoluntary_ctxt_switches:\t3\nnonvoluntary_ctxt_switches:\t4\n";
        assert_eq!(switches_in(status), 7);
    }

    #[test]
    fn who_begins_counts_and_who_ends_takes_nothing_away() {
        let of = |all: [(i32, u64); 2]| Counters(all.map(|(id, n)| (Pid::from_raw(id), n)).into());
        assert_eq!(of([(1, 15), (3, 2)]).since(&of([(1, 10), (2, 900)])), 7.0);
    }
}
