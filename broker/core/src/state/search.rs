//! What a search has to read of a lane, a message's place in line, and the events that end a message's wait.

use super::queue::places;
use super::tracked::{State, Tracked};
use super::{Frame, Queue, Shard};
use crate::api::{Band, FoundMessage, FoundState, QueueId, Seq, Turn};
use crate::event::{DeliveredItem, DeliveryId, End, Event, Note, Place, Stamp};
use plimsoll::Offset;
use std::ops::Range;

/// The most parts of one window, and the most entries that are looked at for them: the shard's task waits meanwhile.
const PARTS_MAX: usize = 1_024;
const ENTRIES_MAX: usize = 16_384;

/// Messages that follow one another in a lane.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) offsets: Range<Offset>,
    /// None for messages that were never delivered: only their records tell of them.
    pub(crate) entry: Option<Box<PartEntry>>,
}

/// What memory knows of a message.
#[derive(Debug)]
pub(crate) struct PartEntry {
    pub(crate) found: FoundMessage,
    pub(crate) relocated: Option<Offset>,
    /// It is gone when its time to live is over.
    pub(crate) expires: bool,
}

impl Tracked {
    fn found_state(&self) -> FoundState {
        match self.state {
            State::Leased | State::Exhausted | State::Leaving => FoundState::InFlight,
            State::Dead(_) => FoundState::Dead,
            State::Untouched => FoundState::Ready,
            State::Delayed if self.attempts == 0 => FoundState::Delayed,
            State::Delayed | State::Late | State::Returned => FoundState::Retrying,
        }
    }
}

impl Shard {
    /// The messages from `from` on that may be in a state, and up to where that is all of them. Those that were never delivered are
    /// taken only up to `fresh_end`.
    pub(crate) fn search_parts(
        &self,
        queue: &Queue,
        (from, fresh_end): (Place, Offset),
        state: Option<FoundState>,
        frame: &Frame,
    ) -> (Vec<Part>, Offset) {
        let (band, mut parts) = (from.band, Vec::<Part>::new());
        let mut end = queue.band(band).map_or(Offset(0), |of| of.end).max(from.offset);
        if matches!(state, None | Some(FoundState::Dead)) {
            end = queue.pages.first_closed(from).map_or(end, |first| first.clamp(from.offset, end));
        }
        let may_be_delayed = state == Some(FoundState::Delayed) && band.turn() == Turn::Due;
        if matches!(state, None | Some(FoundState::Ready)) || may_be_delayed {
            end = end.min(fresh_end);
            let fresh = from.offset.max(queue.cursor(band)).min(end)..end;
            match queue.unordered.get(&band).filter(|of| of.taken.len() > 0) {
                None => parts.push(Part { offsets: fresh, entry: None }),
                Some(unordered) => {
                    for at in unordered.taken.missing(fresh) {
                        if let Some(last) = parts.last_mut().filter(|of| of.offsets.end == at) {
                            last.offsets.end = at.plus(1);
                        } else if parts.len() < PARTS_MAX {
                            parts.push(Part { offsets: at..at.plus(1), entry: None });
                        } else {
                            end = at;
                            break;
                        }
                    }
                }
            }
        }
        let most = parts.len() + PARTS_MAX;
        for (nth, (place, of)) in queue.tracked.range(from..Place { band, offset: end }).enumerate()
        {
            if nth == ENTRIES_MAX || parts.len() == most {
                end = place.offset;
                break;
            } else if state.is_none_or(|state| state == of.found_state()) {
                let entry = Some(Box::new(self.part_entry(queue.relocated_at(*place), of, frame)));
                parts.push(Part { offsets: place.offset..place.offset.plus(1), entry });
            }
        }
        parts.retain(|part| part.offsets.start < end.min(part.offsets.end));
        parts.sort_unstable_by_key(|part| part.offsets.start);
        (parts, end)
    }

