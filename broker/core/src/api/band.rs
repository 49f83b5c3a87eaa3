//! The logs of a queue, by priority and by whose turn it is.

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

/// A priority, 0 to 10, of which the higher goes first, and an order of delivery: of each in use a queue has a log.
///
/// Bands are ordered by priority. Those of publishers are in order of [`Turn::Arrival`].
// Four times the priority, plus the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Band(u8);

impl Default for Band {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Band {
    /// Where a message goes that names none.
    pub const DEFAULT: Self = Self::at_most_top(4);
    /// The first of all in their order.
    pub(crate) const FIRST: Self = Self(0);
    /// The last one in their order.
    pub const LAST: Self = Self::at_most_top(Self::TOP).by(Turn::Due);
    /// How many bands there are.
    pub(crate) const ALL: usize = 33;
    /// How many priorities [`new`](Self::new) takes.
    pub const COUNT: usize = 10;
    /// The priority above those. Only AMQP gives it.
    pub(crate) const TOP: u8 = 10;

    /// A priority, in order of arrival; `None` above 9.
    #[must_use]
    pub const fn new(priority: u8) -> Option<Self> {
        if priority < Self::TOP { Some(Self::at_most_top(priority)) } else { None }
    }

    /// The same up to 10, which stands for all higher ones too.
    #[doc(hidden)]
    #[must_use]
    pub const fn at_most_top(priority: u8) -> Self {
        Self(4 * if priority < Self::TOP { priority } else { Self::TOP })
    }

    /// The band with a number that [`get`](Self::get) gave; `None` above 32.
    #[must_use]
    pub const fn stored(number: u8) -> Option<Self> {
        let (priority, turn) = match number {
            0..10 => (number, Turn::Arrival),
            10..20 => (number - 10, Turn::Due),
            20..30 => (number - 20, Turn::Key),
            30 => (Self::TOP, Turn::Arrival),
            31 => (Self::TOP, Turn::Due),
            32 => (Self::TOP, Turn::Key),
            _ => return None,
        };
        Some(Self(4 * priority).by(turn))
    }

    /// All of them, the first in their order first.
    pub fn all() -> impl Iterator<Item = Self> {
        let turns = [Turn::Arrival, Turn::Key, Turn::Due];
        (0..=Self::TOP).flat_map(move |priority| turns.map(|turn| Self(4 * priority).by(turn)))
    }

    /// The number, as it is stored: the priority, and 10 more for messages with a delay, 20 for those with a fairness key or a tenant.
    /// Priority 10 has 30, 31 and 32.
    #[must_use]
    pub const fn get(self) -> u8 {
        let nth = match self.turn() {
            Turn::Arrival => 0,
            Turn::Due => 1,
            Turn::Key => 2,
        };
        if self.priority() == Self::TOP { 30 + nth } else { self.priority() + 10 * nth }
    }

    /// The priority.
    #[must_use]
    pub const fn priority(self) -> u8 {
        self.0 / 4
    }

    /// As HTTP and scripts see it: at most 9, so that a client can publish a message again as it came.
    #[doc(hidden)]
    #[must_use]
    pub fn shown_priority(self) -> u8 {
        self.priority().min(Self::TOP - 1)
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
        Self(4 * self.priority() + turn as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bands_are_ordered_by_priority() {
        let mut all: Vec<_> = (0..=255).filter_map(Band::stored).collect();
        assert_eq!(all.len(), Band::ALL);
        assert!(all.iter().map(|band| band.get()).eq(0..33));
        all.sort();
        assert_eq!(all, Band::all().collect::<Vec<_>>());
        assert_eq!(all.last(), Some(&Band::LAST));
        let priorities: Vec<_> = all.iter().map(|band| band.priority()).collect();
        assert!(priorities.is_sorted());
        for band in all {
            assert_eq!(band.by(band.turn()), band);
            assert_eq!(band.by(Turn::Arrival), Band::at_most_top(band.priority()));
        }
    }
}
