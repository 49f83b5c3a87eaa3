//! The broker: durable work queues over HTTP that slow publishers down, and then let them wait, before a disk or the memory
//! is full, while all that frees space goes on.
//!
//! Start a [`Broker`](broker::Broker), and pass it to [`Listener::serve`](http::Listener::serve). Use its queues through a client.

pub mod http;

/// Starting and stopping a broker.
pub mod broker {
    #[doc(inline)]
    pub use plimsoll_broker_core::api::Rates;
    #[doc(inline)]
    pub use plimsoll_broker_core::broker::{Broker, BrokerOptions, ClusterOptions, StartError};
}

use plimsoll_broker_core::{
    access, api, failpoints, frames, json, message, name, routing, service, tls,
};
