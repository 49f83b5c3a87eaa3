//! The settings of a queue.

use super::{QueueThrottle, Webhook, WhenDuplicate};
use crate::throttle::Key;
use crate::topic::{SubscriptionSettings, TopicSettings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The settings of a queue. Later versions add fields, so end a literal with a base value.
///
/// ```
/// use plimsoll_client::QueueSettings;
///
/// let settings = QueueSettings { max_attempts: 3, retry_delay_ms: 1_000, ..QueueSettings::default() };
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueSettings {
    /// How often a message is delivered before it is dead, at most 1,000; 0 for no such limit.
    pub max_attempts: u32,
    /// How long a delivery is leased where the receiver does not say, in milliseconds, 100 to 43,200,000.
    pub lease_ms: u64,
    /// Publishes are refused at so many messages ready or in flight; 0 for no such limit.
    pub max_queue_depth: u64,
    /// The most messages that wait for their time, after a delayed publish or a failed attempt; 0 for no such limit.
    pub max_delayed: u64,
    /// The most messages in flight, 1 to 100,000.
    pub max_in_flight: u32,
    /// Which of the broker's data directories holds it, from 0; fixed when it is declared.
    pub data_dir: u16,
    /// The most messages that are stored and not dead, strictly; 0 for no such limit.
    pub max_messages: u64,
    /// The most bytes of them, payloads and headers, strictly; 0 for no such limit.
    pub max_bytes: u64,
    /// What happens at `max_messages` and `max_bytes`.
    pub overflow: Overflow,
    /// How long a message waits after its first failed attempt, in milliseconds; doubles with every attempt.
    pub retry_delay_ms: u64,
    /// The longest such wait, in milliseconds.
    pub retry_delay_max_ms: u64,
    /// The time to live of messages that name none, in milliseconds; 0 for none.
    pub message_ttl_ms: u64,
    /// The queue that dead messages are moved to. It must exist already.
    pub dead_letter_queue: Option<String>,
    /// Expired messages become dead letters too.
    pub dead_letter_expired: bool,
    /// When a delivery may go out.
    pub delivery: DeliveryMode,
    /// The most dead messages that are kept here; the oldest go. 0 for no bound.
    pub max_dead: u64,
    /// A Luau script that computes the attributes of each new message.
    pub on_enqueue: Option<String>,
    /// A fairness key with weight 3 gets three turns for each turn of a key that is not listed. At most 64 keys, each 1 to 1,000.
    pub fairness_weights: BTreeMap<String, u32>,
    /// Messages with the same key are delivered one at a time, in their order. It is fixed when the queue is declared.
    pub ordering_key: Vec<Key>,
    /// What happens to a message without that key.
    pub when_ordering_key_missing: MissingOrderingKey,
    /// How long the outcome of a finished message is kept, with the result of its ack, in milliseconds; 0 keeps none.
    pub result_retention_ms: u64,
    /// Tenants take turns at delivery, and each has a share of `max_queue_depth`.
    pub tenant_fairness: bool,
    /// A consumer whose handlers fail or time out gets fewer messages at once, until it acknowledges again.
    pub adaptive_prefetch: bool,
    /// At most 8 throttles that apply whatever the workers declare.
    pub throttles: Vec<QueueThrottle>,
    /// Lets signed webhooks in without a token.
    pub webhook: Option<Webhook>,
    /// A message is a repeat if an unfinished one of its tenant has the same key. It is fixed when the queue is declared.
    pub unique_key: Vec<Key>,
    /// What a publish does whose unique key is taken.
    pub when_duplicate: WhenDuplicate,
    /// The most messages in flight with the same concurrency key, at most 100,000; 0 for no such limit.
    pub max_in_flight_per_key: u32,
    /// The key that `max_in_flight_per_key` counts by; the fairness key if this is empty.
    pub concurrency_key: Vec<Key>,
    /// A message without a delay is not delivered before the RFC 3339 time in this header.
    pub delay_header: Option<String>,
    /// The most messages that are ready; `overflow` says what happens beyond that.
    pub max_ready: Option<u64>,
    /// The most bytes of these messages; 0 for no limit.
    pub max_ready_bytes: u64,
    /// Whether a message that is dropped to make room is kept as dead, also without a dead-letter queue.
    pub dead_letter_dropped: bool,
    /// The largest payload, 32 KiB to 32 MiB; 0 for the broker's default. Publishers also set [`payload_max`](crate::ClientBuilder::payload_max).
    pub max_payload_bytes: u64,
    /// Whether it takes new [groups](crate::Group). Open ones go on when it is turned off.
    pub groups: bool,
    /// Makes it a [topic](crate::Topic). That is fixed when it is declared.
    pub topic: Option<TopicSettings>,
    /// Makes it a subscription of a topic. That is fixed when it is declared.
    pub subscription: Option<SubscriptionSettings>,
    /// What this client has no field for, such as the settings of a later broker.
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}

/// What an ordered queue does with a message that lacks its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MissingOrderingKey {
    /// Its publish is refused.
    #[default]
    Reject,
    /// It is delivered as in a plain queue.
    Unordered,
}

