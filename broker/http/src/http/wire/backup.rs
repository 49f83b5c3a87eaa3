//! What the steps of a restore answer.

#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::Serialize;

/// The backup can be restored.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub(in crate::http) struct CheckedResponse {
    /// An earlier try has stored all of it, so only the last step is left.
    pub(in crate::http) stored: bool,
}

/// The queues are served.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub(in crate::http) struct FinishedRestoreResponse {
    /// Whether the broker has the tokens, limits and rates of the backup.
    pub(in crate::http) admin: bool,
}

/// No queue with this prefix is being restored.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub(in crate::http) struct AbortedResponse {
    /// How many queues were deleted.
    pub(in crate::http) deleted: u64,
}
