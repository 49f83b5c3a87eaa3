//! `plimsoll backup salvage`: a backup from the directories of stopped nodes.

use super::file::{self, Output};
use super::{moment, report, tell};
use crate::output;
use crate::output::failure::{Exit, Failure};
use crate::output::numbers::count;
use crate::storage::store;
use clap::Args;
use plimsoll::fs::{FileSystem, OsFileSystem};
use plimsoll::{Node, NodeOptions};
use plimsoll_broker::broker::{self, SalvagedShard};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::{fs, io};

const WARNING: &str = "Whatever only the lost disks had is gone, and nobody can count it. Confirmed messages may be missing, and \
    acknowledged ones come again. That is usually the last milliseconds, but 30 s or more if the copy was behind. Dead letters may be \
    missing or there twice. Revoked tokens and deleted queues may be back. A shard without a copy is lost whole.";

/// Make a backup from the directories of stopped nodes, after a cluster has lost its majority
///
/// Name every directory that is left. Each shard is taken from the one that has most of it. Nothing is written to them: the work is
/// done on temporary copies. Restore the backup into a new cluster, and never start the old nodes again.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  plimsoll backup salvage /var/lib/plimsoll salvaged.backup")]
pub(crate) struct Salvage {
    /// The data directories
    #[arg(required = true, value_name = "DIR")]
    dirs: Vec<PathBuf>,
    /// The backup, or - for standard output
    file: PathBuf,
    /// Where the temporary copies go; they need as much space as the directories [default: beside the backup]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // Not `fs::copy`, which would keep a file read-only.
        return io::copy(&mut fs::File::open(from)?, &mut fs::File::create(to)?).map(drop);
    }
    fs::create_dir(to)?;
    fs::read_dir(from)?
        .try_for_each(|entry| entry.and_then(|of| copy(&of.path(), &to.join(of.file_name()))))
}

/// Opens a copy of a directory: a recovery writes.
fn open_copy(dir: &Path, to: &Path) -> Result<Node, Failure> {
    store::check_ours(dir)?;
    if OsFileSystem.lock_held(&dir.join("LOCK")).is_ok_and(|held| held == Some(true)) {
        return Err(Failure::usage(format!("{} is in use: stop its node first", dir.display())));
    }
    let copied = fs::create_dir(to).and_then(|()| {
        ["LAYOUT", "logs"].iter().try_for_each(|name| copy(&dir.join(name), &to.join(name)))
    });
    copied.map_err(|error| Failure::io("copy", dir.display(), &error))?;
    Ok(Node::open(to, NodeOptions::default())?)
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
        let mut output = Output::create(&self.file, as_json)?;
        let scratch = tempfile::TempDir::with_prefix_in("plimsoll-salvage-", beside);
        let scratch = scratch.map_err(|error| Failure::io("write to", beside.display(), &error))?;
        let nodes = self
            .dirs
            .iter()
            .enumerate()
            .map(|(nth, dir)| open_copy(dir, &scratch.path().join(nth.to_string())));
        let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let failed = |why: String| Failure::new(Exit::Io, why);
        let mut salvage = broker::Salvage::open(&nodes).map_err(failed)?;
        while let Some(bytes) = salvage.read().map_err(failed)? {
            output.write(&bytes)?;
        }
        let (text, mut json) = report("salvaged", &output.finish("")?);
        salvage.shards.iter().for_each(|shard| output::note(self.line(shard)));
        output::note(WARNING);
        json["shards"] = json!(salvage.shards);
        tell(&self.file, if as_json { json.to_string() } else { text })
    }
}
