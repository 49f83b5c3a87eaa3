//! Fields that version 0.2.0 does not know. Its command reads every record that it saves or restores, but skips fields named `x_…`.

use super::{Count, End, Message, Record};
use crate::api::{Band, WhenDuplicate};
use serde_json::{Map, Value, json};

/// Has values by their JSON pointers within the record.
const FIELD: &str = "x_newer";
/// Has the message that a trace stands for.
const MESSAGE: &str = "x_message";

/// A record as it is written, if it has such fields.
pub(super) fn set_aside(record: &Record) -> Option<Value> {
    let (kind, optional, mut needed) = match record {
        Record::Queue(_) => {
            ("queue", "/settings/webhook/set_by", vec!["/settings/webhook/remember_ms".to_owned()])
        }
        Record::Schedule(_) => ("schedule", "/schedule/payer", Vec::new()),
        Record::Message(message) if message.priority >= Band::HIGH => {
            return Some(wrapped(message));
        }
        Record::End(end) if end.counts.values().any(|of| of.top > 0) => {
            return Some(without_wrapped(end));
        }
        _ => return None,
    };
    if let Record::Queue(queue) = record {
        needed.extend(
            queue.settings.extra.without_defaults().keys().map(|name| format!("/settings/{name}")),
        );
        needed.push("/groups".to_owned());
        if queue.settings.when_duplicate == WhenDuplicate::Debounce {
            needed.push("/settings/when_duplicate".to_owned());
        }
    }
    let (mut all, mut newer) = (json!(record), Map::new());
    let fields = &mut all[kind];
    newer.extend(needed.iter().filter_map(|path| take(fields, path)));
    // An earlier broker must not restore a queue without some of its settings. It refuses this value.
    if !newer.is_empty() {
        newer.extend(take(fields, "/settings/lease_ms"));
        fields["settings"]["lease_ms"] = 0.into();
    }
    newer.extend(take(fields, optional));
    if newer.is_empty() {
        return None;
    }
    fields[FIELD] = newer.into();
    Some(all)
}

/// With a lower priority its id would be out of order, and a restore would skip a kind named `x_…` in silence. A trace has no order,
/// and an earlier broker refuses this one.
fn wrapped(message: &Message) -> Value {
    json!({ "trace": {
        "queue": message.queue, "id": message.id, "how": "message", "at_ms": 0, "attempts": 0, "kept_until_ms": 0, MESSAGE: message,
    } })
}

/// The message in such a record.
pub(super) fn take_wrapped(kinds: &mut Map<String, Value>) -> Option<Value> {
    kinds.get_mut("trace")?.get_mut(MESSAGE).map(Value::take)
}

/// Counts as an earlier command does.
fn without_wrapped(end: &End) -> Value {
    let mut earlier = end.clone();
    earlier.counts.retain(|_, count| {
        count.messages = count.messages.saturating_sub(std::mem::take(&mut count.top));
        *count != Count::default()
    });
    let mut all = json!({ "end": earlier });
    all["end"][FIELD] = json!({ "/counts": end.counts });
    all
}

fn take(fields: &mut Value, path: &str) -> Option<(String, Value)> {
    let (parent, name) = path.rsplit_once('/')?;
    Some((path.to_owned(), fields.pointer_mut(parent)?.as_object_mut()?.remove(name)?))
}

/// The way back, for the fields of a record. None if a value has no place.
pub(super) fn put_back(fields: &mut Value) -> Option<()> {
    let Some(newer) = fields.get_mut(FIELD).map(Value::take) else { return Some(()) };
    for (path, value) in newer.as_object()? {
        // A longer path could nest values beyond the parser's limit.
        let (parent, name) = path.rsplit_once('/').filter(|_| path.len() <= 100)?;
        fields.pointer_mut(parent)?.as_object_mut()?.insert(name.to_owned(), value.clone());
    }
    Some(())
}
