//! `plimsoll verify`.

use crate::output;
use crate::output::failure::Failure;
use crate::output::numbers::{count, rate, size, within};
use crate::storage::broker::{Checks, Queues, checks_for};
use crate::storage::inspect::{Kind, finding_json, kind, only_a_folder, settle, style, verdict};
use clap::Args;
use indicatif::ProgressBar;
use plimsoll::fs::OsFileSystem;
use plimsoll::inspect::{FileCheck, Finding, Outcome, Verify as Work, VerifyReport};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Read everything in a data directory, or in one log, and check it
///
/// Checks every header, every record and the order of the segments. It only reads, and works beside a running node. Files that a broker
/// knows to be missing count as damage. For a single broker it also shows each queue's balance, and missing messages count as damage.
/// Exit code 1 if something is damaged, with the file and byte of each damage; 3 if something cannot
/// be read, or if another kind of file is where a log belongs.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll verify /var/lib/plimsoll")]
pub struct Verify {
    /// The data directory, or a log's directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// How many files to read at a time; by default as many as there are processors
    #[arg(long, value_name = "N", value_parser = within(1_u16, 256))]
    threads: Option<u16>,
}

impl Verify {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool, checks: Option<Checks>) -> Result<(), Failure> {
        let (start, fs) = (Instant::now(), Arc::new(OsFileSystem));
        let (checks, work) = match kind(&self.dir) {
            Kind::Log => (Checks::NONE, Work::log(fs, &self.dir, &settle)),
            Kind::Folder => return Err(only_a_folder(&self.dir)),
            _ => (checks_for(&self.dir, checks)?, Work::node(fs, &self.dir, &settle)),
        };
        let progress = bar(&work, as_json);
        let fail = |error| Failure::io("start a thread for", self.dir.display(), &error);
        // The first error of printing; the others would be the same.
        let printed = std::thread::scope(|scope| {
            let step = || go_through(&work, &progress, as_json);
            let mut threads = Vec::new();
            for _ in 1..self.threads() {
                threads.push(std::thread::Builder::new().spawn_scoped(scope, step).map_err(fail)?);
            }
            let own = step();
            let join = |thread: std::thread::ScopedJoinHandle<'_, Result<(), Failure>>| {
                thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            };
            threads.into_iter().map(join).fold(own, |all, one| all.and(one))
        });
        progress.finish_and_clear();
        printed?;
        let mut report = work.finish();
        let balances = (checks.balances)(&self.dir);
        let queues = Queues::read(&self.dir, Some(checks));
        let damaged =
            report.files_with_findings.iter().filter(|check| check.outcome == Outcome::Damaged);
        let damaged = BTreeSet::from_iter(damaged.filter_map(|check| queues.of(&check.log)));
        let unbalanced = balances.iter().filter_map(|balance| balance.finding.clone());
        for finding in (checks.findings)(&self.dir).into_iter().chain(unbalanced) {
            report.outcome = report.outcome.max(finding.outcome);
            report.findings.push(finding);
        }
        if as_json {
            let mut all = report_json(&report);
            all["balances"] = balances.into_iter().map(|balance| balance.json).collect();
            all["damaged_queues"] = json!(damaged);
            output::line(all)?;
        } else {
            balances.iter().try_for_each(|balance| output::line(&balance.line))?;
            damaged.iter().try_for_each(|queue| {
                output::line(format_args!("queue {queue:?} has damaged files"))
            })?;
            // The findings that belong to no single file.
            report.findings.iter().try_for_each(print_finding)?;
            print_sum(&report, start.elapsed().as_secs_f64())?;
        }
        let of_files = report.files_with_findings.iter().flat_map(|check| &check.findings);
        let all: Vec<Finding> = report.findings.iter().chain(of_files).cloned().collect();
        let next =
            "; a broker repairs single records when it reads them, and `repair` mends the rest";
        let has_damaged_file =
            report.files_with_findings.iter().any(|check| check.outcome == Outcome::Damaged);
        verdict(report.outcome, &all)
            .map_err(|failure| if has_damaged_file { failure.and(next) } else { failure })
    }

    fn threads(&self) -> usize {
        self.threads.map_or_else(
            || std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
            usize::from,
        )
    }
}

/// Takes files until none is left, and tells findings as they come.
fn go_through(work: &Work<'_>, progress: &ProgressBar, as_json: bool) -> Result<(), Failure> {
    while let Some(check) = work.step() {
        progress.inc(check.bytes);
        if !as_json && check.outcome > Outcome::Clean {
            progress.suspend(|| check.findings.iter().try_for_each(print_finding))?;
        }
    }
    Ok(())
}

fn print_finding(finding: &Finding) -> Result<(), Failure> {
    if finding.outcome == Outcome::Clean {
        return Ok(());
    }
    output::line(output::styled(style(finding.outcome), finding))
}

fn print_sum(report: &VerifyReport, seconds: f64) -> Result<(), Failure> {
    let outcome = output::styled(style(report.outcome), report.outcome);
    output::line(format_args!(
        "verified {}, {}, {}, {} at {}/s: {outcome}",
        count(report.logs, "log"),
        count(report.files, "file"),
        count(report.records, "record"),
        size(report.bytes),
        size(rate(report.bytes, seconds)),
    ))
}

fn report_json(report: &VerifyReport) -> Value {
    let file = |check: &FileCheck| {
        json!({
            "log": check.log, "file": check.path.display().to_string(), "role": check.role.name(),
            "outcome": check.outcome.name(), "records": check.records, "bytes": check.bytes,
            "first": check.first.map(|offset| offset.0), "last": check.last.map(|offset| offset.0),
            "findings": check.findings.iter().map(finding_json).collect::<Vec<Value>>(),
        })
    };
    json!({
        "outcome": report.outcome.name(), "logs": report.logs, "files": report.files,
        "records": report.records, "bytes": report.bytes,
        "findings": report.findings.iter().map(finding_json).collect::<Vec<Value>>(),
        "files_with_findings": report.files_with_findings.iter().map(file).collect::<Vec<Value>>(),
    })
}

fn bar(work: &Work<'_>, as_json: bool) -> ProgressBar {
    if as_json || !output::is_watched() {
        return ProgressBar::hidden();
    }
    let template =
        "{wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} eta {eta}";
    let bar = output::bar(Some(work.bytes()), template);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}
