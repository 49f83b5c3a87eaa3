//! What was done to queues, for those who look at them later.

#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an entry of the audit log says was done. [`Audited`] also says by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct AuditEntry {
    /// Higher than that of every entry before.
    pub id: u64,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// `declare`, `delete`, `pause`, `resume`, `purge`, `reconcile`, `redrive`, `cancel`, `run`, `limits`, `rates`, `demote`, `token`, `cluster`,
    /// `backup`, `restore`, `schedule`, `dead_trimmed` or `pressure`.
    pub action: String,
    /// The queue, if it was done to one.
    pub queue: Option<String>,
    /// What exactly: a few words, at most 1,000 bytes.
    pub detail: String,
}

/// An entry of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "AuditEntry"))]
#[non_exhaustive]
pub struct Audited {
    /// What was done.
    #[serde(flatten)]
    pub entry: AuditEntry,
    /// The id of the token that did it. Left out if it took none, and for a reader whose token has a prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl std::ops::Deref for Audited {
    type Target = AuditEntry;

    fn deref(&self) -> &AuditEntry {
        &self.entry
    }
}
