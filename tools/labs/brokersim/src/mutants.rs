//! Known mistakes of the product, which a run must find when they are switched on.

use self::Finder::*;
use plimsoll_broker_core::failpoints::fail;
use plimsoll_cluster::planted::{self, Fault};
use std::sync::OnceLock;

/// What finds a mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Finder {
    /// The small run of its scene with this seed.
    Seed(u64),
    /// This check outside the simulator, which switches it on too.
    Check(&'static str),
}

/// Each with the scene and the flags that suit it best. A name is a [`Fault`] of the cluster, or a `planted!` of the broker.
pub(crate) const ALL: &[(&str, &str, Finder)] = &[
    ("ShortLogTakenForWhole", "lost-entries", Seed(3)),
    ("NewFileNotNoted", "lost-entries", Seed(3)),
    ("KeptEntriesFreed", "full-disks", Seed(1)),
    ("FullCopyWaitsForData", "full-disks", Seed(2)),
    ("SnapshotFreesKeptEntries", "full-disks", Seed(13)),
    ("DamageNotLookedFor", "bit-rot", Seed(7)),
    ("ReachedNodeNotChecked", "stale-names", Seed(1)),
    ("EmptyFounderFoundsAgain", "lost-disk", Seed(2)),
    ("failover_restarts_windows", "handovers", Seed(1)),
    ("reboot_restarts_windows", "handovers", Seed(1)),
    ("failover_forgets_windows", "handovers", Seed(1)),
    ("returning_shard_counts_twice", "handovers", Seed(5)),
    ("no_gather", "handovers", Seed(1)),
    ("handover_goes_on", "storm,handovers --faults crash,drain", Seed(1)),
    ("mode_without_barrier", "handovers", Seed(1)),
    ("successor_frees_pinned", "outage --features backups --faults crash", Seed(1)),
    ("not_found_writes", "stale-names", Seed(1)),
    ("schedule_mark_ignored", "due-times", Seed(2)),
    ("unique_keys_not_read", "storm --features unique --faults crash", Seed(1)),
    ("members_not_read", "storm --features groups --faults crash", Seed(3)),
    ("complete_groups_not_released", "storm --features groups --faults crash", Seed(1)),
    ("parts_freed_on_delivery", "storm --features large --faults crash", Seed(1)),
    ("cancel_not_stored", "storm --features cancelling --faults crash", Seed(2)),
    ("held_keys_not_loaded", "storm --features held-keys --faults crash", Seed(1)),
    ("skips_unfinished", "storm --features load --faults crash", Seed(3)),
    ("UnwrittenDataBlocksSnapshots", "full-disks", Check("clusterlab mutants")),
    ("DamageIsFinal", "bit-rot", Check("planted_faults_of_damage_are_found")),
    ("RemovedFileNotNoticed", "bit-rot", Seed(1)),
    ("FailureOutlivesDamage", "damaged-files", Check("planted_faults_of_damage_are_found")),
    ("broken_link_ignored", "broken-link", Seed(1)),
    ("SlowLeaderStays", "slow-leader", Seed(1)),
    ("OldDirectoryWelcome", "lost-disk", Seed(3)),
    (
        "longest_window_counts",
        "handovers",
        Check("the_shortest_window_decides_when_a_history_is_stale"),
    ),
    ("RepairedCopyVotesAtOnce", "lost-entries", Check("clusterlab mutants")),
    ("deletion_not_fenced", "handovers", Seed(2)),
    ("gather_skips_silent", "storm --features throttles --faults partition,pause,crash", Seed(4)),
    ("forwarded_is_final", "forwarding", Seed(7)),
    ("silent_node_served", "forwarding", Seed(4)),
    ("unsent_delivery_counts", "forwarding", Seed(31)),
    ("death_before_undo", "forwarding", Seed(31)),
    ("leads_without_keys", "damaged-leader", Seed(1)),
    ("address_taken_for_node", "lost-disk", Seed(2)),
    ("follow_ups_refused", "follow-ups", Seed(1)),
    ("entries_ignore_memory", "short-memory", Seed(1)),
    ("remote_memory_ignored", "short-memory", Seed(2)),
    ("handover_reaches_clients", "rolling-restart", Seed(1)),
    ("second_handover_ends_wait", "rolling-restart", Seed(2)),
    ("answers_before_catalogue", "starting-node", Seed(2)),
    ("ready_before_caught_up", "starting-node", Seed(1)),
    ("lost_delivery_stays", "active-consumer", Seed(5)),
    ("unwritten_result_kept", "full-disks --features results", Seed(3)),
    ("no_leader_check", "old-lender", Seed(3)),
    ("staged_delivery_at_once", "waiting-worker", Seed(4)),
    ("read_skips_ahead", "restarts --single --features model", Seed(7)),
    ("page_keeps_no_files", "restarts --single --features model", Seed(13)),
    ("closed_pages_are_skipped", "restarts --single --features model", Seed(15)),
    ("retention_passes_subscription", "restarts --single --features topics", Seed(12)),
    ("missed_not_counted", "restarts --single --features topics", Seed(12)),
    ("tail_skips_deleted", "restarts --single --features topics", Seed(12)),
    ("replay_not_stored", "restarts --single --features topics", Seed(12)),
    ("frees_for_subscriptions", "restarts --single --features topics", Seed(12)),
    ("subscription_keeps_files", "restarts --single --features topics", Seed(12)),
    ("backup_lacks_held", "restarts --single --features topics", Seed(12)),
    ("topic_fills_disk", "forgotten --single", Seed(3)),
    ("full_disk_stops_retention", "forgotten --single", Seed(2)),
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
