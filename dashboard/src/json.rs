//! Reads fields of the API's answers. A missing field counts as empty, so a page never fails on one.

use serde_json::Value;

pub(crate) trait Fields {
    fn text(&self, name: &str) -> &str;
    fn number(&self, name: &str) -> u64;
    fn real(&self, name: &str) -> f64;
    fn flag(&self, name: &str) -> bool;
    fn list(&self, name: &str) -> &[Value];
}

impl Fields for Value {
    fn text(&self, name: &str) -> &str {
        self[name].as_str().unwrap_or_default()
    }

    fn number(&self, name: &str) -> u64 {
        self[name].as_u64().unwrap_or_default()
    }

    fn real(&self, name: &str) -> f64 {
        self[name].as_f64().unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        self[name].as_bool().unwrap_or_default()
    }

    fn list(&self, name: &str) -> &[Value] {
        self[name].as_array().map_or(&[], Vec::as_slice)
    }
}

/// A string without its quotes, nothing for null, and JSON for all else.
pub(crate) fn bare(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// The items of a list, with commas between them.
pub(crate) fn joined(values: &[Value]) -> String {
    values.iter().map(bare).collect::<Vec<_>>().join(", ")
}
