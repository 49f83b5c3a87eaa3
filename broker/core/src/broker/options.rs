//! The settings of a broker.

use crate::api::bounds::Bounds;
use crate::api::{KEY_WINDOW_MS, Rates};
use crate::catalogue::QUEUES_MAX;
use plimsoll::NodeOptions;
use plimsoll::clock::Clock;
use plimsoll::fs::FileSystem;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How a broker is started.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The data directories, each with storage, threads and limits of its own; the first holds the catalogue.
    pub data: Vec<PathBuf>,
    /// Settings of the storage, the same for each.
    pub node: NodeOptions,
    /// The most bytes of a payload: 256 KiB by default, and never more than [`LARGE_PAYLOAD_MAX`](crate::api::LARGE_PAYLOAD_MAX).
    pub payload_max: usize,
    /// The most messages of one publish: 1,000 by default and at least, and at most [`PUBLISH_CEILING`](crate::api::PUBLISH_CEILING).
    pub publish_max: usize,
    /// The most messages of one receive: 32 by default and at least, and at most [`RECEIVE_CEILING`](crate::api::RECEIVE_CEILING).
    pub receive_max: usize,
    /// The longest wait of one receive: 60 s by default and at least.
    pub wait_max: Duration,
    /// How long an idempotency key counts: 5 minutes by default and at least.
    pub key_window: Duration,
    /// All stored records are checked for damage once in this time; a week by default.
    pub scrub_period: Duration,

    /// The most queues: 100,000 by default, and never more.
    pub queues_max: usize,
    /// The most messages in flight in all queues together; 1,000,000 by default.
    pub in_flight_max: u64,
    /// Bytes of events after which a shard writes a snapshot, so that older events can be freed; 4 MiB by default.
    pub snapshot_bytes: u64,
    /// The most bytes of the indexes of waiting messages, in all queues together; a third of the memory limit by default.
    pub index_bytes: Option<usize>,
    /// The most bytes of the outcomes and results that all queues keep; by default 64 MiB, or a sixteenth of the memory limit if
    /// that is less.
    pub results_max: Option<u64>,
    /// Over how many shards of their data directory new queues are spread; all by default. Different shards can
    /// work on different threads.
    pub shards_used: u8,
    /// How long an owner may take to answer, beside what a receive waits; 30 s by default. A disk that hangs, or has no
    /// space for an event, answers nobody.
    pub answer_max: Duration,
    /// How fast tenants may publish over HTTP; no limits by default. [`Broker::publish`](super::Broker::publish) is not limited.
    pub rates: Rates,
    /// Ready and dead messages of all queues go when they have not changed for so long, at least a second. None by default.
    pub retention: Option<Duration>,
    /// The most bytes of a payload over AMQP: 16 MiB by default, and never more than 32 MiB.
    pub amqp_payload_max: Option<usize>,
    /// Prefixes of names, and how many bytes of messages their queues may store together. In a cluster, each node counts those that it leads.
    pub prefix_bytes: BTreeMap<String, u64>,
    /// The file system; the machine's if none is named.
    pub fs: Option<Arc<dyn FileSystem>>,
    /// The clock; the machine's if none is named.
    pub clock: Option<Arc<dyn Clock>>,
}

impl BrokerOptions {
    /// Defaults over these directories.
    #[must_use]
    pub fn new(data: Vec<PathBuf>) -> Self {
        let Bounds { payload_max, publish_max, receive_max, wait_max } = Bounds::DEFAULT;
        Self {
            data,
            node: NodeOptions::default(),
            payload_max,
            publish_max,
            receive_max,
            wait_max,
            key_window: Duration::from_millis(KEY_WINDOW_MS),
            scrub_period: Duration::from_secs(7 * 86_400),

            queues_max: QUEUES_MAX,
            in_flight_max: 1_000_000,
            snapshot_bytes: 4 << 20,
            index_bytes: None,
            results_max: None,
            shards_used: crate::logs::SHARDS,
            answer_max: Duration::from_secs(30),
            rates: Rates::default(),
            retention: None,
            amqp_payload_max: None,
            prefix_bytes: BTreeMap::new(),
            fs: None,
            clock: None,
        }
    }

    /// Clients and streams ask for as much as the defaults allow, so only the payload's bound can be lower.
    pub(super) fn bounds(&self) -> Bounds {
        let least = Bounds::DEFAULT;
        Bounds {
            payload_max: self.payload_max.min(crate::api::LARGE_PAYLOAD_MAX),
            publish_max: self.publish_max.clamp(least.publish_max, crate::api::PUBLISH_CEILING),
            receive_max: self.receive_max.clamp(least.receive_max, crate::api::RECEIVE_CEILING),
            wait_max: self.wait_max.max(least.wait_max),
        }
    }

    pub(super) fn retention_ms(&self) -> Option<u64> {
        self.retention.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1_000))
    }

    pub(super) fn key_window_ms(&self) -> u64 {
        u64::try_from(self.key_window.as_millis()).unwrap_or(u64::MAX).max(KEY_WINDOW_MS)
    }
}
