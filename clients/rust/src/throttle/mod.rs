//! Throttles as consumers declare them. `session` keeps a declaration alive, and `stats` looks at throttles.

mod session;
mod stats;

pub(crate) use session::Session;
pub use stats::{ActiveThrottle, Bucket, Counted, ThrottleStats, TopBuckets};

use crate::message::millis;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A limit on deliveries. The broker holds a message until its delivery fits, without a lease or an attempt.
///
/// ```
/// use plimsoll_client::{Key, Throttle};
/// use std::time::Duration;
///
/// # async fn example(client: plimsoll_client::Client) -> Result<(), plimsoll_client::Error> {
/// let second = Duration::from_secs(1);
/// let mut orders = client
///     .subscribe("orders")
///     .throttle(Throttle::named("stripe").limit(90, second))
///     .throttle(Throttle::named("stripe-per-customer").key([Key::header("customer")]).limit(10, second))
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Throttle {
    /// All declarations with one name share their buckets, whatever their queues.
    pub name: String,
    /// Each value of the key has its own bucket.
    pub key: Vec<Key>,
    /// The policy for a message that lacks a part of the key.
    pub when_key_missing: Missing,
    /// All of them hold for each bucket.
    pub limits: Vec<Limit>,
}

impl Throttle {
    /// A throttle with one bucket. It needs at least one [`limit`](Self::limit).
    #[must_use]
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            key: Vec::new(),
            when_key_missing: Missing::default(),
            limits: Vec::new(),
        }
    }

    /// Allows at most `count` deliveries in any window of length `per`, which is rounded up to milliseconds. A throttle has at most
    /// four limits.
    #[must_use]
    pub fn limit(mut self, count: u64, per: Duration) -> Self {
        self.limits.push(Limit { count, per_ms: millis(per) });
        self
    }

    /// Gives each combination of these properties its own bucket. A key has at most four parts.
    #[must_use]
    pub fn key(mut self, parts: impl IntoIterator<Item = Key>) -> Self {
        self.key = parts.into_iter().collect();
        self
    }

    /// Sets the policy for a message that lacks a part of the key.
    #[must_use]
    pub fn when_key_missing(mut self, policy: Missing) -> Self {
        self.when_key_missing = policy;
        self
    }
}

/// At most `count` deliveries in any window of `per_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Limit {
    /// Deliveries.
    pub count: u64,
    /// Milliseconds.
    pub per_ms: u64,
}

/// One part of a throttle's key or of an ordering key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Key {
    /// See [`Key::header`].
    Header(String),
    /// See [`Key::attribute`].
    Attribute(String),
    /// See [`Key::fairness_key`].
    FairnessKey,
}

impl Key {
    /// The first value of a message's header.
    #[must_use]
    pub fn header(name: impl Into<String>) -> Self {
        Self::Header(name.into())
    }

    /// An attribute that the queue's `on_enqueue` script computed.
    #[must_use]
    pub fn attribute(name: impl Into<String>) -> Self {
        Self::Attribute(name.into())
    }

    /// A message's fairness key.
    #[must_use]
    pub const fn fairness_key() -> Self {
        Self::FairnessKey
    }
}

/// What a throttle does with messages that lack a part of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Missing {
    /// They all count in one bucket.
    #[default]
    SharedBucket,
    /// The throttle does not apply to them.
    Unthrottled,
}
