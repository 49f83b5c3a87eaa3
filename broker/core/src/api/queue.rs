//! Queues: their settings, and what can be seen of them.

use super::{
    KeyPart, NoMessages, QueueThrottle, SubscriptionFigures, SubscriptionSettings, TopicFigures,
    TopicSettings, Webhook, is_default,
};
use crate::name::QueueName;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of a queue, as JSON. Unknown fields are refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct QueueSettings {
    /// How often a message is delivered before it is dead, at most 1,000. 0 for no limit.
    pub max_attempts: u32,
    /// How long a message is leased if the receiver does not say, in milliseconds, 100 to 43,200,000.
    pub lease_ms: u64,
    /// A publish without a delay is refused when this many messages are ready, in flight or being stored, unless its tenant or
    /// fairness key has less than its share of that. 0 for no limit.
    pub max_queue_depth: u64,
    /// A publish with a delay is refused when this many messages are delayed, including retries. 0 for no
    /// limit.
    pub max_delayed: u64,
    /// The most messages in flight, 1 to 100,000.
    pub max_in_flight: u32,
    /// The most messages that it stores, without dead ones. Confirmed messages never exceed it. 0 for no limit.
    pub max_messages: u64,
    /// The most bytes of these messages: payloads, headers and keys. 0 for no limit.
    pub max_bytes: u64,
    /// What happens to a publish that `max_messages` or `max_bytes` has no room for.
    pub overflow: Overflow,
    /// How long a message waits after it was given back for the first time, in milliseconds, at most 1,296,000,000 (15 days). It
    /// doubles with each delivery. The wait is a random time between half of that and all of it. 0 for no delay.
    pub retry_delay_ms: u64,
    /// The longest such wait, in milliseconds, 1 to 1,296,000,000. At its default it does not shorten `retry_delay_ms`.
    pub retry_delay_max_ms: u64,
    /// How long a message lives after its publish, in milliseconds, at most 31,536,000,000 (365 days). 0 for ever. A change counts
    /// for new messages only.
    pub message_ttl_ms: u64,
    /// Whether an expired message is kept as dead, and not deleted.
    pub dead_letter_expired: bool,
    /// A Luau script of at most 16 KiB that computes the attributes of each new message, or null.
    pub on_enqueue: Option<String>,
    /// When a message is handed over.
    pub delivery: Delivery,
    /// Which of the broker's data directories holds it, from 0; fixed when it is declared.
    pub data_dir: u16,
    /// At most 64 fairness keys or tenants, each with a weight of 1 to 1,000. Weight 3 gets three times the turns of an unlisted one.
    pub fairness_weights: BTreeMap<String, u16>,
    /// Messages with the same values for these parts are delivered one at a time, in order. Fixed when it is declared.
    pub ordering_key: Vec<KeyPart>,
    /// What happens to a message without the ordering key.
    pub when_ordering_key_missing: OrderingKeyMissing,
    /// The most dead messages that are kept. Beyond that, the ones that died first are deleted. 0 for no limit. A queue that AMQP
    /// declares without a dead-letter exchange has 10,000.
    pub max_dead: u64,
    /// The queue to which its dead messages are moved, or null.
    pub dead_letter_queue: Option<String>,
    /// How long the outcome of a finished message is kept, with the result of its ack, in milliseconds, at most 31,536,000,000
    /// (365 days). 0 keeps none.
    pub result_retention_ms: u64,
    /// Whether tenants take turns at delivery, and tenants and fairness keys have shares of `max_queue_depth`. In a queue with an
    /// `ordering_key`, only the keys do. A change counts for new messages only.
    pub tenant_fairness: bool,
    /// Whether a named consumer gets fewer messages at once after nacks and leases that ran out, until it acknowledges again.
    pub adaptive_prefetch: bool,
    /// At most 8 throttles that apply whatever its workers declare. Left out if there are none.
    #[serde(deserialize_with = "throttles", skip_serializing_if = "Vec::is_empty")]
    pub throttles: Vec<QueueThrottle>,
    /// Lets signed webhooks in without a token. Left out if it takes none.
    #[serde(deserialize_with = "webhook", skip_serializing_if = "Option::is_none")]
    pub webhook: Option<Box<Webhook>>,
    /// A message is a repeat if an unfinished one of its tenant has the same values for these parts. Fixed when it is declared. Left out if there are none.
    #[serde(skip_serializing_if = "is_default")]
    pub unique_key: Vec<KeyPart>,
    /// What a publish does whose unique key is taken. Left out if it is `keep`.
    #[serde(skip_serializing_if = "is_default")]
    pub when_duplicate: WhenDuplicate,
    /// The most messages in flight with the same concurrency key, at most 100,000. Left out if it is 0, for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub max_in_flight_per_key: u32,
    /// The parts of the concurrency key. Left out if there are none: then it is the fairness key.
    #[serde(skip_serializing_if = "is_default")]
    pub concurrency_key: Vec<KeyPart>,
    /// A message without a delay is not delivered before the RFC 3339 time in this header, such as Celery's `eta`. A publish with
    /// another text there, such as a time without an offset, is refused, except over AMQP. Schedules ignore it. Left out if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_header: Option<String>,
    /// The largest payload over HTTP and of a webhook, 32,768 to 33,554,432 bytes. 0 for `broker.payload_max`, and 32 MiB of a webhook.
    #[serde(skip_serializing_if = "is_default")]
    pub max_payload_bytes: usize,
    /// The most messages that are ready; `overflow` says what happens beyond that. Left out if it is null, for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub max_ready: Option<u64>,
    /// The most bytes of these messages. Left out if it is 0, for no limit.
    #[serde(skip_serializing_if = "is_default")]
    pub max_ready_bytes: u64,
    /// Whether a message that `drop_oldest` drops is kept as dead, also without a `dead_letter_queue`. Left out if it is false.
    #[serde(skip_serializing_if = "is_default")]
    pub dead_letter_dropped: bool,
    /// Whether it takes new groups. Open ones go on when it is turned off. Left out if it is false.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: bool,
    /// Makes it a topic, which keeps its messages for its subscriptions. Fixed when it is declared. Left out if it is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicSettings>,
    /// Makes it a subscription, which gets every message of a topic. Fixed when it is declared. Left out if it is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subscription: Option<Box<SubscriptionSettings>>,
    /// Only the broker sets this, while it restores the queue from a backup. The queue is not served meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restoring: Option<Restoring>,
}

