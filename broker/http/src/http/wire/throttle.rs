//! Requests and responses about throttles.

use crate::api::{ActiveThrottle, Throttle, ThrottleView};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A session's throttles for a queue.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "DeclareThrottles"))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct ThrottlesRequest {
    /// An id of 1 to 64 bytes that the client makes up. Without it the set itself is the session.
    pub(in crate::http) session: Option<String>,
    /// The whole set. An empty one ends the session.
    pub(in crate::http) throttles: Vec<Throttle>,
    /// How long the set holds after the session's last request, 1000 to 86400000; by default as before, or 60000.
    pub(in crate::http) lapse_ms: Option<u64>,
}

/// The throttles that apply to a queue.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "ActiveThrottles"))]
pub(in crate::http) struct ActiveThrottlesResponse {
    pub(in crate::http) throttles: Vec<ActiveThrottle>,
}

/// Throttles by name.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "Throttles"))]
pub struct ThrottlesResponse {
    pub throttles: Vec<ThrottleView>,
}

/// Which bucket to close, and for how long.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "Hold"))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct HoldRequest {
    /// A value for each part of the key. Leave it out for the shared bucket.
    #[serde(default)]
    pub(in crate::http) key: Vec<String>,
    /// At most 86400000; 0 opens the bucket.
    pub(in crate::http) for_ms: u64,
}
