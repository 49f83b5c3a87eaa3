//! `plimsoll bench`: what a disk does, and what the engine makes of it.

mod disk;
mod engine;
mod folder;
mod json;
mod machine;
mod merged;
mod quiet;
mod report;
mod show;
mod stats;
mod turns;
mod verdict;

use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::within;
use crate::signals::Interrupt;
use clap::{Args, ValueEnum};
use folder::Folder;
use machine::Machine;
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll_broker_core::machine::{Meter, SHORTEST, Usage};
use quiet::Ticks;
use report::Report;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use turns::{Case, Limit};

/// Measure a disk, and the engine on it
///
/// Compares ways of committing (write and sync), then syncs in parallel, and then the engine's appends with bare system calls. The cases
/// alternate every few milliseconds, so that compared cases run under the same conditions. The report ends with an estimate of whether
/// the disk's latency, requests or bytes will limit a broker, and at what rate.
///
/// DIR is an existing directory on the disk, and not a data directory. The command makes a folder `plimsoll-bench.1` (or the next
/// number) in it, and removes it at the end, also after an error, SIGINT or SIGTERM. A second signal ends the command at once and
/// leaves the folder. It needs up to 552 MiB, and begins only if twice as much as it needs is free.
///
/// The report names no host, no user and no path, so that you can send it to somebody.
#[derive(Args, Debug)]
#[command(after_help = "\
With --json it is one object:
  version, kernel, cpus
  file_system     type, journal, options (those about syncs), total_bytes, free_bytes
  device          logical_block_bytes, physical_block_bytes, write_cache, fua, rotational
  seconds, rounds, turn_ms
  machine         cpus, cpu_percent (of all their time, while it measured), memory_total_bytes,
                  memory_available_bytes
  process         of bench itself: cpu_percent, resident_bytes, memory_used_bytes (what of it
                  counts against memory_limit_bytes), open_files, open_files_max
  quiet           false where others had much of the CPUs; others_share, steal_share from 0 to 1
  disk            ways, parallel, sequential: rows
  engine          commits_by, delayed_ms, cases: rows
  sync_histogram  from_us, to_us, count
  meaning         a sentence
  broker          write_us, requests_per_second, bytes_per_second: what the estimate rests on;
                  loads: what, limited_by (latency, requests or bytes), messages_per_second, and
                  the rate that each limit allows: by_latency, by_requests, by_bytes
A row has what, file, bytes, threads, supported, why_not, per_second (median of the rounds),
samples, p50_us, p90_us, p99_us, p999_us, max_us, and beside, beside_per_second, ratio,
ratio_spread: what it is held against, the median ratio to that in the same round, and the
distance of its quartiles over it.
What is not known, was not measured or has too few samples is null.

Examples:
  plimsoll bench /var/lib
  plimsoll bench /mnt/a --seconds 60 --only disk
  plimsoll bench /mnt/a --json > mnt-a.json")]
pub(crate) struct Bench {
    /// A directory on the disk
    dir: PathBuf,
    /// About how long to measure, from 5 to 3600; the command always runs at least three rounds
    #[arg(
        long,
        value_name = "N",
        default_value_t = 30,
        value_parser = within(5_u16, 3600)
    )]
    seconds: u16,
    /// Measure only the disk, or only the engine
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Ways of committing, syncs in parallel, sequential writing, and what limits a broker
    Disk,
    /// Appends to logs, and the system calls that they are compared with
    Engine,
}

/// Of the run's time, what closing and removing may take.
const LAST: Duration = Duration::from_millis(500);
/// The run's time over that of each of the two sustained loads.
const SUSTAINED: u32 = 10;

