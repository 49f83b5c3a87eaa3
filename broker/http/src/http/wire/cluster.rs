//! What operators ask of a cluster.

#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::Deserialize;

/// Names a node.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "WhichNode"))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct NodeRequest {
    /// Its number.
    pub(in crate::http) node: u32,
}

/// A replica to move.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "MoveCopy"))]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct MoveRequest {
    /// The number of its shard.
    pub(in crate::http) shard: u32,
    /// The node that has it.
    pub(in crate::http) from: u32,
    /// An active node without a replica of that shard.
    pub(in crate::http) to: u32,
}
