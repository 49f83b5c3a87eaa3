//! What was done to queues, for those who look at them later.

#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What an entry of the audit log says was done. [`Audited`] also says by whom.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct AuditEntry {
    /// Higher than that of every earlier entry of its node. It follows the node's clock.
    pub id: u64,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// `declare`, `delete`, `pause`, `resume`, `purge`, `reconcile`, `redrive`, `cancel`, `run`, `limits`, `rates`, `demote`, `token`, `cluster`,
    /// `backup`, `restore`, `schedule`, `replay`, `shrink`, `dead_trimmed` or `pressure`.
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
    /// The name that this token had, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_name: Option<String>,
    /// In a cluster, the node that did it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u32>,
}

/// Chooses a page of the audit log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditSelection {
    /// The page begins behind this id.
    pub after: Option<u64>,
    /// The order.
    pub is_newest_first: bool,
    /// The most entries.
    pub limit: usize,
    /// Only those about this queue.
    pub queue: Option<String>,
    /// Only those of this action.
    pub action: Option<String>,
}

impl AuditSelection {
    pub(crate) fn takes(&self, entry: &AuditEntry) -> bool {
        let is_behind =
            |after| if self.is_newest_first { entry.id < after } else { entry.id > after };
        self.after.is_none_or(is_behind)
            && (self.queue.is_none() || self.queue == entry.queue)
            && self.action.as_ref().is_none_or(|action| *action == entry.action)
    }
}

/// What was done.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema), schemars(rename = "Audit"))]
pub struct AuditPage {
    /// Entries of several nodes that have the same id stay on one page, which can then exceed `limit`.
    pub entries: Vec<Audited>,
    /// Send this as `after` to get the next page. Null on the last page.
    pub next: Option<u64>,
    /// The nodes whose entries are missing, because they did not answer. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<u32>,
}

impl std::ops::Deref for Audited {
    type Target = AuditEntry;

    fn deref(&self) -> &AuditEntry {
        &self.entry
    }
}
