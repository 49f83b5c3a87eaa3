//! How a round of moving shares the device with publishes.
//!
//! A rented volume has a limit of bytes a second, and serves requests in order. There a publish waits for all bytes that were asked for
//! before it: 64 ms for a round of 8 MiB. So a round that is not urgent takes small steps.

use crate::boot::Time;
use crate::bounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// The pause after each step of reading. Smaller reads would not help, because the kernel reads ahead as fast as it is asked.
const PAUSE: Duration = Duration::from_millis(6);
/// A shard is at rest when it has written nothing for so long. A shorter time would mistake a stalled commit for rest.
const REST_MS: u64 = 48;
/// So many logs are synced at a time. More would keep the committers from publishes.
const SYNCS_AT_ONCE: usize = 8;

/// What a shard's owner tells its rounds, also while one runs.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// Whether a round must not give way to publishes.
    is_urgent: AtomicBool,
    /// The boot time from which the shard is at rest, unless it writes again.
    rests_at_ms: AtomicU64,
}

impl Demand {
    pub(super) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed)
    }

    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    /// Notes that the shard writes to its log.
    pub(super) fn note_write(&self, time: &Time) {
        self.rests_at_ms.store(time.boot_ms() + REST_MS, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    demand: Arc<Demand>,
    time: Time,
    /// Bytes that were read in this step.
    read: u64,
}

impl Pace {
    pub(super) const fn new(demand: Arc<Demand>, time: Time) -> Self {
        Self { demand, time, read: 0 }
    }

    /// The most bytes that are to be on their way to the disk at a time.
    pub(super) fn write_max(&self) -> u64 {
        if self.demand.is_urgent() { u64::MAX } else { bounds::move_step_bytes() }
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
    pub(super) fn after_read(&mut self, bytes: u64) {
        self.read += bytes;
        if self.read < self.write_max() {
            return;
        }
        self.read = 0;
        if self.time.boot_ms() < self.demand.rests_at_ms.load(Ordering::Relaxed) {
            self.time.sleep(PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll::clock::ManualClock;

    fn pace(is_urgent: bool) -> Pace {
        let pace = Pace::new(Arc::default(), Time::in_boot(Arc::new(ManualClock::new(0)), 1));
        pace.demand.set_urgent(is_urgent);
        pace
    }

    /// How long it pauses while it reads 4 MiB. The shard writes before each of the first `busy` reads of 64 KiB.
    fn paused(pace: &mut Pace, busy: u32) -> Duration {
        let start = pace.time.elapsed();
        for nth in 0..64 {
            if nth < busy {
                pace.demand.note_write(&pace.time);
            }
            pace.after_read(64 << 10);
        }
        pace.time.elapsed() - start
    }

    #[test]
    fn reading_pauses_while_the_shard_writes_unless_the_round_is_urgent() {
        assert_eq!(paused(&mut pace(false), 64), 16 * PAUSE);
        assert_eq!(paused(&mut pace(true), 64), Duration::ZERO);
    }

    #[test]
    fn a_shard_that_has_come_to_rest_delays_no_further_round() {
        let mut first = pace(false);
        assert_eq!(paused(&mut first, 1), Duration::from_millis(REST_MS));
        assert_eq!(paused(&mut Pace::new(first.demand, first.time), 0), Duration::ZERO);
    }

    #[test]
    fn logs_are_written_together_as_far_as_a_step_goes() {
        let together =
            |is_urgent, kib: u64| pace(is_urgent).logs_at_once([kib << 10; 20].into_iter());
        assert_eq!([1, 100, 256, 4_000].map(|kib| together(false, kib)), [8, 2, 1, 1]);
        assert_eq!(together(true, 4_000), 8);
    }
}
