//! The state of throttles and their buckets, and holds by hand.

use super::{Limit, Throttle};
use crate::client::Client;
use crate::error::Error;
use crate::message::millis;
use crate::transport::{Ask, Lane, check_name, segment};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

const THROTTLES: &str = "/api/v1/throttle";

/// A throttle that sessions declare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ActiveThrottle {
    /// The strictest combination of their declarations.
    #[serde(flatten)]
    pub throttle: Throttle,
    /// How many sessions declare it.
    pub sessions: u64,
}

/// A throttle over all its queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ThrottleStats {
    /// The strictest combination of all declarations.
    #[serde(flatten)]
    pub throttle: Throttle,
    /// How many sessions declare it.
    pub sessions: u64,
    /// The queues that it applies to.
    pub queues: Vec<String>,
    /// Buckets with deliveries in their window.
    pub active_buckets: u64,
    /// Buckets without room.
    pub buckets_at_limit: u64,
    /// Messages that it holds, as far as the broker has read the backlogs.
    pub waiting: u64,
    /// The buckets with the most waiting messages. [`Client::throttles`] leaves this empty.
    #[serde(default)]
    pub top_buckets: Vec<Bucket>,
    /// The shards of a cluster that did not answer, so that the figures may be too low.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partial: Vec<u8>,
}

/// How many buckets [`Client::throttle_stats`] lists: at most 100, and 10 by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopBuckets(pub usize);

impl Default for TopBuckets {
    fn default() -> Self {
        Self(10)
    }
}

/// One value of a throttle's key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Bucket {
    /// A value for each part of the key. It is empty for the shared bucket.
    pub key: Vec<String>,
    /// The deliveries in the window of each limit.
    pub limits: Vec<Counted>,
    /// Messages that wait for it.
    pub waiting: u64,
    /// When it has room again, or 0.
    pub room_in_ms: u64,
    /// How long a hold still closes it, or 0.
    pub held_ms: u64,
}

/// A limit, and how much of it a bucket has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Counted {
    /// The limit.
    #[serde(flatten)]
    pub limit: Limit,
    /// Deliveries in its window.
    pub counted: u64,
}

impl Client {
    /// All throttles, by name.
    ///
    /// # Errors
    /// As [`Client::node`].
    pub async fn throttles(&self) -> Result<Vec<ThrottleStats>, Error> {
        #[derive(Deserialize)]
        struct All {
            throttles: Vec<ThrottleStats>,
        }
        Ok(self.get(THROTTLES).await?.read::<All>()?.throttles)
    }

    /// One throttle, with the buckets at which most messages wait.
    ///
    /// # Errors
    /// `THROTTLE_NOT_FOUND` if no session declares it.
    pub async fn throttle_stats(
        &self,
        name: &str,
        top: TopBuckets,
    ) -> Result<ThrottleStats, Error> {
        self.get(&format!("{}?top={}", path(name)?, top.0)).await?.read()
    }

    /// One bucket. `key` has a value for each part of the throttle's key, or none for the shared bucket.
    ///
    /// # Errors
    /// As [`Client::throttle_stats`], and `INVALID_REQUEST` for another number of values.
    pub async fn throttle_bucket<'a>(
        &self,
        name: &str,
        key: impl IntoIterator<Item = &'a str>,
    ) -> Result<Bucket, Error> {
        let query: Vec<_> =
            key.into_iter().map(|value| format!("key={}", segment(value))).collect();
        self.get(&format!("{}/bucket?{}", path(name)?, query.join("&"))).await?.read()
    }

    /// Closes a bucket for `time` from now, at most a day. Zero opens it. A worker uses [`Nack::hold`](crate::Nack::hold) instead.
    ///
    /// # Errors
    /// As [`Client::throttle_bucket`].
    pub async fn hold_bucket<'a>(
        &self,
        name: &str,
        key: impl IntoIterator<Item = &'a str>,
        time: Duration,
    ) -> Result<Bucket, Error> {
        let body = json!({ "key": Vec::from_iter(key), "for_ms": millis(time) }).to_string();
        self.ask(Ask::new(Lane::Other, Method::POST, path(name)? + "/hold", body)).await?.read()
    }
}

fn path(name: &str) -> Result<String, Error> {
    check_name(name)
        .map_err(|_| Error::invalid(&format!("{name:?} cannot be the name of a throttle")))?;
    Ok(format!("{THROTTLES}/{}", segment(name)))
}
