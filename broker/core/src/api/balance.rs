//! What became of a queue's messages.

#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A queue's confirmed messages, and where they are now. It survives restarts and failovers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct Balance {
    /// Messages that were stored in the queue. It is the sum of all other fields except `gaps`.
    pub confirmed: u64,
    /// Those that are ready, delayed, in flight or dead.
    pub held: u64,
    /// Those that a consumer has acknowledged.
    pub acknowledged: u64,
    /// Those that were cancelled, or replaced by a newer message with their unique key.
    pub cancelled: u64,
    /// Those that a purge has deleted.
    pub purged: u64,
    /// Those that outlived their time to live or `broker.retention`.
    pub expired: u64,
    /// Those that `drop_oldest` or `max_dead` has deleted.
    pub dropped: u64,
    /// Those that went to another queue, as dead letters or by a redrive.
    pub moved: u64,
    /// Those that were missing until an operator released their files.
    pub released: u64,
    /// Those that are neither held nor known to have left. Unless this is 0, the broker keeps the queue's files.
    pub missing: i64,
    /// Places in the queue's logs that held no message when their turn came, usually because a repair declared them lost.
    pub gaps: u64,
}

/// What to do with the files that a queue keeps for its missing messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Reconcile {
    /// Deliver their messages again. Acknowledged and cancelled messages among them come again too. It is refused if a record is damaged.
    Redeliver,
    /// Give the missing messages up, and free the files.
    Release,
}
