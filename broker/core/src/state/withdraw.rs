//! Messages that leave out of their turn: they are cancelled, or move to another queue, and what stands in front of them stays.

use super::Frame;
use super::balance::Cause;
use super::queue::{How, Queue, places};
use super::tracked::{State, Tracked};
use super::transfer::Transfer;
use crate::api::{Band, MessageState, QueueId, Seq, Turn};
use crate::bounds;
use crate::event::{DeadReason, DeliveredItem, DeliveryId, Event, Place};
use plimsoll::Offset;

/// Where a message stands, and what is known of it beside its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stands {
    /// Where it stands.
    pub state: MessageState,
    /// How often it was delivered, as it counts.
    pub attempts: u32,
    /// When it was first delivered, Unix milliseconds.
    pub first_delivered_ms: Option<u64>,
    /// See [`Shard::error_of`](super::Shard::error_of).
    pub(super) error: u32,
    redriven: bool,
}

impl Stands {
    /// It goes when its time to live is over.
    #[must_use]
    pub const fn expires(&self) -> bool {
        matches!(self.state, MessageState::Ready | MessageState::Delayed { .. }) && !self.redriven
    }
}

/// Why a message cannot leave now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stays {
    /// It is not there.
    Gone,
    /// It is in flight.
    InFlight,
    /// It is moving to another queue.
    InTransfer,
}

/// How a message could move to another queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Departure {
    /// It must come back from its consumer first.
    pub(crate) is_in_flight: bool,
    /// It is dead here.
    pub(crate) is_dead: bool,
    /// It goes when its time to live is over.
    pub(crate) expires: bool,
}

impl Departure {
    /// Of one that was never delivered.
    pub(crate) const FRESH: Self = Self { is_in_flight: false, is_dead: false, expires: true };
}

impl Queue {
    /// How a message could move to another queue; `None` if it never can, as one that cannot be read, or is just moving. Without
    /// a number it was never delivered.
    #[must_use]
    pub(crate) fn departure(&self, seq: Option<Seq>, place: Place) -> Option<Departure> {
        let Some(seq) = seq else { return Some(Departure::FRESH) };
        let tracked = self.tracked.get(&place)?;
        let is_in_flight = match self.withdrawable(seq, place, tracked.bytes) {
            Ok(_) => false,
            Err(Stays::InFlight) => true,
            Err(Stays::Gone | Stays::InTransfer) => return None,
        };
        let is_dead = match tracked.state {
            State::Dead(DeadReason::Unreadable) => return None,
            State::Dead(_) => true,
            _ => false,
        };
        Some(Departure { is_in_flight, is_dead, expires: !is_dead && !tracked.redriven })
    }

    /// The first of its damaged messages, when that died, and how many there are.
    pub(crate) fn damaged(&self) -> Option<(Seq, u64, u64)> {
        let (seq, place) = self.index.damaged.first()?;
        Some((*seq, self.tracked.get(place)?.at_ms, self.index.damaged.len() as u64))
    }

    /// The place of a message that was delivered before, or is known by itself for another reason. Numbers rise within a band, so
    /// that few entries are looked at.
    #[must_use]
    pub fn find(&self, seq: Seq) -> Option<Place> {
        // A damaged message may have a number out of order.
        if let Some((_, place)) = self.index.damaged.iter().find(|(damaged, _)| *damaged == seq) {
            return Some(*place);
        }
        let is_in_order = |(_, tracked): &(&Place, &Tracked)| {
            tracked.state != State::Dead(DeadReason::Unreadable)
        };
        self.bands.keys().find_map(|band| {
            let all = || self.tracked.range(places(*band));
            let (mut low, mut high) =
                (all().next()?.0.offset.0, all().next_back()?.0.offset.0.saturating_add(1));
            while low < high {
                let middle = low + (high - low) / 2;
                let at = |offset| Place { band: *band, offset: Offset(offset) };
                match self.tracked.range(at(middle)..at(high)).find(is_in_order) {
                    Some((place, tracked)) if tracked.seq == seq => return Some(*place),
                    Some((place, tracked)) if tracked.seq < seq => low = place.offset.0 + 1,
                    // Between the middle and this one there is none.
                    _ => high = middle,
                }
            }
            None
        })
    }

