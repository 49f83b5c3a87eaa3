//! Topics.

use super::MessageOut;
use crate::api::Position;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Messages of a topic, in order and without a gap.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Log"))]
pub(in crate::http) struct LogResponse<'a> {
    pub(in crate::http) messages: Vec<MessageOut<'a>>,
    /// Send this as `from` to get the next messages.
    pub(in crate::http) next: String,
}

/// Where a replay begins.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Replay"))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct ReplayRequest {
    /// `earliest`, `latest`, an id or an RFC 3339 time.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub(in crate::http) from: Position,
}
