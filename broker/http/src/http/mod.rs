//! The broker over HTTP/1.1 and HTTP/2.
//!
//! A connection is accepted, watched and bounded by [`Server`]; `front` checks a request before its body is read, `route`
//! finds who answers it, `handlers` parse, call the [service](crate::service) and encode. Refusals and errors are one family, see `docs/reference/http`.

mod answer;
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
mod host;
mod large;
mod link;
mod management;
#[allow(missing_docs, reason = "public only as `responses`")]
mod node_view;
#[cfg(all(test, feature = "schema"))]
mod openapi;
mod options;
mod pages;
mod path;
mod port;
mod rates;
#[cfg_attr(
    not(all(test, feature = "schema")),
    allow(dead_code, reason = "read for the document alone")
)]
mod route;
mod server;
mod socket;
#[cfg(test)]
mod tests;
mod watch;
mod websocket;
#[allow(missing_docs, reason = "public only as `responses`")]
mod wire;

pub use crate::access::Proxies;
pub use crate::tls::{Certificate, Pem};
pub use options::{HttpOptions, Listen, RateHeaders, Timers};
#[doc(hidden)]
pub use pages::{Api, Reply};
pub use server::{ListenError, Listener, Server, Starting};
#[doc(hidden)]
pub use wire::responses;