/// A restore that is not finished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Restoring {
    /// Its name.
    pub backup: String,
    /// Whether all its queues are stored and verified.
    pub verified: bool,
}

/// Checked as they are read, because only here can the error name the throttle and its limit.
fn throttles<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<QueueThrottle>, D::Error> {
    let all = Vec::deserialize(from)?;
    QueueThrottle::check_all(&all).map(|()| all).map_err(de::Error::custom)
}

/// Only from an object, and with the name of the field in an error.
fn webhook<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<Webhook>>, D::Error> {
    let fields = Option::<Map<String, Value>>::deserialize(from)?;
    serde_path_to_error::deserialize(Value::from(fields)).map_err(de::Error::custom)
}

impl QueueSettings {
    /// The default of `max_dead` before 0.5.0. It still bounds what AMQP's consumers reject.
    pub const EARLIER_MAX_DEAD: u64 = 10_000;

    /// If an earlier version stored these, the queue takes the new default. One as AMQP declares it does not: its messages die only by a
    /// rejection.
    #[must_use]
    pub const fn has_earlier_max_dead(&self) -> bool {
        let is_of_amqp =
            matches!((self.max_attempts, self.max_queue_depth, self.max_delayed), (0, 0, 0));
        self.max_dead == Self::EARLIER_MAX_DEAD && !is_of_amqp
    }
}

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            max_attempts: 5,
            lease_ms: 30_000,
            max_queue_depth: 10_000,
            max_delayed: 100_000,
            max_in_flight: super::IN_FLIGHT_MAX,
            max_messages: 0,
            max_bytes: 0,
            overflow: Overflow::Reject,
            retry_delay_ms: 10_000,
            retry_delay_max_ms: super::contradictions::RETRY_DELAY_MAX_MS,
            message_ttl_ms: 0,
            dead_letter_expired: false,
            on_enqueue: None,
            delivery: Delivery::Committed,
            data_dir: 0,
            fairness_weights: BTreeMap::new(),
            ordering_key: Vec::new(),
            when_ordering_key_missing: OrderingKeyMissing::Reject,
            max_dead: 0,
            dead_letter_queue: None,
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
            max_payload_bytes: 0,
            max_ready: None,
            max_ready_bytes: 0,
            dead_letter_dropped: false,
            groups: false,
            topic: None,
            subscription: None,
            restoring: None,
        }
    }
}