    fn part_entry(&self, relocated: Option<Offset>, of: &Tracked, frame: &Frame) -> PartEntry {
        let has_end = matches!(of.state, State::Leased | State::Delayed) && of.until_ms < u64::MAX;
        let left_ms = of.until_ms.saturating_sub(frame.now_ms);
        let reason = if let State::Dead(reason) = of.state { Some(reason) } else { None };
        let found = FoundMessage {
            state: of.found_state(),
            attempts: of.counted(),
            until_ms: has_end.then(|| frame.wall_ms.saturating_add(left_ms)),
            ended_ms: reason.map(|_| of.at_ms),
            consumer: of.consumer.as_ref().map(ToString::to_string),
            reason: reason.map(|reason| reason.name().to_owned()),
            error: self.errors.get(of.error).map(str::to_owned),
            ..FoundMessage::default()
        };
        let expires = !of.state.in_flight() && reason.is_none() && !of.redriven;
        PartEntry { found, relocated, expires }
    }
}

impl Queue {
    /// Where a search goes on. None behind the last lane.
    pub(crate) fn search_from(&self, from: Place) -> Option<Place> {
        let start = |band: Band| if band == from.band { from.offset } else { Offset(0) };
        let mut lanes = self.bands.range(from.band..);
        let (&band, _) = lanes.find(|(band, lane)| start(**band) < lane.end())?;
        Some(Place { band, offset: start(band) })
    }

    /// Of a message that has an entry.
    pub(crate) fn seq_and_state(&self, place: Place) -> Option<(Seq, FoundState)> {
        self.tracked.get(&place).map(|of| (of.seq, of.found_state()))
    }

    pub(crate) fn ready_in(&self, band: Band) -> u64 {
        self.fresh_ready(band) + self.index.redeliveries.range(places(band)).count() as u64
    }

    /// How many ready messages with a higher priority, and with the same, go before this one if keys do not matter. None unless it
    /// is ready.
    pub(crate) fn ahead_of(&self, place: Place) -> Option<(u64, u64)> {
        let Place { band, offset } = place;
        let higher = self.bands().filter(|(of, _)| of.priority() > band.priority());
        let higher = higher.map(|(of, _)| self.ready_in(of)).sum();
        let bands = [Turn::Arrival, Turn::Due, Turn::Key].map(|turn| band.by(turn));
        let mut read =
            bands.into_iter().flat_map(|of| self.before_turns(of).chain(self.in_turn(of)));
        if self.was_taken(place) {
            return Some((higher, read.position(|of| of == place)? as u64));
        }
        let unread = if band.turn() == Turn::Due {
            self.all_due(band).position(|of| of == place)? as u64
        } else {
            let taken = self.unordered.get(&band).map_or(0, |of| of.taken.below(offset));
            self.fresh_ready(band.by(Turn::Due))
                + offset.0.saturating_sub(self.cursor(band).0 + taken)
        };
        Some((higher, read.count() as u64 + unread))
    }

    /// Where a message stands, and the events that make it ready if it waits for its time. Every version knows these events.
    pub(crate) fn plan_run_now(
        &self,
        queue: QueueId,
        DeliveredItem { id, bytes }: DeliveredItem,
        (at, next_seq): (Stamp, Seq),
    ) -> (FoundState, Vec<Event>) {
        match self.tracked.get(&id.place) {
            None if self.waits_until(id.place).is_none() => (FoundState::Ready, Vec::new()),
            None => {
                let items = vec![(DeliveredItem { id, bytes }, 0)];
                (FoundState::Delayed, vec![Event::PutOff { queue, at, next_seq, items }])
            }
            // A delivery that is undone costs no attempt, and leaves the message ready.
            Some(of) if of.state == State::Delayed => {
                let id = DeliveryId { attempt: of.attempts.saturating_add(1), ..id };
                let (items, note) = (vec![DeliveredItem { id, bytes }], Note::default());
                let events = vec![
                    Event::Delivered { queue, at, lease_ms: 0, consumer: None, next_seq, items },
                    Event::Ended { queue, end: End::Undone, note, items: vec![id] },
                ];
                (of.found_state(), events)
            }
            Some(of) => (of.found_state(), Vec::new()),
        }
    }
}
