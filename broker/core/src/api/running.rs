//! What is known of a message only while a consumer has it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The most bytes of a message's progress, as JSON.
const PROGRESS_MAX: usize = 256;
/// Parsers refuse deep nesting, and one message must not make a whole list unreadable.
const DEPTH_MAX: usize = 16;

/// What is known of a message in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Running {
    /// It is cancelled, and its consumer still has it. Left out if false.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub cancelling: bool,
    /// What its consumer has last reported in this attempt. Left out if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Value>,
}

pub(crate) fn is_valid_progress(json: &str) -> bool {
    json.len() <= PROGRESS_MAX && json.parse().is_ok_and(|value| depth(&value) <= DEPTH_MAX)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
