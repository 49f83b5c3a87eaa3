//! What the server for AMQP tells operators through the service.

use super::methods;
use super::{Caller, Error, Operation, Service};
use crate::api::{AttentionItem, NewMessage};
use crate::broker::Exchanges;
use crate::name::QueueName;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};

pub(super) const AMQP_LOST: &str = "amqp_lost";
/// Lost publishes are an alert for so long.
const LOSS_SHOWN_MS: u64 = 3_600_000;

/// The server for AMQP, as the service sees it.
pub trait Amqp: Debug + Send + Sync {
    /// Those that have logged in.
    fn connections(&self) -> Vec<AmqpConnection>;
    /// Whether it takes connections. A node of a cluster looks after its queues in any case.
    fn listens(&self) -> bool;
    /// The queues that have consumers, and how many.
    fn consumers(&self) -> BTreeMap<QueueName, u64>;
    /// Answers what another node has given to [`Service::ask_amqp`]. Fails if the question cannot be read.
    fn answer(self: Arc<Self>, question: Bytes) -> BoxFuture<'static, std::io::Result<Vec<u8>>>;
    /// Queues have got flags in another way than over AMQP.
    fn adopt_queues(self: Arc<Self>);
}

/// A connection of AMQP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AmqpConnection {
    /// In a cluster, the node that it is connected to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
    /// Its address and port.
    pub client: String,
    /// What it calls itself: the name of Celery's worker, its `connection_name`, or else its `product`.
    pub name: String,
    /// Its virtual host.
    pub vhost: String,
    /// When it logged in, Unix milliseconds.
    pub since_ms: u64,
    /// Open channels.
    pub channels: u64,
    /// The name of its token, or else the token's id. Null without a token.
    #[serde(default)]
    pub token: Option<String>,
    /// The prefix of its token.
    #[serde(default)]
    pub prefix: String,
    /// The tenant of its token.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Up to 20 queues from which it has consumed, except exclusive ones and those that delete themselves.
    #[serde(default)]
    pub consumes: Vec<String>,
    /// The first 20 queues to which it has published.
    #[serde(default)]
    pub publishes: Vec<String>,
    /// Why its publishes wait, if they have for a second.
    pub blocked: Option<String>,
}

impl AmqpConnection {
    /// For a table.
    #[must_use]
    pub fn client_and_node(&self) -> String {
        self.node
            .map_or_else(|| self.client.clone(), |node| format!("{} on node {node}", self.client))
    }
}

/// The connections of AMQP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AmqpConnections {
    /// Whether the broker listens for AMQP, or any node of its cluster.
    pub enabled: bool,
    /// How many there are.
    pub total: u64,
    /// Blocked ones first, then the oldest.
    pub connections: Vec<AmqpConnection>,
    /// The nodes whose connections are missing, because they did not answer.
    #[serde(default)]
    pub missing_nodes: Vec<u32>,
}

/// What clients have lost, and may not know of.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lost {
    /// Publishes without confirms that could not be stored.
    pub(super) count: u64,
    last_ms: u64,
    /// How often a consumer of a stream has gone on after deleted messages.
    pub(super) gaps: u64,
}

/// Why AMQP has dropped messages, as their clients asked.
#[derive(Clone, Copy, Debug)]
pub enum Dropped {
    Unroutable,
    Expired,
    Overflow,
    Rejected,
    Purged,
    QueueDeleted,
}

impl Dropped {
    pub(super) const NAMES: [&str; 6] =
        ["unroutable", "expired", "overflow", "rejected", "purged", "queue_deleted"];
}

impl Service {
    pub fn note_dropped(&self, why: Dropped, messages: u64) {
        self.dropped[why as usize].fetch_add(messages, std::sync::atomic::Ordering::Relaxed);
    }

    /// Only the first call counts.
    pub fn set_amqp(&self, server: Weak<dyn Amqp>, exchanges: Weak<dyn Exchanges>) {
        let _ = self.broker.registry().exchanges.set(exchanges);
        let _ = self.amqp.set(server);
    }

    pub(super) fn amqp(&self) -> Option<Arc<dyn Amqp>> {
        self.amqp.get()?.upgrade()
    }

