//! AMQP 0-9-1, with RabbitMQ's extensions. It reaches queues only through the [service](plimsoll_broker_core::service).
//!
//! This crate is internal to the program `plimsoll`. Any release may change its API.

mod answers;
mod arguments;
mod celery;
mod channel;
mod closes;
mod connection;
mod dead_letters;
mod election;
mod envelope;
mod exception;
mod handshake;
#[doc(hidden)]
pub mod import;
mod input;
mod letter;
mod lifetime;
mod link;
mod marks;
mod memory;
mod nodes;
mod output;
mod queues;
mod server;
mod vhost;
#[doc(hidden)]
pub mod wire;
mod workers;

pub use server::{Listener, Server};
