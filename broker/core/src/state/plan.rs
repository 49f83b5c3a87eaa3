//! What is delivered next.

use super::queue::{BandState, Queue, places};
use super::tracked::{State, Tracked};
use crate::api::{Band, QueueId, Turn};
use crate::bounds;
use crate::event::{DeliveredItem, DeliveryId, End, Event, Note, Place};
use plimsoll::Offset;

/// A message that is ready again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ready {
    /// Its next delivery.
    pub id: DeliveryId,
    /// How often it was delivered then, as it counts.
    pub attempts: u32,
    /// Its size.
    pub bytes: u32,
    /// When it was first delivered, Unix milliseconds; `None` if that delivery reached nobody.
    pub first_delivered_ms: Option<u64>,
    /// It was redriven: its time to live does not count any more.
    pub lasting: bool,
}

/// What is delivered next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A message once more.
    Again(Ready),
    /// Messages of a band that were never delivered, as many as there are offsets from one to before another. Those behind the
    /// first may stand further on, as others between them have left.
    Fresh {
        /// The band.
        band: Band,
        /// Where the first is.
        from: Offset,
        /// The end, if none between them has left.
        to: Offset,
    },
}

impl Next {
    /// A place is within it.
    #[must_use]
    pub fn holds(&self, place: Place) -> bool {
        match self {
            Self::Again(ready) => ready.id.place == place,
            Self::Fresh { band, from, to } => {
                place.band == *band && (*from..*to).contains(&place.offset)
            }
        }
    }
}

impl Queue {
    /// What is delivered next, whether or not it is paused.
    #[must_use]
    pub fn next(&self) -> Option<Next> {
        self.plan(1).pop()
    }

    /// At most `max` messages in the order of delivery: high priorities first, and of one what was delivered before what was
    /// not. A range of fresh ones is no longer than what is left of `max`. Nothing changes; applying a delivery of a part of
    /// it makes room for the next plan.
    ///
    /// Of a priority, messages with a fairness key and those without one go first in turns.
    #[must_use]
    pub fn plan(&self, max: usize) -> Vec<Next> {
        let (mut plan, mut left) = (Vec::new(), max);
        let mut before = None;
        for (band, _) in self.bands() {
            let band = band.by(Turn::Arrival);
            if before.replace(band) == Some(band) {
                continue;
            }
            let keyed = band.by(Turn::Key);
            let due = band.by(Turn::Due);
            let again = self.before_turns(band).chain(self.before_turns(due));
            let again = again.chain(self.in_turn(due)).chain(self.before_turns(keyed));
            self.plan_redeliveries(again, &mut left, &mut plan);
            let keyed_last = self.keyed_last & (1 << (band.priority() % 64)) != 0;
            for band in if keyed_last { [band, keyed] } else { [keyed, band] } {
                if band == keyed {
                    self.plan_redeliveries(self.in_turn(keyed), &mut left, &mut plan);
                    continue;
                }
                let Some(state) = self.band(band) else { continue };
                let count = state.fresh().min(left as u64);
                if count > 0 {
                    let from = state.cursor;
                    plan.push(Next::Fresh { band, from, to: from.plus(count) });
                    left -= usize::try_from(count).unwrap_or(left);
                }
            }
            if left == 0 {
                break;
            }
        }
        plan
    }

    /// The same of the messages that have their entries.
    pub(crate) fn plan_entries(&self, mut max: usize) -> Vec<Next> {
        let (mut plan, bands) = (Vec::new(), self.bands().map(|(band, _)| band));
        let again = bands.flat_map(|band| self.before_turns(band).chain(self.in_turn(band)));
        self.plan_redeliveries(again, &mut max, &mut plan);
        plan
    }