/// What happens to a publish for which a queue has no room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Overflow {
    /// It is refused.
    #[default]
    Reject,
    /// The oldest ready messages are dropped for it. Messages in flight stay.
    DropOldest,
}

/// When a message is handed over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Delivery {
    /// When its delivery is on the disk: attempts and leases survive a crash.
    #[default]
    Committed,
    /// At once. After a crash a message may be delivered again before its lease has ended, and the delivery may not count.
    Fast,
}

/// What an ordered queue does with a message that lacks a part of its ordering key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum OrderingKeyMissing {
    /// Its publish is refused.
    #[default]
    Reject,
    /// It is delivered like a message of a plain queue.
    Unordered,
}

/// What a publish does if an unfinished message has its unique key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum WhenDuplicate {
    /// It stores nothing, and gets the id of that message.
    #[default]
    Keep,
    /// It replaces that message, unless that is in flight.
    Replace,
    /// It replaces that message, or is delivered after it if that is in flight. So the last one always runs.
    Debounce,
}

/// A setting that is out of its bounds.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct SettingsError {
    /// The field.
    pub field: &'static str,
    /// What is allowed.
    pub reason: &'static str,
}

impl QueueSettings {
    /// These settings as they may be shown or logged.
    #[must_use]
    pub(crate) fn without_secrets(mut self) -> Self {
        self.webhook.iter_mut().for_each(|hook| hook.hide());
        self
    }

    pub(crate) fn with_restoring(&self, restoring: Option<Restoring>) -> Self {
        Self { restoring, ..self.clone() }
    }

    pub(crate) const fn limits_ready(&self) -> bool {
        self.max_ready.is_some() || self.max_ready_bytes > 0
    }

    /// Whether a message that was delivered so often gets no further attempt.
    pub(crate) const fn is_exhausted(&self, attempts: u32) -> bool {
        self.max_attempts > 0 && attempts >= self.max_attempts
    }

