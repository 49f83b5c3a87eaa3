//! What goes by time, with a clock that the test holds.

mod delays;
mod leases;
mod retries;
mod throttles;
mod ttl;

use broker_tests::common::options;
use plimsoll::clock::ManualClock;
use plimsoll_broker::broker::Broker;
use std::path::Path;
use std::sync::Arc;

async fn start(dir: &Path, clock: &Arc<ManualClock>) -> Broker {
    let mut options = options(dir);
    options.clock = Some(Arc::<ManualClock>::clone(clock));
    Broker::start(options).await.unwrap()
}
