//! Reads the fields that versions 0.3.0 and 0.4.0 hid from the command of 0.2.0.

use serde_json::{Map, Value};

/// Has values by their JSON pointers within the record.
const FIELD: &str = "x_newer";
/// Has the message that a trace stands for.
const MESSAGE: &str = "x_message";

/// A message of priority 10 stood in a trace.
pub(super) fn take_wrapped(kinds: &mut Map<String, Value>) -> Option<Value> {
    kinds.get_mut("trace")?.get_mut(MESSAGE).map(Value::take)
}

/// Puts the hidden fields of a record into their places. None if a value has no place.
pub(super) fn put_back(fields: &mut Value) -> Option<()> {
    let Some(newer) = fields.get_mut(FIELD).map(Value::take) else { return Some(()) };
    for (path, value) in newer.as_object()? {
        // A longer path could nest values beyond the parser's limit.
        let (parent, name) = path.rsplit_once('/').filter(|_| path.len() <= 100)?;
        fields.pointer_mut(parent)?.as_object_mut()?.insert(name.to_owned(), value.clone());
    }
    Some(())
}
