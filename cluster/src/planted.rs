//! Planted faults: known mistakes that the lab switches on, to see that its checks notice.
//!
//! Each is one `if`. They exist only with the feature `planted` and debug assertions. The switch is per thread.

macro_rules! faults {
    ($($name:ident,)* ; $($other:ident,)*) => {
        /// A rule that can be taken out.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "each name says which rule is broken")]
        pub enum Fault {
            $($name,)*
            $($other,)*
        }

        impl Fault {
            /// Those that the cluster lab finds.
            pub const ALL: &[Self] = &[$(Self::$name),*];
            /// Those that show only with whole brokers, in `tools/labs/brokersim`.
            pub const OF_BROKERS: &[Self] = &[$(Self::$other),*];
        }
    };
}

faults![
    AnswerBeforeSync,
    ConfirmedBeforeCommit,
    VoteNotWritten,
    LeaderSendsBeforeItsTermIsWritten,
    CommitBeforeEntries,
    CommitAfterEntries,
    LaterEntriesNotVoid,
    VoidEntryRead,
    FreedBeforeSnapshotIsDurable,
    SnapshotFreesLaterEntries,
    SecondChangeOfMembers,
    OldPlacementFollowed,
    RemovedLeaderGoesOn,
    UnlistedCopyDeleted,
    CopyDeletedDuringMove,
    EmptyCopyVotes,
    OutOfSyncLevelCounted,
    InSyncLevelIgnored,
    RoomIgnored,
    CatchingUpAtReserve,
    MetaGroupHeldBack,
    NoSnapshotWhenShort,
    SlowFollowerTakesAll,
    HeartbeatAnswerWaits,
    TicksMadeUpFor,
    HungLeaderStays,
    SnapshotWrittenBeforeData,
    SnapshotTakenWithoutData,
    ShortLogTakenForWhole,
    NewFileNotNoted,
    RepairedCopyVotesAtOnce,
    UnwrittenDataBlocksSnapshots,
    KeptEntriesFreed,
    ReachedNodeNotChecked,
    ShardsShareTimeouts,
    ;
    DamageIsFinal,
    DamageNotLookedFor,
    RemovedFileNotNoticed,
    FailureOutlivesDamage,
    OldDirectoryWelcome,
    EmptyFounderFoundsAgain,
    FullCopyWaitsForData,
    SnapshotFreesKeptEntries,
    SlowLeaderStays,
];

#[cfg(all(feature = "planted", debug_assertions))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Fault>> = const { std::cell::Cell::new(None) };
}

/// Whether faults can be switched on in this build.
pub const ARE_BUILT: bool = cfg!(all(feature = "planted", debug_assertions));

/// Switches one fault on in this thread, or none.
#[cfg(feature = "planted")]
#[cfg_attr(not(debug_assertions), allow(unused_variables, reason = "this build has no faults"))]
pub fn set(fault: Option<Fault>) {
    #[cfg(debug_assertions)]
    PLANTED.set(fault);
}

#[cfg(all(feature = "planted", debug_assertions))]
pub(crate) fn is(fault: Fault) -> bool {
    PLANTED.get() == Some(fault)
}

#[cfg(not(all(feature = "planted", debug_assertions)))]
pub(crate) const fn is(_: Fault) -> bool {
    false
}
