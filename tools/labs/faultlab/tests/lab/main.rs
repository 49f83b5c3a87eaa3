//! The fault lab's command.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test: it uses the real machine, and panics when it fails"
)]

mod commands;
mod process;
