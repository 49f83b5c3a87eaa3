//! The engine on small file systems and in control groups of its own. These tests need root, and belong to the second tier.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test: it uses the real machine, and panics when it fails"
)]
#![allow(non_snake_case, reason = "tests are named for the cases that they hold")]

mod direct;
mod ledger;
mod outside;
mod pool;
mod pressure;
mod probe;
