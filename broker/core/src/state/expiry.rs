//! When ready messages expire, as far as that is known. Their records say it: here it is only remembered, so that what has
//! expired is found without reading what has not.

use super::queue::{BandState, Queue};
use super::tracked::State;
use crate::api::{Band, Seq, Turn};
use crate::event::{DeliveredItem, DeliveryId, Place};

/// When a message expires, where that is not known: its record must be read.
pub const UNKNOWN: u64 = 0;
/// When a message expires that does not.
pub const NEVER: u64 = u64::MAX;

impl BandState {
    /// When the first message expires that was never delivered, in the boot clock's milliseconds.
    const fn expires(&self) -> u64 {
        match self.fresh() {
            0 => NEVER,
            _ if self.head.0.0 == self.cursor.0 => self.head.1,
            _ => UNKNOWN,
        }
    }
}

impl Queue {
    /// When the first of those messages expires that are delivered next of their band or were delivered before, in the boot
    /// clock's milliseconds. [`UNKNOWN`] while the record of one must be read for that.
    #[must_use]
    pub(crate) fn next_expiry(&self) -> u64 {
        let again = self.index.mortal.first().map_or(NEVER, |(at, _)| *at);
        self.heads().map(|(_, band)| band.expires()).fold(again, u64::min)
    }

    /// The bands whose first message is the next. Of the others none is looked at before its turn, and a topic has no times to live.
    fn heads(&self) -> impl Iterator<Item = (Band, &BandState)> {
        self.bands().filter(|(band, _)| band.turn() == Turn::Arrival && self.settings.is_queue())
    }

    /// When anything is to happen by time alone, in the boot clock's milliseconds.
    pub(super) fn next_look(&self) -> Option<u64> {
        let expiry = Some(self.next_expiry()).filter(|at| *at < NEVER && !self.is_sweeping);
        self.next_change().into_iter().chain(expiry).min()
    }

    /// At most `max` ready or delayed messages that have expired by `now_ms`, as far as is known, and of each band the first that was never
    /// delivered.
    #[must_use]
    pub(crate) fn perhaps_expired(&self, now_ms: u64, max: usize) -> Vec<Place> {
        let again = self.index.mortal.iter().take_while(|(at, _)| *at <= now_ms).take(max);
        let fresh = self.heads().filter(|(_, state)| state.expires() <= now_ms);
        let fresh = fresh.map(|(band, state)| Place { band, offset: state.cursor });
        again.map(|(_, place)| *place).chain(fresh).collect()
    }

    /// A message expires then, in the boot clock's milliseconds: one that was delivered, or the first of a band that was not. In
    /// memory only.
    pub fn set_expiry(&mut self, place: Place, at_ms: u64) {
        if self.tracked.contains_key(&place) {
            self.update(place, |tracked| tracked.expires_ms = at_ms);
        } else if self.band(place.band).is_some_and(|band| band.cursor == place.offset) {
            self.band_mut(place.band).head = (place.offset, at_ms);
        }
    }

    /// How a message leaves that is ready or delayed: by its last delivery, or none. `None` if it is neither, as one in flight.
    #[must_use]
    pub(crate) fn leaving(&self, seq: Seq, place: Place, bytes: u32) -> Option<DeliveredItem> {
        let item = |attempt, bytes| DeliveredItem { id: DeliveryId { seq, place, attempt }, bytes };
        match self.tracked.get(&place) {
            Some(tracked) => {
                let waits =
                    self.index.redeliveries.contains(&place) || tracked.state == State::Delayed;
                waits.then(|| item(tracked.attempts, tracked.bytes))
            }
            None => (!self.was_taken(place)).then(|| item(0, bytes)),
        }
    }
}
