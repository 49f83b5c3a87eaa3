//! Topics and their subscriptions: settings, positions, and what they refuse.

use super::group::has_role;
use super::{Fault, NewMessage, QueueSettings, Seq, SettingsError, StoredMessage};
use crate::name::QueueName;
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value};
use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

/// The most subscriptions of one topic. One task serves them all.
pub const SUBSCRIPTIONS_MAX: usize = 100;
/// The most messages of one read of a topic's log.
pub const LOG_PAGE_MAX: usize = 1_000;

/// The settings of a queue that a topic has too.
const TOPIC_HAS: [&str; 6] =
    ["topic", "data_dir", "on_enqueue", "webhook", "max_payload_bytes", "restoring"];
/// Those that a subscription has. The others are about publishes.
const SUBSCRIPTION_HAS: [&str; 17] = [
    "subscription",
    "data_dir",
    "max_attempts",
    "lease_ms",
    "max_in_flight",
    "retry_delay_ms",
    "retry_delay_max_ms",
    "delivery",
    "ordering_key",
    "when_ordering_key_missing",
    "max_dead",
    "dead_letter_queue",
    "adaptive_prefetch",
    "throttles",
    "max_in_flight_per_key",
    "concurrency_key",
    "restoring",
];

/// How long a topic keeps its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TopicSettings {
    /// A message may be deleted so many milliseconds after its publish. 0 for no limit.
    pub retention_ms: u64,
    /// A message may be deleted when the newer ones have so many bytes. 0 for no limit.
    pub retention_bytes: u64,
    /// What happens when disk space is low, and the topic holds more than is left.
    pub when_disk_low: WhenDiskLow,
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self { retention_ms: 7 * 86_400_000, retention_bytes: 0, when_disk_low: WhenDiskLow::Keep }
    }
}

/// What a large topic does when disk space is low.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WhenDiskLow {
    /// It keeps its messages, and refuses publishes.
    #[default]
    Keep,
    /// It deletes its oldest messages, as far as no subscription needs them.
    Shrink,
}

/// Which topic a subscription reads, and from where.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SubscriptionSettings {
    /// The topic. Fixed when it is declared.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub topic: QueueName,
    /// Its first message: `earliest`, `latest`, an id or an RFC 3339 time. It counts only when the subscription is created.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub start: Position,
    /// What happens when the topic's retention reaches a message that was not delivered yet.
    #[serde(default)]
    pub when_behind: WhenBehind,
}

/// What happens when a topic's retention reaches a subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum WhenBehind {
    /// The topic keeps the message.
    #[default]
    Hold,
    /// The subscription misses the message.
    Skip,
}

/// A place in a topic. One beyond its end is its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Position {
    /// The oldest message.
    #[default]
    Earliest,
    /// The next publish.
    Latest,
    /// The first message with this id or a higher one.
    Id(Seq),
    /// The first message that was published at this time or later, in Unix milliseconds.
    Time(u64),
}

impl FromStr for Position {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let time = || {
            let unix_ms = text.parse::<jiff::Timestamp>().ok()?.as_millisecond();
            Some(Self::Time(unix_ms.try_into().unwrap_or(0)))
        };
        match text {
            "earliest" => Ok(Self::Earliest),
            "latest" => Ok(Self::Latest),
            _ => text.parse().ok().map(Self::Id).or_else(time).ok_or_else(|| {
                format!(
                    "expected earliest, latest, an id, or a time as in 2031-01-01T12:00:00Z, not {text:?}"
                )
            }),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Earliest => to.write_str("earliest"),
            Self::Latest => to.write_str("latest"),
            Self::Id(id) => id.fmt(to),
            Self::Time(unix_ms) => {
                let time =
                    jiff::Timestamp::from_millisecond(unix_ms.try_into().unwrap_or(i64::MAX));
                time.unwrap_or(jiff::Timestamp::MAX).fmt(to)
            }
        }
    }
}

impl Serialize for Position {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Position {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match Value::deserialize(from)? {
            Value::String(text) => text.parse(),
            other => other.to_string().parse(),
        }
        .map_err(de::Error::custom)
    }
}

/// What a topic holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct TopicFigures {
    /// How many messages it keeps.
    pub messages: u64,
    /// No message from this id on is deleted.
    pub first_id: String,
}

/// What a subscription has beside the counts of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct SubscriptionFigures {
    /// Its topic.
    pub topic: String,
    /// Messages that the topic deleted before their first delivery, with `when_behind: skip`.
    pub missed: u64,
    /// When that last happened, Unix milliseconds, or null.
    pub missed_ms: Option<u64>,
}

/// Messages of a topic, in order and without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// The messages.
    pub messages: Vec<StoredMessage>,
    /// The position of the next page.
    pub next: Seq,
}

/// The result of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
pub struct Replayed {
    /// How many messages the topic has from the position on. All of them are new for the subscription now.
    pub replayed: u64,
}

impl QueueSettings {
    /// It is neither a topic nor a subscription.
    #[must_use]
    pub const fn is_queue(&self) -> bool {
        self.topic.is_none() && self.subscription.is_none()
    }

    /// The topic of a subscription.
    #[must_use]
    pub fn subscribed_to(&self) -> Option<&QueueName> {
        self.subscription.as_ref().map(|subscription| &subscription.topic)
    }

    /// Takes over what counts only when a subscription is created.
    pub(crate) fn keep_start(&mut self, now: &Self) {
        if let Some((asked, old)) = self.subscription.as_mut().zip(now.subscription.as_ref()) {
            (asked.start, self.data_dir) = (old.start, now.data_dir);
        }
    }

    /// Refuses a setting that means nothing for a topic or a subscription.
    pub(super) fn check_kind(&self) -> Result<(), SettingsError> {
        static DEFAULTS: LazyLock<Map<String, Value>> =
            LazyLock::new(|| QueueSettings::default().all_fields());
        let (allowed, reason) = match self {
            Self { topic: Some(_), subscription: Some(_), .. } => (
                &TOPIC_HAS[..],
                "a queue is either a topic or a subscription, and stays what it is",
            ),
            Self { topic: Some(_), .. } => (&TOPIC_HAS[..], "a topic does not have this setting"),
            Self { subscription: Some(_), .. } => {
                (&SUBSCRIPTION_HAS[..], "a subscription does not have this setting")
            }
            _ => return Ok(()),
        };
        let all = self.all_fields();
        let mut others = DEFAULTS.iter().filter(|(name, _)| !allowed.contains(&name.as_str()));
        match others.find(|(name, default)| all.get(*name) != Some(default)) {
            Some((field, _)) => Err(SettingsError { field, reason }),
            None => Ok(()),
        }
    }

    /// Refuses a message that a topic does not take, and any for a subscription.
    pub(crate) fn check_publish(&self, message: &NewMessage) -> Result<(), Fault> {
        if let Some(topic) = self.subscribed_to() {
            let why = format!(
                "a subscription gets messages only from its topic; publish to {:?}",
                topic.as_str()
            );
            return Err(Fault::Invalid(why.into()));
        }
        let left_out = [
            (message.priority != super::Band::DEFAULT, "a priority"),
            (message.delay_ms > 0, "a delay"),
            (message.ttl_ms.is_some(), "a time to live"),
            (message.fairness_key.is_some(), "a fairness key"),
            (has_role(message), "a group"),
        ];
        match left_out.into_iter().find(|(is_used, _)| *is_used && self.topic.is_some()) {
            Some((_, what)) => {
                Err(Fault::Invalid(format!("a message of a topic cannot have {what}").into()))
            }
            None => Ok(()),
        }
    }
}
