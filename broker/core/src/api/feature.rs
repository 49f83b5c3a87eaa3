//! The features that wait for an upgrade, and the format of the cluster that each needs.

use super::{Fault, QueueConfig, Webhook, WhenDuplicate};

/// Something that a node of an earlier version would refuse or get wrong.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    Amqp,
    /// Priority 10, a single active consumer, and length limits that count only ready messages.
    AmqpArguments,
    Backups,
    /// Snapshots have the balances of queues, and a wrong one can be reconciled.
    Balances,
    Debounce,
    DelayHeader,
    /// Of an AMQP queue in the memory of another node, in one step.
    DeletingIfEmpty,
    /// A queue may begin with another id than 1.
    FirstIds,
    Groups,
    /// Priorities above 10.
    HighPriorities,
    KeyConcurrency,
    LargeMessages,
    LongDelays,
    /// Steps of cron without a range, such as `0/5`.
    OpenCronSteps,
    Postponing,
    /// The catalogue stores a change of the rates, and not all rates again.
    RatePatches,
    ReadyLimits,
    ReplicatedResults,
    Retention,
    /// Cancelling a job that runs, and its progress.
    RunningJobs,
    SchedulePayers,
    Schedules,
    SharedRates,
    SharedReserve,
    SharedSettings,
    SharedThrottles,
    TenantPartitions,
    /// A transfer between nodes can fail for one message, because its unique key is taken.
    TransferConflicts,
    UniqueKeys,
    UnlimitedAttempts,
    /// What `Webhook::newer_part` names.
    WebhookOptions,
    Webhooks,
    #[cfg(test)]
    Trial,
}

impl Feature {
    /// The first format that has the feature. A released row never changes.
    #[must_use]
    pub const fn format(self) -> u32 {
        match self {
            Self::Amqp
            | Self::Backups
            | Self::DelayHeader
            | Self::KeyConcurrency
            | Self::LongDelays
            | Self::ReplicatedResults
            | Self::Schedules
            | Self::SharedRates
            | Self::SharedReserve
            | Self::SharedSettings
            | Self::SharedThrottles
            | Self::UniqueKeys
            | Self::UnlimitedAttempts
            | Self::Webhooks => 2,
            Self::AmqpArguments
            | Self::Debounce
            | Self::Groups
            | Self::LargeMessages
            | Self::OpenCronSteps
            | Self::Postponing
            | Self::RatePatches
            | Self::ReadyLimits
            | Self::Retention
            | Self::RunningJobs
            | Self::SchedulePayers
            | Self::TenantPartitions
            | Self::TransferConflicts
            | Self::WebhookOptions => 3,
            Self::Balances | Self::DeletingIfEmpty | Self::FirstIds | Self::HighPriorities => 4,
            #[cfg(test)]
            Self::Trial => plimsoll_cluster::meta::FORMAT + 1,
        }
    }

    pub(crate) const fn is_in(self, format: u32) -> bool {
        self.format() <= format
    }

    /// Refuses `what` unless `format` has the feature.
    pub(crate) fn check(self, format: u32, what: &str) -> Result<(), Fault> {
        if self.is_in(format) { Ok(()) } else { Err(needs_upgrade(what)) }
    }
}

/// The queue settings that format 1 lacks. A queue needs the feature unless the setting has its default.
const SETTINGS: &[(&str, Feature)] = &[
    ("throttles", Feature::SharedThrottles),
    ("webhook", Feature::Webhooks),
    ("unique_key", Feature::UniqueKeys),
    ("when_duplicate", Feature::UniqueKeys),
    ("max_in_flight_per_key", Feature::KeyConcurrency),
    ("concurrency_key", Feature::KeyConcurrency),
    ("delay_header", Feature::DelayHeader),
    ("max_payload_bytes", Feature::LargeMessages),
    ("max_ready", Feature::ReadyLimits),
    ("max_ready_bytes", Feature::ReadyLimits),
    ("dead_letter_dropped", Feature::ReadyLimits),
    ("groups", Feature::Groups),
    #[cfg(test)]
    ("trial", Feature::Trial),
];

impl QueueConfig {
    /// Refuses settings that a node of this format cannot read, as that node would stop following the catalogue.
    pub(crate) fn check_format(&self, format: u32) -> Result<(), Fault> {
        let (values, defaults) = (self.all_fields(), Self::omitted_defaults());
        for &(name, feature) in SETTINGS {
            if values.get(name) != defaults.get(name) {
                feature.check(format, &format!("a queue can have the setting {name}"))?;
            }
        }
        if self.max_attempts == 0 {
            Feature::UnlimitedAttempts.check(format, "max_attempts can be 0")?;
        }
        if let Some(part) = self.webhook.as_deref().and_then(Webhook::newer_part) {
            Feature::WebhookOptions.check(format, &format!("a webhook can have {part}"))?;
        }
        if self.when_duplicate == WhenDuplicate::Debounce {
            Feature::Debounce.check(format, "when_duplicate can be debounce")?;
        }
        Ok(())
    }
}

pub(crate) fn needs_upgrade(what: &str) -> Fault {
    Fault::Invalid(format!("{what} only when all nodes of the cluster are upgraded").into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use plimsoll_cluster::meta::FORMAT;
    use serde_json::json;

    #[test]
    fn each_later_setting_has_a_format_that_this_version_reads() {
        for name in QueueConfig::omitted_defaults().keys() {
            let row = SETTINGS.iter().find(|(setting, _)| setting == name);
            assert_eq!(row.expect(name).1.is_in(FORMAT), name != "trial", "{name}");
        }
    }

    /// `trial` stands for a setting of the next format.
    #[test]
    fn a_new_format_refuses_no_released_setting() {
        let (key, secret) = (json!([{ "header": "a" }]), "a secret for this test");
        let throttle = json!({ "name": "a", "limits": [{ "count": 1, "per_ms": 1_000 }] });
        let remembering = json!({ "sender": "github", "secret": secret, "remember_ms": 600_000 });
        for (first, name, value) in [
            (1, "lease_ms", json!(500)),
            (1, "groups", json!(false)),
            (2, "max_attempts", json!(0)),
            (2, "throttles", json!([throttle])),
            (2, "webhook", json!({ "sender": "github", "secret": secret })),
            (2, "unique_key", key.clone()),
            (2, "when_duplicate", json!("replace")),
            (2, "max_in_flight_per_key", json!(1)),
            (2, "concurrency_key", key),
            (2, "delay_header", json!("eta")),
            (3, "webhook", remembering),
            (3, "when_duplicate", json!("debounce")),
            (3, "max_payload_bytes", json!(1 << 20)),
            (3, "max_ready", json!(0)),
            (3, "max_ready_bytes", json!(1)),
            (3, "dead_letter_dropped", json!(true)),
            (3, "groups", json!(true)),
            (FORMAT + 1, "trial", json!(1)),
        ] {
            let settings: QueueConfig = serde_json::from_value(json!({ name: value })).unwrap();
            for format in 1..=FORMAT + 1 {
                let refusal = settings.check_format(format).err();
                assert_eq!(refusal.is_some(), format < first, "{name} in format {format}");
                assert!(refusal.is_none_or(|fault| fault.to_string().contains(name)));
            }
        }
    }
}
