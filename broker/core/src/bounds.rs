//! The broker's internal bounds: how much is read, written or looked at in one step, and how long something is left alone. They are no
//! settings, and no guarantee depends on them.
//!
//! Each is a constant. With the feature `failpoints` the simulator can lower them, so that a few messages cross every boundary.

macro_rules! bounds {
    ($($(#[$doc:meta])* $name:ident: $kind:ty = $default:expr, least $least:expr;)*) => {
        $(
            $(#[$doc])*
            #[inline(always)]
            pub(crate) fn $name() -> $kind {
                #[cfg(feature = "failpoints")]
                if let Some(drawn) = DRAWN.get() {
                    return drawn.$name;
                }
                $default
            }
        )*

        #[cfg(feature = "failpoints")]
        struct Drawn {
            $($name: $kind,)*
        }

        #[cfg(feature = "failpoints")]
        static DRAWN: std::sync::OnceLock<Drawn> = std::sync::OnceLock::new();

        /// Sets all bounds for this process, before it starts a broker. Only the first call counts.
        ///
        /// `choose` gets the name of each, and the range from its least value to its default.
        #[cfg(feature = "failpoints")]
        pub fn draw(mut choose: impl FnMut(&'static str, std::ops::RangeInclusive<u64>) -> u64) {
            DRAWN.get_or_init(|| Drawn {
                $($name: {
                    let chosen = choose(stringify!($name), $least..=$default);
                    <$kind>::try_from(chosen).unwrap_or($default)
                },)*
            });
        }
    };
}

bounds! {
    // Reading ahead.
    /// The most messages that are read ahead for one queue, out of the order of their log.
    ahead_messages: usize = 128, least 1;
    /// The same in the order of their log. Each read has to find its place first.
    in_order_messages: usize = 512, least 1;
    /// The most bytes that are read ahead for one queue. A message counts as 256 at least.
    ahead_bytes: usize = 1 << 20, least 256;
    /// More messages whose delay is over are read when fewer than these are ready.
    due_low: usize = 32, least 1;
    /// The same for messages that take turns by key.
    keyed_low: usize = 8, least 1;
    /// How many of those are read then. A new key waits for these at most.
    keyed_messages: usize = 24, least 1;
    /// Up to so many entries of a shard's log are passed over by reading on. A new reader costs about as much.
    skip_entries: u64 = 256, least 1;

    // Batches.
    /// The most bytes of one append of events; a larger entry goes alone. On a full disk there are only small files for it.
    journal_bytes: usize = 40 << 10, least 1;
    /// The most entries of one such append.
    journal_entries: usize = 4_096, least 1;
    /// How many commands are taken before what they staged is driven.
    commands_a_turn: usize = 128, least 1;
    /// A command that visits more messages than this runs on another thread.
    long_command: u64 = 4_096, least 1;
    /// The most bytes of one append of messages.
    publish_bytes: u64 = 1 << 20, least 1;
    /// The most messages of one such append.
    publish_messages: usize = 256, least 1;
    /// The most messages of one event of a purge or a redrive.
    event_messages: usize = 1_000, least 1;
    /// The most messages that one event drops from a full queue.
    drops_an_event: usize = 1_000, least 1;
    /// The most members of groups that are cancelled in one turn.
    cancelled_a_turn: usize = 1_000, least 1;
    /// The most leases, and the most delays, of one queue that end in one turn.
    expire_a_turn: usize = 1_000, least 1;
    /// The most messages whose time to live is looked at, and ended, at once.
    expiry_messages: usize = 1_000, least 1;
    /// The most messages of one event of the retention, and the most queues of one of its steps.
    retention_at_once: usize = 1_000, least 1;
    /// The most dead letters that move to another queue at once.
    transfer_messages: usize = 100, least 1;
    /// The most messages that a redrive moves at once.
    redrive_messages: usize = 256, least 1;
    /// The most bytes that either moves at once.
    transfer_bytes: usize = 1 << 20, least 1;
    /// The most messages that one step of a redrive looks at.
    redrive_candidates: usize = 1_000, least 1;
    /// A round takes no further schedule once it has looked at so many, or has so many messages.
    schedules_a_round: usize = 256, least 1;
    /// The most queues of one step of a backup.
    backup_queues: usize = 256, least 1;
    /// About how many bytes of a queue a backup reads at once.
    backup_bytes: usize = 1_000_000, least 1;

    // Passes.
    /// The most queues that one step of a tick looks at.
    queues_a_tick: usize = 256, least 1;
    /// The most queues that a survey looks at in one turn.
    survey_queues: usize = 128, least 1;
    /// How far a band is looked through for keys. A longer backlog goes through the scheduler.
    keys_seen: usize = 5_000, least 1;
    /// The most bytes that one look at a band reads.
    look_bytes: usize = 16 << 20, least 1;
    /// The records of a scheduler's first look. Looks grow while few of their messages can go.
    look_min: usize = 512, least 1;
    /// The records of its largest look.
    look_max: usize = 16_384, least 1;
    /// A scheduler reads on in a band while fewer of its messages may have room.
    hopeful_messages: u64 = 512, least 1;
    /// The most changed messages that a scheduler looks up at once. At a start, each one that was ever delivered has changed.
    changes_at_once: usize = 4_096, least 1;
    /// The most bytes that one round moves out of a shard's log. Its messages are in memory together.
    move_bytes: u64 = 512 << 10, least 1;
    /// The most logs of a shard that are truncated at once.
    truncations: usize = 4, least 1;
    /// The most logs whose stuck messages are counted in one turn.
    relocated_logs: usize = 16, least 1;
    /// A relocation must free so many times what it copies.
    relocation_gain: u64 = 8, least 2;
    /// The most waiting messages that are deferred at once.
    deferred_messages: usize = 10_000, least 1;

    // Snapshots.
    /// A snapshot is written when there are so many times its size of entries since the last one.
    snapshot_times: u64 = 4, least 1;
    /// Files since the last snapshot that call for another, so that small disks get their files back.
    snapshot_files: usize = 4, least 2;
    /// The bytes of one part of a snapshot. Small parts leave little unused at the end of a reserved file.
    snapshot_part_bytes: usize = 4 << 10, least 1;
    /// Smaller snapshots are encoded within milliseconds, and so by the shard's task.
    large_snapshot_bytes: u64 = 256 << 10, least 1;
    /// Idempotency keys are saved after so many bytes of messages.
    save_keys_bytes: u64 = 16 << 20, least 1;

    // Times.
    /// How often the ends of the logs that have grown are noted. So an older copy of a log is known for what it is, also after a crash.
    note_ends_ms: u64 = 60_000, least 1_000;
    /// How long a log without a message must be quiet before its last file is freed. Its idempotency keys have usually ended by then.
    quiet_ms: u64 = 10 * 60 * 1_000, least 1;
    /// The same while space runs short.
    quiet_pressed_ms: u64 = 2_000, least 1;
    /// A large message is relocated only after it has been the oldest for so long.
    stuck_ms: u64 = 1_000, least 1;
    /// How long messages that were read ahead are kept after the last receive.
    ahead_kept_ms: u64 = 2_000, least 1;
    /// How long a scheduler's index is kept after the last receive. To build it again, the whole backlog may have to be read.
    index_kept_ms: u64 = 10 * 60 * 1_000, least 1;

    // Pages of dead messages.
    /// So many dead messages of a queue stay in memory.
    dead_in_memory: usize = 10_000, least 1;
    /// The messages of one page. With their errors they fit into the smallest file.
    page_messages: usize = 128, least 1;
    /// The most pages of a shard that stay open though nobody waits for them.
    open_pages: usize = 128, least 1;
}
