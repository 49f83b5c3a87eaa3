//! `plimsoll truncate`.

use crate::output;
use crate::output::failure::Failure;
use crate::output::numbers;
use crate::output::numbers::whole;
use crate::settings::SettingsFile;
use crate::storage::store;
use clap::Args;
use plimsoll::{LogName, Node, Offset, Retention, Size};
use serde_json::json;
use std::path::PathBuf;

const LIMITS: [&str; 2] = ["keep_size", "keep_for"];

/// Delete the oldest records of a log, by offset, size or age
///
/// Frees only whole segments, the oldest first, and keeps the newest record. So some records before the offset of --before may remain. With
/// --keep-size or --keep-for, run the command regularly: it also begins a new segment when the last segment is too old or too large.
/// Offsets do not restart at 0. Works while appends are refused for lack of space.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  plimsoll truncate /var/lib/plimsoll orders --before 1000000\n  plimsoll truncate /var/lib/plimsoll orders --keep-for 7d --keep-size 10GiB"
)]
pub struct Truncate {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// The log
    log: LogName,
    /// The first offset to keep
    #[arg(long, value_name = "N", value_parser = whole::<u64>, required_unless_present_any = LIMITS, conflicts_with_all = LIMITS)]
    before: Option<u64>,
    /// Keep the newest records up to this total size, such as 10GiB
    #[arg(long, value_name = "SIZE")]
    keep_size: Option<Size>,
    /// Keep the records that are younger than this, such as 7d. With --keep-size, the limit that keeps less applies
    #[arg(long, value_name = "TIME", value_parser = crate::output::duration::parse)]
    keep_for: Option<std::time::Duration>,
    #[command(flatten)]
    force: store::Force,
    #[command(flatten)]
    settings: SettingsFile,
}

impl Truncate {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        self.force.check_log(&self.dir, &self.log)?;
        let settings = self.settings.read()?;
        let node = store::open(&self.dir, &settings)?;
        let result = self.truncate(&node, as_json);
        store::close(node, result)
    }

    fn truncate(&self, node: &Node, as_json: bool) -> Result<(), Failure> {
        let log = store::open_log(node, &self.dir, &self.log)?;
        let end = log.durable();
        if let Some(before) = self.before.filter(|before| *before > end.0) {
            return Err(Failure::usage(format!(
                "--before {before}: the end of log {} is {end}, expected an offset up to that end",
                self.log
            ))
            .with("field", "--before")
            .with("end", end.0));
        }
        let mut retention = Retention::default();
        (retention.bytes, retention.age) = (self.keep_size.map(|size| size.0), self.keep_for);
        let done = match self.before {
            Some(before) => log.truncate_before(Offset(before))?,
            None => log.retain(retention)?,
        };
        if as_json {
            return output::line(json!({
                "log": self.log.as_str(), "head": done.head.0,
                "segments_freed": done.segments_freed, "bytes_freed": done.bytes_freed,
            }));
        }
        output::line(format_args!(
            "freed {}, {}; {} begins at offset {}",
            numbers::count(done.segments_freed, "segment"),
            numbers::size(done.bytes_freed),
            self.log,
            done.head
        ))
    }
}