    /// The settings that are left out of JSON at their defaults, with those defaults.
    #[must_use]
    pub(crate) fn omitted_defaults() -> [(&'static str, Value); 14] {
        let none = || Value::Array(Vec::new());
        [
            ("throttles", none()),
            ("webhook", Value::Null),
            ("unique_key", none()),
            ("when_duplicate", "keep".into()),
            ("max_in_flight_per_key", 0.into()),
            ("concurrency_key", none()),
            ("delay_header", Value::Null),
            ("max_payload_bytes", 0.into()),
            ("max_ready", Value::Null),
            ("max_ready_bytes", 0.into()),
            ("dead_letter_dropped", false.into()),
            ("groups", false.into()),
            ("topic", Value::Null),
            ("subscription", Value::Null),
        ]
    }

    /// All settings as a JSON object, those at their defaults too.
    #[must_use]
    pub fn all_fields(&self) -> Map<String, Value> {
        let mut all = Map::new();
        if let Ok(Value::Object(set)) = serde_json::to_value(self) {
            all = set;
        }
        for (name, default) in Self::omitted_defaults() {
            all.entry(name).or_insert(default);
        }
        all
    }

    /// Checks the bounds.
    ///
    /// # Errors
    /// The first field that is out of them.
    pub fn check(&self) -> Result<(), SettingsError> {
        let refuse = |field, reason| Err(SettingsError { field, reason });
        self.check_kind()?;
        if !matches!(self.max_payload_bytes, 0 | super::PAYLOAD_FLOOR..=super::LARGE_PAYLOAD_MAX) {
            return refuse("max_payload_bytes", "0, or 32768 to 33554432 are allowed");
        }
        if self.groups && !self.ordering_key.is_empty() {
            return refuse("groups", "not with an ordering_key");
        }
        if self.max_attempts > 1_000 {
            return refuse("max_attempts", "0 to 1000 are allowed");
        }
        let lease = Duration::from_millis(self.lease_ms);
        if !(super::LEASE_MIN..=super::LEASE_MAX).contains(&lease) {
            return refuse("lease_ms", "100 to 43200000 are allowed");
        }
        let fits = |(key, weight): (&String, &u16)| {
            (1..=super::KEY_MAX).contains(&key.len()) && (1..=1_000).contains(weight)
        };
        if self.fairness_weights.len() > 64 || !self.fairness_weights.iter().all(fits) {
            return refuse(
                "fairness_weights",
                "at most 64 keys of 1 to 255 bytes are allowed, with weights of 1 to 1000",
            );
        }
        KeyPart::check_all(&self.ordering_key).or_else(|why| refuse("ordering_key", why))?;
        KeyPart::check_all(&self.unique_key).or_else(|why| refuse("unique_key", why))?;
        KeyPart::check_all(&self.concurrency_key).or_else(|why| refuse("concurrency_key", why))?;
        self.check_unique()?;
        if self.max_in_flight_per_key > 100_000 {
            return refuse("max_in_flight_per_key", "0 to 100000 are allowed");
        }
        if self.max_in_flight_per_key > 0 && !self.ordering_key.is_empty() {
            return refuse(
                "max_in_flight_per_key",
                "cannot be combined with an ordering_key, which already allows only one message in flight for each key",
            );
        }
        match &self.delay_header {
            Some(name) if !(1..=255).contains(&name.len()) => {
                return refuse("delay_header", "1 to 255 bytes are allowed");
            }
            Some(_) if !self.ordering_key.is_empty() => {
                return refuse(
                    "delay_header",
                    "cannot be combined with an ordering_key, because ordered messages cannot have a delay",
                );
            }
            _ => {}
        }
        if QueueThrottle::check_all(&self.throttles).is_err() {
            return refuse(
                "throttles",
                "a name, key, limit or filter is not valid, or there are too many; see docs/guides/throttles.md",
            );
        }
        self.webhook.iter().try_for_each(|of| of.check()).or_else(|why| refuse("webhook", why))?;
        if !(1..=super::IN_FLIGHT_MAX).contains(&self.max_in_flight) {
            return refuse("max_in_flight", "1 to 100000 are allowed");
        }
        if self.on_enqueue.as_ref().is_some_and(|source| source.len() > super::SCRIPT_MAX) {
            return refuse("on_enqueue", "at most 16384 bytes are allowed");
        }
        if self.dead_letter_queue.as_deref().is_some_and(|name| QueueName::new(name).is_err()) {
            return refuse("dead_letter_queue", "expected the name of a queue, or null");
        }
        if Duration::from_millis(self.retry_delay_ms) > super::RETRY_DELAY_MAX {
            return refuse("retry_delay_ms", "0 to 1296000000 are allowed");
        }
        let most = Duration::from_millis(self.retry_delay_max_ms);
        if !(Duration::from_millis(1)..=super::RETRY_DELAY_MAX).contains(&most) {
            return refuse("retry_delay_max_ms", "1 to 1296000000 are allowed");
        }
        if self.message_ttl_ms > super::TTL_MAX_MS {
            return refuse("message_ttl_ms", "0 to 31536000000 are allowed");
        }
        if self.result_retention_ms > super::TTL_MAX_MS {
            return refuse("result_retention_ms", "0 to 31536000000 are allowed");
        }
        Ok(())
    }
}

/// What a declaration did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Declared {
    /// There is a new queue, at revision 1.
    Created,
    /// It was there, with these settings; its revision.
    Same(u64),
    /// It has these settings now; its new revision.
    Changed(u64),
}

/// What a deletion took along.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct Deleted {
    /// What it held.
    pub messages: Counts,
}

/// The messages that an empty queue may still hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Ignored {
    /// None.
    Nothing,
    /// Those in flight.
    InFlight,
    /// Those in flight, and dead ones.
    InFlightAndDead,
}

impl Ignored {
    pub(crate) const fn count_others(self, counts: &Counts) -> u64 {
        match self {
            Self::Nothing => counts.stored() + counts.dead,
            Self::InFlight => counts.ready + counts.delayed + counts.dead,
            Self::InFlightAndDead => counts.ready + counts.delayed,
        }
    }
}

