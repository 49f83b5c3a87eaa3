//! A broker in the test's own process, for the tests of the broker and of the client.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    clippy::cast_possible_truncation,
    missing_docs,
    missing_debug_implementations,
    reason = "a test: it uses the real machine, and panics when it fails"
)]

/// Checks that run twice: on the broker as it is, and with a known mistake switched on, which they must find.
pub mod binary;
pub mod checks {
    pub mod full_disk;
    pub mod http;
    pub mod sharing;
    pub mod throttles;
}
pub mod clock;
pub mod common;
pub mod held;
pub mod scene;
pub mod served;
pub mod still;
