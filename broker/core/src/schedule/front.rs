//! How far each band was looked through, and what is to be read next.

use super::index::{BandCount, Candidate};
use super::lines::{Stage, Tier};
use super::sweep::Sweep;
use super::{STEPS_MAX, Schedule};
use crate::api::{Band, Turn};
use crate::bounds;
use crate::event::Place;
use crate::state::{BandState, Queue};
use crate::throttle::Label;
use plimsoll::Offset;

/// A band has so many messages in the index whatever the budget says, so that other queues cannot starve it.
const INDEXED_MIN: u64 = 128;
/// A sweep rests so many times as long as it has read.
const SWEEP_REST: u64 = 4;
/// The shortest rest between two passes.
const PASS_REST_US: u64 = 20_000;

#[derive(Debug, Default)]
pub(super) struct Front {
    /// Nothing is in the index from here on.
    next: Offset,
    /// The size of the last look, and how many of the band's messages waited before it.
    records: usize,
    waited: u64,
    /// It found so many new classes that a larger one would be cut short.
    is_diverse: bool,
    pub(super) sweep: Option<Sweep>,
    rests_until: u64,
}

/// A part of a band's log whose labels are needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Look {
    pub(crate) band: Band,
    pub(crate) from: Offset,
    pub(crate) records: usize,
    is_sweep: bool,
}

/// What a look has found.
#[derive(Debug)]
pub(crate) struct Found {
    /// In the order of the log.
    pub(crate) labels: Vec<(Offset, Label)>,
    /// Where its reader has stopped.
    pub(crate) next: Offset,
    /// How long it has read, in microseconds.
    pub(crate) took: u64,
}

impl Look {
    /// Its messages will probably be delivered soon.
    pub(crate) fn is_worth_keeping(&self) -> bool {
        self.records == bounds::look_min()
    }
}

impl Schedule {
    /// The bands with messages behind their fronts, the highest first, each with its front and its end. Delayed messages are not
    /// looked for: the state tells when they are due.
    pub(super) fn unseen(&self, state: &Queue) -> impl Iterator<Item = (Band, Offset, Offset)> {
        let bands = state.bands().filter(|(band, _)| band.turn() != Turn::Due);
        let bands = bands.map(|(band, of)| (band, self.front(band).max(of.cursor()), of.end()));
        bands.filter(|(_, front, end)| front < end)
    }

    fn front(&self, band: Band) -> Offset {
        self.fronts.get(&band).map_or(Offset(0), |front| front.next)
    }

    fn has_room(&self, band: Band) -> bool {
        !self.budget.is_spent() || self.index.band(band).all < INDEXED_MIN
    }

    /// Turns by key need all keys. Otherwise the first messages that can go are enough.
    fn wants_more(&self, band: Band) -> bool {
        band.turn() == Turn::Key || self.index.band(band).hopeful < bounds::hopeful_messages()
    }

    /// Messages that go before those of this tier in the index are about to be read.
    pub(super) fn must_wait(&self, state: &Queue, tier: Tier) -> bool {
        // Due messages are read in their order. Others that are unread may be the oldest of their tier.
        self.unread
            .keys()
            .next()
            .is_some_and(|unread| *unread < tier || (*unread == tier && tier.stage() != Stage::Due))
            || self
                .unseen(state)
                .any(|(band, ..)| Tier::new(band, Stage::New) < tier && self.has_room(band))
    }

    /// What is to be read now. The last looks must have ended.
    pub(crate) fn looks(&mut self, state: &Queue, now: u64) -> Vec<Look> {
        let mut looks = Vec::new();
        for (band, from, end) in self.unseen(state).collect::<Vec<_>>() {
            let grows = self.has_room(band) && self.wants_more(band);
            let BandCount { all, hopeful } = self.index.band(band);
            let front = self.fronts.entry(band).or_default();
            if grows {
                let parked = (all - hopeful)
                    .saturating_sub(std::mem::replace(&mut front.waited, all - hopeful));
                front.records =
                    if band.turn() == Turn::Key && end.0 - from.0 > bounds::look_min() as u64 {
                        bounds::look_max()
                    } else if parked > front.records as u64 / 2 {
                        (front.records * 4).min(bounds::look_max()).max(bounds::look_min())
                    } else {
                        bounds::look_min()
                    };
                if front.is_diverse {
                    front.records = front.records.min(STEPS_MAX);
                }
                looks.push(Look { band, from, records: front.records, is_sweep: false });
            } else if hopeful == 0
                && now >= front.rests_until
                && front.sweep.as_ref().is_none_or(|of| of.found.is_empty())
            {
                front.sweep.take_if(|sweep| sweep.is_at_end);
                let from = front.sweep.get_or_insert_with(|| Sweep::new(from, now)).next.max(from);
                looks.push(Look { band, from, records: bounds::look_max(), is_sweep: true });
            }
        }
        looks
    }

    pub(crate) fn looked(&mut self, state: &mut Queue, look: Look, found: Found, now: u64) {
        let band = look.band;
        // Behind the end stand messages that are not confirmed yet.
        let end = state.band(band).map_or(Offset(0), BandState::end);
        let (mut next, mut swept) = (look.from, Vec::new());
        let classes = self.index.len();
        for (offset, label) in found.labels.into_iter().take_while(|(offset, _)| *offset < end) {
            state.pass_gap(band, next..offset);
            next = offset.plus(1);
            let one = Candidate {
                place: Place { band, offset },
                stage: Stage::New,
                label,
                is_single: false,
            };
            if look.is_sweep {
                swept.push(one);
            } else if self.index.len() - classes >= STEPS_MAX {
                self.fronts.entry(band).or_default().is_diverse = true;
                return;
            } else if offset >= self.front(band) && !self.advance(state, &one) {
                return;
            }
        }
        state.pass_gap(band, next..found.next);
        let next = next.max(found.next.min(end));
        let front = self.fronts.entry(band).or_default();
        if !look.is_sweep {
            front.next = front.next.max(next);
            front.is_diverse =
                (self.index.len() - classes) * bounds::look_max() > look.records * STEPS_MAX;
        }
        if let Some(sweep) = front.sweep.as_mut().filter(|_| look.is_sweep) {
            (sweep.next, sweep.found, sweep.is_at_end) = (next, swept.into(), next >= end);
            front.rests_until =
                now + found.took * SWEEP_REST + if next >= end { PASS_REST_US } else { 0 };
        }
        front.sweep.take_if(|_| front.next >= end);
    }

    /// Moves a front over its next message, if the index has room for it.
    fn advance(&mut self, state: &Queue, one: &Candidate) -> bool {
        if !state.was_taken(one.place) {
            if !self.has_room(one.place.band) {
                return false;
            }
            self.index.add(one);
            self.account();
        }
        self.fronts.entry(one.place.band).or_default().next = one.place.offset.plus(1);
        true
    }

    /// Takes a message that was just published, if it is the next one to be read. Says whether it did.
    pub(crate) fn published(
        &mut self,
        state: &Queue,
        place: Place,
        label: impl FnOnce() -> Label,
    ) -> bool {
        let band = place.band;
        let is_next =
            band.turn() != Turn::Due && self.front(band).max(state.cursor(band)) == place.offset;
        is_next
            && self.wants_more(band)
            && self.advance(
                state,
                &Candidate { place, stage: Stage::New, label: label(), is_single: false },
            )
    }
}
