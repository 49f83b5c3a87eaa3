//! A look for people: a table for each device, and one for memory.

use super::broker::{Reserve, Teller};
use super::gauges::Look;
use crate::output::numbers::{percent, size, thousands};
use crate::output::table::{self, Cell, Lean};
use crate::output::{self, BAD, BOLD, GOOD, ODD, styled};
use crate::serve::settings::Settings;
use crate::storage::pool::device_number;
use anstyle::Style;
use humantime::format_duration;
use plimsoll::Level;
use plimsoll::inspect::Outcome;
use plimsoll::pressure::{DiskReading, DiskReason, LimitFrom, MemoryReading};
use std::time::Duration;

/// The lines.
pub(crate) fn look(look: &Look, settings: &Settings) -> Vec<String> {
    let mut out = Vec::new();
    if look.watched {
        let now = i64::try_from(look.unix_millis / 1000).ok();
        let now = now.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
        out.extend(now.map(|now| now.to_string()));
    }
    for ((disk, told_by), reserve) in look.disks.iter().zip(&look.disks_told_by).zip(&look.reserves)
    {
        let max_delay = told_by.as_ref().and_then(|teller| teller.max_delay);
        let max_delay = max_delay.unwrap_or(settings.limits.slow.max_delay);
        out.extend(device(disk, *reserve, told_by.as_ref(), look, max_delay));
    }
    out.extend(memory(&look.memory, look));
    let source = match look.disks_told_by.iter().all(Option::is_some) {
        true if !look.disks.is_empty() => "those of the running broker".to_owned(),
        _ => settings.source(),
    };
    out.push(row("settings", &source));
    for url in &look.silent_brokers {
        let text = format!(
            "the broker at {url} runs and does not answer, or needs PLIMSOLL_TOKEN; the broker's levels may be worse than those shown"
        );
        out.push(row("warning", &styled(ODD, text)));
    }
    // What is only odd is for `plimsoll inspect`.
    let serious = look.findings.iter().filter(|finding| finding.outcome >= Outcome::Foreign);
    out.extend(
        serious.map(|finding| styled(crate::storage::inspect::style(finding.outcome), finding)),
    );
    // Last, so that a small terminal still shows the levels and the warnings.
    out.extend(look.directories.iter().flat_map(super::usage::Directory::lines));
    out
}

pub(super) fn row(title: &str, text: &str) -> String {
    format!("  {title:<11} {text}")
}

fn style(level: Level) -> Style {
    match level {
        Level::Ok => GOOD,
        Level::Soft => ODD,
        Level::Hard | Level::Reserve => BAD,
    }
}

fn level(level: Level) -> String {
    styled(style(level), format_args!("level {level}"))
}

/// What follows from a level.
fn effect(level: Level, permille: u16, max_delay: Duration) -> String {
    match level {
        Level::Ok => "publishes are admitted".to_owned(),
        Level::Soft => {
            let delay = max_delay * u32::from(permille) / 1000;
            format!("publishes are slowed by {} ms each", delay.as_millis())
        }
        Level::Hard => "publishes are refused".to_owned(),
        Level::Reserve => "publishes and catch-up are refused".to_owned(),
    }
}

/// For how long, and why.
fn why(look: &Look, told: bool, since_unix_millis: u64, reason: &str) -> String {
    let lasted = look.unix_millis.saturating_sub(since_unix_millis) / 1000;
    if look.watched || told {
        format!("{reason}; for {}", about(Duration::from_secs(lasted)))
    } else {
        reason.to_owned()
    }
}

/// In its two largest units.
fn about(time: Duration) -> String {
    let text = format_duration(Duration::from_secs(time.as_secs())).to_string();
    text.split(' ').take(2).collect::<Vec<&str>>().join(" ")
}

fn device(
    disk: &DiskReading,
    reserve: Reserve,
    told_by: Option<&Teller>,
    look: &Look,
    max_delay: Duration,
) -> Vec<String> {
    let title = styled(BOLD, format_args!("device {}", device_number(disk.device)));
    let effect = match look.read_only.contains(&disk.device) {
        true => styled(BAD, "the file system is read-only"),
        false => effect(disk.level, disk.permille, max_delay),
    };
    let mut out = vec![format!("{title}, {}, {effect}", level(disk.level))];
    out.extend(disk.dirs.iter().map(|dir| row("directory", &dir.display().to_string())));
    out.extend(
        told_by.map(|teller| row("told by", &format!("the running broker at {}", teller.url))),
    );
    out.push(row(
        "why",
        &why(look, told_by.is_some(), disk.since_unix_millis, &disk.reason.to_string()),
    ));
    out.extend(held(disk).map(|text| row("until", &text)));
    out.extend(disk_table(disk));
    out.push(row(
        "spares",
        &format!("{} can be released, and count as free", size(disk.reclaimable)),
    ));
    let (has, target) = (size(reserve.held), size(reserve.target));
    out.push(row("reserve", &format!("{has} of {target} are set aside for a full disk")));
    // A device looks half empty to `df` and is full: what makes the difference is not ours to give back.
    if disk.withheld > 0 {
        let text = format!(
            "{} are free but not available: reserved for root or for metadata",
            size(disk.withheld)
        );
        out.push(row("withheld", &text));
    }
    out.push(row("forecast", &forecast(disk, told_by.is_some(), look)));
    out
}

