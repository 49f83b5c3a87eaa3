//! The broker over HTTP/1.1 and HTTP/2.
//!
//! A connection is accepted, watched and bounded by [`Server`]; `front` checks a request before its body is read, `route`
//! finds who answers it, `handlers` ask the broker. Refusals and errors are one family, see `docs/reference/http`.

mod answer;
mod backend;
mod body;
mod coalesce;
mod common;
mod condition;
#[cfg_attr(
    not(all(test, feature = "schema")),
    allow(dead_code, reason = "read for the document alone")
)]
mod error;
mod front;
mod gate;
mod handlers;
mod history;
mod host;
mod limits;
mod link;
mod lobby;
mod metrics;
mod node_view;
#[cfg(all(test, feature = "schema"))]
mod openapi;
mod options;
mod pages;
mod path;
mod rates;
mod refused;
mod relay;
mod rights;
#[cfg_attr(
    not(all(test, feature = "schema")),
    allow(dead_code, reason = "read for the document alone")
)]
mod route;
mod sampler;
mod scope;
mod server;
mod settings;
mod socket;
mod streams;
#[cfg(test)]
mod tests;
mod watch;
mod websocket;
mod wire;

pub use options::{AccessOptions, HttpOptions, Listen, RateHeaders, Timers};
pub use pages::{Api, Reply};
pub use server::{ListenError, Listener, Server, Starting};
