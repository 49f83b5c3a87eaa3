//! A queue's balance: its confirmed messages are those that it holds, and those that have left.
//!
//! The two sides are counted apart. What was confirmed comes from the ends of the logs. A departure is booked only where an event names
//! it. Moving a cursor books nothing, so a message that a cursor passes by mistake shows as missing.

use super::queue::{Queue, places};
use crate::api::{Balance, Band};
use crate::event::wire::{self, Reader};
use crate::event::{BadEvent, DeadReason, codec};
use plimsoll::Offset;
use std::ops::Range;

/// Of the event [`Reconciled`], and of the ledger's item in a snapshot.
pub(crate) const KIND: u64 = 0x0d;

/// Why a message has left. Snapshots have the counts in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Acknowledged,
    Cancelled,
    Purged,
    Expired,
    Dropped,
    Moved,
    Released,
}

impl Cause {
    /// The reason that stands for it in an event that deletes dead messages. They have their own reason of death.
    pub(super) const fn as_reason(self) -> DeadReason {
        match self {
            Self::Purged => DeadReason::Rejected,
            Self::Moved => DeadReason::Attempts,
            Self::Expired => DeadReason::Expired,
            _ => DeadReason::Dropped,
        }
    }

    pub(crate) fn of_removal(reason: DeadReason) -> Self {
        let mut causes = [Self::Purged, Self::Moved, Self::Expired].into_iter();
        causes.find(|cause| cause.as_reason() == reason).unwrap_or(Self::Dropped)
    }
}

/// What a queue has booked. All sums wrap, because their terms may come from a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    left: [u64; Cause::Released as usize + 1],
    gaps: u64,
    /// Offsets whose messages had left before the counting began, less those that are delivered again.
    uncounted: u64,
    /// How many were missing at the last check.
    noticed: i64,
    /// Messages may be missing though the code is right: a record is damaged, or a snapshot says so.
    pub(super) is_excused: bool,
}

impl Ledger {
    pub(super) const fn book(&mut self, cause: Cause, count: u64) {
        self.left[cause as usize] = self.left[cause as usize].wrapping_add(count);
    }

    pub(super) const fn book_gaps(&mut self, count: u64) {
        self.gaps = self.gaps.wrapping_add(count);
    }

    fn figures(&mut self) -> impl Iterator<Item = &mut u64> {
        self.left.iter_mut().chain([&mut self.gaps, &mut self.uncounted])
    }
}

/// The event by which an operator ends a wrong balance. The messages in these ranges are ready again. Without any, the missing ones
/// are released.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reconciled(pub(crate) Vec<(Band, Range<Offset>)>);

impl Reconciled {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        for (band, range) in &self.0 {
            band.put(out);
            wire::put_number(out, range.start.0);
            wire::put_number(out, range.end.0);
        }
    }

    pub(super) fn decode(mut from: Reader<'_>) -> Result<Self, BadEvent> {
        let mut ranges = Vec::new();
        while from.left() > 0 {
            ranges.push((codec::band(&mut from)?, Offset(from.number()?)..Offset(from.number()?)));
        }
        Ok(Self(ranges))
    }
}

fn sum(numbers: impl IntoIterator<Item = u64>) -> u64 {
    numbers.into_iter().fold(0, u64::wrapping_add)
}

impl Queue {
    /// What became of its messages.
    #[must_use]
    pub fn balance(&self) -> Balance {
        let (Ledger { left, gaps, uncounted, .. }, counts) = (&self.ledger, self.counts());
        // During a load, events name messages before the log has said where it ends.
        let ends = self.bands.values().map(|band| band.end.0.max(sum([band.cursor.0, band.taken])));
        let confirmed = sum(ends).wrapping_sub(sum([*gaps, *uncounted]));
        let held = sum([counts.ready, counts.delayed, counts.in_flight, counts.dead]);
        let [acknowledged, cancelled, purged, expired, dropped, moved, released] = *left;
        Balance {
            confirmed,
            held,
            acknowledged,
            cancelled,
            purged,
            expired,
            dropped,
            moved,
            released,
            missing: confirmed.wrapping_sub(held).wrapping_sub(sum(*left)).cast_signed(),
            gaps: *gaps,
        }
    }

