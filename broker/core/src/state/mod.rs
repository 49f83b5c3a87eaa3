//! What becomes of published messages: the state of a shard's queues, in memory, and how events change it.
//!
//! State is by ranges: of each band only where its messages end and which was never delivered first (its *cursor*). Below the
//! cursor, messages that still matter have an entry: leased, ready again at once or later, or dead. A backlog costs no memory.
//! A band has a bit for each message that was taken before its turn in the log, as one that was cancelled, and 16 bytes for each
//! that waits for its time.
//!
//! All here is pure: time comes with the events, and nothing waits or reads.

mod apply;
pub(crate) mod balance;
mod buried;
mod deleted;
mod errors;
mod expiry;
pub(crate) mod groups;
pub(crate) mod held_keys;
mod index;
mod lease;
mod lease_ranges;
pub(crate) mod memory;
mod offsets;
mod pacing;
pub(crate) mod pages;
mod plan;
pub(crate) mod position;
mod queue;
mod redrive;
mod relocated;
mod replay;
mod retention;
mod retry;
mod running;
mod search;
mod settle;
mod shard;
mod size;
mod snapshot;
mod timetables;
mod tracked;
mod transfer;
mod unfinished;
mod unordered;
mod withdraw;

#[cfg(test)]
mod tests;

use crate::event::Stamp;
pub(crate) use deleted::Ids;
pub(crate) use errors::{ERRORS_MAX, LEASE_RAN_OUT};
pub use expiry::{NEVER, UNKNOWN};
pub use lease::Expired;
pub(crate) use lease::Later;
pub(crate) use pacing::{Changes, Phase};
pub use plan::{Next, Ready};
pub(crate) use queue::BandState;
pub use queue::{Dead, Queue};
pub use relocated::{Kept, Unnamed};
pub use replay::Replay;
pub use retry::delay_ms;
pub(crate) use search::{Part, PartEntry};
pub use settle::{Batch, Standing, settled};
pub(crate) use shard::HAS_PARTS;
pub use shard::{QueueMut, Shard};
pub(crate) use size::{backlog_growth, growth};
pub(crate) use snapshot::Detail;
pub use transfer::Transfer;
pub(crate) use unfinished::{Known, Unfinished, plan_restore};
pub use unordered::Waiting;
pub use withdraw::Stands;
pub(crate) use withdraw::{Departure, Stays};

/// How long after its event a delivery may be handed off, in milliseconds: where the handoff is not known, a lease runs so
/// much longer, so that no message is delivered again while its receiver still holds it.
pub(crate) const HANDOFF_MS: u64 = 5_000;

/// Now, in the clock that deadlines are kept in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Which boot of the machine this is: 64 bits of its id.
    pub boot: u64,
    /// Milliseconds of `CLOCK_BOOTTIME`.
    pub now_ms: u64,
    /// Unix milliseconds of the wall clock: all that is known of the time since another boot.
    pub wall_ms: u64,
}

impl Frame {
    const fn stamp(&self) -> Stamp {
        Stamp { boot: self.boot, boot_ms: self.now_ms, wall_ms: self.wall_ms }
    }
}

impl From<Stamp> for Frame {
    fn from(now: Stamp) -> Self {
        Self { boot: now.boot, now_ms: now.boot_ms, wall_ms: now.wall_ms }
    }
}
