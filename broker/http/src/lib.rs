//! The broker: durable work queues over HTTP that slow publishers down, and then let them wait, before a disk or the memory
//! is full, while all that frees space goes on.
//!
//! This crate has the [HTTP API](http). Its other modules are those of `plimsoll-broker-core`.

pub mod http;

#[doc(inline)]
pub use plimsoll_broker_core::{
    access, api, boot, broker, dedup, event_loop, failpoints, frames, json, logs, machine, message,
    name, receipt, routing, script, service, tls,
};
#[doc(hidden)]
pub use plimsoll_broker_core::{backup, catalogue, event, state, young};
