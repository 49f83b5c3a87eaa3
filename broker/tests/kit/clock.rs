//! The machine's clock, which a test moves forward.

use plimsoll::clock::{Clock as Time, SystemClock};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Debug, Default)]
pub struct Clock {
    ahead_ms: AtomicU64,
    wall_ahead_ms: AtomicU64,
}

impl Clock {
    pub fn new(ahead_ms: u64) -> Self {
        Self { ahead_ms: AtomicU64::new(ahead_ms), ..Self::default() }
    }

    pub fn ahead_ms(&self) -> u64 {
        self.ahead_ms.load(Ordering::Relaxed)
    }

    /// Moves only the wall clock.
    pub fn step_wall(&self, by: Duration) {
        self.wall_ahead_ms.fetch_add(u64::try_from(by.as_millis()).unwrap(), Ordering::Relaxed);
    }

    pub fn advance(&self, by: Duration) {
        self.ahead_ms.fetch_add(u64::try_from(by.as_millis()).unwrap(), Ordering::Relaxed);
    }
}

impl Time for Clock {
    fn elapsed(&self) -> Duration {
        SystemClock.elapsed() + Duration::from_millis(self.ahead_ms())
    }

    fn unix_millis(&self) -> u64 {
        SystemClock.unix_millis() + self.ahead_ms() + self.wall_ahead_ms.load(Ordering::Relaxed)
    }

    fn sleep(&self, time: Duration) {
        SystemClock.sleep(time);
    }
}
