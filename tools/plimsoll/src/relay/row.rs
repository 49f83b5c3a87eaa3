//! A row of the outbox table as a message. No I/O.

use plimsoll_client::Key;
use serde::Deserialize;
use serde_json::{Map, Value};

const FOLLOWER: &str = "plimsoll-group";
const MEMBER: &str = "plimsoll-member";
pub(super) const UNIQUE: &str = "plimsoll-unique";
/// So many characters fit into an index.
const ORDERING_KEY_MAX: usize = 500;

/// As `Locked::first_rows` selects them.
type Columns = (i64, String, String, Option<String>, bool, Option<i64>, bool, i64);

#[derive(Debug)]
pub(super) struct Row {
    pub(super) id: i64,
    pub(super) key: String,
    /// What to publish. If the row has no object that can be read, this is a text, which the broker refuses.
    pub(super) line: Value,
    message: String,
    settings: Option<String>,
    /// It is a member whose follower is not stored yet.
    pub(super) lacks_group: bool,
    /// A failed row holds up an ordering key, and the table does not know this row's key yet.
    pub(super) lacks_ordering_key: bool,
}

impl Row {
    pub(super) fn new(
        (id, key, message, settings, is_member, group, lacks_ordering_key, age_ms): Columns,
    ) -> Self {
        let line = match serde_json::from_str(&message) {
            Ok(fields) => complete(fields, &key, group, age_ms.try_into().unwrap_or(0)).into(),
            Err(_) => Value::from("not a JSON object"),
        };
        let lacks_group = is_member && group.is_none();
        Self { id, key, line, message, settings, lacks_group, lacks_ordering_key }
    }

    fn has_header(&self, name: &str) -> bool {
        !self.line["headers"][name].is_null()
    }

    pub(super) fn is_follower(&self) -> bool {
        self.has_header(FOLLOWER)
    }

    pub(super) fn idempotency_key(&self) -> Option<&str> {
        self.line["idempotency_key"].as_str()
    }

    /// With which its queue is declared if that is missing.
    pub(super) fn settings(&self) -> Option<Value> {
        serde_json::from_str(self.settings.as_ref()?).ok()
    }

    /// The queue's `unique_key`, if it is a unique job.
    pub(super) fn unique_key(&self) -> Option<Value> {
        self.has_header(UNIQUE).then(|| self.settings()?.get("unique_key").cloned())?
    }

    /// Empty if it has none. Only the broker can compute a script's attributes, so all rows count as equal in those.
    pub(super) fn ordering_key(&self, parts: &[Key]) -> String {
        /// A bad row needs its key too, so this skips the payload, and takes a number for its text.
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Fields {
            headers: Value,
            fairness_key: Value,
        }
        let fields: Fields = serde_json::from_str(&self.message).unwrap_or_default();
        let text = |value: &Value| match value {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            other => Some(other.to_string()),
        };
        let value = |part: &Key| match part {
            Key::Header(name) => text(&fields.headers[name]),
            Key::FairnessKey => text(&fields.fairness_key),
            _ => Some(String::new()),
        };
        let values: Option<Vec<String>> = parts.iter().map(value).collect();
        let values = values.filter(|values| !values.is_empty());
        let key = values.map(|values| Value::from(values).to_string()).unwrap_or_default();
        key.chars().take(ORDERING_KEY_MAX).collect()
    }
}

fn complete(
    mut fields: Map<String, Value>,
    key: &str,
    group: Option<i64>,
    age_ms: u64,
) -> Map<String, Value> {
    fields.retain(|_, value| !value.is_null());
    let headers = fields.get_mut("headers").and_then(Value::as_object_mut);
    let is_follower = headers.as_ref().is_some_and(|headers| headers.contains_key(FOLLOWER));
    match headers.and_then(|headers| headers.get_mut(MEMBER)).zip(group) {
        // The broker knows a member by its index.
        Some((Value::String(index), group)) => {
            *index = format!("{group}:{index}");
            fields.remove("idempotency_key");
        }
        _ => drop(fields.entry("idempotency_key").or_insert(format!("plimsoll-held:{key}").into())),
    }
    // A follower's delay is its group's deadline, and an outage must not end a group before it has its members.
    let mut age_ms = if is_follower { 0 } else { age_ms };
    // The time to live begins after the delay.
    for name in ["delay_ms", "ttl_ms"] {
        if let Some(time_ms @ 1..) = fields.get(name).and_then(Value::as_u64) {
            fields[name] = time_ms.saturating_sub(age_ms).max(1).into();
            age_ms = age_ms.saturating_sub(time_ms);
        }
    }
    fields
}

/// How many of these rows can be published together. Members need their follower's id, and later rows must not pass them.
pub(super) fn together(rows: &[Row]) -> usize {
    let first_after_follower = |pair: &[Row]| pair[0].is_follower() && !pair[1].is_follower();
    rows.windows(2).position(first_after_follower).map_or(rows.len(), |at| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn row(message: &Value, group: Option<i64>, age_ms: i64) -> Row {
        Row::new((1, "k".into(), message.to_string(), None, false, group, false, age_ms))
    }

    #[test]
    fn times_count_from_the_insert() {
        let left = |message: &Value, age_ms| {
            let line = row(message, None, age_ms).line;
            (line["delay_ms"].as_u64(), line["ttl_ms"].as_u64())
        };
        let mut message = json!({ "delay_ms": 100, "ttl_ms": 50 });
        assert_eq!(left(&message, -5), (Some(100), Some(50)));
        assert_eq!(left(&message, 30), (Some(70), Some(50)));
        assert_eq!(left(&message, 120), (Some(1), Some(30)));
        assert_eq!(left(&message, 999), (Some(1), Some(1)));
        assert_eq!(left(&json!({ "delay_ms": 0 }), 9), (Some(0), None));
        message["headers"] = json!({ FOLLOWER: "{}" });
        assert_eq!(left(&message, 999), (Some(100), Some(50)));
    }

    #[test]
    fn each_row_has_a_key_unless_it_is_a_member() {
        let key =
            |message: Value, group| row(&message, group, 0).idempotency_key().map(String::from);
        assert_eq!(key(json!({ "idempotency_key": null }), None).unwrap(), "plimsoll-held:k");
        assert_eq!(key(json!({ "idempotency_key": "own" }), None).unwrap(), "own");
        let member = json!({ "idempotency_key": "own", "headers": { MEMBER: "3" } });
        assert_eq!(row(&member, Some(7), 0).line, json!({ "headers": { MEMBER: "7:3" } }));
    }

    #[test]
    fn a_batch_ends_after_its_followers() {
        let count = |kinds: &str| {
            let header = |kind| if kind == 'f' { FOLLOWER } else { "other" };
            let rows =
                kinds.chars().map(|kind| row(&json!({ "headers": { header(kind): "" } }), None, 0));
            together(&Vec::from_iter(rows))
        };
        assert_eq!(["", "ppp", "pffpf", "fp", "pf"].map(count), [0, 3, 3, 1, 2]);
    }
}
