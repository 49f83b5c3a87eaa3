//! What a queue stores for throttles, and what a scheduler needs to know of its messages.

use super::Ready;
use super::queue::Queue;
use super::tracked::State;
use crate::api::{Band, Turn};
use crate::event::{DeadReason, DeliveryId, Hold, Place, Stamp, ThrottleEvent, ThrottleSet};
use std::collections::BTreeMap;

/// Most queues have none.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pacing {
    sets: BTreeMap<String, ThrottleSet>,
    hold: Option<Hold>,
    is_out_of_order: bool,
}

/// Messages that have changed since the scheduler last asked.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Every change of an entry is noted, not only that it is ready.
    pub(super) notes_all: bool,
    pub(crate) entries: Vec<Place>,
    /// Messages whose delay has ended before their first delivery, in that order.
    pub(crate) due: Vec<Place>,
}

/// Where a message stands for the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It has no entry yet.
    Fresh,
    Ready(Ready),
    InFlight,
    Delayed,
    /// Finished or dead.
    Over,
}

impl Queue {
    pub(super) fn apply_throttle(&mut self, event: &ThrottleEvent) {
        let pacing = self.pacing.get_or_insert_default();
        match event {
            ThrottleEvent::Declared(session, set) if set.throttles.is_empty() => {
                drop(pacing.sets.remove(session))
            }
            ThrottleEvent::Declared(session, set) => {
                drop(pacing.sets.insert(session.clone(), set.clone()))
            }
            ThrottleEvent::OutOfOrder(is) => pacing.is_out_of_order = *is,
            ThrottleEvent::QueueHeld(hold) => pacing.hold = (hold.for_ms > 0).then_some(*hold),
            ThrottleEvent::Excused(items) => items.iter().for_each(|id| self.excuse(id)),
            ThrottleEvent::Cancelling(items) => items.iter().for_each(|id| self.mark_cancelled(id)),
            ThrottleEvent::NotRedriven(items) => {
                items.iter().for_each(|id| self.update(id.place, |of| of.redriven = false));
            }
            ThrottleEvent::Drawn { .. }
            | ThrottleEvent::Counted { .. }
            | ThrottleEvent::BucketHeld(..) => {}
        }
        self.pacing.take_if(|pacing| **pacing == Pacing::default());
    }

    fn excuse(&mut self, id: &DeliveryId) {
        if self.entry(id).is_some_and(|tracked| tracked.state.held() && tracked.counted() > 0) {
            self.leave(id.place, |tracked| {
                tracked.spent += 1;
                tracked.state =
                    if tracked.counted() == 0 { State::Untouched } else { State::Returned };
            });
        } else if self.entry(id).is_some_and(|of| of.state == State::Delayed && of.counted() > 0) {
            self.update(id.place, |tracked| tracked.spent += 1);
        }
    }

    /// Events that build again what [`Self::apply_throttle`] has built. In a snapshot they follow the entries.
    pub(super) fn pacing_snapshot(&self) -> Vec<ThrottleEvent> {
        let excused = self.tracked.iter().filter(|(_, of)| of.spent > 0 && !of.redriven);
        let excused = excused.filter_map(|(place, _)| self.last_delivery(*place));
        let mut events: Vec<_> = excused.map(|id| ThrottleEvent::NotRedriven(vec![id])).collect();
        events.extend(
            self.sets().iter().map(|(id, set)| ThrottleEvent::Declared(id.clone(), set.clone())),
        );
        events.extend(self.cancelled().map(|id| ThrottleEvent::Cancelling(vec![id])));
        events.extend(self.hold().map(ThrottleEvent::QueueHeld));
        events.extend(self.is_out_of_order().then_some(ThrottleEvent::OutOfOrder(true)));
        events
    }

    /// What each session has declared.
    pub(crate) fn sets(&self) -> &BTreeMap<String, ThrottleSet> {
        self.pacing.as_ref().map_or(const { &BTreeMap::new() }, |pacing| &pacing.sets)
    }

    /// From its settings or its sessions.
    pub(crate) fn has_throttles(&self) -> bool {
        !self.sets().is_empty() || !self.settings().throttles.is_empty()
    }

    /// The last hold of the whole queue, which may be over.
    pub(crate) fn hold(&self) -> Option<Hold> {
        self.pacing.as_ref()?.hold
    }

    /// How long the whole queue is still held.
    pub(crate) fn held_ms(&self, now: impl FnOnce() -> Stamp) -> u64 {
        self.hold().map_or(0, |hold| hold.left_ms(&now()))
    }

    /// See [`ThrottleEvent::OutOfOrder`].
    pub(crate) fn is_out_of_order(&self) -> bool {
        self.pacing.as_ref().is_some_and(|pacing| pacing.is_out_of_order)
    }

    /// Its messages leave in the order of the log. A node before 0.5.0 takes all in front of such a message along.
    pub(crate) fn is_in_order(&self, band: Band) -> bool {
        band.turn() == Turn::Arrival && !self.is_out_of_order()
    }

    /// Whether an event that takes these messages, in this order, would take others along on such a node.
    pub(crate) fn would_skip(&self, places: impl Iterator<Item = Place> + Clone) -> bool {
        self.bands.keys().filter(|band| self.is_in_order(**band)).any(|band| {
            let fresh =
                places.clone().filter(|place| place.band == *band && !self.was_taken(*place));
            fresh.zip(self.untaken(*band)).any(|(place, next)| place.offset != next)
        })
    }

    pub(crate) fn phase(&self, place: Place) -> Phase {
        if !self.was_taken(place) {
            return Phase::Fresh;
        }
        match self.tracked.get(&place).map(|tracked| tracked.state) {
            // Its key waits, because nobody has chosen to go on without it.
            Some(State::Dead(DeadReason::Unreadable))
                if !self.settings().ordering_key.is_empty() =>
            {
                Phase::Delayed
            }
            None | Some(State::Dead(_)) => Phase::Over,
            Some(State::Delayed) => Phase::Delayed,
            Some(State::Leased | State::Exhausted | State::Leaving) => Phase::InFlight,
            Some(State::Late | State::Returned | State::Untouched) => {
                self.ready(place).map_or(Phase::Over, Phase::Ready)
            }
        }
    }

    /// Begins to note changes. All that is there counts as changed.
    pub(crate) fn watch(&mut self, notes_all: bool) {
        let entries = self.tracked.keys().copied().collect();
        let due = self.bands.keys().flat_map(|band| self.due(*band, usize::MAX)).collect();
        self.index.changes = Some(Box::new(Changes { notes_all, entries, due }));
    }

    pub(crate) fn unwatch(&mut self) {
        self.index.changes = None;
    }

    pub(crate) fn take_changes(&mut self) -> Changes {
        let Some(changes) = self.index.changes.as_deref_mut() else { return Changes::default() };
        std::mem::replace(changes, Changes { notes_all: changes.notes_all, ..Changes::default() })
    }
}
