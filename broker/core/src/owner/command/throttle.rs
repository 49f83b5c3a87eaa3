//! Which messages wait for throttles, and how many need not.

use crate::api::QueueId;
use serde::{Deserialize, Serialize};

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

/// How many messages of a queue new workers would get now.
#[derive(Debug)]
pub(crate) struct Startable {
    pub(crate) queue: QueueId,
    pub(crate) count: u64,
    /// Its keys are being read only for this count, which will be more exact in a moment.
    pub(crate) is_reading: bool,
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