    /// As [`Self::plan`], with ranges that hold nothing else, so that there are several of a band where some have left; and of each band at
    /// least `most` fresh ones, if there are as many, for those who leave some of them out.
    #[must_use]
    pub(crate) fn plan_exact(&self, max: usize, most: usize) -> Vec<Next> {
        let mut exact = Vec::new();
        for next in self.plan(max) {
            let Next::Fresh { band, from, to } = next else {
                exact.push(next);
                continue;
            };
            let count = usize::try_from(to.0 - from.0).unwrap_or(usize::MAX).max(most);
            for offset in self.untaken(band).take(count) {
                match exact.last_mut() {
                    Some(Next::Fresh { band: of, to, .. }) if *of == band && *to == offset => {
                        *to = offset.plus(1);
                    }
                    _ => exact.push(Next::Fresh { band, from: offset, to: offset.plus(1) }),
                }
            }
        }
        exact
    }

    /// Adds the oldest `max` ready messages of each band whose messages a plan names only once they are promoted.
    pub(crate) fn add_unread(&self, plan: &mut Vec<Next>, max: usize) {
        let bands = self.bands().map(|(band, _)| band).filter(|band| band.turn() != Turn::Arrival);
        let places = bands.flat_map(|band| self.oldest_ready(band, max));
        plan.extend(places.map(|Place { band, offset }| Next::Fresh {
            band,
            from: offset,
            to: offset.plus(1),
        }));
        plan.sort_by_key(|next| {
            std::cmp::Reverse(match next {
                Next::Again(ready) => ready.id.place.band.priority(),
                Next::Fresh { band, .. } => band.priority(),
            })
        });
    }

    fn plan_redeliveries(
        &self,
        again: impl Iterator<Item = Place>,
        left: &mut usize,
        plan: &mut Vec<Next>,
    ) {
        for ready in again.filter_map(|place| self.ready(place)).take(*left) {
            plan.push(Next::Again(ready));
            *left -= 1;
        }
    }

    pub(super) fn ready(&self, place: Place) -> Option<Ready> {
        let tracked = self.tracked.get(&place)?;
        let attempt = tracked.attempts.saturating_add(1);
        let id = DeliveryId { seq: tracked.seq, place, attempt };
        let attempts = tracked.counted().saturating_add(1);
        let (first_delivered_ms, lasting) = (Tracked::first(tracked), tracked.redriven);
        Some(Ready { id, attempts, bytes: tracked.bytes, first_delivered_ms, lasting })
    }

    /// The last deliveries of what is ready for another one in a band, the oldest message first.
    pub(crate) fn redeliveries(&self, band: Band) -> impl Iterator<Item = DeliveredItem> {
        self.index.redeliveries.range(places(band)).filter_map(|place| {
            let bytes = self.tracked.get(place)?.bytes;
            Some(DeliveredItem { id: self.last_delivery(*place)?, bytes })
        })
    }

    /// The events of a purge, in order, none of them long: to be staged together, with nothing between. A lease that has
    /// ended is known to memory only, and after a restart runs again: so what is ready for that is given back first, or it
    /// would outlive the purge.
    #[must_use]
    pub(crate) fn plan_purge(&self, queue: QueueId, dead: bool) -> Vec<Event> {
        let late = self.index.redeliveries.iter();
        let late = late.filter(|place| {
            self.tracked.get(place).is_some_and(|tracked| tracked.state == State::Late)
        });
        let late: Vec<_> = late.filter_map(|place| self.last_delivery(*place)).collect();
        let given_back = late.chunks(bounds::event_messages());
        let mut events: Vec<_> = given_back
            .map(|items| Event::Ended {
                queue,
                end: End::Nacked,
                note: Note::default(),
                items: items.to_vec(),
            })
            .collect();
        let end = |(band, state): (Band, &BandState)| {
            // A cursor beyond the known end, while a load goes on, must not be taken back.
            (band, state.end.max(state.cursor), state.total.max(state.consumed))
        };
        let ends = self.bands().map(end).collect();
        events.push(Event::Purged { queue, ends, next_seq: self.next_seq(), dead });
        events
    }
}
