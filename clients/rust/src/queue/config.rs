//! The types of those queue settings that have several parts or values.

use crate::throttle::Throttle;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::fmt;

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
