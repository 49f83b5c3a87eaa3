//! `max_in_flight_per_key`: how many messages of each concurrency key are picked or in flight.

use super::index::Obstacle;
use crate::event::Place;
use crate::throttle::{ByHash, shrink};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The hash of each one's key; 0 if it has none.
    out: BTreeMap<Place, u64>,
    counts: ByHash<u32>,
}

impl Slots {
    pub(super) fn key_of(&self, place: Place) -> Option<u64> {
        self.out.get(&place).copied()
    }

    pub(super) fn take(&mut self, place: Place, key: u64) {
        if self.out.insert(place, key).is_none() && key != 0 {
            *self.counts.entry(key).or_default() += 1;
        }
    }

    /// Gives the line that has room now.
    pub(super) fn free(&mut self, place: Place) -> Option<u64> {
        let key = self.out.remove(&place)?;
        let count = self.counts.get_mut(&key)?;
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&key);
            shrink(&mut self.counts);
        }
        Some(key)
    }

    /// How many more messages with this key may go.
    pub(super) fn room(&self, key: u64, max: u32) -> u64 {
        max.saturating_sub(self.counts.get(&key).copied().unwrap_or(0)).into()
    }

    pub(super) fn obstacle(&self, key: u64, max: u32) -> Option<Obstacle> {
        self.counts.get(&key).filter(|count| **count >= max)?;
        Some(Obstacle { line: key, throttle: 0, until: None, is_asked: false })
    }

    /// About what it takes.
    pub(super) fn bytes(&self) -> usize {
        self.out.len() * 3 * size_of::<(Place, u64)>()
    }
}
