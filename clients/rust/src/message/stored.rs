//! Messages as they come back.

use super::{Pairs, Payload};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// A message that the broker holds. As JSON it is written as the broker writes it, without what is not set.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "Raw")]
#[non_exhaustive]
pub struct Stored {
    /// Its number in its queue.
    #[serde(serialize_with = "as_text")]
    pub id: u64,
    /// Its payload.
    #[serde(flatten, serialize_with = "as_payload")]
    pub payload: Bytes,
    /// Its media type, as it was published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// As it was published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub correlation_id: Option<String>,
    /// As they were published, in their order.
    #[serde(serialize_with = "as_pairs")]
    pub headers: Vec<(String, String)>,
    /// When it was published, Unix milliseconds.
    pub published_ms: u64,
    /// 0 to 9, where one was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Messages with different keys take turns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fairness_key: Option<String>,
    /// When its time to live ends, Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Where it comes from, if another queue gave it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letter: Option<Origin>,
    /// What an `on_enqueue` script computed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
    /// Whether the script failed on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unclassified: bool,
}

impl Stored {
    /// The value of a header.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(had, _)| had == name);
        found.map(|(_, value)| value.as_str())
    }
}

fn as_payload<S: Serializer>(payload: &[u8], to: S) -> Result<S::Ok, S::Error> {
    Payload::new(payload).serialize(to)
}

fn as_pairs<S: Serializer>(headers: &[(String, String)], to: S) -> Result<S::Ok, S::Error> {
    Pairs(headers).serialize(to)
}

/// Where a dead letter comes from.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Origin {
    /// The queue that gave it up.
    pub queue: String,
    /// The number that it had there.
    #[serde(deserialize_with = "number", serialize_with = "as_text")]
    pub id: u64,
    /// `rejected`, `attempts`, `damaged`, `expired` or `dropped`.
    pub reason: String,
    /// How often it was delivered there.
    #[serde(default)]
    pub attempts: u32,
    /// What its last consumer said.
    pub error: Option<String>,
}

/// Numbers of messages are text on the wire: they are 64 bits wide.
pub(crate) fn number<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let text = String::deserialize(from)?;
    text.parse().map_err(|_| D::Error::custom(format!("{text:?} is not a number")))
}

pub(crate) fn as_text<S: Serializer>(id: &u64, to: S) -> Result<S::Ok, S::Error> {
    to.collect_str(id)
}

/// A message as it is written; with what a delivery adds, if it is one.
#[derive(Debug, Deserialize)]
pub(crate) struct Raw {
    #[serde(deserialize_with = "number")]
    id: u64,
    payload: Option<String>,
    payload_base64: Option<String>,
    #[serde(skip)]
    framed: Option<Bytes>,
    content_type: Option<String>,
    correlation_id: Option<String>,
    #[serde(default)]
    headers: serde_json::Map<String, serde_json::Value>,
    #[serde(default)]
    published_ms: u64,
    priority: Option<u8>,
    fairness_key: Option<String>,
    expires_ms: Option<u64>,
    dead_letter: Option<Origin>,
    #[serde(default)]
    attributes: BTreeMap<String, String>,
    #[serde(default)]
    unclassified: bool,
    #[serde(default)]
    pub(crate) receipt: String,
    #[serde(default)]
    pub(crate) attempts: u32,
    #[serde(default)]
    pub(crate) first_delivered_ms: u64,
    #[serde(default)]
    pub(crate) lease_ms: u64,
}

impl Raw {
    /// With the payload of its frame.
    pub(crate) fn with_payload(self, payload: Bytes) -> Self {
        Self { framed: Some(payload), ..self }
    }
}

impl TryFrom<Raw> for Stored {
    type Error = String;

    fn try_from(raw: Raw) -> Result<Self, String> {
        let payload = match (raw.payload, raw.payload_base64, raw.framed) {
            (None, None, Some(bytes)) => bytes,
            (Some(text), None, None) => Bytes::from(text),
            (None, Some(text), None) => match STANDARD.decode(text) {
                Ok(bytes) => bytes.into(),
                Err(error) => return Err(format!("message {}: payload_base64: {error}", raw.id)),
            },
            _ => return Err(format!("message {} has no payload, or two", raw.id)),
        };
        let text = |value| match value {
            serde_json::Value::String(text) => text,
            other => other.to_string(),
        };
        Ok(Self {
            id: raw.id,
            payload,
            content_type: raw.content_type,
            correlation_id: raw.correlation_id,
            headers: raw.headers.into_iter().map(|(name, value)| (name, text(value))).collect(),
            published_ms: raw.published_ms,
            priority: raw.priority,
            fairness_key: raw.fairness_key,
            expires_ms: raw.expires_ms,
            dead_letter: raw.dead_letter,
            attributes: raw.attributes,
            unclassified: raw.unclassified,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_comes_back_as_it_is() {
        let text = r#"{"id":"18446744073709551615","payload_base64":"/wA=","content_type":null,"correlation_id":"c",
            "headers":{"z":"1","a":"2"},"published_ms":5,"priority":7,"later":true,
            "dead_letter":{"queue":"jobs","id":"3","reason":"attempts","attempts":5,"error":null}}"#;
        let stored: Stored = serde_json::from_str(text).unwrap();
        assert_eq!((stored.id, stored.payload.as_ref()), (u64::MAX, &[255, 0][..]));
        assert_eq!(stored.headers, [("z".into(), "1".into()), ("a".into(), "2".into())]);
        assert_eq!((stored.header("a"), stored.header("b")), (Some("2"), None));
        assert_eq!(stored.dead_letter.unwrap().id, 3);
        assert!(serde_json::from_str::<Stored>(r#"{"id":"1"}"#).is_err());
    }

    #[test]
    fn it_is_written_as_it_was_read() {
        for text in [
            r#"{"id":"7","payload":"a","headers":{},"published_ms":5}"#,
            r#"{"id":"7","payload":"a","headers":{},"published_ms":5,"attributes":{"a":"b"},"unclassified":true}"#,
            r#"{"id":"7","payload_base64":"/wA=","content_type":"t","correlation_id":"c","headers":{"z":"1","a":"2"},"published_ms":5,"priority":4,"fairness_key":"f","expires_ms":9,"dead_letter":{"queue":"jobs","id":"3","reason":"expired","attempts":0,"error":null}}"#,
        ] {
            let stored: Stored = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&stored).unwrap(), text);
        }
    }
}
