//! All settings of a queue, in types that can grow.

use super::QueueSettings;
use super::settings::Settings;
use crate::error::Error;
use crate::throttle::{Key, Throttle};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;
use std::ops::{Deref, DerefMut};

/// All settings of a queue. It dereferences to [`QueueSettings`], which has the older ones.
///
/// ```
/// use plimsoll_client::{Key, QueueConfig};
///
/// # async fn example(jobs: plimsoll_client::Queue) -> Result<(), plimsoll_client::Error> {
/// let mut config = QueueConfig::default();
/// config.max_attempts = 3;
/// config.unique_key = vec![Key::header("page")];
/// jobs.declare_config(&config).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct QueueConfig {
    /// The older settings.
    #[serde(flatten)]
    pub base: QueueSettings,
    /// At most 8 throttles that apply whatever the workers declare.
    pub throttles: Vec<QueueThrottle>,
    /// Lets signed webhooks in without a token.
    pub webhook: Option<Webhook>,
    /// A message is a repeat if an unfinished one of its tenant has the same key. It is fixed when the queue is declared.
    pub unique_key: Vec<Key>,
    /// What a publish does whose unique key is taken.
    pub when_duplicate: WhenDuplicate,
    /// The most messages in flight with the same concurrency key, at most 100,000; 0 for no such limit.
    pub max_in_flight_per_key: u32,
    /// The key that `max_in_flight_per_key` counts by; the fairness key if this is empty.
    pub concurrency_key: Vec<Key>,
    /// A message without a delay is not delivered before the RFC 3339 time in this header.
    pub delay_header: Option<String>,
    /// The most messages that are ready; `overflow` says what happens beyond that.
    pub max_ready: Option<u64>,
    /// The most bytes of these messages; 0 for no limit.
    pub max_ready_bytes: u64,
    /// Whether a message that is dropped to make room is kept as dead, also without a dead-letter queue.
    pub dead_letter_dropped: bool,
    /// The largest payload, 32 KiB to 32 MiB; 0 for the broker's default. Publishers also set [`payload_max`](crate::ClientBuilder::payload_max).
    pub max_payload_bytes: u64,
    /// Whether it takes new [groups](crate::Group). Open ones go on when it is turned off.
    pub groups: bool,
}

impl Settings for QueueConfig {}

impl QueueConfig {
    pub(super) fn read(base: &QueueSettings, others: &Map<String, Value>) -> Result<Self, Error> {
        let others = Self::deserialize(others).map_err(|error| Error::invalid(&error))?;
        Ok(Self { base: base.clone(), ..others })
    }
}

impl Deref for QueueConfig {
    type Target = QueueSettings;

    fn deref(&self) -> &QueueSettings {
        &self.base
    }
}

impl DerefMut for QueueConfig {
    fn deref_mut(&mut self) -> &mut QueueSettings {
        &mut self.base
    }
}

/// What a publish does if an unfinished message has its unique key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WhenDuplicate {
    /// It stores nothing, and gets the id of that message.
    #[default]
    Keep,
    /// It replaces that message, unless that is in flight.
    Replace,
    /// It replaces that message, or is delivered after it if that is in flight. So the last one always runs.
    Debounce,
}

/// A throttle in a queue's settings. It never lapses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueThrottle {
    /// Its name, key and limits.
    #[serde(flatten)]
    pub throttle: Throttle,
    /// It applies only to these messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<HeaderFilter>,
    /// Fields of a later broker, which a change must give back.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl From<Throttle> for QueueThrottle {
    fn from(throttle: Throttle) -> Self {
        Self { throttle, only: None, unknown: Map::new() }
    }
}

impl QueueThrottle {
    /// Applies it only to messages whose `header` has one of these values.
    #[must_use]
    pub fn only(
        self,
        header: impl Into<String>,
        values: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let is = values.into_iter().map(Into::into).collect();
        Self { only: Some(HeaderFilter { header: header.into(), is }), ..self }
    }
}

/// The messages that have a header with one of some values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeaderFilter {
    /// The header's name.
    pub header: String,
    /// 1 to 64 values.
    pub is: Vec<String>,
}

/// Who may post to a queue without a token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Webhook {
    /// Whose way of signing is checked: `github`, `stripe`, `slack` or `standard`.
    pub sender: String,
    /// The signing secret. The broker shows it as `(hidden)`, and that text keeps it as it is.
    pub secret: String,
    /// A second secret that is accepted too, while the sender changes over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_secret: Option<String>,
    /// At most 16 headers of the request, in lower case, that become headers of the message.
    #[serde(default)]
    pub headers: Vec<String>,
    /// How many signed requests are taken each second; none for the broker's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_second: Option<u32>,
    /// How far a signed timestamp may be from the broker's clock, in milliseconds; none for the broker's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance_ms: Option<u64>,
    /// How long the ids of deliveries are remembered, in milliseconds, up to a week; none for the broker's window of idempotency keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remember_ms: Option<u64>,
    /// Fields of a later broker, which a change must give back.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

impl Webhook {
    /// Takes what this sender has signed with this secret.
    #[must_use]
    pub fn new(sender: impl Into<String>, secret: impl Into<String>) -> Self {
        Self {
            sender: sender.into(),
            secret: secret.into(),
            previous_secret: None,
            headers: Vec::new(),
            per_second: None,
            tolerance_ms: None,
            remember_ms: None,
            unknown: Map::new(),
        }
    }
}

impl fmt::Debug for Webhook {
    /// Without the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("sender", &self.sender).finish_non_exhaustive()
    }
}
