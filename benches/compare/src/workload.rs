//! What is measured, and what is asked of the engine. Pure: sizes, names and bounds, no I/O.

use crate::payloads::{Payload, pair_of};
use serde::{Deserialize, Serialize};

pub(crate) const PARTITIONS: usize = 500;

/// What a workload does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// One writer, one durable record after the other.
    Single { payload: usize },
    /// Many writers of one log, each of which waits for its own record.
    Writers { writers: usize, slow: bool },
    /// Batches of 1 MiB, each durable before the one after the next.
    Batches { has_jobs: bool },
    /// All of a log, with checksums.
    Scan,
    /// As many logs, one writer each.
    Logs { logs: usize },
    /// [`PARTITIONS`] logs with small records and one writer each.
    Partitions { is_paced: bool },
    /// Makes many logs, each with one small record.
    NewLogs,
    /// The start after a kill: one long log, or many short ones.
    Reopen { many: bool },
    /// Memory of open logs that nobody uses.
    Idle,
    /// Latency where much is stored already.
    Growth,
}

impl Kind {
    /// What its records hold.
    pub(crate) fn payload(self) -> Payload {
        match self {
            Self::Single { payload } => Payload::Noise(payload),
            Self::Batches { has_jobs: true } => Payload::Job,
            Self::Partitions { .. } | Self::NewLogs => Payload::Noise(200),
            Self::Idle => Payload::Noise(16),
            _ => Payload::Noise(1 << 10),
        }
    }

    /// What its numbers are.
    pub(crate) fn unit(self) -> &'static str {
        match self {
            Self::Single { .. } | Self::Writers { .. } | Self::Logs { .. } | Self::Growth => {
                "appends/s"
            }
            Self::Batches { .. } | Self::Scan => "MB/s",
            Self::Partitions { is_paced: false } => "appends/s",
            Self::Partitions { is_paced: true } => "requests/1000",
            Self::Reopen { .. } | Self::NewLogs => "s",
            Self::Idle => "KiB/log",
        }
    }

    /// Whether a larger number is the better one.
    pub(crate) fn more_is_better(self) -> bool {
        !matches!(
            self,
            Self::Reopen { .. } | Self::Idle | Self::NewLogs | Self::Partitions { is_paced: true }
        )
    }

    /// Microseconds that each sync takes longer.
    pub(crate) fn slow_micros(self) -> u64 {
        if matches!(self, Self::Writers { slow: true, .. }) { 2000 } else { 0 }
    }

    /// Rounds, where a round is a life of its own and takes seconds.
    pub(crate) fn rounds(self, asked: usize) -> usize {
        match self {
            Self::Reopen { .. } | Self::NewLogs | Self::Partitions { .. } => asked.min(3),
            Self::Idle => 1,
            _ => asked,
        }
    }
}

/// A workload by name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    pub(crate) id: &'static str,
    pub(crate) kind: Kind,
    pub(crate) says: &'static str,
}

impl Workload {
    pub(crate) fn is_chosen_by(&self, name: &str) -> bool {
        pair_of(self.id) == pair_of(name)
    }
}

const fn workload(id: &'static str, kind: Kind, says: &'static str) -> Workload {
    Workload { id, kind, says }
}

