//! `plimsoll inspect`: looks, and changes nothing.

mod hex;
mod log;
mod node;
mod records;
mod segment;

pub(crate) use node::{held_text, layout, layout_json};
pub use segment::finding_json;
pub(crate) use segment::{print_end, print_finding};

use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers;
use crate::storage::broker::{Checks, checks_for};
use anstyle::Style;
use clap::Args;
use plimsoll::Offset;
use plimsoll::format::name::{SEGMENT_SUFFIX, parse_segment_file};
use plimsoll::fs::{DirEntry, FileKind, FileSystem, OsFileSystem};
use plimsoll::inspect::{
    self as engine, Depth, Finding, Outcome, Role, SegmentEntry, SegmentReport, Which,
};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Show what a segment file, a log's directory or a data directory holds
///
/// The command works beside a running node and on a copy: it only reads, and takes no lock. It continues past damaged records. Exit code 1
/// if something is damaged, 3 if something cannot be read, or if another kind of file is where a log belongs.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  plimsoll inspect /var/lib/plimsoll/logs/orders/00000000000000000000.seg --records
  plimsoll inspect /var/lib/plimsoll/logs/orders --hex 1234")]
pub struct Inspect {
    /// A segment file, a log's directory, or a data directory
    #[arg(value_parser = crate::storage::store::followed())]
    path: PathBuf,
    /// List every record
    #[arg(long)]
    records: bool,
    /// Print a hex dump of the record with this offset, or at this byte of a file (@8192)
    #[arg(long, value_name = "OFFSET", value_parser = hex::parse_which, conflicts_with = "records")]
    hex: Option<Which>,
}

impl Inspect {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool, checks: Option<Checks>) -> Result<(), Failure> {
        match kind(&self.path) {
            Kind::File => self.file(as_json),
            Kind::Log => self.log(as_json),
            Kind::Other => Err(Failure::new(
                Exit::Io,
                format!(
                    "{} is neither a data directory nor a log's directory",
                    self.path.display()
                ),
            )
            .with_file(&self.path)),
            Kind::Folder => Err(only_a_folder(&self.path)),
            Kind::Spares => Err(Failure::usage(format!(
                "{} holds spare files, not a log: name one file, or give the data directory to `pool`",
                self.path.display()
            ))),
            Kind::Node if self.records || self.hex.is_some() => Err(Failure::usage(format!(
                "{} is a data directory; --records and --hex take a log's directory in {} or a segment file",
                self.path.display(),
                self.path.join("logs").display()
            ))),
            Kind::Node => {
                super::store::check_ours(&self.path)?;
                // Its outcome would read as that of the broker's data.
                checks_for(&self.path, checks)?;
                let report = engine::node(&OsFileSystem, &self.path, Depth::Ends, &settle);
                if as_json {
                    output::line(node::json(&report))?
                } else {
                    node::print(&report)?
                }
                let findings: Vec<Finding> = report.all_findings().cloned().collect();
                verdict(report.outcome, &findings)
            }
        }
    }

    fn file(&self, as_json: bool) -> Result<(), Failure> {
        if let Some(which) = self.hex {
            return hex::run(&self.path, which, as_json);
        }
        let report = engine::segment(&OsFileSystem, &placed(&self.path), &settle);
        self.print_segment(&report, engine::sealed_end(&OsFileSystem, &report.path), as_json)?;
        verdict(report.outcome, &report.findings)
    }

    /// `end` is where the next segment says that this one ends.
    fn print_segment(
        &self,
        report: &SegmentReport,
        end: Option<Offset>,
        as_json: bool,
    ) -> Result<(), Failure> {
        if as_json {
            output::line(segment::json(report))?;
        } else {
            segment::print(report)?;
        }
        // What cannot be opened has no records to list, and was told. What was given up has none that are a log's.
        if self.records && report.outcome != Outcome::Unreadable && report.standing.is_none() {
            records::print(&report.path, end, as_json)?;
        }
        Ok(())
    }

    fn log(&self, as_json: bool) -> Result<(), Failure> {
        let depth = if self.records { Depth::Records } else { Depth::Ends };
        // The files are listed one after the other. A reader at the end learns whether the log was cut meanwhile.
        let view = self.records.then(|| super::view::look(&self.path, true).ok()).flatten();
        let at_end = view.and_then(|view| {
            let end = view.end();
            engine::LogReader::in_view(view, end).ok()
        });
        let report = engine::log(&OsFileSystem, &self.path, depth, &settle);
        if let Some(which) = self.hex {
            let Which::Offset(offset) = which else {
                let sentence = format!(
                    "{}: a byte position needs the path of a segment file",
                    self.path.display()
                );
                return Err(Failure::usage(sentence).with("field", "--hex"));
            };
            // The last file that begins at or before it, whatever is known of it.
            let own = |entry: &&SegmentEntry| {
                entry.base <= offset && matches!(entry.role, Role::Segment | Role::BehindDamage)
            };
            let Some(entry) = report.segments.iter().rfind(own) else {
                let sentence = format!("{}: holds no record {offset}", self.path.display());
                return Err(Failure::new(Exit::Io, sentence).with("offset", offset.0));
            };
            return hex::run(&entry.path, which, as_json);
        }
        if as_json {
            output::line(log::json(&report))?
        } else {
            log::print(&report)?
        }
        let check_uncut = || Ok(at_end.map_or(Ok(()), |mut reader| reader.look())?);
        for entry in &report.segments {
            if let Some(segment) = &entry.report {
                let removed = (entry.role == Role::Remove).then_some(entry.base);
                let end = removed.or(entry.end.filter(|_| entry.sealed));
                if let Err(failure) = self.print_segment(segment, end, as_json) {
                    // A cut can take a record away while it is read. Then the cut is the cause to name.
                    return check_uncut().and(Err(failure));
                }
            }
        }
        verdict(report.outcome, &report.findings)?;
        check_uncut()
    }
}

