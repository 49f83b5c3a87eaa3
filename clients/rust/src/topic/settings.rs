//! The settings of topics and subscriptions, and positions in a topic.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long a topic keeps its messages. A declaration leaves a field that is `None` as it is, or at its default in a new topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSettings {
    /// A message may be deleted so many milliseconds after its publish; 7 days by default, 0 for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_ms: Option<u64>,
    /// A message may be deleted when the newer ones have so many bytes; 0, the default, for no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention_bytes: Option<u64>,
    /// What happens when disk space is low, and the topic holds more than is left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_disk_low: Option<WhenDiskLow>,
    /// What this client has no field for.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// What a large topic does when disk space is low.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WhenDiskLow {
    /// It keeps its messages, and refuses publishes. This is the default.
    Keep,
    /// It deletes its oldest messages, as far as no subscription needs them.
    Shrink,
}

/// Which topic a subscription reads, and from where.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SubscriptionSettings {
    /// The topic. [`Topic::subscription`](crate::Topic::subscription) fills it in.
    pub topic: String,
    /// Its first message. It counts only when the subscription is created.
    pub start: Position,
    /// What happens when the topic's retention reaches it. With `None`, a declaration leaves this as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub when_behind: Option<WhenBehind>,
    /// What this client has no field for.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// What happens when a topic's retention reaches a message that a subscription was not given yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WhenBehind {
    /// The topic keeps the message. This is the default.
    Hold,
    /// The subscription misses the message.
    Skip,
}

/// A place in a topic: an id, a [`SystemTime`], or one of the texts `earliest` (the default), `latest` and an RFC 3339 time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position(pub(super) String);

impl Default for Position {
    fn default() -> Self {
        "earliest".into()
    }
}

impl From<&str> for Position {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<u64> for Position {
    fn from(id: u64) -> Self {
        Self(id.to_string())
    }
}

impl From<SystemTime> for Position {
    fn from(time: SystemTime) -> Self {
        // A year has four digits.
        const LATEST: Duration = Duration::from_secs(250_000_000_000);
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default().min(LATEST);
        Self(humantime::format_rfc3339_millis(UNIX_EPOCH + since).to_string())
    }
}
