//! Where a topic begins, and where a subscription stands in it. Both have one band, with the offsets of the topic's log.

use super::Queue;
use super::balance::Cause;
use super::pages::Summary;
use super::queue::places;
use crate::api::{Band, Seq};
use crate::event::wire::{self, Reader};
use crate::event::{BadEvent, Place};
use plimsoll::Offset;

/// Of [`Positioned`] in the event log, and of the [`Record`] in a snapshot.
pub(crate) const KIND: u64 = 0x29;
/// The band of topics and subscriptions.
pub(crate) const TOPIC_BAND: Band = Band::DEFAULT;
/// One event passes at most so many messages behind the cursor.
pub(crate) const PASS_MAX: u64 = 1 << 16;

/// The point in a topic's log between two messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Boundary {
    /// Of the message after it.
    pub(crate) offset: Offset,
    /// Of all messages before it.
    pub(crate) bytes: u64,
    /// The id of the message before it, or 0, and when that was published.
    pub(crate) last_id: u64,
    pub(crate) last_ms: u64,
}

impl Boundary {
    pub(crate) const fn next_id(&self) -> Seq {
        Seq(self.last_id.saturating_add(1))
    }
}

/// What happens to the messages on one side of a boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    /// Those between this offset and the boundary never were the queue's. The boundary has only their bytes.
    Pass(Offset),
    /// A subscription gets those after it again.
    Replay,
    /// A subscription misses those before it, at this Unix time.
    Miss(u64),
    /// A topic deletes those before it for its retention.
    Expire,
    /// The same on request.
    Purge,
}

/// The event that moves the cursor of a topic or a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Positioned(pub(crate) Move, pub(crate) Boundary);

impl Positioned {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self(how, Boundary { offset, bytes, last_id, last_ms }) = *self;
        let (code, value) = match how {
            Move::Pass(from) => (0, from.0),
            Move::Replay => (1, 0),
            Move::Miss(at_ms) => (2, at_ms),
            Move::Expire => (3, 0),
            Move::Purge => (4, 0),
        };
        encode(&[code, value, offset.0, bytes, last_id, last_ms])
    }

    pub(super) fn decode(from: Reader<'_>) -> Option<Self> {
        let [code, value, offset, bytes, last_id, last_ms] = decode(from).ok()?;
        let all =
            [Move::Pass(Offset(value)), Move::Replay, Move::Miss(value), Move::Expire, Move::Purge];
        let how = *all.get(usize::try_from(code).ok()?)?;
        Some(Self(how, Boundary { offset: Offset(offset), bytes, last_id, last_ms }))
    }
}

/// What those events leave beside the cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) replays: u64,
    pub(crate) missed: u64,
    pub(crate) missed_ms: u64,
    /// The last message that a topic has deleted, or 0, and when that was published.
    deleted_id: u64,
    deleted_ms: u64,
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        encode(&[self.replays, self.missed, self.missed_ms, self.deleted_id, self.deleted_ms])
    }

    pub(super) fn decode(from: Reader<'_>) -> Result<Self, BadEvent> {
        let [replays, missed, missed_ms, deleted_id, deleted_ms] = decode(from)?;
        Ok(Self { replays, missed, missed_ms, deleted_id, deleted_ms })
    }
}

fn encode(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    numbers.iter().for_each(|number| wire::put_number(&mut out, *number));
    out
}

fn decode<const COUNT: usize>(mut from: Reader<'_>) -> Result<[u64; COUNT], BadEvent> {
    let mut numbers = [0; COUNT];
    for number in &mut numbers {
        *number = from.number()?;
    }
    from.end().map(|()| numbers)
}

impl Queue {
    /// A subscription knows where it starts.
    pub(crate) const fn is_positioned(&self) -> bool {
        self.position.is_some()
    }

    pub(crate) fn position(&self) -> Record {
        self.position.as_deref().copied().unwrap_or_default()
    }

