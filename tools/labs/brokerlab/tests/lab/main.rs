//! The broker lab on real mounts and in control groups. These tests belong to the second tier.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test: it uses the real machine, and panics when it fails"
)]
#![allow(non_snake_case, reason = "tests are named for the cases that they hold")]

mod scenarios;
mod synced;
