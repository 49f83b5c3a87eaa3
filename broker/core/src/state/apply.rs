//! How events change a queue. Total: an event that fits nothing changes nothing, since it may come from a disk.

use super::Frame;
use super::balance::Cause;
use super::pages::Summary;
use super::queue::{Finished, How, Queue, places};
use super::tracked::{State, Tracked};
use super::transfer::Transfer;
use crate::api::{Band, Seq, Turn};
use crate::event::{DeadReason, DeliveredItem, DeliveryId, End, Event, Place, Stamp};
use crate::name::ConsumerName;
use plimsoll::Offset;

impl Queue {
    /// Applies an event that is about this queue. Messages that it finishes go to `finished`.
    pub(super) fn apply(&mut self, event: &Event, frame: &Frame, finished: &mut Vec<Seq>) {
        match event {
            Event::Delivered { at, lease_ms, consumer, next_seq, items, .. } => {
                self.next_seq = self.next_seq.max(next_seq.0);
                let consumer = consumer.as_ref().map(|name| self.index.share(name));
                for item in items {
                    let (band, bit) =
                        (item.id.place.band, 1 << (item.id.place.band.priority() % 64));
                    let keyed = band.turn() == Turn::Key;
                    self.keyed_last = self.keyed_last & !bit | if keyed { bit } else { 0 };
                    self.deliver(item, at, *lease_ms, consumer.as_ref(), frame);
                }
            }
            Event::Ended { end, note, items, .. } => {
                for id in items {
                    self.ended(id, *end, note.at_ms, finished);
                }
            }
            Event::Extended { at, lease_ms, items, .. } => {
                for id in items {
                    if self.entry(id).is_some_and(|tracked| tracked.state == State::Leased) {
                        self.update(id.place, |tracked| tracked.lease(at, *lease_ms, frame));
                    }
                }
            }
            Event::Returned { at, items, .. } => {
                for (id, delay_ms) in items {
                    if self.entry(id).is_some_and(|tracked| tracked.state.held()) {
                        self.leave(id.place, |tracked| tracked.delay(at, *delay_ms, frame));
                    }
                }
            }
            Event::PutOff { at, next_seq, items, .. } => {
                self.next_seq = self.next_seq.max(next_seq.0);
                for (item, delay_ms) in items {
                    if item.id.attempt == 0 && self.take_fresh(item) {
                        let mut tracked = Tracked::new(item.id.seq, item.bytes, State::Delayed);
                        tracked.delay(at, *delay_ms, frame);
                        self.insert(item.id.place, tracked);
                    }
                }
                self.tidy_due();
            }
            Event::Purged { ends, next_seq, dead, .. } => {
                self.next_seq = self.next_seq.max(next_seq.0);
                if *dead {
                    let pages = Vec::from_iter(self.pages.iter().map(Summary::at));
                    self.delete_pages(&pages, Cause::Purged);
                }
                for (band, end, total) in ends {
                    self.purge(*band, *end, *total, *dead, finished);
                }
                // A purge always frees a queue's files. One without ends only stores the next number.
                if !ends.is_empty() {
                    self.write_off(Cause::Purged);
                }
            }
            Event::Removed { at_ms, reason, keep, next_seq, items, .. } => {
                self.next_seq = self.next_seq.max(next_seq.0);
                let mut places = items.iter().map(|item| item.id.place);
                let takes_due = places.any(|of| of.band.turn() == Turn::Due && !self.was_taken(of));
                for item in items {
                    let dead = keep.then_some(*at_ms);
                    self.remove(item, *reason, dead, finished);
                }
                if takes_due {
                    self.tidy_due();
                }
            }
            Event::SetAside { first, items, .. } => self.relocate(*first, items),
            Event::Withdrawn { next_seq, to, items, .. } => {
                self.next_seq = self.next_seq.max(next_seq.0);
                self.withdraw(to.as_ref(), items, finished);
            }
            Event::Moving { to, ends, items, .. } => {
                self.come_back();
                let (to, ends, items) = (*to, ends.clone(), items.clone());
                self.transfer = Some(Transfer { to, ends, items });
            }
            Event::Moved { items, .. } => self.end_transfer(items, finished),
            Event::Redriven { items, .. } => items.iter().for_each(|id| self.redriven(id)),
            Event::Throttle { change, .. } => self.apply_throttle(change),
            Event::Paused { paused, .. } => self.paused = *paused,
        }
    }

    /// The entry whose last delivery this is.
    pub(super) fn entry(&self, id: &DeliveryId) -> Option<&Tracked> {
        let tracked = self.tracked.get(&id.place)?;
        (tracked.seq == id.seq && tracked.attempts == id.attempt).then_some(tracked)
    }

    fn deliver(
        &mut self,
        item: &DeliveredItem,
        at: &Stamp,
        lease_ms: u64,
        consumer: Option<&ConsumerName>,
        frame: &Frame,
    ) {
        let DeliveredItem { id, bytes } = *item;
        if let Some(tracked) = self.tracked.get(&id.place) {
            let next = tracked.seq == id.seq && tracked.attempts.checked_add(1) == Some(id.attempt);
            if next && !matches!(tracked.state, State::Dead(_)) {
                self.take_turn(id.place);
                self.update(id.place, |tracked| {
                    // That a delay is over is known to memory only.
                    tracked.returned_before =
                        matches!(tracked.state, State::Returned | State::Delayed);
                    tracked.attempts = id.attempt;
                    tracked.consumer = consumer.cloned();
                    if tracked.counted() == 1 {
                        tracked.first_ms = at.wall_ms;
                    }
                    tracked.lease(at, lease_ms, frame);
                });
            }
            return;
        }
        if id.attempt == 0 || !self.take_fresh(item) {
            return;
        }
        let mut tracked = Tracked {
            first_ms: at.wall_ms,
            consumer: consumer.cloned(),
            attempts: id.attempt,
            ..Tracked::new(id.seq, bytes, State::Leased)
        };
        tracked.lease(at, lease_ms, frame);
        self.index.link(id.place, &tracked);
        self.tracked.insert(id.place, tracked);
    }

