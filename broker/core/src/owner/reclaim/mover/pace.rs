//! How a round of moving shares the device with publishes.
//!
//! A rented volume has a limit of bytes a second, and serves requests in order. There a publish waits for all bytes that were asked for
//! before it: 64 ms for a round of 8 MiB. So a round that is not urgent takes small steps.

use crate::boot::Time;
use plimsoll::Offset;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The bytes of one step. Smaller writes would cost more requests, and have zeros written ahead of them.
const STEP: u64 = 256 << 10;
/// The pause after each step of reading. Smaller reads would not help, because the kernel reads ahead as fast as it is asked.
const PAUSE: Duration = Duration::from_millis(6);
/// A shard is at rest when its log has not grown during so many pauses. Fewer would mistake a stalled commit for rest.
const PAUSES_TO_REST: u32 = 8;
/// So many logs are synced at a time. More would keep the committers from publishes.
const SYNCS_AT_ONCE: usize = 8;

#[derive(Debug)]
pub(super) struct Pace {
    /// The shard's owner may set this while the round runs.
    is_urgent: Arc<AtomicBool>,
    time: Time,
    /// Bytes that were read in this step.
    read: u64,
    /// The last tail of the shard's log, and how many pauses were made since it was first seen.
    tail: Offset,
    pauses: u32,
}

impl Pace {
    pub(super) const fn new(is_urgent: Arc<AtomicBool>, time: Time) -> Self {
        Self { is_urgent, time, read: 0, tail: Offset(0), pauses: 0 }
    }

    /// The most bytes that are to be on their way to the disk at a time.
    pub(super) fn write_max(&self) -> u64 {
        if self.is_urgent.load(Ordering::Relaxed) { u64::MAX } else { STEP }
    }

    /// How many of the next logs, which get so many bytes each, are written together. At least one.
    pub(super) fn logs_at_once(&self, bytes: impl Iterator<Item = u64>) -> usize {
        let (most, mut sum) = (self.write_max(), 0);
        let fit = bytes.take(SYNCS_AT_ONCE).take_while(|more| {
            sum += more;
            sum <= most
        });
        fit.count().max(1)
    }

    /// Counts bytes that were read. Pauses at the end of a step, unless the shard is at rest.
    pub(super) fn after_read(&mut self, bytes: u64, tail: impl FnOnce() -> Offset) {
        self.read += bytes;
        if self.read < self.write_max() {
            return;
        }
        self.read = 0;
        let tail = tail();
        if std::mem::replace(&mut self.tail, tail) != tail {
            self.pauses = 0;
        }
        if self.pauses < PAUSES_TO_REST {
            self.pauses += 1;
            self.time.sleep(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll::clock::ManualClock;

    fn pace(is_urgent: bool) -> Pace {
        Pace::new(Arc::new(is_urgent.into()), Time::in_boot(Arc::new(ManualClock::new(0)), 1))
    }

    /// How long it pauses while it reads 4 MiB, and the log's tail grows by so much with each 64 KiB.
    fn paused(pace: &mut Pace, growth: u64) -> Duration {
        let start = pace.time.elapsed();
        (0..64).for_each(|nth| pace.after_read(64 << 10, || Offset(nth * growth)));
        pace.time.elapsed() - start
    }

    #[test]
    fn reading_pauses_until_the_shard_is_at_rest_or_the_round_is_urgent() {
        assert_eq!(paused(&mut pace(false), 0), PAUSES_TO_REST * PAUSE);
        let mut pace = pace(false);
        assert_eq!(paused(&mut pace, 1), 16 * PAUSE);
        pace.is_urgent.store(true, Ordering::Relaxed);
        assert_eq!(paused(&mut pace, 1), Duration::ZERO);
    }

    #[test]
    fn logs_are_written_together_as_far_as_a_step_goes() {
        let together =
            |is_urgent, kib: u64| pace(is_urgent).logs_at_once([kib << 10; 20].into_iter());
        assert_eq!([1, 100, 256, 4_000].map(|kib| together(false, kib)), [8, 2, 1, 1]);
        assert_eq!(together(true, 4_000), 8);
    }
}
