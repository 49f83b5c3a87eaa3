//! Known mistakes of the product, which a run must find when they are switched on.

use self::Finder::*;
use crate::scenes::Scene::{self, *};
use plimsoll_broker::failpoints::fail;
use plimsoll_cluster::planted::{self, Fault};
use std::sync::OnceLock;

/// What finds a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finder {
    /// The small run of its scene with this seed.
    Seed(u64),
    /// This check outside the simulator, which switches it on too.
    Check(&'static str),
    /// No run is known to.
    Unknown,
}

/// Each with the scene that suits it best. A name is a [`Fault`] of the cluster, or a `planted!` of the broker.
pub(crate) const ALL: &[(&str, Scene, Finder)] = &[
    ("ShortLogTakenForWhole", LostEntries, Seed(3)),
    ("NewFileNotNoted", LostEntries, Seed(3)),
    ("KeptEntriesFreed", FullDisks, Seed(16)),
    ("FullCopyWaitsForData", FullDisks, Seed(2)),
    ("SnapshotFreesKeptEntries", FullDisks, Seed(7)),
    ("DamageNotLookedFor", BitRot, Seed(7)),
    ("ReachedNodeNotChecked", StaleNames, Seed(1)),
    ("EmptyFounderFoundsAgain", LostDisk, Seed(2)),
    ("failover_restarts_windows", Handovers, Seed(1)),
    ("failover_forgets_windows", Handovers, Seed(1)),
    ("returning_shard_counts_twice", Handovers, Seed(5)),
    ("no_gather", Handovers, Seed(1)),
    ("handover_goes_on", Handovers, Seed(1)),
    ("mode_without_barrier", Handovers, Seed(1)),
    ("not_found_writes", StaleNames, Seed(1)),
    ("schedule_mark_ignored", Schedules, Seed(1)),
    ("unique_keys_not_read", Storm, Seed(1)),
    ("skips_unfinished", Storm, Seed(1)),
    ("UnwrittenDataBlocksSnapshots", FullDisks, Check("clusterlab mutants")),
    ("DamageIsFinal", BitRot, Unknown),
    ("RemovedFileNotNoticed", BitRot, Unknown),
    ("FailureOutlivesDamage", DamagedFiles, Unknown),
    ("broken_link_ignored", BrokenLink, Unknown),
    ("OldDirectoryWelcome", LostDisk, Unknown),
    (
        "longest_window_counts",
        Handovers,
        Check("the_shortest_window_decides_when_a_history_is_stale"),
    ),
    ("RepairedCopyVotesAtOnce", LostEntries, Check("clusterlab mutants")),
    ("deletion_not_fenced", Storm, Unknown),
    ("gather_skips_silent", Storm, Unknown),
    ("no_leader_check", Storm, Unknown),
];

static OF_CLUSTER: OnceLock<Fault> = OnceLock::new();

pub(crate) fn names() -> Vec<&'static str> {
    ALL.iter().map(|(name, ..)| *name).collect()
}

pub(crate) fn choose(name: Option<&str>) {
    let Some(name) = name else { return };
    let mut faults = Fault::ALL.iter().chain(Fault::OF_BROKERS);
    match faults.find(|fault| format!("{fault:?}") == name) {
        Some(fault) => OF_CLUSTER.set(*fault).unwrap(),
        None => fail::cfg(format!("planted_{name}"), "return").unwrap(),
    }
}

/// The cluster's switch is per thread.
pub(crate) fn plant() {
    planted::set(OF_CLUSTER.get().copied());
}
