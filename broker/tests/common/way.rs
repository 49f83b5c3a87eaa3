//! The tests run twice: as the broker chooses, and with `PLIMSOLL_BROKER__SHARD_LOG=always`.

use plimsoll_broker::broker::BrokerOptions;
use std::path::PathBuf;

/// The defaults, on the way that the environment names.
#[allow(clippy::disallowed_methods, reason = "not the engine: a test")]
pub(crate) fn options(data: Vec<PathBuf>) -> BrokerOptions {
    let way = std::env::var("PLIMSOLL_BROKER__SHARD_LOG").map(|way| way.parse().unwrap());
    BrokerOptions { shard_log: way.unwrap_or_default(), ..BrokerOptions::new(data) }
}
