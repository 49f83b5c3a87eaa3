//! What happens to messages after their publish, as it is written to a shard's event log.

pub(crate) mod codec;
mod entry;
mod erasure;
mod throttle;
pub(crate) mod wire;
mod young;

#[cfg(test)]
pub(crate) mod tests;

pub use crate::api::DeadReason;
pub use codec::{decode, encode};
pub use entry::Entry;
pub(crate) use entry::PART_MAX;
pub(crate) use erasure::Erasure;
pub(crate) use throttle::NO_QUEUE;
pub use throttle::{BucketId, Draws, Hold, ThrottleEvent, ThrottleSet};
pub use wire::BadEvent;
pub use young::YoungEntry;

use crate::api::{Band, QueueId, Seq};
use crate::name::ConsumerName;
use plimsoll::Offset;

/// The most bytes of what a consumer says went wrong with a message.
pub(crate) const ERROR_MAX: usize = 256;

/// A stored delay from this on counts seconds, because a year has more milliseconds than 32 bits hold.
const IN_SECONDS: u32 = 1 << 31;

/// A delay as events and snapshots have it. One of more than 24 days is rounded up to a second.
pub(crate) fn pack_delay(delay_ms: u64) -> u32 {
    let seconds = || u32::try_from(delay_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
    let short = u32::try_from(delay_ms).ok().filter(|short| *short < IN_SECONDS);
    short.unwrap_or_else(|| IN_SECONDS.saturating_add(seconds()))
}

/// The same in milliseconds again.
pub(crate) fn unpack_delay(packed: u32) -> u64 {
    packed.checked_sub(IN_SECONDS).map_or(packed.into(), |seconds| u64::from(seconds) * 1_000)
}

/// Where a message's record is in its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The band, each of which has a log.
    pub band: Band,
    /// In that log.
    pub offset: Offset,
}

/// Names one delivery of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryId {
    /// The message.
    pub seq: Seq,
    /// Where it was published.
    pub place: Place,
    /// Which delivery, from 1.
    pub attempt: u32,
}

/// A point in time, as it must be stored to be used after a restart (Q5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Which boot of the machine: 64 bits of its id.
    pub boot: u64,
    /// Milliseconds of `CLOCK_BOOTTIME`.
    pub boot_ms: u64,
    /// Unix milliseconds of the wall clock.
    pub wall_ms: u64,
}

/// A message that is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveredItem {
    /// Which delivery. The first one (attempt 1) takes the message out of its band's range.
    pub id: DeliveryId,
    /// Its size by the one rule.
    pub bytes: u32,
}

/// How a delivery ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The message is done.
    Acked,
    /// It is ready again.
    Nacked,
    /// It is dead.
    Dead(DeadReason),
    /// It never reached its receiver: ready again, and the attempt does not count.
    Undone,
}

/// What is written of an end beside it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Note {
    /// When, Unix milliseconds of the wall clock; written only of what is dead, else 0.
    pub at_ms: u64,
    /// What its consumer says went wrong: 1 to [`ERROR_MAX`] bytes; written only of what is given back or dead.
    pub error: Option<Box<str>>,
}

impl Event {
    /// The queue that it is about.
    #[must_use]
    pub const fn queue(&self) -> QueueId {
        match self {
            Self::Delivered { queue, .. }
            | Self::Ended { queue, .. }
            | Self::Extended { queue, .. }
            | Self::Returned { queue, .. }
            | Self::PutOff { queue, .. }
            | Self::Purged { queue, .. }
            | Self::Removed { queue, .. }
            | Self::SetAside { queue, .. }
            | Self::Redriven { queue, .. }
            | Self::Moving { queue, .. }
            | Self::Moved { queue, .. }
            | Self::Withdrawn { queue, .. }
            | Self::Throttle { queue, .. }
            | Self::Paused { queue, .. } => *queue,
        }
    }
}

