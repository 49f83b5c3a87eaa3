//! What the server for AMQP tells operators through the service.

use super::{Caller, Error, Operation, Service};
use crate::api::AttentionItem;
use crate::name::QueueName;
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::sync::{Arc, Weak};

/// Lost publishes are an alert for so long.
const LOSS_SHOWN_MS: u64 = 3_600_000;

/// The server for AMQP, as the service sees it.
pub trait Amqp: Debug + Send + Sync {
    /// Those that have logged in.
    fn connections(&self) -> Vec<AmqpConnection>;
    /// How many consume a queue.
    fn consumers(&self, queue: &QueueName) -> u64;
    /// Queues have got flags in another way than over AMQP.
    fn adopt_queues(self: Arc<Self>);
}

/// A connection of AMQP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AmqpConnection {
    /// Its address and port.
    pub client: String,
    /// What it calls itself: its `connection_name`, or else its `product`.
    pub name: String,
    /// Its virtual host.
    pub vhost: String,
    /// When it logged in, Unix milliseconds.
    pub since_ms: u64,
    /// Open channels.
    pub channels: u64,
    /// Why its publishes wait, if they have for a second.
    pub blocked: Option<String>,
}

/// The connections of AMQP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AmqpConnections {
    /// Whether the broker listens for AMQP.
    pub enabled: bool,
    /// How many there are.
    pub total: u64,
    /// Blocked ones first, then the oldest.
    pub connections: Vec<AmqpConnection>,
}

/// Publishes without confirms that could not be stored, and whose clients may not know that.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lost {
    pub(super) count: u64,
    last_ms: u64,
}

impl Service {
    /// Only the first call counts.
    pub fn set_amqp(&self, server: Weak<dyn Amqp>) {
        let _ = self.amqp.set(server);
    }

    pub(super) fn amqp(&self) -> Option<Arc<dyn Amqp>> {
        self.amqp.get()?.upgrade()
    }

    /// The broker's time, Unix milliseconds.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.broker.time().wall_ms()
    }

    /// Counts publishes that are lost although their client may not know.
    pub fn note_lost(&self, messages: u64) {
        if messages > 0 {
            let mut lost = super::lock(&self.lost);
            *lost = Lost { count: lost.count + messages, last_ms: self.wall_ms() };
        }
    }

    pub(super) fn loss_attention(&self) -> Option<AttentionItem> {
        let Lost { count, last_ms } = *super::lock(&self.lost);
        (count > 0 && self.wall_ms() < last_ms + LOSS_SHOWN_MS).then(|| AttentionItem {
            reason: "amqp_lost",
            level: "soft",
            device: None,
            queue: None,
            since_ms: last_ms,
            detail: format!(
                "publishes over AMQP were not stored, and their clients may not know: {count} since the start; the log says more"
            ),
        })
    }
}

impl Caller {
    /// At most `max` connections of AMQP.
    ///
    /// # Errors
    /// As [`Caller::check`].
    pub fn amqp_connections(&self, max: usize) -> Result<AmqpConnections, Error> {
        self.check(Operation::ShowNode, None)?;
        let server = self.service.amqp();
        let mut connections = server.as_ref().map(|of| of.connections()).unwrap_or_default();
        let total = connections.len() as u64;
        connections.sort_by_key(|of| (of.blocked.is_none(), of.since_ms));
        connections.truncate(max);
        Ok(AmqpConnections { enabled: server.is_some(), total, connections })
    }

    /// How many consume a queue over AMQP. 0 if the token does not cover it.
    #[must_use]
    pub fn amqp_consumers(&self, queue: &QueueName) -> u64 {
        let server = self.service.amqp().filter(|_| self.grant().covers(queue.as_str()));
        server.map_or(0, |of| of.consumers(queue))
    }
}
