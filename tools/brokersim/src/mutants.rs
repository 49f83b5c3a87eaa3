//! Known mistakes of the product, which a run must find when they are switched on.

use crate::scenes::Scene::{self, *};
use plimsoll_broker::failpoints::fail;
use plimsoll_cluster::planted::{self, Fault};
use std::sync::OnceLock;

/// Each with the scene that finds it soonest. A name is a [`Fault`] of the cluster, or a `planted!` of the broker.
pub(crate) const ALL: &[(&str, Scene)] = &[
    ("ShortLogTakenForWhole", LostEntries),
    ("NewFileNotNoted", LostEntries),
    ("KeptEntriesFreed", FullDisks),
    ("DamageNotLookedFor", BitRot),
    ("ReachedNodeNotChecked", StaleNames),
    ("EmptyFounderFoundsAgain", LostDisk),
    ("failover_restarts_windows", Handovers),
    ("failover_forgets_windows", Handovers),
    ("returning_shard_counts_twice", Handovers),
    ("no_gather", Handovers),
    ("handover_goes_on", Handovers),
    ("mode_without_barrier", Handovers),
    ("not_found_writes", StaleNames),
    ("schedule_mark_ignored", Schedules),
    ("unique_keys_not_read", Storm),
    ("skips_unfinished", Storm),
];

/// These are not known to be found within a few runs, so they are searched for only by name.
pub(crate) const RARE: &[(&str, Scene)] = &[
    ("UnwrittenDataBlocksSnapshots", FullDisks),
    ("DamageIsFinal", BitRot),
    ("RemovedFileNotNoticed", BitRot),
    ("FailureOutlivesDamage", DamagedFiles),
    ("broken_link_ignored", BrokenLink),
    ("OldDirectoryWelcome", LostDisk),
    ("longest_window_counts", Handovers),
    ("RepairedCopyVotesAtOnce", LostEntries),
    ("deletion_not_fenced", Storm),
    ("gather_skips_silent", Storm),
    ("no_leader_check", Storm),
];

static OF_CLUSTER: OnceLock<Fault> = OnceLock::new();

pub(crate) fn names() -> Vec<&'static str> {
    ALL.iter().chain(RARE).map(|(name, _)| *name).collect()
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
