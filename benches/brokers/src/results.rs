//! All that was measured, by row, system and round.

use crate::prove::Syncs;
use crate::rows::{Clients, Row};
use std::time::Duration;

pub(crate) struct Machine {
    pub(crate) processor: String,
    pub(crate) processors: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) kernel: String,
    pub(crate) file_system: String,
    pub(crate) mount_options: String,
    pub(crate) device: String,
    pub(crate) load_before: f64,
    pub(crate) note: Option<String>,
}

/// One system in one round. Times are microseconds, and not a number where a row has none.
#[derive(Clone, Copy, Default)]
pub(crate) struct Turn {
    /// Messages a second.
    pub(crate) rate: f64,
    /// Processor time a message.
    pub(crate) server: f64,
    pub(crate) client: f64,
    /// Context switches of the server a message.
    pub(crate) switches: f64,
    /// Bytes that the server writes to the disk a message.
    pub(crate) written: f64,
    /// p50 and p99 from a publish to its confirm, and to its consumer.
    pub(crate) confirm: [f64; 2],
    pub(crate) way: [f64; 2],
}

pub(crate) struct Series {
    pub(crate) system: String,
    pub(crate) peer: bool,
    /// One for each round; none at all if the system failed in this row.
    pub(crate) turns: Vec<Turn>,
}

/// A row with one way to use clients.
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
pub(crate) struct About {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) syncs: Option<Syncs>,
}

pub(crate) struct Results {
    pub(crate) machine: Machine,
    /// Of each system.
    pub(crate) nodes: usize,
    pub(crate) rounds: usize,
    pub(crate) length: Duration,
    pub(crate) systems: Vec<About>,
    pub(crate) parts: Vec<Part>,
    pub(crate) missing: Vec<String>,
    pub(crate) failures: Vec<String>,
}
