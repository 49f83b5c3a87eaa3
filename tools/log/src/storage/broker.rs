//! How a broker's directory is recognised without the broker. A test of `plimsoll` compares these names with the broker's own.

use crate::output::failure::Failure;
use crate::storage::holder::Holder;
use plimsoll::inspect::Finding;
use std::path::Path;

pub const CATALOGUE: &str = "broker/catalogue";
pub const DIRECTORY: &str = "broker/directory";
pub const EVENTS: &str = "broker/events/";
pub const QUEUES: &str = "broker/queue/";
pub const ENDS: &str = "broker/ends/";
pub const CLUSTER_META: &str = "cluster/meta";

/// What only a program with the broker can tell of a data directory.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    /// Finds what is wrong though each file is good.
    pub findings: fn(&Path) -> Vec<Finding>,
    /// Reads the balances of its queues.
    pub balances: fn(&Path) -> Vec<QueueBalance>,
}

impl Checks {
    pub(crate) const NONE: Self = Self { findings: |_| Vec::new(), balances: |_| Vec::new() };
}

/// What became of the messages of one queue.
#[derive(Debug)]
pub struct QueueBalance {
    /// For people.
    pub line: String,
    /// For programs.
    pub json: serde_json::Value,
    /// If messages are missing.
    pub finding: Option<Finding>,
}

/// The checks for this directory. A program without any refuses a broker's, also one that has lost most of its logs.
pub(crate) fn checks_for(dir: &Path, checks: Option<Checks>) -> Result<Checks, Failure> {
    if let Some(checks) = checks {
        return Ok(checks);
    }
    let mut names = [CATALOGUE, DIRECTORY, EVENTS, QUEUES, ENDS, CLUSTER_META].into_iter();
    if names.any(|name| dir.join("logs").join(name).is_dir()) || Holder::read(dir).is_some() {
        let sentence = format!(
            "{} belongs to a broker, and this program cannot tell whether its logs fit together: run this command with `plimsoll`",
            dir.display()
        );
        return Err(Failure::usage(sentence).with_file(dir));
    }
    Ok(Checks::NONE)
}

/// The logs of a cluster's node need not fit together: their newest records are in the logs of its groups, or on other nodes.
pub fn is_of_cluster(dir: &Path) -> bool {
    dir.join("logs").join(CLUSTER_META).is_dir()
}