/// In the order in which they run.
pub(crate) const WORKLOADS: &[Workload] = &[
    workload("single-128", Kind::Single { payload: 128 }, "one writer, 128 B, each durable"),
    workload("single-1k", Kind::Single { payload: 1 << 10 }, "one writer, 1 KiB, each durable"),
    workload("single-16k", Kind::Single { payload: 16 << 10 }, "one writer, 16 KiB, each durable"),
    workload(
        "writers-4",
        Kind::Writers { writers: 4, slow: false },
        "4 writers of one log, 1 KiB, each waits for its own",
    ),
    workload(
        "writers-16",
        Kind::Writers { writers: 16, slow: false },
        "16 writers of one log, 1 KiB, each waits for its own",
    ),
    workload(
        "writers-64",
        Kind::Writers { writers: 64, slow: false },
        "64 writers of one log, 1 KiB, each waits for its own",
    ),
    workload(
        "writers-16-slow",
        Kind::Writers { writers: 16, slow: true },
        "as writers-16, each sync 2 ms slower",
    ),
    workload(
        "writers-64-slow",
        Kind::Writers { writers: 64, slow: true },
        "as writers-64, each sync 2 ms slower",
    ),
    workload(
        "batches-1g",
        Kind::Batches { has_jobs: false },
        "1 KiB records in batches of 1 MiB, each batch durable",
    ),
    workload(
        "batches-1g-jobs",
        Kind::Batches { has_jobs: true },
        "the same with jobs in JSON, and with the peers' compression",
    ),
    workload("scan-1g", Kind::Scan, "reads all 1 KiB records of a log, with checksums"),
    workload("logs-64", Kind::Logs { logs: 64 }, "64 logs, one writer each, 1 KiB, each durable"),
    workload(
        "logs-500",
        Kind::Partitions { is_paced: false },
        "500 logs, one writer each, 200 B, each durable",
    ),
    workload(
        "paced-500",
        Kind::Partitions { is_paced: true },
        "the same at 5,000 records a second: requests to the device for 1,000 records",
    ),
    workload("new-10k", Kind::NewLogs, "16 threads make 10,000 logs, each with one durable record"),
    workload("reopen-1g", Kind::Reopen { many: false }, "opens one long log after a kill"),
    workload(
        "reopen-1000",
        Kind::Reopen { many: true },
        "opens many logs of 32 records after a kill",
    ),
    workload("idle-10k", Kind::Idle, "anonymous memory of open logs with one record each"),
    workload("growth", Kind::Growth, "one writer, 1 KiB, where much is stored already"),
];

/// How large things are.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Scale {
    /// Milliseconds of a turn of appends. Short, so that all systems of a round see one state of the disk.
    pub(crate) turn_ms: u64,
    /// The same with slow syncs.
    pub(crate) slow_turn_ms: u64,
    /// The same with hundreds of logs: long enough for writes that a system puts off.
    pub(crate) long_turn_ms: u64,
    /// Logs of `new-10k`.
    pub(crate) new_logs: usize,
    /// Bytes of `batches-1g`, `scan-1g` and `reopen-1g`.
    pub(crate) long: u64,
    /// Logs of `reopen-1000`.
    pub(crate) reopen_logs: usize,
    /// Logs of `idle-10k`, of the engine and of peers that keep all logs in one place.
    pub(crate) idle_logs: usize,
    /// Logs of `idle-10k`, of peers that take files or threads for each.
    pub(crate) idle_logs_few: usize,
    /// Bytes stored at the points of `growth`; the first is what the others are held against.
    pub(crate) stored: [u64; 3],
    /// Logs at the points of `growth`.
    pub(crate) logs: [usize; 3],
}

impl Scale {
    /// `free`: bytes of the file system that nobody has.
    pub(crate) fn full(free: u64) -> Self {
        Self {
            turn_ms: 300,
            slow_turn_ms: 500,
            long_turn_ms: 10_000,
            new_logs: 10_000,
            long: 1 << 30,
            reopen_logs: 1000,
            idle_logs: 10_000,
            idle_logs_few: 1000,
            stored: [1 << 30, 10 << 30, if free >= 90 << 30 { 50 << 30 } else { 0 }],
            logs: [1, 100, 10_000],
        }
    }

    /// For a model of a volume, which has only 16 GiB and writes slowly: full turns, and the small sizes.
    pub(crate) fn of_volume() -> Self {
        let Self { turn_ms, slow_turn_ms, long_turn_ms, new_logs, .. } = Self::full(0);
        Self { turn_ms, slow_turn_ms, long_turn_ms, new_logs, ..Self::quick() }
    }