/// When a level ends that lasts though its line is passed.
fn held(disk: &DiskReading) -> Option<String> {
    let line = disk.thresholds.of(disk.level);
    let ends = line.saturating_add(disk.thresholds.clear);
    match disk.reason {
        DiskReason::Bytes if disk.free > ends => {
            Some("there is room above the line for a log's next file and a margin".to_owned())
        }
        DiskReason::Bytes if disk.free > line => {
            Some(format!("more than {} are free: the line and a margin", size(ends)))
        }
        _ => None,
    }
}

fn disk_table(disk: &DiskReading) -> Vec<String> {
    use Lean::{Left, Right};
    let columns = [
        ("", Left),
        ("FREE", Right),
        ("", Right),
        ("OF", Right),
        ("SOFT", Right),
        ("HARD", Right),
        ("RESERVE", Right),
        ("CLEAR", Right),
    ];
    let lines = disk.thresholds;
    let all = [disk.free, disk.total, lines.soft, lines.hard, lines.reserve, lines.clear];
    let mut rows = vec![cells("bytes", all, size)];
    if let Some(lines) = disk.inode_thresholds {
        let free = disk.inodes_available;
        let all = [free, disk.inodes, lines.soft, lines.hard, lines.reserve, lines.clear];
        rows.push(cells("inodes", all, thousands));
    }
    table::lines(&columns, &rows)
}

fn cells(title: &str, [free, of, lines @ ..]: [u64; 6], text: fn(u64) -> String) -> Vec<Cell> {
    let [soft, hard, reserve, _] = lines;
    let level = [(reserve, Level::Reserve), (hard, Level::Hard), (soft, Level::Soft)];
    let level =
        level.into_iter().find(|(line, _)| free <= *line).map_or(Level::Ok, |found| found.1);
    let mut out = vec![
        Cell::new(format!("  {title:<11}")),
        Cell::styled(style(level), text(free)),
        Cell::new(percent(free, of)),
        Cell::new(text(of)),
    ];
    out.extend(lines.into_iter().map(|line| Cell::new(text(line))));
    out
}

fn forecast(disk: &DiskReading, told: bool, look: &Look) -> String {
    match (disk.hard_in, look.rates_over) {
        _ if disk.level >= Level::Hard || disk.free <= disk.thresholds.hard => {
            "free space is already at level hard".to_owned()
        }
        (Some(time), _) => {
            let text = format!("hard in about {}, at the rate of the last minute", about(time));
            output::styled(ODD, text)
        }
        (None, _) if told => "free space is not falling, or not known for ten seconds".to_owned(),
        _ if !look.watched => "not known from a single look; --watch measures the rate".to_owned(),
        (None, None) => "not known in the first 10 s".to_owned(),
        (None, Some(_)) => "free space is not falling".to_owned(),
    }
}

fn memory(memory: &MemoryReading, look: &Look) -> Vec<String> {
    let title = styled(BOLD, "memory");
    let mut out = vec![format!("{title}, {}", level(memory.level))];
    let whose = match (&look.memory_told_by, &memory.limit_from) {
        (Some(teller), _) => format!("of the running broker at {}", teller.url),
        (None, LimitFrom::Group(_)) => {
            "of this command's control group; the figures apply to a node only if the node runs in the same group".to_owned()
        }
        (None, _) => "of this command alone, and not of a node".to_owned(),
    };
    out.push(row("whose", &whose));
    out.push(row(
        "why",
        &why(
            look,
            look.memory_told_by.is_some(),
            memory.since_unix_millis,
            &memory.reason.to_string(),
        ),
    ));
    use Lean::{Left, Right};
    let columns = [
        ("", Left),
        ("USED", Right),
        ("", Right),
        ("OF", Right),
        ("SOFT", Right),
        ("HARD", Right),
        ("CLEAR", Right),
    ];
    let MemoryReading { used, limit, soft, hard, clear, .. } = *memory;
    let mut row_of = vec![
        Cell::new(format!("  {:<11}", "bytes")),
        Cell::styled(style(memory.level), size(used)),
        Cell::new(percent(used, limit)),
    ];
    row_of.extend([limit, soft, hard, clear].map(|bytes| Cell::new(size(bytes))));
    out.extend(table::lines(&columns, &[row_of]));
    out.push(row("limit", &memory.limit_from.to_string()));
    out.extend(memory.warning.as_ref().map(|warning| row("warning", &styled(ODD, warning))));
    out
}
