//! Since when messages have not changed, for the broker's retention.
//!
//! No event has the time of a nack, a redrive or the end of a lease. So a ready entry gets the time at which it is first *seen* as it is,
//! and snapshots keep that. A time that is lost is taken again, later: no message goes early, and deliveries pay nothing.

use super::queue::{Queue, places};
use super::tracked::State;
use crate::api::{Band, Seq, Turn};
use crate::event::wire::{self, Reader};
use crate::event::{BadEvent, Place, codec};
use crate::tree::CollectTree;
use plimsoll::Offset;

/// Of the item in a snapshot.
pub(super) const KIND: u64 = 11;
/// So many times fit into a small part of a snapshot.
const ITEM_TIMES: usize = 128;

/// When an entry was first seen with these attempts and this state, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    at_ms: u64,
    standing: (u32, State),
}

impl Queue {
    fn seen_as_it_is(&self, place: Place, at_ms: u64) -> Option<(Place, Seen)> {
        let of = self.tracked.get(&place)?;
        Some((place, Seen { at_ms, standing: (of.attempts, of.state) }))
    }

    /// None if it has changed since it was last seen.
    fn seen_at(&self, place: Place) -> Option<u64> {
        let (seen, of) = (self.seen.get(&place)?, self.tracked.get(&place)?);
        (seen.standing == (of.attempts, of.state)).then_some(seen.at_ms)
    }

    /// Gives this time to the ready entries that have changed, and says whether there were any.
    pub(crate) fn see_ready(&mut self, wall_ms: u64) -> bool {
        let mut has_news = false;
        let all = self.index.redeliveries.iter().filter_map(|place| {
            let before = self.seen_at(*place);
            has_news |= before.is_none();
            self.seen_as_it_is(*place, before.unwrap_or(wall_ms))
        });
        self.seen = all.collect_tree();
        has_news
    }

    /// The ready entries that have not changed after this time, with their sizes.
    pub(crate) fn unchanged_since(&self, wall_ms: u64) -> Vec<(Seq, Place, u32)> {
        let old = self.seen.keys().filter(|of| self.seen_at(**of).is_some_and(|at| at <= wall_ms));
        old.filter_map(|place| self.tracked.get(place).map(|of| (of.seq, *place, of.bytes)))
            .collect()
    }

    /// Nothing has happened to the message since its publish, so its record tells its age.
    pub(crate) fn is_as_published(&self, place: Place) -> bool {
        self.tracked.get(&place).is_none_or(|of| of.attempts == 0 && !of.redriven)
    }

    /// Lists of ready messages that were never delivered. Each has at most `max`, and begins with the one that has been ready longest.
    pub(crate) fn longest_ready(&self, band: Band, max: usize) -> impl Iterator<Item = Vec<Place>> {
        let unread = if band.turn() == Turn::Due {
            self.due(band, max)
        } else {
            self.oldest_ready(band, max)
        };
        // Those whose turn has come have entries, in any order of age.
        let may_have = band.turn() != Turn::Arrival
            && self.index.redeliveries.len() as u64 > self.index.redelivered;
        let entries =
            self.index.redeliveries.range(places(band)).copied().take_while(move |_| may_have);
        let in_turn = entries.filter(|place| self.is_as_published(*place)).take(max);
        in_turn.map(|place| vec![place]).chain([unread]).filter(|of| !of.is_empty())
    }

    /// The bodies of a snapshot's items.
    pub(super) fn seen_snapshot(&self) -> Vec<Vec<u8>> {
        let all = Vec::from_iter(self.seen.keys().filter_map(|of| Some((*of, self.seen_at(*of)?))));
        let encode = |some: &[(Place, u64)]| {
            let (mut out, mut before) = (Vec::new(), (0, 0));
            for &(place, at_ms) in some {
                place.band.put(&mut out);
                wire::put_step(&mut out, before.0, place.offset.0);
                wire::put_step(&mut out, before.1, at_ms);
                before = (place.offset.0, at_ms);
            }
            out
        };
        all.chunks(ITEM_TIMES).map(encode).collect()
    }

    pub(super) fn restore_seen(&mut self, mut from: Reader<'_>) -> Result<(), BadEvent> {
        let (mut offset, mut at_ms) = (0, 0);
        while from.left() > 0 {
            let band = codec::band(&mut from)?;
            (offset, at_ms) = (from.step(offset)?, from.step(at_ms)?);
            let seen = self.seen_as_it_is(Place { band, offset: Offset(offset) }, at_ms);
            let (place, seen) = seen.ok_or_else(|| from.bad("a time of no message"))?;
            self.seen.insert(place, seen);
        }
        Ok(())
    }
}
