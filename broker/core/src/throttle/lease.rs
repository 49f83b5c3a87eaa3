//! What a shard and the lender of shared throttles tell each other. Nodes have different clocks, so all times are durations, in µs.

use super::News;
use crate::api::{ActiveThrottle, QueueId, Throttle};
use crate::event::BucketId;
use crate::name::QueueName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Orders what a shard has declared: its leader's term, and a counter.
pub(crate) type Version = (u64, u64);

/// The shared throttles of each queue of a shard.
pub(super) type Declarations = BTreeMap<QueueId, (QueueName, Vec<ActiveThrottle>)>;

/// For the numbered deliveries of one queue that draw from the same buckets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Ask {
    pub(super) queue: QueueId,
    pub(super) buckets: Vec<BucketId>,
    pub(super) first: u64,
    pub(super) count: u32,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(super) shard: u8,
    pub(super) version: Version,
    /// Left out once the lender has that version.
    pub(super) declarations: Option<Declarations>,
    /// In their place: only the queues that have changed since this version, and those that declare nothing any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changes: Option<(Version, Declarations, Vec<QueueId>)>,
    pub(super) asks: Vec<Ask>,
    /// Leases, each with the age of its handoff, or none if it was not used.
    pub(super) reports: Vec<(u64, Option<u64>)>,
    /// Leases whose deliveries are still on their way.
    pub(super) renewals: Vec<u64>,
    /// Buckets that are closed for at least so long.
    pub(super) holds: Vec<(BucketId, u64)>,
    /// For a queue and a throttle: the messages that wait, and those that began to.
    pub(super) waiting: Vec<((QueueId, u64), (u64, u64))>,
}

impl Request {
    /// The lender must then show that it still leads, before it takes the request.
    pub(crate) const fn declares(&self) -> bool {
        self.declarations.is_some() || self.changes.is_some()
    }

    pub(super) fn declares_for(&self, queue: QueueId) -> bool {
        self.declarations.is_some()
            || self.changes.as_ref().is_some_and(|of| of.1.contains_key(&queue))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Response {
    /// The lender's.
    pub(super) term: u64,
    /// For each ask: how many are granted, and for how long a bucket refuses the others.
    pub(super) grants: Vec<(u32, Option<(u64, u64)>)>,
    pub(super) renewed: Vec<u64>,
    /// Throttles whose counts it is still gathering.
    pub(super) gathering: Vec<u64>,
    pub(super) news: Vec<(QueueId, News)>,
    /// Throttles as all shards together have them, if they may have changed.
    pub(super) merged: Vec<Throttle>,
}

/// A part of what a shard has delivered and held under one throttle.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Counts {
    /// Of its declarations.
    pub(crate) version: Version,
    pub(super) buckets: Vec<Counted>,
    /// Buckets that are closed, and for how long.
    pub(super) holds: Vec<(u64, u64)>,
    /// The bucket with which the next part begins.
    pub(crate) next: Option<u64>,
}

/// A bucket, its longest window, and its deliveries by age. Those that may still be handed over have an age below 0.
pub(super) type Counted = (u64, u64, Vec<(i64, u32)>);

impl Counts {
    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.holds.is_empty()
    }

    /// Some deliveries may still be handed over.
    pub(crate) fn is_open(&self) -> bool {
        self.buckets.iter().flat_map(|(.., steps)| steps).any(|(age, _)| *age < 0)
    }
}
