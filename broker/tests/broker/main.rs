//! The broker through its public interface, in this process: directly, over HTTP, and on a simulated disk that crashes.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    clippy::cast_possible_truncation,
    reason = "a test: it uses the real machine, and panics when it fails"
)]

mod audit;
mod back;
mod backup;
mod balance;
mod compression;
mod damage;
mod dead;
mod failing;
mod fairness;
mod full_disk;
mod groups;
mod held_keys;
mod http;
mod keys;
mod life;
mod limits;
mod lives;
mod losses;
mod many_dead;
mod message;
mod missing;
mod missing_crash;
mod newer;
mod parts;
mod relocation;
mod service;
mod space;
mod start;
mod steps;
mod time;
mod topics;
mod transfer;
mod unique;
mod webhook_ids;