impl Bench {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let begun = Instant::now();
        let interrupt = Interrupt::watch()?;
        let folder = Folder::make(&self.dir)?;
        let measured = self.measure(folder.path(), &interrupt, begun, as_json);
        let removed = folder.remove();
        let report = measured?;
        removed?;
        if let Some(signal) = interrupt.signal() {
            return Err(Failure::new(Exit::Signal(signal), "interrupted; its folder is removed"));
        }
        if as_json {
            output::line(json::report(&report))
        } else {
            show::report(&report).iter().try_for_each(output::line)
        }
    }

    fn measures(&self, part: Part) -> bool {
        self.only.is_none_or(|only| only == part)
    }

    /// The most bytes that it takes.
    fn needed(&self) -> u64 {
        let parts = [(Part::Disk, disk::NEEDED), (Part::Engine, engine::NEEDED)];
        parts.iter().filter(|(part, _)| self.measures(*part)).map(|(_, bytes)| bytes).sum()
    }

    fn measure(
        &self,
        folder: &Path,
        interrupt: &Interrupt,
        begun: Instant,
        as_json: bool,
    ) -> Result<Report, Failure> {
        let fail = |error| Failure::io("ask for the free space of", self.dir.display(), &error);
        let space = OsFileSystem.space(folder).map_err(fail)?;
        folder::check_room(self.needed(), space.available)
            .map_err(|failure| failure.within(format_args!("{}: ", self.dir.display())))?;
        if !as_json && output::is_watched() {
            output::note(format_args!("measuring for about {} s", self.seconds));
        }
        let mut report = Report {
            machine: Machine::look(folder),
            space,
            spent: Duration::ZERO,
            rounds: 0,
            turn: Duration::ZERO,
            quiet: None,
            usage: Usage::default(),
            engine: None,
            sustained: None,
            cases: Vec::new(),
        };
        if self.measures(Part::Disk) {
            report.cases = disk::cases(folder)?;
        }
        if self.measures(Part::Engine) && !interrupt.is_up() {
            let engine = engine::Engine::open(folder)?;
            let ran = engine
                .cases(folder, &mut report.cases)
                .and_then(|()| self.take_turns(&mut report, interrupt, begun));
            report.engine = Some(engine.told());
            // Files are removed only when nobody writes to them any more.
            let closed = engine.close();
            ran?;
            closed?;
        } else {
            self.take_turns(&mut report, interrupt, begun)?;
        }
        report.spent = begun.elapsed();
        Ok(report)
    }

    fn take_turns(
        &self,
        report: &mut Report,
        interrupt: &Interrupt,
        begun: Instant,
    ) -> Result<(), Failure> {
        let all = Duration::from_secs(self.seconds.into());
        let sustained = if self.measures(Part::Disk) { all / SUSTAINED } else { Duration::ZERO };
        let end = begun + all - LAST - 2 * sustained;
        let left = end.saturating_duration_since(Instant::now());
        let cases: &mut [Case] = &mut report.cases;
        report.turn = turns::turn_time(left, cases.len());
        let (before, meter) = (Ticks::now(), Meter::kept_for(SHORTEST));
        // Use is counted from here on.
        meter.read();
        let first = Instant::now();
        report.rounds = turns::run(cases, Limit { time: report.turn, interrupt }, end)?;
        if self.measures(Part::Disk) {
            report.sustained = disk::sustained(cases, Limit { time: sustained, interrupt })?;
        }
        report.quiet = before.zip(Ticks::now()).and_then(|(before, after)| before.until(&after));
        // Little time is left for measuring where preparing took most of it.
        std::thread::sleep(SHORTEST.saturating_sub(first.elapsed()));
        report.usage = meter.read();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_and_page_say_how_much_it_needs() {
        let page = include_str!("../../../../../docs/reference/performance.md");
        let help = include_str!("mod.rs");
        for (bytes, texts) in
            [(disk::NEEDED + engine::NEEDED, [page, help]), (disk::NEEDED, [page, page])]
        {
            let told = crate::output::numbers::size(bytes);
            assert!(texts.iter().all(|text| text.contains(&told)), "{told}");
        }
    }
}
