//! Where the *young* messages of a band are: those that an earlier version has left in their shard's log. Pure.

mod replay;
#[cfg(test)]
mod tests;

pub use replay::YoungReplay;

use crate::api::Seq;
use crate::message::decode_head;
use plimsoll::{NewRecord, Offset};
use std::collections::VecDeque;

/// About what an entry takes in its log beside headers and payload.
const OVERHEAD: usize = 48;

/// One young message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slot {
    /// The offset of its entry in the shard's log.
    pub(crate) at: Offset,
    /// About the bytes of its entry; 0 if only its stub is left.
    pub(crate) bytes: u32,
    seq: u64,
    pub(crate) total: u64,
    pub(crate) millis: u64,
}

impl Slot {
    pub(crate) fn new(at: Offset, millis: u64, record: NewRecord<'_>) -> Self {
        let head = decode_head(record.headers);
        let (seq, total) = head.map_or((0, 0), |head| (head.seq.0, head.total));
        let bytes = OVERHEAD + record.headers.len() + record.payload.len();
        Self { at, bytes: u32::try_from(bytes).unwrap_or(u32::MAX), seq, total, millis }
    }

    pub(crate) const fn seq(&self) -> Seq {
        Seq(self.seq)
    }

    pub(crate) const fn is_stub(&self) -> bool {
        self.bytes == 0
    }
}

/// The young messages of one band. Their offsets continue those of the band's log.
#[derive(Debug, Default)]
pub struct Young {
    first: Offset,
    slots: VecDeque<Slot>,
    /// The lowest [`Slot::at`], if it was worked out since the last change.
    oldest: Option<Offset>,
}

impl Young {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The offset of the first, if there is one.
    #[must_use]
    pub fn first(&self) -> Option<Offset> {
        (!self.is_empty()).then_some(self.first)
    }

    /// The offset behind the last, if there is one.
    #[must_use]
    pub fn end(&self) -> Option<Offset> {
        self.first().map(|first| first.plus(self.slots.len() as u64))
    }

    fn count_before(&self, offset: Offset) -> usize {
        let count = usize::try_from(offset.0.saturating_sub(self.first.0));
        count.unwrap_or(usize::MAX).min(self.slots.len())
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<Slot> {
        self.slots.get(self.count_before(offset)).copied().filter(|_| offset >= self.first)
    }

    /// The band's log holds all before `end`.
    pub(crate) fn forget_before(&mut self, end: Offset) {
        if end > self.first {
            self.slots.drain(..self.count_before(end));
            self.slots.shrink_to(2 * self.slots.len());
            (self.first, self.oldest) = (end, None);
        }
    }

    /// The shard's log must be kept from this offset on.
    pub(crate) fn oldest(&mut self) -> Option<Offset> {
        self.oldest = self.oldest.or_else(|| self.slots.iter().map(|slot| slot.at).min());
        self.oldest
    }

    /// About the bytes that they take in the shard's log.
    pub(crate) fn bytes(&self) -> u64 {
        self.slots.iter().map(|slot| u64::from(slot.bytes)).sum()
    }
}
