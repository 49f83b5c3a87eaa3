//! Merge patches (RFC 7396).

use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Puts a merge patch into a value.
pub(crate) fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        patch.clone_into(into);
        return;
    };
    if !into.is_object() {
        *into = Value::Object(Map::new());
    }
    if let Value::Object(fields) = into {
        merge_fields(fields, patch);
    }
}

pub(crate) fn merge_fields(fields: &mut Map<String, Value>, patch: &Map<String, Value>) {
    for (name, value) in patch {
        if value.is_null() {
            fields.remove(name);
        } else {
            merge(fields.entry(name).or_insert(Value::Null), value);
        }
    }
}

/// Whether a merge patch would change nothing.
pub(crate) fn has(fields: &Map<String, Value>, patch: &Map<String, Value>) -> bool {
    patch.iter().all(|(name, new)| match (fields.get(name), new) {
        (Some(Value::Object(old)), Value::Object(new)) => has(old, new),
        (old, Value::Null) => old.is_none(),
        (old, new) => old == Some(new),
    })
}

/// Extends a patch so that it also makes `new` of `old`. What `named` names is set even if it is the same in both.
pub(crate) fn extend(patch: &mut Value, old: &Value, new: &Value, named: &Value) {
    if !new.is_object() {
        return new.clone_into(patch);
    } else if !patch.is_object() {
        *patch = Value::Object(Map::new());
    }
    let names = [old, new, named].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
    for name in BTreeSet::from_iter(names) {
        if old[name] != new[name] || named.get(name).is_some() {
            extend(&mut patch[name], &old[name], &new[name], &named[name]);
        }
    }
}

/// Takes out of a patch what a later one sets.
pub(crate) fn subtract(patch: &mut Map<String, Value>, later: &Value) {
    patch.retain(|name, value| match (value, later.get(name)) {
        (Value::Object(fields), Some(later @ Value::Object(_))) => {
            subtract(fields, later);
            !fields.is_empty()
        }
        (_, later) => later.is_none(),
    });
}
