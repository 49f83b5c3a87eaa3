//! The storage's limits, read and changed while the broker runs.

use super::Settings;
use crate::api::Fault;
use crate::api::merge_patch;
use crate::json;
use plimsoll::{Limits, Node};
use serde_json::Value;

impl Settings {
    pub(in crate::broker) fn limits(&self) -> Limits {
        self.nodes.first().map_or_else(Limits::default, Node::limits)
    }

    pub(in crate::broker) fn apply_limits(&self, patch: &Value) -> Result<(), Fault> {
        for node in &self.nodes {
            patched(&node.limits(), patch)?;
        }
        for node in &self.nodes {
            let new = patched(&node.limits(), patch)?;
            node.set_limits(new).map_err(|error| invalid(error.to_string()))?;
        }
        Ok(())
    }
}

fn invalid(said: impl Into<std::sync::Arc<str>>) -> Fault {
    Fault::Invalid(said.into())
}

/// The field of a patch that is an array: no limit is one, and an object would be read from it by the order of its fields.
pub(super) fn array_in(patch: &Value) -> Option<String> {
    let Value::Object(fields) = patch else { return None };
    fields.iter().find_map(|(name, value)| match value {
        Value::Array(_) => Some(name.clone()),
        other => array_in(other).map(|inner| format!("{name}.{inner}")),
    })
}

pub(in crate::broker) fn patched(now: &Limits, patch: &Value) -> Result<Limits, Fault> {
    if !patch.is_object() {
        return Err(invalid("the body must be a JSON object of limits"));
    }
    if let Some(field) = array_in(patch) {
        return Err(invalid(format!("limits.{field}: an array is not allowed here")));
    }
    let mut value = serde_json::to_value(now)
        .map_err(|error| invalid(format!("the limits cannot be shown: {error}")))?;
    merge_patch::merge(&mut value, patch);
    let mut new: Limits = serde_json::from_value(value).map_err(|error| {
        let said = error.to_string();
        // They begin with the name of the field.
        let (field, why) = said.split_once(": ").unwrap_or(("limits", &said));
        invalid(format!("{field}: {}", json::plain(why)))
    })?;
    // It describes the machine, so the defaults of its section leave it alone.
    if patch.pointer("/memory/limit").is_none() {
        new.memory.limit = now.memory.limit;
    }
    now.changed_live(&new).map_err(|error| invalid(error.to_string()))?;
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_patch_changes_what_it_names_and_null_is_the_default() {
        let now = Limits::default();
        let patch =
            json!({ "disk": { "soft": { "share": "20%" } }, "slow": { "max_delay": "5ms" } });
        let new = patched(&now, &patch).unwrap();
        assert_eq!(new.disk.soft.share.to_string(), "20%");
        assert_eq!((new.disk.soft.floor, new.disk.hard), (now.disk.soft.floor, now.disk.hard));
        let back = patched(&new, &json!({ "disk": null, "slow": { "max_delay": null } })).unwrap();
        assert_eq!(back, now);
        let bounded: Limits =
            serde_json::from_value(json!({ "memory": { "limit": "1GiB" } })).unwrap();
        assert_eq!(patched(&bounded, &json!({ "memory": null })).unwrap(), bounded);
    }

    #[test]
    fn a_patch_that_makes_no_sense_names_the_field() {
        let refused = |patch: Value| patched(&Limits::default(), &patch).unwrap_err().to_string();
        let sofd = refused(json!({ "disk": { "sofd": 1 } }));
        assert_eq!(sofd, "limits.disk.sofd: unknown field `sofd`; did you mean `soft`?");
        assert!(refused(json!({ "disk": { "soft": { "share": "1%" } } })).contains("limits.disk"));
        assert!(refused(json!({ "memory": { "limit": "1GiB" } })).contains("memory.limit"));
        assert!(refused(json!([])).contains("object"));
        assert!(refused(json!({ "disk": [] })).contains("limits.disk: an array"));
        assert!(
            refused(json!({ "disk": { "hard": ["3%"] } })).contains("limits.disk.hard: an array")
        );
    }
}