    /// Where a message stands; `None` if it is finished.
    #[must_use]
    pub(crate) fn stands(&self, seq: Seq, place: Place, frame: &Frame) -> Option<Stands> {
        let by_wall = |at_ms: u64| frame.wall_ms.saturating_add(at_ms.saturating_sub(frame.now_ms));
        let Some(tracked) = self.tracked.get(&place) else {
            let state = match self.waits_until(place) {
                Some(due_ms) => MessageState::Delayed { until_ms: by_wall(due_ms) },
                None => MessageState::Ready,
            };
            let (attempts, first_delivered_ms, error, redriven) = (0, None, 0, false);
            let fresh = Stands { state, attempts, first_delivered_ms, error, redriven };
            return (!self.was_taken(place)).then_some(fresh);
        };
        let state = match tracked.state {
            State::Leased | State::Exhausted => MessageState::InFlight {
                consumer: tracked.consumer.clone(),
                until_ms: (tracked.until_ms < u64::MAX).then(|| by_wall(tracked.until_ms)),
            },
            State::Leaving => MessageState::InFlight { consumer: None, until_ms: None },
            State::Late | State::Returned | State::Untouched => MessageState::Ready,
            State::Delayed => MessageState::Delayed { until_ms: by_wall(tracked.until_ms) },
            State::Dead(reason) => MessageState::Dead { reason, died_ms: tracked.at_ms },
        };
        // That tells one which waits alone from one which was never delivered.
        let is_retrying =
            tracked.state == State::Delayed && tracked.attempts > 0 && tracked.first_ms > 0;
        let first_delivered_ms = if is_retrying { Some(tracked.first_ms) } else { tracked.first() };
        let attempts = tracked.counted();
        let (error, redriven) = (tracked.error, tracked.redriven);
        let stands = Stands { state, attempts, first_delivered_ms, error, redriven };
        (tracked.seq == seq).then_some(stands)
    }

    /// How a message leaves that is ready, delayed or dead, by [`Event::Withdrawn`].
    ///
    /// # Errors
    /// Why it cannot.
    pub(crate) fn withdrawable(
        &self,
        seq: Seq,
        place: Place,
        bytes: u32,
    ) -> Result<DeliveredItem, Stays> {
        if let Some(item) = self.leaving(seq, place, bytes) {
            return Ok(item);
        }
        let tracked =
            self.tracked.get(&place).filter(|tracked| tracked.seq == seq).ok_or(Stays::Gone)?;
        match tracked.state {
            State::Leaving => Err(Stays::InTransfer),
            State::Dead(_) if self.is_in_transfer(place) => Err(Stays::InTransfer),
            State::Dead(_) => {
                let id = DeliveryId { seq, place, attempt: tracked.attempts };
                Ok(DeliveredItem { id, bytes: tracked.bytes })
            }
            _ => Err(Stays::InFlight),
        }
    }

    /// How a message leaves that a newer one has replaced. After a crash it may seem to be in flight: no event records the end of a lease.
    pub(crate) fn replaced(&self, seq: Seq, place: Place, bytes: u32) -> Option<DeliveredItem> {
        match self.withdrawable(seq, place, bytes) {
            Err(Stays::InFlight) => Some(DeliveredItem { id: self.last_delivery(place)?, bytes }),
            other => other.ok(),
        }
    }

