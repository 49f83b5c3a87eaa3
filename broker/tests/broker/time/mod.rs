//! What goes by time, with a clock that the test holds.

mod delays;
mod leases;
mod retention;
mod retries;
mod schedules;
mod throttles;
mod ticks;
mod ttl;

use broker_tests::common::options;
use broker_tests::still::StillClock;
use plimsoll_broker_core::broker::Broker;
use std::path::Path;
use std::sync::Arc;

async fn start(dir: &Path, clock: &Arc<StillClock>) -> Broker {
    let mut options = options(dir);
    clock.set_in(&mut options);
    Broker::start(options).await.unwrap()
}