    /// Where the messages of a topic begin.
    pub(crate) fn beginning(&self) -> Boundary {
        let Record { deleted_id: last_id, deleted_ms: last_ms, .. } = self.position();
        let band = self.band(TOPIC_BAND).copied().unwrap_or_default();
        Boundary { offset: band.cursor, bytes: band.consumed, last_id, last_ms }
    }

    /// Applies the event. A replay expects that no page has messages on both sides of its boundary.
    pub(crate) fn reposition(&mut self, &Positioned(how, to): &Positioned) {
        let (mut record, missing) = (self.position(), self.balance().missing);
        match how {
            Move::Pass(from) => self.pass_range(from, to),
            Move::Replay => {
                self.forget_taken(to);
                record.replays = record.replays.wrapping_add(1);
            }
            Move::Miss(at_ms) => {
                record.missed = record.missed.wrapping_add(self.advance(to, Cause::Dropped));
                record.missed_ms = at_ms;
            }
            Move::Expire => drop(self.advance(to, Cause::Expired)),
            Move::Purge => drop(self.advance(to, Cause::Purged)),
        }
        if to.last_id > record.deleted_id {
            (record.deleted_id, record.deleted_ms) = (to.last_id, to.last_ms);
            // The log may be empty now, and then cannot tell the next load which ids were given.
            self.next_seq = self.next_seq.max(to.next_id().0);
        }
        self.position = Some(Box::new(record));
        // What is passed does not count as confirmed, and what comes again counts once more.
        self.rebase(missing);
    }

    /// Gives up the messages before a boundary that were never taken, and says how many.
    fn advance(&mut self, to: Boundary, cause: Cause) -> u64 {
        let count = self.fresh_before(TOPIC_BAND, to.offset);
        self.ledger.book(cause, count);
        let band = self.band_mut(TOPIC_BAND);
        (band.cursor, band.consumed) = (band.cursor.max(to.offset), band.consumed.max(to.bytes));
        self.tidy(TOPIC_BAND, Offset(u64::MAX));
        count
    }

    fn pass_range(&mut self, from: Offset, to: Boundary) {
        let at = |offset| Place { band: TOPIC_BAND, offset: Offset(offset) };
        if from >= to.offset || self.was_taken(at(to.offset.0 - 1)) {
            return;
        }
        let band = self.band_mut(TOPIC_BAND);
        band.consumed = band.consumed.saturating_add(to.bytes);
        if from <= band.cursor {
            band.cursor = to.offset;
            return self.tidy(TOPIC_BAND, Offset(u64::MAX));
        }
        for offset in from.0..to.offset.0.min(from.0.saturating_add(PASS_MAX)) {
            self.take_out(at(offset));
        }
    }

    /// The messages after a boundary are as if they had never been taken.
    fn forget_taken(&mut self, from: Boundary) {
        let first = Place { band: TOPIC_BAND, offset: from.offset };
        self.close_pages();
        let pages = self.pages.iter().filter(|page| page.from(first).is_some());
        for page in Vec::from_iter(pages.map(Summary::at)) {
            self.remove_page(page);
        }
        let later = self.tracked.range(first..=*places(TOPIC_BAND).end());
        for place in Vec::from_iter(later.map(|(place, _)| *place)) {
            self.drop_entry(place);
        }
        let band = self.band_mut(TOPIC_BAND);
        (band.cursor, band.consumed) =
            (band.cursor.min(from.offset), band.consumed.min(from.bytes));
        self.tidy(TOPIC_BAND, from.offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A load applies the events first, and may then find no message in the log.
    #[test]
    fn the_ids_of_deleted_messages_are_not_given_again() {
        for how in [Move::Expire, Move::Purge] {
            let mut topic = Queue::default();
            let end = Boundary { offset: Offset(2), bytes: 9, last_id: 12, last_ms: 1 };
            topic.reposition(&Positioned(how, end));
            topic.confirmed(TOPIC_BAND, end.offset, 0, Seq(1));
            assert_eq!(topic.next_seq(), Seq(13));
        }
    }
}
