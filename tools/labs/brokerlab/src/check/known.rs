//! What is kept of each message.

/// What is known of one message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Known {
    /// Its number where it was published; 0 as long as it is not known (numbers are kept one higher).
    pub(super) id: u32,
    /// Its number where it was moved to when it had died; kept one higher.
    pub(super) moved: u32,
    /// When the latest delivery was got, or its acknowledgement was answered.
    pub(super) seen_ms: u32,
    /// It was not stored before this.
    pub(super) sent_ms: u32,
    /// It was stored by then, if it was; 0 as long as there is no answer.
    pub(super) stored_ms: u32,
    /// Its payload's; what is more than fits counts as less.
    pub(super) bytes: u16,
    /// How long it lives, in tenths of a second; 0 for ever.
    pub(super) ttl: u16,
    /// The most attempts seen, over all its lives: a message that was moved or redriven begins another.
    pub(super) attempts: u16,
    /// Of those, the ones of its former lives.
    pub(super) before: u16,
    pub(super) flags: u16,
    /// Where it was published.
    pub(super) queue: u8,
    /// Its priority.
    pub(super) band: u8,
}

pub(super) const SENT: u16 = 1;
pub(super) const CONFIRMED: u16 = 1 << 1;
pub(super) const REFUSED: u16 = 1 << 2;
/// It may have been stored: a publish of it had no definite answer.
pub(super) const UNKNOWN: u16 = 1 << 3;
pub(super) const DELIVERED: u16 = 1 << 4;
/// Finished by an answer.
pub(super) const FINISHED: u16 = 1 << 5;
/// Perhaps finished: an acknowledgement had no answer, and its repetition came too late to tell.
pub(super) const PERHAPS: u16 = 1 << 6;
/// Its consumer has asked for its end, and it was not delivered since.
pub(super) const LEAVING: u16 = 1 << 7;
/// Rejected, where that is not the end of it.
pub(super) const DEAD: u16 = 1 << 8;
/// It was moved to the dead-letter queue, and seen there.
pub(super) const MOVED: u16 = 1 << 9;
/// It is redriven, and was not delivered since.
pub(super) const REDRIVEN: u16 = 1 << 10;
/// It was redriven at some time.
pub(super) const AGAIN: u16 = 1 << 11;
/// A consumer asked to reject it.
pub(super) const REJECTING: u16 = 1 << 12;

impl Known {
    pub(super) fn is(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    pub(super) fn id(&self) -> Option<u64> {
        self.id.checked_sub(1).map(u64::from)
    }

    pub(super) fn ttl_ms(&self) -> u64 {
        u64::from(self.ttl) * 100
    }

    /// It is stored for certain, and not finished for certain.
    pub(super) fn is_open(&self) -> bool {
        self.is(CONFIRMED | DELIVERED) && !self.is(FINISHED)
    }

    /// Messages and bytes that it takes of its queue's limits, for certain.
    pub(super) fn room(&self) -> (u64, u64) {
        match self.is_open() && !self.is(PERHAPS | LEAVING | DEAD | MOVED) {
            true => (1, self.bytes.into()),
            false => (0, 0),
        }
    }
}

/// A number as it is kept; those beyond are not told apart, and not looked at by [`Ids`] either.
pub(super) fn kept(id: u64) -> u32 {
    u32::try_from(id + 1).unwrap_or(u32::MAX)
}
