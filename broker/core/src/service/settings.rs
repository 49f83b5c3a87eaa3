//! Changes and comparisons of a queue's settings, apart from the broker.

use super::Error;
use crate::api::{QueueSettings, merge_patch};
use crate::json;
use serde_json::{Map, Value, json};

/// The settings that a declaration names, or else means their defaults. All others are newer, or have a newer default: a declaration
/// that leaves one out neither changes it nor conflicts over it.
const FIRST: [&str; 14] = [
    "max_attempts",
    "lease_ms",
    "max_queue_depth",
    "max_delayed",
    "max_in_flight",
    "max_messages",
    "max_bytes",
    "overflow",
    "retry_delay_max_ms",
    "message_ttl_ms",
    "dead_letter_expired",
    "delivery",
    "data_dir",
    "dead_letter_queue",
];

/// The same for the fields of two settings. So a service can declare a topic without knowing its retention.
const INNER: [&str; 4] = [
    "topic/retention_ms",
    "topic/retention_bytes",
    "topic/when_disk_low",
    "subscription/when_behind",
];

/// A setting that is not as it was asked for.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Difference {
    name: String,
    is: Value,
    asked: Value,
}

/// One value for one setting, told by its name where it does not fit.
fn check(name: &str, value: &Value, now: &Map<String, Value>) -> Result<(), Error> {
    if !now.contains_key(name) {
        let known: Vec<&str> = now.keys().map(String::as_str).collect();
        let hint = json::hint(name, &known);
        return Err(Error::invalid(format!("there is no setting {name:?}; {hint}")));
    }
    // The merge drops each null, also one that removes an entry of an object.
    let mut alone = json!({ name: now[name] });
    merge_patch::merge(&mut alone, &json!({ name: value }));
    let read = serde_json::from_value::<QueueSettings>(alone);
    read.map(drop)
        .map_err(|error| Error::invalid(format!("{name}: {}", json::plain(&error.to_string()))))
}

/// Settings with a merge patch (RFC 7396): what it does not name stays, and null is the default.
///
/// # Errors
/// The first setting that is not known, or does not fit.
pub(super) fn patched(now: &QueueSettings, patch: &Value) -> Result<QueueSettings, Error> {
    let Value::Object(named) = patch else {
        return Err(Error::invalid("the body must be a JSON object of settings"));
    };
    let mut all = now.all_fields();
    named.iter().try_for_each(|(name, value)| check(name, value, &all))?;
    // Merged as a whole: a setting that is an object one day is merged, too.
    let mut merged = Value::Object(std::mem::take(&mut all));
    merge_patch::merge(&mut merged, patch);
    let mut settings: QueueSettings =
        serde_json::from_value(merged).map_err(|error| Error::invalid(error.to_string()))?;
    settings.keep_start(now);
    settings.check().map_err(|error| Error::invalid(error.to_string()))?;
    Ok(settings)
}

/// The newer settings that a declaration leaves out.
pub(super) fn left_out(named: &[String]) -> Vec<String> {
    let all = QueueSettings::default().all_fields().into_iter().map(|(name, _)| name);
    let all = all.chain(INNER.map(str::to_owned));
    all.filter(|name| !FIRST.contains(&name.as_str()) && !named.contains(name)).collect()
}

/// A declaration that keeps these settings as the queue has them.
pub(super) fn keeping(
    asked: &QueueSettings,
    now: &QueueSettings,
    kept: &[String],
) -> Result<QueueSettings, Error> {
    let (mut all, old) = (Value::from(asked.all_fields()), Value::from(now.all_fields()));
    for path in kept.iter().map(|name| format!("/{name}")) {
        if let Some((to, value)) = all.pointer_mut(&path).zip(old.pointer(&path)) {
            to.clone_from(value);
        }
    }
    let mut settings: QueueSettings =
        serde_json::from_value(all).map_err(|error| Error::invalid(error.to_string()))?;
    settings.keep_start(now);
    Ok(settings)
}

/// What a queue has otherwise than it was asked for.
pub(super) fn differences(asked: &QueueSettings, now: &QueueSettings) -> Vec<Difference> {
    let asked = asked.all_fields();
    let differs = |(name, is): (String, Value)| {
        let asked = asked.get(&name).filter(|asked| **asked != is)?.clone();
        Some(Difference { name, is, asked })
    };
    now.all_fields().into_iter().filter_map(differs).collect()
}

/// As a part of a sentence, and as JSON by name.
pub(super) fn told(differences: &[Difference]) -> (String, Value) {
    let said = |of: &Difference| format!("{} is {}, not {}", of.name, of.is, of.asked);
    let said: Vec<String> = differences.iter().map(said).collect();
    let values =
        differences.iter().map(|of| (of.name.clone(), json!({ "is": of.is, "asked": of.asked })));
    (said.join("; "), Value::Object(values.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Overflow, QueueSettings};

    fn mine() -> QueueSettings {
        QueueSettings { max_attempts: 9, lease_ms: 500, ..QueueSettings::default() }
    }

    #[test]
    fn a_patch_changes_what_it_names_and_null_is_the_default() {
        let patch = json!({ "lease_ms": null, "overflow": "drop_oldest", "max_messages": 5 });
        let new = patched(&mine(), &patch).unwrap();
        let wanted = QueueSettings {
            max_attempts: 9,
            overflow: Overflow::DropOldest,
            max_messages: 5,
            ..QueueSettings::default()
        };
        assert_eq!(new, wanted);
        assert_eq!(patched(&mine(), &json!({})).unwrap(), mine());
    }

    #[test]
    fn a_patch_that_does_not_fit_is_told_by_its_setting() {
        for (patch, says) in [
            (json!({ "lease": 5 }), "there is no setting \"lease\"; did you mean lease_ms?"),
            (json!({ "colour": null }), "there is no setting \"colour\"; expected one of "),
            (
                json!({ "lease_ms": "5s" }),
                "lease_ms: invalid type: string \"5s\", expected a whole",
            ),
            (json!({ "overflow": "drop-oldest" }), "`drop-oldest`; did you mean `drop_oldest`?"),
            (json!({ "max_attempts": 1_001 }), "max_attempts: 0 to 1000 are allowed"),
            (json!([]), "must be a JSON object"),
            (json!(null), "must be a JSON object"),
        ] {
            let message = patched(&mine(), &patch).unwrap_err().message;
            assert!(message.contains(says), "{patch}: {message}");
        }
    }

    /// `max_attempts` stands for a setting that clients of the first release did not know.
    #[test]
    fn a_declaration_keeps_a_newer_setting_that_it_leaves_out() {
        let asked = QueueSettings { lease_ms: 700, ..QueueSettings::default() };
        let kept = keeping(&asked, &mine(), &["max_attempts".to_owned()]).unwrap();
        assert_eq!((kept.max_attempts, kept.lease_ms), (9, 700));
        assert_eq!(keeping(&asked, &mine(), &[]).unwrap(), asked);
        let all = mine().all_fields();
        assert!(FIRST.iter().all(|name| all.contains_key(*name)), "{all:?}");
    }

    #[test]
    fn differences_are_told_by_name_with_both_values() {
        let found = differences(&QueueSettings::default(), &mine());
        let (said, values) = told(&found);
        assert!(
            said.contains("max_attempts is 9, not 5")
                && said.contains("lease_ms is 500, not 30000")
        );
        let wanted = json!({
            "max_attempts": { "is": 9, "asked": 5 }, "lease_ms": { "is": 500, "asked": 30_000 },
        });
        assert_eq!(values, wanted);
        assert_eq!(differences(&mine(), &mine()), []);
    }
}
