//! What the tests and labs of all crates share. Random numbers come from `fastrand`, with a seed.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    missing_docs,
    reason = "test support: it uses the real machine, and panics when a test fails"
)]

mod failover;
pub mod group;
#[cfg(feature = "net")]
pub mod http;
mod loopback;
pub mod mounts;
mod skip;
mod wait;

pub use failover::is_failover;
pub use loopback::Network;
pub use skip::{has, or_skip, skip};
pub use wait::*;
