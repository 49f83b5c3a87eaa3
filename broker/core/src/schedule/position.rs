//! Whether other messages with its key hold one message back.

use super::Schedule;
use crate::event::Place;

impl Schedule {
    /// The message whose turn it is in this ordering group, if that is another one.
    pub(crate) fn before_in_group(&self, place: Place, group: u64) -> Option<Place> {
        self.groups.first(group).filter(|first| group != 0 && *first != place)
    }

    pub(crate) fn lacks_slot(&self, place: Place, key: u64) -> bool {
        self.slots.key_of(place).is_none() && self.slots.obstacle(key, self.rules.per_key).is_some()
    }
}
