//! `plimsoll delete`.

use crate::output;
use crate::output::failure::Failure;
use crate::output::{confirm, numbers};
use crate::settings::SettingsFile;
use crate::storage::{broker, store};
use clap::Args;
use plimsoll::{LogName, Node};
use serde_json::json;
use std::path::PathBuf;

/// Delete a log with all its records
///
/// Asks first on a terminal; elsewhere it needs --yes. A new log of the same name starts at offset 0.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll delete /var/lib/plimsoll orders --yes")]
pub struct Delete {
    /// The data directory
    #[arg(value_parser = crate::storage::store::followed())]
    dir: PathBuf,
    /// The log
    log: LogName,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    force: store::Force,
    #[command(flatten)]
    settings: SettingsFile,
}

impl Delete {
    /// Runs it.
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        // Such a log has no messages, and deleting it is how a single broker starts without a lost event log.
        if !self.log.as_str().starts_with(broker::ENDS) || broker::is_of_cluster(&self.dir) {
            self.force.check_log(&self.dir, &self.log)?;
        }
        confirm::check(self.yes, format_args!("deleting {}", self.log))?;
        let settings = self.settings.read()?;
        let node = store::open(&self.dir, &settings)?;
        let result = self.delete(&node, as_json);
        store::close(node, result)
    }

    fn delete(&self, node: &Node, as_json: bool) -> Result<(), Failure> {
        // Opened first so that a wrong name gets its list of similar ones, and for what is told and asked.
        let log = store::open_log(node, &self.dir, &self.log)?;
        let records = log.durable().0.saturating_sub(log.head().0);
        let on_disk = log.bytes().on_disk;
        drop(log);
        let (count, size) = (numbers::count(records, "record"), numbers::size(on_disk));
        let what = format!("{} with {count}, {size} on disk", self.log);
        if !self.yes && !confirm::ask(format_args!("Delete {what}?"))? {
            return Err(Failure::usage(format!("{} was not deleted", self.log)));
        }
        node.delete_log(&self.log)?;
        if as_json {
            return output::line(json!({
                "deleted": self.log.as_str(), "records": records, "disk_bytes": on_disk,
            }));
        }
        output::line(format_args!("deleted {what}"))
    }
}