    pub(super) fn amqp_connections(&self) -> AmqpConnections {
        let server = self.amqp().filter(|of| of.listens());
        let connections = server.as_ref().map(|of| of.connections()).unwrap_or_default();
        AmqpConnections {
            enabled: server.is_some(),
            total: connections.len() as u64,
            connections,
            missing_nodes: Vec::new(),
        }
    }

    pub(super) fn amqp_consumers(&self) -> BTreeMap<QueueName, u64> {
        self.amqp().map(|of| of.consumers()).unwrap_or_default()
    }

    /// The broker's time, Unix milliseconds.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        self.broker.time().wall_ms()
    }

    /// The delay until the time in a header, if the queue has throttles and leaves delays to its publishers. Otherwise 0.
    #[must_use]
    pub fn throttled_delay_ms(&self, queue: &QueueName, message: &NewMessage, header: &str) -> u64 {
        let listed = self.broker.registry().find(queue);
        listed.map_or(0, |listed| listed.countdown_ms(message, header, self.wall_ms()))
    }

    /// Counts publishes that are lost although their client may not know.
    pub fn note_lost(&self, messages: u64) {
        if messages > 0 {
            let mut lost = self.lost.lock();
            *lost = Lost { count: lost.count + messages, last_ms: self.wall_ms(), ..*lost };
        }
    }

    /// A consumer of a stream has asked for deleted messages, and goes on after them.
    pub fn note_stream_gap(&self) {
        self.lost.lock().gaps += 1;
    }

    /// Whether the broker has a topic of this name. Reads memory only.
    #[must_use]
    pub fn is_topic(&self, name: &QueueName) -> bool {
        self.broker.registry().find(name).is_ok_and(|listed| listed.summary(name).topic.is_some())
    }

    pub(super) fn loss_attention(&self) -> Option<AttentionItem> {
        let Lost { count, last_ms, .. } = *self.lost.lock();
        (count > 0 && self.wall_ms() < last_ms + LOSS_SHOWN_MS).then(|| {
            let detail = format!(
                "publishes over AMQP were not stored, and their clients may not know: {count} since the start; the log says more"
            );
            AttentionItem::new(AMQP_LOST, "soft", last_ms, detail)
        })
    }
}

impl Caller {
    /// The id of its token.
    pub fn token_number(&self) -> Option<u64> {
        self.actor().id
    }

    /// At most `max` connections of AMQP. A token sees those whose tokens cover no more than it does, and belong to its tenant if it
    /// has one.
    ///
    /// # Errors
    /// As [`Caller::check`].
    pub async fn amqp_connections(&self, max: usize) -> Result<AmqpConnections, Error> {
        self.check(Operation::Monitor, None)?;
        let others = self.peers_say::<methods::AmqpConnections>().await;
        let mut all = self.service.amqp_connections();
        all.missing_nodes = self.missing_nodes(&others);
        for (_, more) in others {
            all.enabled |= more.enabled;
            all.connections.extend(more.connections);
        }
        let grant = self.grant();
        let sees_node = super::rights::check_operation(grant, Operation::ShowNode).is_ok();
        let is_own = |shown: &AmqpConnection| {
            grant.covers(&shown.prefix) && (grant.tenant.is_none() || grant.tenant == shown.tenant)
        };
        all.connections.retain(|shown| sees_node || is_own(shown));
        all.total = all.connections.len() as u64;
        for why in all.connections.iter_mut().filter_map(|shown| shown.blocked.as_mut()) {
            why.truncate(super::lately::without_hint(why).len());
        }
        all.connections.sort_by_key(|of| (of.blocked.is_none(), of.since_ms));
        all.connections.truncate(max);
        Ok(all)
    }

    /// How many consume each queue over AMQP, as far as the token covers them.
    pub async fn amqp_consumers(&self) -> BTreeMap<QueueName, u64> {
        let mut all = self.service.amqp_consumers();
        let others = self.peers_say::<methods::AmqpConsumers>().await;
        others
            .into_iter()
            .flat_map(|(_, of)| of)
            .for_each(|(name, count)| *all.entry(name).or_default() += count);
        all.retain(|name, _| self.grant().covers(name.as_str()));
        all
    }
}
