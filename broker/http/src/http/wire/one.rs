//! One message that is asked for by its number.

use super::MessageOut;
use crate::api::{Cancelled, MessageState, MessageView, Running};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A message and its state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "OneMessage"))]
pub struct OneMessageResponse<'a> {
    #[serde(flatten)]
    pub message: MessageOut<'a>,
    /// `ready`, `delayed`, `in_flight` or `dead`.
    pub state: Cow<'static, str>,
    /// When a delayed message is ready, or when the lease of a message in flight ends, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The consumer that has it in flight, if it gave a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<Cow<'a, str>>,
    /// Why a dead message died: `rejected`, `attempts`, `damaged`, `expired` or `dropped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'static, str>>,
    /// When a dead message died, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub died_ms: Option<u64>,
    /// The last error that a consumer reported, or null.
    pub error: Option<Cow<'a, str>>,
    #[serde(flatten)]
    pub running: Running,
}

impl<'a> From<&'a MessageView> for OneMessageResponse<'a> {
    fn from(of: &'a MessageView) -> Self {
        let mut message = MessageOut::from(&of.message);
        (message.attempts, message.first_delivered_ms) = (Some(of.attempts), of.first_delivered_ms);
        let mut this = Self {
            message,
            state: of.state.name().into(),
            error: of.error.as_deref().map(Cow::from),
            ..Self::default()
        };
        match &of.state {
            MessageState::Delayed { until_ms } => this.until_ms = Some(*until_ms),
            MessageState::InFlight { consumer, until_ms } => {
                this.consumer = consumer.as_ref().map(|consumer| consumer.as_str().into());
                this.until_ms = *until_ms;
            }
            MessageState::Dead { reason, died_ms } => {
                (this.reason, this.died_ms) = (Some(reason.name().into()), Some(*died_ms));
            }
            _ => {}
        }
        this
    }
}

/// A message that is never delivered again.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Cancelled"))]
pub struct CancelledResponse {
    pub id: String,
    /// Its state before: `ready`, `delayed`, `in_flight`, `dead` or `finished`.
    pub was: Cow<'static, str>,
}

impl From<&Cancelled> for CancelledResponse {
    fn from(of: &Cancelled) -> Self {
        Self { id: of.seq.to_string(), was: of.was.name().into() }
    }
}
