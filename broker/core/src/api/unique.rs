//! What a `unique_key` means for a queue's other settings.

use super::{KeyPart, QueueSettings, SettingsError, WhenDuplicate};

/// Keeps the unique keys of tenants apart in a queue that stores no tenants.
pub(crate) const TENANT_HEADER: &str = "plimsoll-tenant";
/// The clients put a hash of a unique job's name and arguments here.
const JOB_HEADER: &str = "plimsoll-unique";

impl QueueSettings {
    pub(crate) fn debounces(&self) -> bool {
        self.when_duplicate == WhenDuplicate::Debounce && !self.unique_key.is_empty()
    }

    /// Whether its unique key can become `new`. Any key but that of named jobs could make repeats of stored messages by surprise.
    #[must_use]
    pub fn may_get_unique_key(&self, new: &[KeyPart]) -> bool {
        self.unique_key == new
            || self.unique_key.is_empty()
                && matches!(new, [KeyPart::Header(name)] if name == JOB_HEADER)
    }

    pub(super) fn check_unique(&self) -> Result<(), SettingsError> {
        let refuse = |field, reason| Err(SettingsError { field, reason });
        // Each key takes memory.
        for (field, max) in
            [("max_queue_depth", self.max_queue_depth), ("max_delayed", self.max_delayed)]
        {
            if !self.unique_key.is_empty() && !(1..=super::UNIQUE_DEPTH_MAX).contains(&max) {
                return refuse(field, "1 to 2000000 are allowed with a unique_key");
            }
        }
        // The scheduler holds a message back by one key only.
        if self.debounces() && self.max_in_flight_per_key > 0 {
            return refuse(
                "max_in_flight_per_key",
                "cannot be combined with debounce, which already allows only one message in flight for each unique key",
            );
        }
        if self.debounces() && !self.ordering_key.iter().all(|of| self.unique_key.contains(of)) {
            return refuse(
                "when_duplicate",
                "debounce needs each part of the ordering_key in the unique_key",
            );
        }
        Ok(())
    }
}
