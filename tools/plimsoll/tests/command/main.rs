//! The `plimsoll` command, as real processes.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    clippy::cast_possible_truncation,
    reason = "a test: it uses the real machine, and panics when it fails"
)]

mod append;
mod backup;
mod balance;
mod bench;
mod cluster;
mod definitions;
mod disk;
mod forward;
mod growth;
mod inspect;
mod kill;
mod limited;
mod manage;
mod missing;
mod pool;
mod pressure;
mod queue;
mod read;
mod reasons;
mod repair;
#[cfg(feature = "scripts")]
mod scripts;
mod search;
mod serve;
mod settings;
mod space;
mod support;
mod surroundings;
mod tenants;
mod terminal;
mod topics;
mod typed;
mod usage;
mod verify;
mod webhooks;
mod workers;
