//! Takes the addresses for AMQP, under the rules of those for HTTP.

use crate::output::failure::{Exit, Failure};
use plimsoll_amqp::Listener;
use plimsoll_broker::http::{Listen, ListenError};

pub(super) fn bind(addresses: &[Listen]) -> Result<Vec<Listener>, Failure> {
    let bind = |listen: &Listen| {
        let address = listen.address;
        if !listen.is_loopback() && listen.tls.is_none() && !listen.plain {
            return Err(ListenError::NotLoopback(address).into());
        }
        Listener::bind(address, listen.tls.clone()).map_err(|error| {
            Failure::new(Exit::Io, format!("cannot listen on {address} for AMQP: {error}"))
                .and("; --amqp takes another address, and port 0 any free port")
        })
    };
    addresses.iter().map(bind).collect()
}
