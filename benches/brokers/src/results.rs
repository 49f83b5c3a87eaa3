//! All that was measured, by row, system and round.

use crate::machine::Machine;
use crate::prove::Syncs;
use crate::rows::{Clients, Row};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// What a message costs a server, or its clients.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Cost {
    /// Microseconds.
    pub(crate) processor: f64,
    /// Context switches.
    pub(crate) switches: f64,
    /// The voluntary ones among them: a thread slept, and had to be woken.
    pub(crate) wakeups: f64,
    /// System calls.
    pub(crate) calls: Option<f64>,
    /// Bytes to the disk.
    pub(crate) written: f64,
}

/// What block devices have done, with the file system's own work: reads and writes, and the bytes of each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Traffic {
    pub(crate) requests: f64,
    pub(crate) read: f64,
    pub(crate) written: f64,
}

impl Traffic {
    /// What was added since `before`: requests for each message, and bytes for each byte of payload.
    pub(crate) fn cost(self, before: Self, messages: usize, payload: usize) -> Self {
        Self {
            requests: (self.requests - before.requests) / messages as f64,
            read: (self.read - before.read) / payload as f64,
            written: (self.written - before.written) / payload as f64,
        }
    }
}

/// Plimsoll's work in the background, by its metrics.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Upkeep {
    /// Bytes in the journal, or by how many it has grown.
    pub(crate) journaled: f64,
    /// Older builds do not count them.
    pub(crate) snapshots: Option<f64>,
}

impl Upkeep {
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            journaled: self.journaled - before.journaled,
            snapshots: self.snapshots.zip(before.snapshots).map(|(now, before)| now - before),
        }
    }
}

/// p50, p99 and p99.9 in microseconds, where a row has them.
pub(crate) type Waits = Option<[f64; 3]>;

/// One system in one round.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Turn {
    /// Messages a second, over the load and the deferred work, and over the load alone.
    pub(crate) rate: f64,
    pub(crate) rate_in_load: f64,
    /// The seconds of the load, and those that the server went on working after it.
    pub(crate) seconds: f64,
    pub(crate) deferred: f64,
    /// The server was still working when the wait for that ended.
    pub(crate) restless: bool,
    /// The share of a processor that the other servers used meanwhile.
    pub(crate) others: f64,
    pub(crate) server: Cost,
    pub(crate) client: Cost,
    /// See [`Traffic::cost`].
    pub(crate) device: Option<Traffic>,
    /// Of a bare write and sync on its disk, just before a turn at a fixed rate.
    pub(crate) sync_micros: Option<f64>,
    pub(crate) upkeep: Option<Upkeep>,
    /// From when a publish was due to its confirm, to its consumer, and to the pacer's waking for it.
    pub(crate) confirm: Waits,
    pub(crate) way: Waits,
    pub(crate) late: Waits,
    /// It did not keep the row's fixed rate.
    pub(crate) behind: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Series {
    pub(crate) system: String,
    pub(crate) peer: bool,
    /// One for each round that it took part in; none at all if the system failed in this row.
    pub(crate) turns: Vec<Turn>,
}

/// A row with one way to use clients.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) row: Row,
    pub(crate) clients: Clients,
    pub(crate) nodes: usize,
    /// In the order of [`Results::systems`].
    pub(crate) series: Vec<Series>,
    /// What disturbed it.
    pub(crate) noise: Option<String>,
}

/// A system that took part.
#[derive(Serialize, Deserialize)]
pub(crate) struct About {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) syncs: Option<Syncs>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) machine: Machine,
    /// Of each system.
    pub(crate) nodes: usize,
    pub(crate) rounds: usize,
    pub(crate) length: Duration,
    pub(crate) keep_queues: bool,
    pub(crate) systems: Vec<About>,
    pub(crate) parts: Vec<Part>,
    pub(crate) missing: Vec<String>,
    pub(crate) failures: Vec<String>,
}

impl Results {
    pub(crate) fn save(&self, path: Option<&Path>) -> Result<()> {
        let Some(path) = path else { return Ok(()) };
        std::fs::write(path, serde_json::to_string(self)? + "\n")
            .with_context(|| format!("--save {}", path.display()))
    }

    pub(crate) fn load(path: &Path) -> Result<Self> {
        let option = || format!("--load {}", path.display());
        serde_json::from_slice(&std::fs::read(path).with_context(option)?).with_context(option)
    }
}
