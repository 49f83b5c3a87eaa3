//! The logs of a queue, by priority and by whose turn it is.

use super::QueueId;
use std::ops::RangeInclusive;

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

/// A priority, 0 to 255, of which the higher goes first, and an order of delivery: of each in use a queue has a log.
///
/// Bands are ordered by priority. Those of publishers are in order of [`Turn::Arrival`].
// Four times the priority, plus the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Band(u16);

impl Default for Band {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Band {
    /// Where a message goes that names none.
    pub const DEFAULT: Self = Self::of_amqp(4);
    /// The first of all in their order.
    pub(crate) const FIRST: Self = Self(0);
    /// The last one in their order.
    pub(crate) const LAST: Self = Self::of_amqp(u8::MAX).by(Turn::Due);
    /// How many priorities [`new`](Self::new) takes.
    #[cfg(test)]
    pub(crate) const COUNT: usize = 10;
    /// The first priority above those. Only AMQP gives it and the higher ones.
    pub(crate) const HIGH: u8 = 10;

    /// A priority, in order of arrival; `None` above 9.
    #[must_use]
    pub const fn new(priority: u8) -> Option<Self> {
        if priority < Self::HIGH { Some(Self::of_amqp(priority)) } else { None }
    }

    /// The same for any priority.
    #[must_use]
    pub const fn of_amqp(priority: u8) -> Self {
        Self(4 * priority as u16)
    }

    /// The band with a number that [`get`](Self::get) gave; `None` above 767.
    #[must_use]
    pub const fn stored(number: u16) -> Option<Self> {
        let (priority, nth) = match number {
            0..30 => (number % 10, number / 10),
            30..768 => (number / 3, number % 3),
            _ => return None,
        };
        Some(Self(4 * priority).by([Turn::Arrival, Turn::Due, Turn::Key][nth as usize]))
    }

    /// All of them, the first in their order first.
    pub fn all() -> impl Iterator<Item = Self> {
        let turns = [Turn::Arrival, Turn::Key, Turn::Due];
        (0..=u8::MAX).flat_map(move |priority| turns.map(|turn| Self::of_amqp(priority).by(turn)))
    }

    /// All bands of a queue, as keys of a map.
    pub(crate) const fn of_queue(queue: QueueId) -> RangeInclusive<(QueueId, Self)> {
        (queue, Self::FIRST)..=(queue, Self::LAST)
    }

    /// The number, as it is stored: the priority, and 10 more for messages with a delay, 20 for those with a fairness key or a tenant.
    /// From priority 10 on it is three times the priority, and 1 or 2 more.
    #[must_use]
    pub const fn get(self) -> u16 {
        let nth = match self.turn() {
            Turn::Arrival => 0,
            Turn::Due => 1,
            Turn::Key => 2,
        };
        let priority = self.0 / 4;
        if self.priority() < Self::HIGH { priority + 10 * nth } else { 3 * priority + nth }
    }

    #[inline]
    pub(crate) fn of_number(number: u64) -> Option<Self> {
        Self::stored(number.try_into().ok()?)
    }

    /// The priority.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, reason = "it came from a byte")]
    pub const fn priority(self) -> u8 {
        (self.0 / 4) as u8
    }

    /// As HTTP and scripts see it: at most 9, so that a client can publish a message again as it came.
    #[must_use]
    pub fn shown_priority(self) -> u8 {
        self.priority().min(Self::HIGH - 1)
    }

    /// In which order its messages are delivered.
    #[must_use]
    pub const fn turn(self) -> Turn {
        match self.0 % 4 {
            0 => Turn::Arrival,
            1 => Turn::Key,
            _ => Turn::Due,
        }
    }

    /// The band of the same priority with this order.
    #[must_use]
    pub const fn by(self, turn: Turn) -> Self {
        Self(self.0 / 4 * 4 + turn as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bands_are_ordered_by_priority() {
        let mut all: Vec<_> = (0..=u16::MAX).filter_map(Band::stored).collect();
        assert!(all.iter().map(|band| band.get()).eq(0..768));
        all.sort();
        assert_eq!(all, Band::all().collect::<Vec<_>>());
        assert_eq!(all.last(), Some(&Band::LAST));
        let priorities: Vec<_> = all.iter().map(|band| band.priority()).collect();
        assert!(priorities.is_sorted());
        for band in all {
            assert_eq!(band.by(band.turn()), band);
            assert_eq!(band.by(Turn::Arrival), Band::of_amqp(band.priority()));
        }
    }
}
