//! Commands about throttles.

use super::ReplyTo;
use crate::api::{ActiveThrottle, Declaration, Fault, QueueId, QueueThrottles};
use crate::event::BucketId;
use crate::throttle::Counts;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What an owner is asked about the throttles of a queue.
#[derive(Debug)]
pub(crate) enum ThrottleCommand {
    Declare(Declaration, ReplyTo<Vec<ActiveThrottle>>),
    View(ReplyTo<QueueThrottles>),
    Waiting(Select, ReplyTo<Vec<Waiting>>),
}

impl ThrottleCommand {
    pub(in crate::owner) fn refuse(self, fault: Fault) {
        match self {
            Self::Declare(_, answer) => drop(answer.send(Err(fault))),
            Self::View(answer) => drop(answer.send(Err(fault))),
            Self::Waiting(_, answer) => drop(answer.send(Err(fault))),
        }
    }
}

/// What an owner is asked about throttles, for all its queues.
#[derive(Debug)]
pub(crate) enum ShardCommand {
    /// The lender has answered for these queues.
    Leased(Vec<QueueId>),
    /// What counts under a throttle, from a bucket on; with a term, for the lender of that term.
    Counts(String, u64, Option<u64>, ReplyTo<Counts>),
    /// Replaces the hold of a bucket.
    Hold(BucketId, Duration, ReplyTo<()>),
}

impl ShardCommand {
    pub(in crate::owner) fn refuse(self, fault: Fault) {
        match self {
            Self::Leased(_) => {}
            Self::Counts(.., answer) => drop(answer.send(Err(fault))),
            Self::Hold(.., answer) => drop(answer.send(Err(fault))),
        }
    }
}

/// Which buckets are asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Select {
    /// Of each throttle the bucket of the oldest waiting message, with all messages that wait for the throttle.
    Oldest,
    /// The fullest buckets of a throttle, without their keys. That reads no message.
    All(String),
    /// The buckets of a throttle with these hashes.
    Hashes(String, Vec<u64>),
    /// The bucket of a throttle with this key.
    Key(String, Vec<String>),
}

/// Messages that wait at a bucket.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Waiting {
    /// Empty for [`Select::All`].
    pub(crate) throttle: String,
    pub(crate) hash: u64,
    pub(crate) key: Vec<String>,
    pub(crate) messages: u64,
}
