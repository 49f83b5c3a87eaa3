//! JSON as people write it: what is wrong with a text in words that its writer can use.

mod near;
mod wrong;

pub use near::{hint, nearest};
pub use wrong::plain;
pub use wrong::told;

use serde_json::Value;

/// Appends a value as JSON.
pub fn put(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    if let Err(error) = serde_json::to_writer(out, value) {
        // Only a map whose keys are not text; there is none.
        tracing::error!(%error, "a response cannot be written");
    }
}

/// Appends a value as a line of JSON.
pub fn put_line(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    put(out, value);
    out.push(b'\n');
}

/// The values in nested objects, each with its path below `path`, such as `limits.disk.clear`.
#[must_use]
pub fn leaves<'a>(path: &str, value: &'a Value) -> Vec<(String, &'a Value)> {
    let Value::Object(fields) = value else { return vec![(path.to_owned(), value)] };
    fields.iter().flat_map(|(name, value)| leaves(&format!("{path}.{name}"), value)).collect()
}
