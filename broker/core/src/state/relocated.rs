//! Messages that were copied to the shard's side log, so that the files they stood in can go.

use super::pages::Summary;
use super::queue::Queue;
use super::tracked::{State, Tracked};
use crate::api::{Band, QueueId, Seq};
use crate::event::{DeliveredItem, DeliveryId, Event, Place, Stamp};
use plimsoll::Offset;
use std::collections::{BTreeMap, BTreeSet};

/// Where the copies are. A message keeps its place as its name: receipts and events go by it.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Relocated {
    places: BTreeMap<Place, Offset>,
    order: BTreeSet<(Offset, Place)>,
    /// Copies of messages that no event names but the one about the copy, as version 0.1 wrote them.
    unnamed: BTreeMap<Place, Unnamed>,
}

/// A copy of a message that may be in no other log any more, and has no entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unnamed {
    /// Its number.
    pub seq: Seq,
    /// Where it was published.
    pub place: Place,
    /// Where it is in the side log.
    pub at: Offset,
}

impl Relocated {
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn put(&mut self, place: Place, at: Offset) {
        self.remove(place);
        self.places.insert(place, at);
        self.order.insert((at, place));
    }

    pub(super) fn remove(&mut self, place: Place) {
        if let Some(at) = self.places.remove(&place) {
            self.order.remove(&(at, place));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Place, Offset)> {
        self.places.iter().map(|(place, at)| (*place, *at))
    }
}

/// A message that keeps a file, or a page of dead messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Which, by its last delivery.
    pub id: DeliveryId,
    /// Where its record is: in its band's log, or in the side log.
    pub at: Offset,
    /// Its size.
    pub bytes: u32,
    /// The page, if it is one.
    pub(crate) page: Option<Offset>,
}

impl Queue {
    /// Where in the side log a message is, if it was moved.
    #[must_use]
    pub(crate) fn relocated_at(&self, place: Place) -> Option<Offset> {
        self.relocated.places.get(&place).copied()
    }

    /// Messages below a band's cursor that still stand in its log, the oldest first.
    pub(crate) fn kept(&self, band: Band) -> impl Iterator<Item = Kept> {
        let tracked = self.tracked.range(super::queue::places(band));
        let stay = tracked.filter(|(place, _)| !self.relocated.places.contains_key(place));
        stay.map(|(place, tracked)| {
            let id = DeliveryId { seq: tracked.seq, place: *place, attempt: tracked.attempts };
            Kept { id, at: place.offset, bytes: tracked.bytes, page: None }
        })
    }

    /// Messages that stand in the side log, the first there first.
    pub(crate) fn kept_relocated(&self) -> impl Iterator<Item = Kept> {
        self.relocated.order.iter().filter_map(|(at, place)| {
            let tracked = self.tracked.get(place)?;
            let id = DeliveryId { seq: tracked.seq, place: *place, attempt: tracked.attempts };
            Some(Kept { id, at: *at, bytes: tracked.bytes, page: None })
        })
    }

    /// The first offset that it needs of the side log.
    pub(crate) fn side_floor(&self) -> Option<Offset> {
        let firsts = self.kept_relocated().take(1).chain(self.pages.keeping(None).take(1));
        firsts.map(|first| first.at).min()
    }

    /// The last one.
    pub(crate) fn side_last(&self) -> Option<Offset> {
        let copy = self.relocated.order.last().map(|(at, _)| *at);
        copy.max(self.pages.iter().last().map(Summary::at))
    }

    /// The events that say that messages were copied to the side log, one after the other from `first` on.
    ///
    /// What was read a little before its turn has an entry in memory only. It gets one by an event, too: a start would look for
    /// it in a file that is gone.
    #[must_use]
    pub(crate) fn plan_relocation(
        &self,
        queue: QueueId,
        at: Stamp,
        first: Offset,
        items: Vec<DeliveryId>,
    ) -> Vec<Event> {
        let never = items.iter().filter(|id| id.attempt == 0);
        let never = never.filter_map(|id| {
            let (bytes, _) = self.known(id)?;
            Some((DeliveredItem { id: *id, bytes }, 0))
        });
        let never: Vec<_> = never.collect();
        let next_seq = self.next_seq();
        let named =
            (!never.is_empty()).then_some(Event::PutOff { queue, at, next_seq, items: never });
        named.into_iter().chain([Event::SetAside { queue, first, items }]).collect()
    }

    /// Messages were copied to the side log, one after the other from `first` on.
    pub(super) fn relocate(&mut self, first: Offset, items: &[DeliveryId]) {
        for (nth, id) in (0..).zip(items) {
            let Some(at) = first.0.checked_add(nth).map(Offset) else { return };
            let (place, seq) = (id.place, id.seq);
            match self.tracked.get(&place) {
                Some(tracked) if tracked.seq == seq => self.relocated.put(place, at),
                None if id.attempt == 0 && !self.was_taken(place) => {
                    self.relocated.unnamed.insert(place, Unnamed { seq, place, at });
                }
                // One that was finished meanwhile stays so.
                _ => {}
            }
        }
    }

    /// The copies of messages that no event names and that stood in a band before `head`, where its log begins: they are in the
    /// side log only. Each is told once, and those behind it are forgotten.
    pub(crate) fn take_unnamed(&mut self, band: Band, head: Offset) -> Vec<Unnamed> {
        let all = self.relocated.unnamed.extract_if(super::queue::places(band), |_, _| true);
        let all: Vec<_> = all.map(|(_, one)| one).filter(|one| one.place.offset < head).collect();
        let stays =
            |one: &Unnamed| !self.was_taken(one.place) || self.tracked.contains_key(&one.place);
        all.into_iter().filter(stays).collect()
    }

    /// A message is in the side log only, where its copy was read.
    pub(crate) fn restore_relocated(&mut self, one: Unnamed, bytes: u32) {
        let Unnamed { seq, place, at } = one;
        let item = DeliveredItem { id: DeliveryId { seq, place, attempt: 0 }, bytes };
        if self.take_fresh(&item) {
            self.insert(place, Tracked::new(seq, bytes, State::Untouched));
        }
        // It may have been delivered since.
        if self.tracked.get(&place).is_some_and(|tracked| tracked.seq == seq) {
            self.relocated.put(place, at);
        }
    }
}
