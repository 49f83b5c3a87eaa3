//! A manual clock that the engine's own sleeps do not move: windows and hints are tested to the microsecond.

use plimsoll::clock::{Clock, ManualClock};
use plimsoll_broker_core::broker::BrokerOptions;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug)]
pub struct StillClock(pub ManualClock);

impl StillClock {
    pub fn new(wall_ms: u64) -> Self {
        Self(ManualClock::new(wall_ms))
    }

    /// Makes it the clock of a broker.
    pub fn set_in(self: &Arc<Self>, options: &mut BrokerOptions) {
        options.clock = Some(Arc::<Self>::clone(self));
        // After a leap the samples are old, and a publish would wait for a clock that stands.
        options.node.limits.slow.max_delay = Duration::ZERO;
    }

    pub fn advance(&self, by: Duration) {
        self.0.advance(by);
    }
}

impl Clock for StillClock {
    fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    fn unix_millis(&self) -> u64 {
        self.0.unix_millis()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }
}
