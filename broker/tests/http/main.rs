//! The broker over real connections, with a broker over a directory of its own behind.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    reason = "not the engine: a test looks at files, waits, and panics when it fails"
)]

mod access;
mod bodies;
mod changes;
mod checks;
mod client;
mod connections;
mod dead;
mod documented;
mod events;
mod failing;
mod figures;
mod gathered;
mod messages;
mod metrics;
mod names;
mod node;
mod one;
mod outcomes;
mod pages;
mod pressure;
mod probes;
mod rates;
mod rights;
mod routes;
#[path = "../common/still.rs"]
mod still;
mod stream;
mod throttles;
mod time;
mod trouble;
mod vanish;
#[path = "../common/way.rs"]
mod way;
mod words;
