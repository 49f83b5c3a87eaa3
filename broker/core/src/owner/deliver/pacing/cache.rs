//! Messages that were in memory for their labels, so that their deliveries need no second read.

use crate::event::Place;
use crate::owner::shard::{Loaded, ahead_messages};
use crate::throttle::Mixed;
use std::collections::{HashMap, VecDeque};

/// It holds what so many reads find.
const READS: usize = 3;

/// The oldest give way: they are the ones that have to wait.
#[derive(Debug, Default)]
pub(super) struct Cache {
    messages: HashMap<Place, Box<Loaded>, Mixed>,
    order: VecDeque<Place>,
    bytes: usize,
    /// The size of a read.
    pub(super) ahead_bytes: usize,
}

impl Cache {
    pub(super) fn put(&mut self, loaded: Loaded) {
        self.bytes += loaded.bytes();
        self.order.push_back(loaded.place);
        self.bytes -=
            self.messages.insert(loaded.place, Box::new(loaded)).map_or(0, |old| old.bytes());
        while (self.order.len() > READS * ahead_messages(self.ahead_bytes)
            || self.bytes > READS * self.ahead_bytes)
            && let Some(oldest) = self.order.pop_front()
        {
            self.take(oldest);
        }
    }

    pub(super) fn take(&mut self, place: Place) -> Option<Loaded> {
        let loaded = self.messages.remove(&place)?;
        self.bytes -= loaded.bytes();
        Some(*loaded)
    }
}
