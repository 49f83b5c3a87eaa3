//! `plimsoll repair`.

use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::storage::broker::{Checks, Queues, checks_for, is_of_cluster};
use crate::storage::inspect::{finding_json, print_finding, verdict};
use crate::storage::view::Store;
use clap::Args;
use plimsoll::LogName;
use plimsoll::clock::SystemClock;
use plimsoll::fs::OsFileSystem;
use plimsoll::inspect::Finding;
use plimsoll::repair::{self, LogPlan, Plan, RepairError};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Repair a damaged log, so that it takes appends again
///
/// A broker repairs single records by itself. This command is for what it cannot repair, such as a file that is cut short. Without --yes
/// it only explains what it would do, and ends with exit code 1 if there is something to repair. A repair removes the damaged records and
/// declares them lost. The records before and after them stay. It first copies every file that it changes or removes to `quarantine` in
/// the data directory. No other process may have the directory open.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  plimsoll repair /var/lib/plimsoll orders          explains
  plimsoll repair /var/lib/plimsoll orders --yes    does it")]
pub struct Repair {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// The log, or a queue of a single broker; all logs by default
    log: Option<String>,
    /// Make the repair, instead of only explaining it
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    force: crate::storage::store::Force,
}

impl Repair {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool, checks: Option<Checks>) -> Result<(), Failure> {
        self.log.iter().try_for_each(|name| Queues::check(&self.dir, name, checks))?;
        let checks = checks_for(&self.dir, checks)?;
        // A damaged layout is among what is repaired, so only the directory and the log's name are checked here.
        let store = Store::open_any_layout(&self.dir)?;
        let logs = match &self.log {
            Some(name) => {
                Vec::from_iter(Queues::logs(&store, name, Some(checks))?.into_iter().map(Some))
            }
            None => vec![None],
        };
        if self.yes {
            if is_of_cluster(&self.dir) {
                self.force.require("a cluster's node repairs itself from the other nodes when it runs, and this repair would hide what it has lost")?;
            }
            crate::storage::store::check_user(&self.dir)?;
        }
        let (mut plan, mut kept) =
            (Plan { layout: None, logs: Vec::new() }, self.yes.then(Vec::new));
        for log in &logs {
            let one = match &mut kept {
                Some(kept) => {
                    let done =
                        repair::repair(&OsFileSystem, &SystemClock, &self.dir, log.as_ref())?;
                    kept.extend(done.kept);
                    done.plan
                }
                None => repair::plan(&OsFileSystem, &self.dir, log.as_ref())?,
            };
            plan.layout = plan.layout.or(one.layout);
            plan.logs.extend(one.logs);
        }
        let beyond = self.beyond(checks, &logs);
        // Else it would be said that nothing is to be repaired, and then what is wrong.
        if as_json || beyond.is_ok() || !plan.is_empty() {
            print(&plan, kept.as_deref(), &Queues::read(&self.dir, Some(checks)), as_json)?;
        }
        match kept {
            Some(_) => refused(&plan)?,
            None => self.explained(&plan)?,
        }
        beyond
    }

    /// What keeps a broker from its work and no repair can mend: files that are missing, records that do not fit together.
    fn beyond(&self, checks: Checks, logs: &[Option<LogName>]) -> Result<(), Failure> {
        let of_log = |finding: &Finding| {
            let is_it = |log: &LogName| finding.file == self.dir.join("logs").join(log.as_str());
            logs.iter().any(|log| log.as_ref().is_none_or(is_it))
        };
        let findings = (checks.findings)(&self.dir).into_iter();
        let findings: Vec<Finding> = findings.filter(of_log).collect();
        let worst = findings.iter().map(|finding| finding.outcome).max();
        let told = worst.map_or(Ok(()), |outcome| verdict(outcome, &findings));
        told.map_err(|failure| failure.and("; a repair cannot mend that"))
    }

    fn explained(&self, plan: &Plan) -> Result<(), Failure> {
        refused(plan)?;
        if plan.is_empty() {
            return Ok(());
        }
        let advice = match is_of_cluster(&self.dir) {
            true => {
                "start the node, which then repairs itself from an undamaged replica. If the node exits with code 3, replace the node"
            }
            false => "--yes repairs it",
        };
        let sentence = format!("{}: nothing was changed; {advice}", self.dir.display());
        Err(Failure::new(Exit::Damage, sentence))
    }
}

/// A log that only its owner can judge.
fn refused(plan: &Plan) -> Result<(), Failure> {
    let refused = plan.logs.iter().find_map(|log| Some((log, log.refused.as_ref()?)));
    refused.map_or(Ok(()), |(log, why)| {
        let sentence = format!("{} was not repaired: {why}", log.log);
        Err(Failure::new(Exit::Io, sentence).with("log", log.log.as_str()))
    })
}

fn print(
    plan: &Plan,
    kept: Option<&[PathBuf]>,
    queues: &Queues,
    as_json: bool,
) -> Result<(), Failure> {
    if as_json {
        return output::line(plan_json(plan, kept));
    }
    if plan.is_empty() {
        return output::line("nothing to repair");
    }
    if let Some(error) = &plan.layout {
        output::line(format_args!(
            "LAYOUT: {error}; it is set aside, and the next start makes it again"
        ))?;
    }
    for log in &plan.logs {
        print_log(log, queues, kept.is_some())?;
    }
    for path in kept.unwrap_or_default() {
        output::line(format_args!("the copies are in {}", path.display()))?;
    }
    Ok(())
}

fn print_log(log: &LogPlan, queues: &Queues, done: bool) -> Result<(), Failure> {
    output::line(output::styled(output::BOLD, queues.describe(&log.log)))?;
    for finding in &log.damage {
        print_finding(finding)?;
    }
    for gap in &log.lost {
        let last = gap.to.0.saturating_sub(1);
        let title = output::styled(output::BAD, "lost       ");
        output::line(format_args!("  {title} offsets {} to {last}", gap.from))?;
    }
    let title = if done { "done" } else { "to do" };
    for step in &log.steps {
        output::line(format_args!("  {title:<11} {step}"))?;
    }
    Ok(())
}

fn plan_json(plan: &Plan, kept: Option<&[PathBuf]>) -> Value {
    let log = |log: &LogPlan| {
        json!({
            "log": log.log, "dir": log.dir.display().to_string(),
            "damage": log.damage.iter().map(finding_json).collect::<Vec<Value>>(),
            "lost": log.lost.iter().map(|gap| json!([gap.from.0, gap.to.0])).collect::<Vec<Value>>(),
            "steps": log.steps.iter().map(ToString::to_string).collect::<Vec<String>>(),
            "refused": log.refused,
        })
    };
    let kept_paths = kept.unwrap_or_default().iter().map(|path| path.display().to_string());
    json!({
        "done": kept.is_some(), "layout": plan.layout.as_ref().map(ToString::to_string),
        "logs": plan.logs.iter().map(log).collect::<Vec<Value>>(),
        "kept": kept_paths.collect::<Vec<String>>(),
    })
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Self {
        let sentence = error.to_string();
        match error {
            RepairError::Locked { path } => plimsoll::error::OpenError::Locked { path }.into(),
            RepairError::Missing(name) => Self::new(Exit::Io, sentence).with("log", name.as_str()),
            RepairError::Recover(error) => error.into(),
            RepairError::Disk(error) => error.into(),
            RepairError::StillDamaged { log, .. } => {
                Self::new(Exit::Damage, sentence).with("log", log)
            }
            _ => Self::new(Exit::Io, sentence),
        }
    }
}
