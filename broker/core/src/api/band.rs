//! The logs of a queue, by priority and by whose turn it is.

use std::cmp::Ordering;

/// In which order the messages of a log are delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Turn {
    /// As they were published.
    Arrival,
    /// Round robin by their tenants and fairness keys.
    Key,
    /// As their delays end.
    Due,
}

/// A priority, 0 to 9, of which the higher goes first, and an order of delivery: of each in use a queue has a log.
///
/// Bands are ordered by priority. Those of publishers are in order of [`Turn::Arrival`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Band(u8);

impl Default for Band {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Ord for Band {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.priority(), self.turn()).cmp(&(other.priority(), other.turn()))
    }
}

impl PartialOrd for Band {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Band {
    /// Where a message goes that names none.
    pub const DEFAULT: Self = Self(4);
    /// The first of all in their order.
    pub(crate) const FIRST: Self = Self(0);
    /// The last one in their order.
    pub const LAST: Self = Self(19);
    /// How many bands there are.
    const ALL: u8 = 30;
    /// How many priorities there are.
    pub const COUNT: usize = 10;

    /// A priority, in order of arrival; `None` above 9.
    #[must_use]
    pub const fn new(priority: u8) -> Option<Self> {
        if (priority as usize) < Self::COUNT { Some(Self(priority)) } else { None }
    }

    /// The band with a number that [`get`](Self::get) gave; `None` above 29.
    #[must_use]
    pub const fn stored(number: u8) -> Option<Self> {
        if number < Self::ALL { Some(Self(number)) } else { None }
    }

    /// All of them, the first in their order first.
    pub fn all() -> impl Iterator<Item = Self> {
        let turns = [Turn::Arrival, Turn::Key, Turn::Due];
        (0..10).flat_map(move |priority| turns.map(|turn| Self(priority).by(turn)))
    }

    /// The number, as it is stored: the priority, and 10 more for messages with a delay, 20 for those with a fairness key or a tenant.
    #[must_use]
    pub const fn get(self) -> u8 {
        self.0
    }

    /// The priority.
    #[must_use]
    pub const fn priority(self) -> u8 {
        self.0 % 10
    }

    /// In which order its messages are delivered.
    #[must_use]
    pub const fn turn(self) -> Turn {
        match self.0 / 10 {
            0 => Turn::Arrival,
            1 => Turn::Due,
            _ => Turn::Key,
        }
    }

    /// The band of the same priority with this order.
    #[must_use]
    pub const fn by(self, turn: Turn) -> Self {
        match turn {
            Turn::Arrival => Self(self.priority()),
            Turn::Due => Self(self.priority() + 10),
            Turn::Key => Self(self.priority() + 20),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bands_are_ordered_by_priority() {
        let mut all: Vec<_> = (0..=255).filter_map(Band::stored).collect();
        assert_eq!(all.len(), 30);
        all.sort();
        assert_eq!(all, Band::all().collect::<Vec<_>>());
        assert_eq!(all.last(), Some(&Band::LAST));
        let priorities: Vec<_> = all.iter().map(|band| band.priority()).collect();
        assert!(priorities.is_sorted());
        for band in all {
            assert_eq!(band.by(band.turn()), band);
            assert_eq!(Some(band.by(Turn::Arrival)), Band::new(band.priority()));
        }
    }
}
