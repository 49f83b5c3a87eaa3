//! Nodes on real sockets and disks, in this process.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test: it uses the real machine, and panics when it fails"
)]

mod mirror;
mod sockets;