    /// Says how many messages are missing, and notes where they can be: between the floors of the last good check and what is taken now.
    pub(crate) fn check_balance(&mut self) -> i64 {
        let missing = self.balance().missing;
        let has_changed = std::mem::replace(&mut self.ledger.noticed, missing) != missing;
        for band in Vec::from_iter(self.bands.keys().copied()) {
            if missing == 0 {
                let floor = self.floor(band);
                self.band_mut(band).suspect = (floor, floor);
            } else if has_changed {
                self.band_mut(band).suspect.1 = self.taken_to(band);
            }
        }
        missing
    }

    /// From here on a band's records must stay whole, because missing messages may be among them.
    pub(crate) fn suspect_from(&self, band: Band) -> Option<Offset> {
        self.band(band).filter(|_| self.balance().missing != 0).map(|state| state.suspect.0)
    }

    /// The event that delivers again all that [the last check](Self::check_balance) suspects.
    pub(crate) fn plan_redelivery(&self) -> Reconciled {
        Reconciled(
            self.bands().map(|(band, state)| (band, state.suspect.0..state.suspect.1)).collect(),
        )
    }

    pub(crate) fn reconcile(&mut self, Reconciled(ranges): &Reconciled) {
        if ranges.is_empty() {
            return self.write_off(Cause::Released);
        }
        // A replay has none open.
        self.close_pages();
        ranges.iter().for_each(|(band, range)| self.rewind(*band, range.clone()));
        // Finished messages that come again count as confirmed once more.
        self.rebase(0);
    }

    /// The messages of a range that have no entry are as if they had never been taken.
    fn rewind(&mut self, band: Band, range: Range<Offset>) {
        let Some(state) = self.bands.get_mut(&band).filter(|_| !range.is_empty()) else { return };
        let taken = &mut self.unordered.entry(band).or_default().taken;
        taken.remove_all(range.clone());
        (range.end.0..state.cursor.0).for_each(|offset| taken.insert(Offset(offset)));
        self.tracked.range(places(band)).for_each(|(place, _)| taken.insert(place.offset));
        state.cursor = state.cursor.min(range.start);
        self.tidy(band, Offset(u64::MAX));
    }

    /// Books all that is missing.
    pub(super) fn write_off(&mut self, cause: Cause) {
        self.ledger.book(cause, self.balance().missing.try_into().unwrap_or(0));
        self.rebase(0);
    }

    /// Changes what counts as confirmed, so that this many are missing.
    pub(super) fn rebase(&mut self, missing: i64) {
        let excess = self.balance().missing.wrapping_sub(missing);
        self.ledger.is_excused &= missing != 0;
        self.ledger.uncounted = self.ledger.uncounted.wrapping_add_signed(excess);
    }

    /// In tests, each change of a queue must leave its balance right.
    pub(super) fn assert_balance(&self) {
        if cfg!(any(test, all(feature = "failpoints", debug_assertions)))
            && !self.ledger.is_excused
            && !std::thread::panicking()
        {
            let balance = self.balance();
            assert!(balance.missing == 0 || planted!("read_skips_ahead"), "wrong: {balance:?}");
        }
    }

    /// The body of the ledger's item in a snapshot. None if a queue that begins with what it holds has the same balance.
    pub(super) fn ledger_snapshot(&self) -> Option<Vec<u8>> {
        let Balance { confirmed, held, missing, gaps, .. } = self.balance();
        if (confirmed, missing, gaps) == (held, 0, 0) {
            return None;
        }
        let mut out = Vec::new();
        self.ledger.clone().figures().for_each(|figure| wire::put_number(&mut out, *figure));
        if missing != 0 {
            wire::put_number(&mut out, self.ledger.noticed.cast_unsigned());
            self.plan_redelivery().encode(&mut out);
        }
        Some(out)
    }

    pub(super) fn restore_ledger(&mut self, mut from: Reader<'_>) -> Result<(), BadEvent> {
        for figure in self.ledger.figures() {
            *figure = from.number()?;
        }
        if from.left() > 0 {
            (self.ledger.noticed, self.ledger.is_excused) = (from.number()?.cast_signed(), true);
            for (band, range) in Reconciled::decode(from)?.0 {
                self.band_mut(band).suspect = (range.start, range.end);
            }
        }
        Ok(())
    }
}
