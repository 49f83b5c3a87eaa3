//! Serves AMQP beside HTTP, and under the same rules for addresses.

use crate::output::failure::{Exit, Failure};
use plimsoll_amqp::{Listener, Server};
use plimsoll_broker::http::{self, Listen, ListenError};

pub(super) fn bind(addresses: &[Listen]) -> Result<Vec<Listener>, Failure> {
    let bind = |listen: &Listen| {
        let address = listen.address;
        if !listen.is_loopback() && listen.tls.is_none() && !listen.plain {
            return Err(super::listen_failure(ListenError::NotLoopback(address)));
        }
        Listener::bind(address, listen.tls.clone()).map_err(|error| {
            Failure::new(Exit::Io, format!("cannot listen on {address} for AMQP: {error}"))
                .and("; --amqp takes another address, and port 0 any free port")
        })
    };
    addresses.iter().map(bind).collect()
}

/// A node needs the server even without listeners, for the queues that it leads.
pub(super) fn start(listeners: &[Listener], http: &http::Server) -> Option<Server> {
    let service =
        http.service().filter(|of| !listeners.is_empty() || of.node_number().is_some())?;
    Some(Server::start(listeners.to_vec(), service))
}

pub(super) async fn drain(amqp: Option<&Server>) {
    if let Some(amqp) = amqp {
        amqp.drain().await;
    }
}

pub(super) async fn stop_both(http: http::Server, amqp: Option<Server>) {
    tokio::join!(http.stop(), async {
        if let Some(amqp) = amqp {
            amqp.stop().await;
        }
    });
}