    /// For a first look.
    pub(crate) fn quick() -> Self {
        Self {
            turn_ms: 100,
            slow_turn_ms: 150,
            long_turn_ms: 2_000,
            new_logs: 500,
            long: 128 << 20,
            reopen_logs: 100,
            idle_logs: 500,
            idle_logs_few: 100,
            stored: [64 << 20, 512 << 20, 0],
            logs: [1, 100, 1000],
        }
    }
}

/// What a number of the engine is held against, of the same round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Against {
    /// The best of these systems, of those that ran.
    Best(&'static [&'static str]),
    /// The best peer; of those that check what they open where that is asked.
    BestPeer,
    /// What the same child measured beside it.
    Beside,
    /// The first point of the same series.
    FirstPoint,
    /// Nothing: the number itself.
    Itself,
}

/// Which of its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    /// The rate, seconds or bytes.
    Value,
    /// Microseconds within which 99% of the appends were durable.
    P99,
    /// The median of an append in microseconds.
    P50,
}

/// What is asked of the engine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    pub(crate) workload: &'static str,
    pub(crate) measure: Measure,
    pub(crate) against: Against,
    pub(crate) bound: Bound,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

pub(crate) const BUFFERED: &str = "floor-buffered-written";
const DIRECT: &[&str] = &["floor-direct-written", "floor-dsync-written"];

const fn target(
    workload: &'static str,
    measure: Measure,
    against: Against,
    bound: Bound,
) -> Target {
    Target { workload, measure, against, bound }
}

macro_rules! single {
    ($id:literal) => {
        [
            target($id, Measure::Value, Against::Best(&[BUFFERED]), Bound::AtLeast(1.1)),
            target($id, Measure::Value, Against::Best(DIRECT), Bound::AtLeast(0.92)),
            target($id, Measure::P99, Against::Best(DIRECT), Bound::AtMost(1.3)),
        ]
    };
}

pub(crate) const TARGETS: &[&[Target]] = &[
    &single!("single-128"),
    &single!("single-1k"),
    &single!("single-16k"),
    &[
        target("writers-16", Measure::Value, Against::BestPeer, Bound::AtLeast(1.5)),
        target("writers-64", Measure::Value, Against::BestPeer, Bound::AtLeast(1.5)),
        target("writers-16-slow", Measure::Value, Against::BestPeer, Bound::AtLeast(1.4)),
        target("writers-64-slow", Measure::Value, Against::BestPeer, Bound::AtLeast(1.4)),
        target("batches-1g", Measure::Value, Against::Best(DIRECT), Bound::AtLeast(0.85)),
        target("scan-1g", Measure::Value, Against::Beside, Bound::AtLeast(0.9)),
        target(
            "logs-64",
            Measure::Value,
            Against::Best(&["okaywal", "raft-engine-64"]),
            Bound::AtLeast(2.0),
        ),
        target("logs-500", Measure::Value, Against::BestPeer, Bound::AtLeast(2.0)),
        target("paced-500", Measure::Value, Against::BestPeer, Bound::AtMost(1.0)),
        target("new-10k", Measure::Value, Against::BestPeer, Bound::AtMost(2.0)),
        target("reopen-1g", Measure::Value, Against::BestPeer, Bound::AtLeast(5.0)),
        target("reopen-1000", Measure::Value, Against::BestPeer, Bound::AtLeast(5.0)),
        target("idle-10k", Measure::Value, Against::Itself, Bound::AtMost(4.0)),
        target("growth", Measure::P50, Against::FirstPoint, Bound::AtMost(1.1)),
    ],
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jobs_run_only_beside_noise() {
        for name in ["batches-1g", "batches-1g-jobs"] {
            let chosen = WORKLOADS.iter().filter(|of| of.is_chosen_by(name)).map(|of| of.id);
            assert!(chosen.eq(["batches-1g", "batches-1g-jobs"]));
        }
    }
}
