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

/// Finds what is wrong with a broker's directory though each file is good.
pub type Checks = fn(&Path) -> Vec<Finding>;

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
    Ok(|_| Vec::new())
}

/// The logs of a cluster's node need not fit together: their newest records are in the logs of its groups, or on other nodes.
pub fn is_of_cluster(dir: &Path) -> bool {
    dir.join("logs").join(CLUSTER_META).is_dir()
}