/// What a delivery waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeliveryMode {
    /// It is on the broker's disk: attempts and leases survive a crash.
    #[default]
    Committed,
    /// Nothing. After a crash a message may come again before its lease has ended, and that delivery not count.
    Fast,
}

/// What happens to a publish that does not fit its queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Overflow {
    /// It is refused, and can be tried again.
    #[default]
    Reject,
    /// The oldest ready message goes.
    DropOldest,
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            max_attempts: 5,
            lease_ms: 30_000,
            max_queue_depth: 10_000,
            max_delayed: 100_000,
            max_in_flight: 100_000,
            data_dir: 0,
            max_messages: 0,
            max_bytes: 0,
            overflow: Overflow::Reject,
            retry_delay_ms: 10_000,
            retry_delay_max_ms: 3_600_000,
            message_ttl_ms: 0,
            dead_letter_queue: None,
            dead_letter_expired: false,
            delivery: DeliveryMode::Committed,
            max_dead: 0,
            on_enqueue: None,
            fairness_weights: BTreeMap::new(),
            ordering_key: Vec::new(),
            when_ordering_key_missing: MissingOrderingKey::Reject,
            result_retention_ms: 0,
            tenant_fairness: true,
            adaptive_prefetch: false,
            throttles: Vec::new(),
            webhook: None,
            unique_key: Vec::new(),
            when_duplicate: WhenDuplicate::Keep,
            max_in_flight_per_key: 0,
            concurrency_key: Vec::new(),
            delay_header: None,
            max_ready: None,
            max_ready_bytes: 0,
            dead_letter_dropped: false,
            max_payload_bytes: 0,
            groups: false,
            topic: None,
            subscription: None,
            unknown: Map::new(),
        }
    }
}

impl QueueSettings {
    /// The settings that differ from the defaults. A broker refuses those that it does not know.
    pub(super) fn asked(&self) -> serde_json::Result<Value> {
        let (mut asked, defaults) = (fields(self)?, fields(&Self::default())?);
        asked.retain(|name, value| defaults.get(name) != Some(value));
        // That is a state of the queue, which nobody can declare.
        asked.remove("restoring");
        Ok(asked.into())
    }

    /// The settings that differ from those that the queue has now. The broker leaves out some that have their default.
    pub(super) fn beside(
        &self,
        now: &Map<String, Value>,
    ) -> serde_json::Result<Map<String, Value>> {
        let defaults = fields(&Self::default())?;
        let mut wanted = fields(self)?;
        wanted.retain(|name, value| now.get(name).or_else(|| defaults.get(name)) != Some(value));
        // A merge patch keeps the entries of an object that it does not set to null.
        for (name, value) in &mut wanted {
            if let (Value::Object(new), Some(Value::Object(old))) = (value, now.get(name)) {
                for key in old.keys() {
                    new.entry(key).or_insert(Value::Null);
                }
            }
        }
        Ok(wanted)
    }
}

fn fields(settings: &QueueSettings) -> serde_json::Result<Map<String, Value>> {
    serde_json::from_value(serde_json::to_value(settings)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_what_is_not_the_default_is_sent() {
        assert_eq!(QueueSettings::default().asked().unwrap(), json!({}));
        let settings = QueueSettings {
            max_attempts: 3,
            overflow: Overflow::DropOldest,
            dead_letter_queue: Some("dead".into()),
            ..QueueSettings::default()
        };
        let asked = settings.asked().unwrap();
        let expected =
            json!({"max_attempts": 3, "overflow": "drop_oldest", "dead_letter_queue": "dead"});
        assert_eq!(asked, expected);
        assert_eq!(serde_json::from_value::<QueueSettings>(asked).unwrap(), settings);
    }

    #[test]
    fn settings_that_are_newer_than_this_client_are_kept() {
        let settings: QueueSettings = serde_json::from_str(r#"{"lease_ms":5,"new":1}"#).unwrap();
        assert_eq!((settings.lease_ms, settings.max_attempts), (5, 5));
        assert_eq!(settings.asked().unwrap(), json!({"lease_ms": 5, "new": 1}));
    }
}
