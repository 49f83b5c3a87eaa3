//! Whether a node that is away may still give deliveries back. A death cannot be undone, so last attempts wait for that.

use std::time::Duration;

/// More than two heartbeats.
const MISSED_AFTER: Duration = Duration::from_millis(500);
/// For a node that is back, to find the leaders and call them.
const RETURN: Duration = Duration::from_secs(5);
/// Also the bound for a node that comes and goes.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Absence {
    /// When a node was first missed, and last.
    missed: Option<(Duration, Duration)>,
}

impl Absence {
    pub(super) fn update(&mut self, silences: &[Duration], now: Duration) -> bool {
        self.missed.take_if(|(_, last)| now >= *last + RETURN);
        if silences.iter().any(|of| (MISSED_AFTER..WAIT_MAX).contains(of)) {
            self.missed.get_or_insert((now, now)).1 = now;
        }
        self.missed.is_some_and(|(first, _)| now < first + WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which last attempts wait.
    fn waits(silence_at: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut absence, seconds) = (Absence::default(), Duration::from_secs);
        (0..200).filter(|now| absence.update(&[seconds(silence_at(*now))], seconds(*now))).collect()
    }

    #[test]
    fn the_wait_ends_after_a_return_or_a_minute() {
        assert!(waits(|_| 0).is_empty());
        assert_eq!(waits(|now| if now < 8 { now } else { 0 }), Vec::from_iter(1..12));
        assert_eq!(waits(|now| now), Vec::from_iter(1..61));
        assert_eq!(waits(|now| now % 2), Vec::from_iter(1..61));
    }
}
