//! Replicated logs for a cluster of brokers. `README.md` of this crate says what is promised, and `FORMAT.md` what is written.
//!
//! Each shard is a Raft group, with a copy on each of three nodes. One more group holds what the cluster agrees on ([`meta`]). A
//! [`Member`] is one node's part in all of them. It does no I/O and reads no clock: its driver gives it frames, finished disk
//! [jobs](disk::Job) and the time, and does what it asks for. [`net`] is the driver for real sockets and disks, and the lab has one for simulated ones.
//!
//! This crate is internal: any release may change it.

mod buffers;
pub mod disk;
mod group;
mod health;
pub mod id;
pub mod identity;
pub mod levels;
pub mod member;
pub mod members;
pub mod meta;
pub mod mirror;
pub mod net;
mod place;
#[doc(hidden)]
pub mod planted;
mod slot;
mod store;
mod tuning;
pub mod wire;
mod witness;

pub use group::Machine;
pub use member::Member;
pub use tuning::{TICK, Tuning};