pub(super) fn only_a_folder(path: &Path) -> Failure {
    Failure::usage(format!(
        "{} only holds other logs or folders: name the directory of one log, or the data directory",
        path.display()
    ))
}

/// What a path is taken for.
pub(super) enum Kind {
    File,
    Log,
    /// It has only folders. As an empty log it would be called clean.
    Folder,
    /// As a log it would be called damaged.
    Spares,
    /// It has no file of a log, and is not where logs are.
    Other,
    Node,
}

/// A directory with `LAYOUT` or `logs` in it is a data directory, one with segment files a log's. What is no directory, or cannot
/// be listed, is for the look at files to tell.
pub(super) fn kind(path: &Path) -> Kind {
    match OsFileSystem.metadata(path) {
        Ok(found) if found.kind == FileKind::Directory => {}
        _ => return Kind::File,
    }
    let Ok(entries) = OsFileSystem.list(path) else { return Kind::Log };
    let is_node = entries.iter().any(|entry| entry.name == "LAYOUT" || entry.name == "logs");
    let is_folder = |entry: &DirEntry| {
        entry.kind == FileKind::Directory && parse_segment_file(&entry.name).is_none()
    };
    let is_of_log = |entry: &DirEntry| entry.name.to_string_lossy().contains(SEGMENT_SUFFIX);
    let real = path.canonicalize().unwrap_or_default();
    let is_among_logs = real.ancestors().any(|folder| folder.ends_with("logs"));
    match is_node {
        true => Kind::Node,
        false if real.ends_with("spares") && real.with_file_name("LAYOUT").is_file() => {
            Kind::Spares
        }
        false if !is_among_logs && !entries.iter().any(is_of_log) => Kind::Other,
        false if !entries.is_empty() && entries.iter().all(is_folder) => Kind::Folder,
        false => Kind::Log,
    }
}

/// A spare is known by where it stands, which a bare name does not say.
fn placed(path: &Path) -> PathBuf {
    let bare = path.parent().is_some_and(|parent| parent.as_os_str().is_empty());
    let among_spares = |path: &PathBuf| path.parent().is_some_and(|dir| dir.ends_with("spares"));
    let whole = std::path::absolute(path).ok().filter(among_spares);
    whole.filter(|_| bare).unwrap_or_else(|| path.to_path_buf())
}

/// Lets a node that may be writing what was just read get on.
pub fn settle() {
    std::thread::sleep(Duration::from_millis(50));
}

/// The colour of an outcome.
pub fn style(outcome: Outcome) -> Style {
    match outcome {
        Outcome::Clean | Outcome::BeingWritten | Outcome::Gone => output::GOOD,
        Outcome::Stray | Outcome::TornTail => output::ODD,
        Outcome::Foreign | Outcome::Damaged | Outcome::Unreadable => output::BAD,
    }
}

/// The exit code of an outcome, with the first of the worst findings as its sentence.
pub fn verdict(outcome: Outcome, findings: &[Finding]) -> Result<(), Failure> {
    let exit = match outcome {
        Outcome::Damaged => Exit::Damage,
        Outcome::Foreign | Outcome::Unreadable => Exit::Io,
        _ => return Ok(()),
    };
    let Some(finding) = findings.iter().find(|finding| finding.outcome == outcome) else {
        return Err(Failure::new(exit, outcome.name()));
    };
    let failure = Failure::new(exit, finding.to_string())
        .with_file(&finding.file)
        .with("position", finding.position)
        .with("detail", finding.detail.as_str())
        .with_some("offset", finding.offset.map(|offset| offset.0));
    let more = findings.iter().filter(|finding| finding.outcome == outcome).count() - 1;
    Err(if more > 0 {
        failure.and(format_args!("; and {}", numbers::count(more as u64, "more finding")))
    } else {
        failure
    })
}