    /// Takes a message that was never delivered out of its band's range; `false` if it is not in it. Those in front of it stay:
    /// the event that took them may be lost.
    pub(super) fn take_fresh(&mut self, item: &DeliveredItem) -> bool {
        let place = item.id.place;
        // The last offset of all has none behind it where the cursor could stand.
        if self.was_taken(place) || place.offset.0 == u64::MAX {
            return false;
        }
        let band = self.band_mut(place.band);
        band.consumed = band.consumed.saturating_add(u64::from(item.bytes));
        self.take_out(place);
        true
    }

    /// A message leaves that is ready, or whose lease has ended, which is known to memory only: it is dead since `dead`, or
    /// gone. So is one that was dead.
    fn remove(
        &mut self,
        item: &DeliveredItem,
        reason: DeadReason,
        dead: Option<u64>,
        finished: &mut Vec<Seq>,
    ) {
        let (DeliveredItem { id, bytes }, cause) = (*item, Cause::of_removal(reason));
        if let Some(tracked) = self.tracked.get(&id.place) {
            let this = tracked.seq == id.seq && tracked.attempts == id.attempt;
            match (tracked.state, dead) {
                _ if !this => {}
                (State::Dead(reason), None) => {
                    self.finish(id.place, How::Dead(reason), cause, finished)
                }
                (State::Dead(_), Some(_)) => {}
                (_, Some(at_ms)) => self.leave(id.place, |tracked| tracked.die(reason, at_ms)),
                (_, None) => self.finish(id.place, How::Dead(reason), cause, finished),
            }
            return;
        }
        if id.attempt > 0 || !self.take_fresh(item) {
            return;
        }
        if let Some(at_ms) = dead {
            let tracked = Tracked::new(id.seq, bytes, State::Dead(reason));
            self.insert(id.place, Tracked { at_ms, ..tracked });
        } else {
            self.ledger.book(cause, 1);
        }
    }

    fn ended(&mut self, id: &DeliveryId, end: End, at_ms: u64, finished: &mut Vec<Seq>) {
        let Some(tracked) = self.tracked.get(&id.place).filter(|tracked| tracked.seq == id.seq)
        else {
            return;
        };
        // What cannot be read dies when it was to be delivered once more; its event may name that delivery or the last.
        let unreadable =
            end == End::Dead(DeadReason::Unreadable) && !matches!(tracked.state, State::Dead(_));
        let attempt = tracked.attempts == id.attempt
            || (unreadable && tracked.attempts.checked_add(1) == Some(id.attempt));
        if !attempt || !(tracked.state.held() || unreadable) {
            return;
        }
        match end {
            End::Acked => self.finish(id.place, How::Acked, Cause::Acknowledged, finished),
            End::Nacked => self.leave(id.place, |of| (of.state, of.lapses) = (State::Returned, 0)),
            End::Dead(reason) => self.leave(id.place, |tracked| tracked.die(reason, at_ms)),
            End::Undone => self.leave(id.place, Tracked::undo),
        }
    }

    /// A delivery ends, and its message stays.
    pub(super) fn leave(&mut self, place: Place, change: impl FnOnce(&mut Tracked)) {
        self.end_attempt(place);
        self.update(place, |tracked| {
            tracked.consumer = None;
            change(tracked);
        });
    }

    pub(super) fn finish(&mut self, place: Place, how: How, cause: Cause, finished: &mut Vec<Seq>) {
        let had_entry = self.retire(place, how, finished);
        self.ledger.book(cause, had_entry.into());
    }

    /// Drops an entry, and remembers how it ended. False if there is none.
    pub(super) fn retire(&mut self, place: Place, how: How, finished: &mut Vec<Seq>) -> bool {
        let Some(tracked) = self.drop_entry(place) else { return false };
        if let State::Dead(_) = tracked.state {
            self.buried.push(tracked.seq);
        }
        let done = Finished { attempt: tracked.attempts, how };
        // Remember a message once: a duplicate in the eviction order would evict it early.
        if tracked.attempts > 0 && self.finished.insert(tracked.seq, done).is_none() {
            finished.push(tracked.seq);
        }
        true
    }

    fn purge(&mut self, band: Band, end: Offset, total: u64, dead: bool, finished: &mut Vec<Seq>) {
        self.ledger.book(Cause::Purged, self.fresh_before(band, end));
        let state = self.band_mut(band);
        if end >= state.cursor {
            (state.cursor, state.consumed) = (end, total);
            self.tidy(band, Offset(u64::MAX));
        }
        let before = *places(band).start()..Place { band, offset: end };
        let again: Vec<Place> = self.index.redeliveries.range(before.clone()).copied().collect();
        for place in again {
            self.finish(place, How::Purged, Cause::Purged, finished);
        }
        let delayed = self.index.delayed.iter().map(|(_, place)| *place);
        let delayed = delayed.filter(|place| place.band == band && place.offset < end);
        for place in delayed.collect::<Vec<_>>() {
            self.finish(place, How::Purged, Cause::Purged, finished);
        }
        if !dead {
            return;
        }
        let dead = self.index.dead.iter().map(|(_, place)| *place);
        for place in dead.filter(|place| before.contains(place)).collect::<Vec<_>>() {
            if let Some(State::Dead(reason)) = self.tracked.get(&place).map(|tracked| tracked.state)
            {
                self.finish(place, How::Dead(reason), Cause::Purged, finished);
            }
        }
    }
}
