//! What the programs `plimsoll-log` and `plimsoll` share: the commands that work on a data directory, and their output.
//!
//! This is not a stable API. To embed the log, use the crate `plimsoll`.
#![allow(
    clippy::disallowed_methods,
    reason = "not the engine: a tool reads clocks and ordinary files itself"
)]

#[doc(hidden)]
pub mod args;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod signals;
#[doc(hidden)]
pub mod storage;

/// Links to two files of the broker's core, so that errors in JSON have the same words without a dependency on it.
#[allow(dead_code, unreachable_pub, reason = "the broker uses and exports more of them")]
mod json {
    mod near;
    mod wrong;

    pub(crate) use wrong::plain;
}
