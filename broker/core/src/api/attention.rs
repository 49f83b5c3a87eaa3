//! What an operator should know now.

use super::Label;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that an operator should know, for as long as it lasts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct AttentionItem {
    /// `disk`, `memory`, `storage`, `balance`, `damaged`, `many_dead`, `dead_trimmed`, `missed`, `script`, `throttle`, `certificate`,
    /// `admin_token`, `settings`, `demoted`, `cluster`, or a reason that `explain` gives for a queue.
    #[serde(deserialize_with = "super::label")]
    pub reason: Label,
    /// `soft`, `hard` or `reserve` for a disk or memory. `hard` for whatever else refuses publishes, a wrong balance, a catalogue that cannot be
    /// written, and an expired certificate. `soft` for what holds messages up, for many dead messages, for refused webhooks, and for
    /// other trouble with a certificate, the admin token or settings. `ok` for everything else.
    #[serde(deserialize_with = "super::label")]
    pub level: Label,
    /// The data directory on that disk, or that of the catalogue. Null for memory, queues and the disks of other nodes.
    pub device: Option<String>,
    /// The queue, or null.
    pub queue: Option<String>,
    /// When it began, Unix milliseconds.
    pub since_ms: u64,
    /// A sentence.
    pub detail: String,
}

impl AttentionItem {
    /// One that concerns no device and no queue.
    pub(crate) const fn new(reason: Label, level: Label, since_ms: u64, detail: String) -> Self {
        Self { reason, level, device: None, queue: None, since_ms, detail }
    }

    pub(crate) const fn of_settings(since_ms: u64, detail: String) -> Self {
        Self::new("settings", "soft", since_ms, detail)
    }
}
