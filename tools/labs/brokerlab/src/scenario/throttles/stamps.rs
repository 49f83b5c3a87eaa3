//! The checker of T1: how full the fullest window was, by the clients' stamps.

use std::ops::Range;
use std::time::Duration;

/// A client knows only that the broker handed a message over between two moments. So a slow client never causes a false alarm.
#[derive(Clone, Copy, Debug)]
pub struct Stamp {
    /// When it was asked for.
    pub earliest: Duration,
    /// When it came.
    pub latest: Duration,
}

impl Stamp {
    /// A throttled delivery waits for a sync. So one that was asked for while the disk hung came after the hang.
    pub(super) fn after(self, hangs: &[Range<Duration>]) -> Self {
        let hang = hangs.iter().find(|hang| hang.contains(&self.earliest));
        Self { earliest: hang.map_or(self.earliest, |hang| hang.end), ..self }
    }
}

/// The most deliveries that certainly lie in one closed window, and when that window ends.
#[must_use]
pub fn fullest(stamps: &[Stamp], window: Duration) -> (u64, Duration) {
    // A delivery lies in each window that ends between these two edges. At a tie, entering sorts before leaving.
    let fitting = stamps.iter().filter(|of| of.latest <= of.earliest + window);
    let mut edges: Vec<_> =
        fitting.flat_map(|of| [(of.latest, false), (of.earliest + window, true)]).collect();
    edges.sort_unstable();
    let mut inside = 0;
    let counts = edges.into_iter().map(|(at, leaves)| {
        inside = if leaves { inside - 1 } else { inside + 1 };
        (inside, at)
    });
    counts.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_agrees_with_a_count_of_every_closed_window() {
        let (mut chance, ms) = (fastrand::Rng::with_seed(1), Duration::from_millis);
        for _ in 0..500 {
            let stamps = [(); 12].map(|()| {
                let earliest = ms(chance.u64(..40));
                Stamp { earliest, latest: earliest + ms(chance.u64(..13)) }
            });
            let count = |from| {
                stamps
                    .iter()
                    .filter(|of| ms(from) <= of.earliest && of.latest <= ms(from + 10))
                    .count() as u64
            };
            assert_eq!(Some(fullest(&stamps, ms(10)).0), (0..40).map(count).max());
        }
    }
}