/// The result of a purge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct Purged {
    /// Messages that were deleted.
    pub purged: u64,
    /// Messages in flight, which stay.
    pub in_flight: u64,
}

/// The result of a pause or a resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct Paused {
    /// Whether the queue is paused now.
    pub paused: bool,
    /// Whether that changed.
    pub changed: bool,
}

/// How many messages a queue holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct Counts {
    /// Waiting for delivery, first or again.
    pub ready: u64,
    /// Leased.
    pub in_flight: u64,
    /// Waiting for their time.
    pub delayed: u64,
    /// Of the ready ones, those that were delivered before.
    pub redelivered: u64,
    /// Given up after their last attempt, or rejected.
    pub dead: u64,
}

impl Counts {
    /// What `max_queue_depth` bounds.
    #[must_use]
    pub const fn depth(&self) -> u64 {
        self.ready + self.in_flight
    }

    /// What `max_messages` bounds: all that are not dead.
    #[must_use]
    pub const fn stored(&self) -> u64 {
        self.depth() + self.delayed
    }
}

/// A queue in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSummary {
    /// Its name.
    pub name: QueueName,
    /// Its revision.
    pub revision: u64,
    /// How many messages it holds. Not known while there is `trouble`.
    pub counts: Counts,
    /// It is paused.
    pub paused: bool,
    /// Why it cannot be read or written, while that is so.
    pub trouble: Option<String>,
    /// Of a topic. Its `counts` are 0, because it delivers nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicFigures>,
    /// Of a subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<SubscriptionFigures>,
}

/// All that can be seen of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueView {
    /// Its name, revision, counts, and its trouble. While there is some, `bytes` and `next_seq` are not known either.
    pub summary: QueueSummary,
    /// Its settings.
    pub settings: QueueSettings,
    /// Bytes of the messages that it holds, by the one rule of size.
    pub bytes: u64,
    /// Bytes of its files.
    pub bytes_on_disk: u64,
    /// The number that the next message has at least.
    pub next_seq: u64,
    /// Receivers that wait now.
    pub waiting: u64,
    /// Since the start of the process: confirmed publishes, deliveries, acks.
    pub published: u64,
    /// See `published`.
    pub delivered: u64,
    /// See `published`.
    pub acked: u64,
    /// Those of a topic, by name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<QueueSummary>,
}

/// A queue that refuses publishes because it is full.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullQueue {
    /// Its name.
    pub name: QueueName,
    /// Since when, Unix milliseconds.
    pub since_ms: u64,
    /// Which limit: a setting's name.
    pub limit: &'static str,
    /// What is allowed.
    pub max: u64,
}

/// Who received lately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consumer {
    /// The name that it gives, or none.
    pub name: Option<String>,
    /// How many it holds.
    pub in_flight: u64,
    /// Receives of it that wait now.
    pub waiting: u64,
    /// How long ago it last asked.
    pub idle: Duration,
    /// The most that it may hold, while `adaptive_prefetch` has reduced that.
    pub prefetch: Option<u64>,
}

/// One reason for waiting, and when it may end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waits {
    /// The reason, such as `disk`, `queue_full`, `rate_limited`, `busy`, `retrying` or a [`NoMessages`].
    #[serde(deserialize_with = "super::label")]
    pub reason: super::Label,
    /// A sentence.
    pub detail: String,
    /// When it may end, where that is known.
    pub ends_in: Option<Duration>,
}

impl Waits {
    pub(crate) const fn new(reason: super::Label, detail: String) -> Self {
        Self { reason, detail, ends_in: None }
    }
}

/// Why publishers and receivers of a queue wait (Q7); nothing if they do not.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explained {
    /// What holds publishes.
    pub publish: Vec<Waits>,
    /// What holds receives.
    pub receive: Vec<Waits>,
    /// What holds dead letters on their way to another queue.
    pub dead_letters: Vec<Waits>,
    /// Problems that hold nothing up.
    #[serde(default)]
    pub also: Vec<Waits>,
    /// What a receive would be told now.
    pub would: Option<NoMessages>,
}