    /// The events that delete all dead messages but those on their way to another queue, and how many these are.
    /// With `ids`, which are sorted, only those.
    pub(crate) fn plan_purge_dead_among(
        &self,
        queue: QueueId,
        ids: Option<&[Seq]>,
        cause: Cause,
        at_ms: u64,
    ) -> (Vec<Event>, u64) {
        let dead = self.dead(None).filter(|dead| !self.is_in_transfer(dead.place));
        let dead = dead.filter(|dead| ids.is_none_or(|ids| ids.binary_search(&dead.seq).is_ok()));
        let items = dead.filter_map(|dead| {
            Some(DeliveredItem { id: self.last_delivery(dead.place)?, bytes: dead.bytes })
        });
        let items: Vec<_> = items.collect();
        let events = items.chunks(bounds::event_messages()).map(|items| Event::Removed {
            queue,
            at_ms,
            reason: cause.as_reason(),
            keep: false,
            next_seq: self.next_seq(),
            items: items.to_vec(),
        });
        (events.collect(), items.len() as u64)
    }

    /// At most `max` messages behind a place that may be dead letters of another queue, by bands and in the order of their logs;
    /// with their numbers where these are known. One that waits for its time since its publish is none.
    #[must_use]
    pub(crate) fn perhaps_letters(
        &self,
        after: Option<Place>,
        max: usize,
    ) -> Vec<(Place, Option<Seq>)> {
        let mut found = Vec::new();
        for band in self.bands.keys().filter(|band| after.is_none_or(|after| **band >= after.band))
        {
            let left = max - found.len();
            let behind = |place: &Place| after.is_none_or(|after| *place > after);
            // A dead message is no letter any more: it has died here.
            let tracked = self.tracked.range(places(*band)).filter(|(place, _)| behind(place));
            let tracked = tracked.filter(|(_, tracked)| !matches!(tracked.state, State::Dead(_)));
            let tracked = tracked.map(|(place, tracked)| (*place, Some(tracked.seq))).take(left);
            let fresh =
                (band.turn() != Turn::Due).then(|| self.untaken(*band)).into_iter().flatten();
            let fresh = fresh.map(|offset| Place { band: *band, offset }).filter(behind);
            let mut all: Vec<_> =
                tracked.chain(fresh.take(left).map(|place| (place, None))).collect();
            all.sort_unstable();
            found.extend(all.into_iter().take(left));
            if found.len() == max {
                break;
            }
        }
        found
    }

    /// Messages leave by an event, whatever stands in front of them.
    pub(super) fn withdraw(
        &mut self,
        to: Option<&(QueueId, Vec<(Band, Offset)>)>,
        items: &[DeliveredItem],
        finished: &mut Vec<Seq>,
    ) {
        if to.is_some() {
            self.come_back();
        }
        let mut ids = Vec::with_capacity(items.len());
        for item in items {
            let id = item.id;
            let state = self.entry(&id).map(|tracked| tracked.state);
            let is_fresh = !self.tracked.contains_key(&id.place) && id.attempt == 0;
            match (state, to.is_some()) {
                (Some(State::Dead(_)), true) => {}
                (Some(_), true) => self.leave(id.place, |tracked| tracked.state = State::Leaving),
                (Some(State::Dead(reason)), false) => {
                    self.finish(id.place, How::Dead(reason), Cause::Cancelled, finished);
                }
                (Some(_), false) => self.finish(id.place, How::Purged, Cause::Cancelled, finished),
                (None, _) if !is_fresh || !self.take_fresh(item) => continue,
                (None, true) => {
                    self.insert(id.place, Tracked::new(id.seq, item.bytes, State::Leaving));
                }
                (None, false) => self.ledger.book(Cause::Cancelled, 1),
            }
            ids.push(id);
        }
        self.tidy_due();
        if let Some((to, ends)) = to {
            self.transfer = Some(Transfer { to: *to, ends: ends.clone(), items: ids });
        }
    }

    /// What was to move and has not arrived is ready again.
    pub(super) fn come_back(&mut self) {
        for id in self.transfer.take().into_iter().flat_map(|transfer| transfer.items) {
            if self.entry(&id).is_some_and(|tracked| tracked.state == State::Leaving) {
                self.leave(id.place, |tracked| {
                    let never = tracked.counted() == 0;
                    tracked.state = if never { State::Untouched } else { State::Returned };
                });
            }
        }
    }
}
