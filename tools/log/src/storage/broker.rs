//! How a broker's directory is recognised without the broker. A test of `plimsoll` compares these names with the broker's own.

use super::view::Store;
use crate::output::failure::Failure;
use crate::storage::holder::Holder;
use plimsoll::LogName;
use plimsoll::inspect::Finding;
use std::collections::BTreeMap;
use std::path::Path;

pub const CATALOGUE: &str = "broker/catalogue";
pub const DIRECTORY: &str = "broker/directory";
pub const EVENTS: &str = "broker/events/";
pub const QUEUES: &str = "broker/queue/";
const PARTS: &str = "broker/parts/";
pub const ENDS: &str = "broker/ends/";
pub const CLUSTER_META: &str = "cluster/meta";

/// What only a program with the broker can tell of a data directory.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    /// Finds what is wrong though each file is good.
    pub findings: fn(&Path) -> Vec<Finding>,
    /// Reads the balances of its queues.
    pub balances: fn(&Path) -> Vec<QueueBalance>,
    /// Reads the names of its queues, by their ids. A node of a cluster has them only in its Raft log, and gives none.
    pub queues: fn(&Path) -> BTreeMap<String, String>,
}

impl Checks {
    pub(crate) const NONE: Self =
        Self { findings: |_| Vec::new(), balances: |_| Vec::new(), queues: |_| BTreeMap::new() };
}

/// The names of the queues of a data directory.
#[derive(Debug)]
pub(crate) struct Queues(BTreeMap<String, String>);

impl Queues {
    pub(crate) fn read(dir: &Path, checks: Option<Checks>) -> Self {
        Self((checks.unwrap_or(Checks::NONE).queues)(dir))
    }

    /// The queue whose messages a log holds.
    pub(crate) fn of(&self, log: &str) -> Option<&str> {
        let rest = log.strip_prefix(QUEUES).or_else(|| log.strip_prefix(PARTS))?;
        self.0.get(rest.split_once('/')?.0).map(String::as_str)
    }

    /// A log's name for people, with that of its queue.
    pub(crate) fn describe(&self, log: &str) -> String {
        self.of(log).map_or_else(|| log.to_owned(), |queue| format!("{log} of queue {queue:?}"))
    }

    /// Refuses a name that no log can have, unless a queue has it.
    pub(crate) fn check(dir: &Path, name: &str, checks: Option<Checks>) -> Result<(), Failure> {
        match LogName::new(name) {
            Err(error) if !Self::read(dir, checks).0.values().any(|queue| queue == name) => {
                Err(Failure::usage(error.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// The log with this name, or else the logs of the queue with this name.
    pub(crate) fn logs(
        store: &Store,
        name: &str,
        checks: Option<Checks>,
    ) -> Result<Vec<LogName>, Failure> {
        let log = LogName::new(name).map_err(|error| Failure::usage(error.to_string()));
        let missing = match log.and_then(|log| store.log_dir(&log).map(|_| log)) {
            Ok(log) => return Ok(vec![log]),
            Err(missing) => missing,
        };
        let (queues, mut logs) = (Self::read(store.dir(), checks), store.names()?);
        logs.retain(|log| queues.of(log.as_str()) == Some(name));
        if logs.is_empty() { Err(missing) } else { Ok(logs) }
    }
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