/// One event: written first, then applied. Applying is deterministic: time comes with it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Messages are leased. The end of an earlier lease needs no event of its own: this one with the next attempt says it.
    Delivered {
        /// The queue.
        queue: QueueId,
        /// When.
        at: Stamp,
        /// For how long.
        lease_ms: u64,
        /// To whom.
        consumer: Option<ConsumerName>,
        /// The number that the queue's next message had at least.
        next_seq: Seq,
        /// In order of delivery.
        items: Vec<DeliveredItem>,
    },
    /// Deliveries end.
    Ended {
        /// The queue.
        queue: QueueId,
        /// How.
        end: End,
        /// When, and why.
        note: Note,
        /// Which.
        items: Vec<DeliveryId>,
    },
    /// Leases run longer.
    Extended {
        /// The queue.
        queue: QueueId,
        /// When.
        at: Stamp,
        /// For how long, from then.
        lease_ms: u64,
        /// Which.
        items: Vec<DeliveryId>,
    },
    /// Deliveries end, and their messages are ready again after a delay of their own. That it is over needs no event.
    Returned {
        /// The queue.
        queue: QueueId,
        /// When.
        at: Stamp,
        /// See [`Note::error`].
        error: Option<Box<str>>,
        /// Which, and after how many milliseconds.
        items: Vec<(DeliveryId, u32)>,
    },
    /// Messages that wait for their time, and were never delivered, are taken out of their band's range: so the file that they
    /// stand in can go, once they are copied.
    PutOff {
        /// The queue.
        queue: QueueId,
        /// When.
        at: Stamp,
        /// See [`Event::Delivered`].
        next_seq: Seq,
        /// Which (attempt 0), and after how many milliseconds they are ready; with the top bit set, seconds.
        items: Vec<(DeliveredItem, u32)>,
    },
    /// All that was ready before these ends is gone, and what was dead, if so; what was in flight stays.
    Purged {
        /// The queue.
        queue: QueueId,
        /// Of each band in use, the end of what is purged, and all bytes published to it before that.
        ends: Vec<(Band, Offset, u64)>,
        /// See [`Event::Delivered`].
        next_seq: Seq,
        /// The dead ones too.
        dead: bool,
    },
    /// Messages leave without a delivery: ready ones, which are gone or dead, or dead ones, which are gone.
    Removed {
        /// The queue.
        queue: QueueId,
        /// When, Unix milliseconds of the wall clock.
        at_ms: u64,
        /// Why.
        reason: DeadReason,
        /// They are kept as dead messages.
        keep: bool,
        /// See [`Event::Delivered`].
        next_seq: Seq,
        /// Which: each by its last delivery, or attempt 0 if there was none. Such a one takes itself out of its band's range.
        items: Vec<DeliveredItem>,
    },
    /// Messages were copied to the shard's side log, and are read there from now on. Nothing else of them changes.
    SetAside {
        /// The queue.
        queue: QueueId,
        /// Where the first copy is; the others follow.
        first: Offset,
        /// Which, by their last deliveries when they were copied.
        items: Vec<DeliveryId>,
    },
    /// Dead messages are ready again, as if they had never been delivered.
    Redriven {
        /// The queue.
        queue: QueueId,
        /// Which, each by its last delivery.
        items: Vec<DeliveryId>,
    },
    /// Copies of dead messages are about to be published to another queue.
    Moving {
        /// The queue in which they are dead.
        queue: QueueId,
        /// The other one.
        to: QueueId,
        /// Of each of its bands that had a log, the end.
        ends: Vec<(Band, Offset)>,
        /// Which, each by its last delivery.
        items: Vec<DeliveryId>,
    },
    /// These copies are durable, and their sources gone. Of the others that were on their way there is none.
    Moved {
        /// The queue in which they were dead.
        queue: QueueId,
        /// Which.
        items: Vec<DeliveryId>,
    },
    /// Messages that are not in flight leave, each by itself: what stands in front of them stays. They are cancelled, or copies of
    /// them are about to be published to another queue. Then they are not delivered until [`Event::Moved`] says which copies
    /// are durable; the others are ready again, or still dead.
    Withdrawn {
        /// The queue.
        queue: QueueId,
        /// See [`Event::Delivered`].
        next_seq: Seq,
        /// To which queue they move, and of each of its bands that had a log, the end; none if they are cancelled.
        to: Option<(QueueId, Vec<(Band, Offset)>)>,
        /// Which: each by its last delivery, or attempt 0 if there was none.
        items: Vec<DeliveredItem>,
    },
    /// Delivery stops, or goes on.
    Paused {
        /// The queue.
        queue: QueueId,
        /// Which of both.
        paused: bool,
    },
    /// Something of throttles or holds changes.
    Throttle {
        /// The queue, or [`NO_QUEUE`].
        queue: QueueId,
        /// What.
        change: ThrottleEvent,
    },
}
