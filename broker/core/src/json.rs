//! JSON as people write it: merge patches, and what is wrong with a text in words that its writer can use.

mod near;
mod patch;
mod wrong;

pub use near::{hint, nearest};
pub use patch::leaves;
pub(crate) use patch::{extend, has, merge, merge_fields, subtract};
pub use wrong::plain;
pub use wrong::told;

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
