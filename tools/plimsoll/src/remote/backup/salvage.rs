//! `plimsoll backup salvage`: a backup from the directories of stopped nodes.

use super::copy::open_copy;
use super::file::{self, Output};
use super::temporary::{self, Scratch};
use super::{moment, report, tell};
use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::count;
use clap::Args;
use plimsoll_broker_core::broker::{self, SalvagedShard};
use serde_json::json;
use std::path::{Path, PathBuf};

const WARNING: &str = "Data that was only on the lost disks is gone, and nobody can count it. Confirmed messages may be missing, and acknowledged messages may be delivered again. The loss usually covers the last milliseconds, but 30 s or more if the replica was behind. Dead letters may be missing or duplicated. Revoked tokens and deleted queues may be back. A shard with no replica left is lost completely.";

/// Make a backup from the directories of stopped nodes, after a cluster has lost its majority
///
/// Name every directory that is left. The command takes each record from any directory that has it. The command works on temporary copies,
/// and does not write to the directories. Restore the backup into a new cluster, and never start the old nodes again.
///
/// If something is known to be missing, the backup has the rest, and the exit code is 1.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll backup salvage /var/lib/plimsoll salvaged.backup")]
pub(crate) struct Salvage {
    /// The data directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// The backup, or - for standard output
    file: PathBuf,
    /// Where the temporary copies go; they need as much space as the directories, and more for damaged logs [default: beside the backup]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

impl Salvage {
    fn line(&self, found: &SalvagedShard) -> String {
        let (shard, queues) = (found.shard, count(found.queues as u64, "queue"));
        match (&found.lost, found.node.zip(found.last_entry)) {
            (None, Some((node, (term, index)))) => {
                let time =
                    found.last_ms.map(|ms| format!(", written {}", moment(ms))).unwrap_or_default();
                format!(
                    "shard {shard}, {queues}: from {}, up to entry {index} of term {term}{time}",
                    self.dirs[node].display()
                )
            }
            (why, _) => {
                format!("shard {shard}, {queues}: LOST, {}", why.as_deref().unwrap_or_default())
            }
        }
    }

    pub(super) fn run(&self, as_json: bool) -> Result<(), Failure> {
        let beside = self.scratch.as_deref().unwrap_or_else(|| file::parent(&self.file));
        let is_inside = |path: &Path, dir: &PathBuf| {
            path.canonicalize()
                .ok()
                .zip(dir.canonicalize().ok())
                .is_some_and(|(path, dir)| path.starts_with(dir))
        };
        if self.dirs.iter().any(|dir| is_inside(beside, dir)) {
            return Err(Failure::usage(
                "the backup and the temporary copies must be outside the data directories",
            ));
        }
        temporary::clean_up_on_interrupt()?;
        let mut output = Output::create(&self.file, None, as_json)?;
        let scratch = Scratch::new(beside);
        let scratch = scratch.map_err(|error| Failure::io("write to", beside.display(), &error))?;
        let nodes = self
            .dirs
            .iter()
            .enumerate()
            .map(|(nth, dir)| open_copy(dir, &scratch.join(&nth.to_string())));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let failed = |why: String| Failure::new(Exit::Io, why);
        let mut salvage = broker::Salvage::open(&nodes).map_err(failed)?;
        while let Some(bytes) = salvage.read().map_err(failed)? {
            output.write(bytes)?;
        }
        let summary = output.finish("")?;
        let (text, mut json) = report("salvaged", &summary);
        salvage.shards.iter().for_each(|shard| output::note(self.line(shard)));
        salvage.losses.iter().for_each(output::note);
        output::note(WARNING);
        json["losses"] = json!(salvage.losses);
        json["shards"] = json!(salvage.shards);
        tell(&self.file, if as_json { json.to_string() } else { text })?;
        if summary.end.damaged.is_empty() && salvage.losses.is_empty() {
            return Ok(());
        }
        Err(Failure::new(
            Exit::Damage,
            "some data is missing; the backup has the rest, and can be restored",
        ))
    }
}
