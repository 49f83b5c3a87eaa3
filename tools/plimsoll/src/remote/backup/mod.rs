//! `plimsoll backup`: saves, verifies and restores the queues of a broker or a cluster.

mod copy;
mod excess;
mod file;
mod restore;
mod salvage;
mod save;
mod temporary;
mod writer;

use crate::output;
use crate::output::failure::Failure;
use crate::output::numbers::{count, size};
use crate::remote;
use clap::Subcommand;
use file::Input;
use plimsoll_broker_core::backup::Summary;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Save, verify and restore backups; salvage a cluster that has lost its majority
///
/// A backup has the queues with their settings, their unfinished and dead messages, kept results, and the hashes of tokens. It can be
/// restored into one broker or a cluster of any size. docs/operating/backup.md says more.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  plimsoll backup save monday.backup
  plimsoll backup verify monday.backup
  plimsoll backup restore monday.backup --url http://127.0.0.1:7282")]
pub(crate) enum Command {
    Save(save::Save),
    /// Check every byte of a backup, without a broker; exits with 1 if it is damaged or cut off
    #[command(after_help = "Example:\n  plimsoll backup verify monday.backup")]
    Verify {
        /// The file, or - for standard input
        file: PathBuf,
    },
    Restore(restore::Restore),
    Salvage(salvage::Salvage),
}

pub(crate) type Backup = remote::Group<Command>;

impl Backup {
    pub(crate) fn run(&self, as_json: bool) -> Result<(), Failure> {
        match &self.command {
            Command::Save(save) => {
                remote::run(self.remote.client(), async |client| save.run(client, as_json).await)
            }
            Command::Verify { file } => {
                let summary = Input::open(file, as_json)?.verify(|_| ())?;
                let (text, json) = report("verified", &summary);
                output::line(if as_json { json.to_string() } else { text })
            }
            Command::Restore(restore) => {
                remote::run(self.remote.client(), async |client| restore.run(client, as_json).await)
            }
            Command::Salvage(salvage) => salvage.run(as_json),
        }
    }
}

/// Standard output may have the backup itself.
fn tell(file: &std::path::Path, text: String) -> Result<(), Failure> {
    if file::is_stream(file) {
        output::plain_error_line(&text);
        return Ok(());
    }
    output::line(text)
}

fn moment(ms: u64) -> String {
    let moment = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    moment.map_or_else(|| ms.to_string(), |moment| moment.to_string())
}

fn warn_of_damage(summary: &Summary) {
    for (queue, why) in &summary.end.damaged {
        output::note(format_args!(
            "queue {:?} lacks messages in this backup: {why}",
            queue.as_str()
        ));
    }
}

/// What a file holds, for people and for programs. Warns of the queues that it does not hold whole.
fn report(done: &str, summary: &Summary) -> (String, Value) {
    warn_of_damage(summary);
    let Summary { head, queues, end, bytes } = summary;
    let messages = end.counts.values().map(|of| of.messages).sum();
    let results = end.counts.values().map(|of| of.results).sum();
    let [counted_queues, counted_messages, counted_results] =
        [(*queues, "queue"), (messages, "message"), (results, "result")]
            .map(|(of, one)| count(of, one));
    let text = format!(
        "{done} {counted_queues}, {counted_messages} and {counted_results} as of {}, in {}",
        moment(head.created_ms),
        size(*bytes)
    );
    let json = json!({
        "created_ms": head.created_ms, "version": head.version, "queues": queues, "messages": messages, "results": results,
        "bytes": bytes, "sha256": end.sha256, "damaged": end.damaged,
    });
    (text, json)
}
