//! What goes by time, with a clock that the test holds.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    clippy::cast_possible_truncation,
    missing_docs,
    reason = "a test: what it cannot have ends it"
)]

#[path = "../common/mod.rs"]
mod common;
mod delays;
mod leases;
mod retries;
#[path = "../common/still.rs"]
mod still;
mod throttles;
mod ttl;

use common::options;
use plimsoll::clock::ManualClock;
use plimsoll_broker::broker::Broker;
use std::path::Path;
use std::sync::Arc;

async fn start(dir: &Path, clock: &Arc<ManualClock>) -> Broker {
    let mut options = options(dir);
    options.clock = Some(Arc::<ManualClock>::clone(clock));
    Broker::start(options).await.unwrap()
}
