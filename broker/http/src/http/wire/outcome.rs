//! What became of messages.

use crate::api::{Running, Seq};
use crate::name::QueueName;
use crate::service::{Outcome, Standing};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// What became of a message.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Outcome"))]
pub struct OutcomeResponse {
    pub queue: String,
    pub id: String,
    /// `acked`, `dead`, `expired`, `dropped` or `cancelled`. Null if it has not finished.
    pub how: Option<Cow<'static, str>>,
    /// If it has not finished: `ready`, `delayed` or `in_flight`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<Cow<'static, str>>,
    /// When it finished, Unix milliseconds.
    pub at_ms: Option<u64>,
    /// How often it was delivered.
    pub attempts: u32,
    /// The consumer that finished it, if that gave a name.
    pub consumer: Option<String>,
    /// Why it died.
    pub reason: Option<Cow<'static, str>>,
    /// The error with which it died. If it has not finished, the error of its last failed attempt.
    pub error: Option<String>,
    /// What came with its ack. Left out if there is none, and in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(with = "Option<serde_json::Value>"))]
    pub result: Option<Box<RawValue>>,
    /// How much longer the queue keeps this. Left out if it does not, and in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_ms: Option<u64>,
    #[serde(flatten)]
    pub running: Running,
}

impl OutcomeResponse {
    pub(in crate::http) fn finished(name: &QueueName, of: &Outcome) -> Self {
        Self {
            queue: name.to_string(),
            id: of.seq.to_string(),
            how: Some(of.kind.name().into()),
            at_ms: Some(of.at_ms),
            attempts: of.attempts,
            consumer: of.consumer.as_ref().map(ToString::to_string),
            reason: of.reason.map(|reason| reason.name().into()),
            error: of.error.as_deref().map(str::to_owned),
            ..Self::default()
        }
    }

    pub(in crate::http) fn new(name: &QueueName, seq: Seq, standing: Standing) -> Self {
        match standing {
            Standing::Open { state, attempts, .. } => {
                let (queue, id) = (name.to_string(), seq.to_string());
                Self { queue, id, state: Some(state.into()), attempts, ..Self::default() }
            }
            Standing::Finished { outcome, result, left_ms } => Self {
                result: result.and_then(|text| RawValue::from_string(text.to_string()).ok()),
                kept_ms: left_ms,
                ..Self::finished(name, &outcome)
            },
        }
    }
}

/// Messages that finished, the newest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Finished"))]
pub struct FinishedResponse {
    pub finished: Vec<OutcomeResponse>,
    /// Send this as `after` to get the next page. Null on the last page.
    pub next: Option<u64>,
}
