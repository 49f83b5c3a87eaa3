//! The log's lines about channels and connections that the broker closes.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Strangers must not fill the disk through the log.
const REFUSALS_A_SECOND: u64 = 20;

/// Channel 0 stands for the connection.
pub(crate) fn log(client: SocketAddr, vhost: &str, channel: u16, why: &str) {
    match channel {
        0 => tracing::warn!(%client, ?vhost, ?why, "closing an AMQP connection"),
        _ => tracing::warn!(%client, ?vhost, channel, ?why, "closing an AMQP channel"),
    }
}

/// Connections that were closed before their login: since when, and how many.
#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Option<(Instant, u64)>>);

impl Refusals {
    pub(crate) fn log(&self, client: SocketAddr, why: &str) {
        let mut second = self.0.lock();
        second.take_if(|(since, _)| since.elapsed() >= Duration::from_secs(1));
        let (_, count) = second.get_or_insert((Instant::now(), 0));
        *count += 1;
        if *count <= REFUSALS_A_SECOND {
            tracing::warn!(%client, ?why, "refusing an AMQP connection");
        } else if *count == REFUSALS_A_SECOND + 1 {
            tracing::warn!(
                "further AMQP connections that are refused in this second are not logged"
            );
        }
    }
}
