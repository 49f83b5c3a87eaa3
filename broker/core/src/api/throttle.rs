//! Throttles: what consumers declare, and what can be seen of it.

use super::{Fault, bounds};
use crate::name::{ConsumerName, QueueName};
#[cfg(feature = "schema")]
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::Value;
use siphasher::sip::SipHasher24;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::time::Duration;

/// The most throttles of one queue.
pub(crate) const THROTTLES_MAX: usize = 8;
/// The longest hold.
pub(crate) const HOLD_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const LIMITS_MAX: usize = 4;
const COUNT_MAX: u32 = 1_000_000_000;
const WINDOW_MAX_MS: u64 = 31 * 24 * 60 * 60 * 1_000;
const FILTER_VALUES_MAX: usize = 64;
const SESSION_MAX: usize = 64;
const LAPSE_MIN: Duration = Duration::from_secs(1);
const LAPSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// A property of a message that is part of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum KeyPart {
    /// The first value of this header.
    Header(String),
    /// This attribute, from the queue's script.
    Attribute(String),
    /// The fairness key.
    FairnessKey,
}

/// By hand, so that the error shows the three forms.
impl<'de> Deserialize<'de> for KeyPart {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        const FORMS: &str =
            r#"a part of a key is {"header":"NAME"}, {"attribute":"NAME"} or "fairness_key""#;
        let value = Value::deserialize(from)?;
        let only = value.as_object().filter(|of| of.len() == 1).and_then(|of| of.iter().next());
        match only.and_then(|(kind, name)| Some((kind.as_str(), name.as_str()?))) {
            Some(("header", name)) => Ok(Self::Header(name.to_owned())),
            Some(("attribute", name)) => Ok(Self::Attribute(name.to_owned())),
            _ if value == "fairness_key" => Ok(Self::FairnessKey),
            _ => Err(de::Error::custom(FORMS)),
        }
    }
}

impl KeyPart {
    pub(super) fn check_all(key: &[Self]) -> Result<(), &'static str> {
        let fits = |part: &Self| match part {
            Self::Header(name) | Self::Attribute(name) => {
                (1..=super::KEY_MAX).contains(&name.len())
            }
            Self::FairnessKey => true,
        };
        let fits = key.len() <= 4 && key.iter().all(fits);
        fits.then_some(()).ok_or("a key has at most 4 parts, and their names have 1 to 255 bytes")
    }
}

/// What a throttle does with a message that lacks a part of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Missing {
    /// All such messages count in one bucket.
    #[default]
    SharedBucket,
    /// They pass.
    Unthrottled,
}

/// At most `count` deliveries in any window of `per_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Limit {
    /// 1 to 1,000,000,000.
    pub count: u32,
    /// 1 to 2,678,400,000 (31 days).
    pub per_ms: u64,
}

impl Limit {
    /// Deliveries that keep this limit can never reach the other one.
    pub(crate) fn implies(self, other: Self) -> bool {
        u64::from(self.count) * other.per_ms.div_ceil(self.per_ms) <= u64::from(other.count)
    }

    pub(crate) const fn window_us(self) -> u64 {
        self.per_ms * 1_000
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} per {} ms", self.count, self.per_ms)
    }
}

/// Limits on deliveries, for each value of a key.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Throttle {
    /// All queues that declare this name share its buckets.
    pub name: String,
    /// At most 4 parts. Without a key there is one bucket.
    #[serde(default)]
    pub key: Vec<KeyPart>,
    /// For messages that lack a part of the key.
    #[serde(default)]
    pub when_key_missing: Missing,
    /// All of them hold. A declaration has 1 to 4.
    pub limits: Vec<Limit>,
}

impl Throttle {
    fn check(&self) -> Result<(), String> {
        KeyPart::check_all(&self.key)?;
        if !(1..=LIMITS_MAX).contains(&self.limits.len()) {
            return Err(format!("{} limits; 1 to {LIMITS_MAX} are allowed", self.limits.len()));
        }
        for (nth, &limit) in self.limits.iter().enumerate() {
            if !(1..=COUNT_MAX).contains(&limit.count) {
                return Err(format!("count is {}; 1 to {COUNT_MAX} are allowed", limit.count));
            }
            if !(1..=WINDOW_MAX_MS).contains(&limit.per_ms) {
                return Err(format!(
                    "per_ms is {}; 1 to {WINDOW_MAX_MS} are allowed",
                    limit.per_ms
                ));
            }
            let mut pairs =
                self.limits[..nth].iter().flat_map(|&other| [(limit, other), (other, limit)]);
            if let Some((strict, idle)) = pairs.find(|(one, other)| one.implies(*other)) {
                return Err(format!(
                    "the limit {idle} can never apply, because the limit {strict} is always reached first"
                ));
            }
        }
        Ok(())
    }

    /// Checks the set of one session.
    pub(crate) fn check_all(set: &[Self]) -> Result<(), String> {
        if set.len() > THROTTLES_MAX {
            return Err(format!("{} throttles; at most {THROTTLES_MAX} are allowed", set.len()));
        }
        for (nth, throttle) in set.iter().enumerate() {
            let name = &throttle.name;
            QueueName::new(name).map_err(|error| format!("the name of a throttle: {error}"))?;
            throttle.check().map_err(|why| format!("throttle {name:?}: {why}"))?;
            if set[..nth].iter().any(|other| other.name == *name) {
                return Err(format!("throttle {name:?} is declared twice"));
            }
        }
        Ok(())
    }

    /// How long a delivery counts: the longest window.
    pub(crate) fn keep_us(&self) -> u64 {
        self.limits.iter().map(|limit| limit.window_us()).max().unwrap_or(0)
    }
}

/// A throttle in a queue's settings. It never lapses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct QueueThrottle {
    /// All queues that declare this name share its buckets.
    pub name: String,
    /// At most 4 parts. Without a key there is one bucket.
    #[serde(default)]
    pub key: Vec<KeyPart>,
    /// For messages that lack a part of the key.
    #[serde(default)]
    pub when_key_missing: Missing,
    /// 1 to 4. All of them hold.
    pub limits: Vec<Limit>,
    /// It applies only to these messages, unless a session of the queue declares it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only: Option<HeaderFilter>,
}

/// The messages that have a header with one of some values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeaderFilter {
    /// The header's name. Its first value counts.
    pub header: String,
    /// 1 to 64 values of at most 255 bytes.
    pub is: Vec<String>,
}

impl From<Throttle> for QueueThrottle {
    fn from(Throttle { name, key, when_key_missing, limits }: Throttle) -> Self {
        Self { name, key, when_key_missing, limits, only: None }
    }
}

impl QueueThrottle {
    pub(crate) fn throttle(&self) -> Throttle {
        let Self { name, key, when_key_missing, limits, only: _ } = self.clone();
        Throttle { name, key, when_key_missing, limits }
    }

    /// Checks the throttles of one queue.
    ///
    /// # Errors
    /// A sentence that names the throttle and its bound.
    pub fn check_all(set: &[Self]) -> Result<(), String> {
        Throttle::check_all(&Vec::from_iter(set.iter().map(Self::throttle)))?;
        let fits = |HeaderFilter { header, is }: &HeaderFilter| {
            (1..=super::KEY_MAX).contains(&header.len())
                && (1..=FILTER_VALUES_MAX).contains(&is.len())
                && is.iter().all(|value| value.len() <= super::KEY_MAX)
        };
        match set.iter().find(|of| !of.only.iter().all(fits)) {
            Some(Self { name, .. }) => Err(format!(
                "throttle {name:?}: each filter in `only` needs a header and 1 to {FILTER_VALUES_MAX} values, each of at most 255 bytes"
            )),
            None => Ok(()),
        }
    }
}

/// A session's whole set of throttles for a queue. It is within its bounds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub(crate) session: String,
    pub(crate) throttles: Vec<Throttle>,
    pub(crate) lapse: Option<Duration>,
}

impl Declaration {
    /// Without `session` the consumer's name is the session, or else the set itself. An empty set ends the session.
    ///
    /// # Errors
    /// [`Fault::Invalid`] for what is out of bounds, and for a limit that can never apply.
    pub fn new(
        session: Option<&str>,
        consumer: Option<&ConsumerName>,
        throttles: Vec<Throttle>,
    ) -> Result<Self, Fault> {
        if session.is_some_and(|id| !(1..=SESSION_MAX).contains(&id.len())) {
            return Err(Fault::Invalid(
                format!("session must have 1 to {SESSION_MAX} bytes").into(),
            ));
        }
        Throttle::check_all(&throttles).map_err(|why| Fault::Invalid(why.into()))?;
        let of_set = || {
            let mut hasher = SipHasher24::new();
            throttles.hash(&mut hasher);
            format!("{:016x}", hasher.finish())
        };
        let session =
            session.or(consumer.map(ConsumerName::as_str)).map_or_else(of_set, str::to_owned);
        Ok(Self { session, throttles, lapse: None })
    }

    /// The set holds so long after the session's last request. By default that stays as it was, or is a minute.
    ///
    /// # Errors
    /// [`Fault::Invalid`] below a second and above a day.
    pub fn lapsing_after(self, lapse: Duration) -> Result<Self, Fault> {
        Ok(Self { lapse: Some(bounds::duration("lapse_ms", lapse, LAPSE_MIN, LAPSE_MAX)?), ..self })
    }
}

/// A throttle is declared with another key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ThrottleConflict {
    /// Its name.
    pub throttle: String,
    /// The key that it has.
    pub key: Vec<KeyPart>,
    /// The key that was refused.
    pub asked: Vec<KeyPart>,
    /// The queues on which it is declared.
    pub queues: Vec<String>,
}

/// What waits together with a message that is given back with a hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum HoldScope {
    /// Its buckets in throttles that have a key. If there are none, its other throttles. If there are none, its queue.
    #[default]
    Key,
    /// Its queue.
    Queue,
}

/// A throttle as all its declarations together have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct ActiveThrottle {
    /// The limits and the policy in effect.
    #[serde(flatten)]
    pub throttle: Throttle,
    /// How many sessions declare it.
    pub sessions: u64,
}

/// What throttles do to a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueThrottles {
    /// Those that apply, by name.
    pub throttles: Vec<ActiveThrottle>,
    /// Ready messages that are known to wait for a bucket or a hold.
    pub throttled: u64,
    /// Ready messages whose script is known to have failed.
    pub unclassified: u64,
    /// More messages may be throttled, because not all were looked at.
    pub is_partial: bool,
    /// About how much memory the index of the waiting messages takes.
    pub index_bytes: usize,
}

/// A throttle over all its queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct ThrottleView {
    /// What is in effect.
    #[serde(flatten)]
    pub active: ActiveThrottle,
    /// The queues on which it is declared.
    pub queues: Vec<String>,
    /// Buckets with deliveries in their window.
    pub active_buckets: u64,
    /// Buckets without room.
    pub buckets_at_limit: u64,
    /// Messages that are known to wait for it.
    pub waiting: u64,
    /// Messages that it has held since the start.
    #[serde(skip)]
    pub limited: u64,
    /// Tokens that were granted and not used since the start.
    #[serde(skip)]
    pub tokens_expired: u64,
    /// Tokens that count as used, because the shard that leased them did not report in time.
    #[serde(skip)]
    pub tokens_unreported: u64,
    /// The buckets with the most waiting messages. Left out in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub top_buckets: Option<Vec<BucketView>>,
    /// The shards of a cluster that did not answer, so that the figures may be too low. Left out if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partial: Vec<u8>,
}

/// One bucket of a throttle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct BucketView {
    /// A value for each part of the key. Empty for the shared bucket.
    pub key: Vec<String>,
    /// What counts against each limit.
    pub limits: Vec<CountedLimit>,
    /// Messages that are known to wait for it.
    pub waiting: u64,
    /// When it has room; 0 if it has now.
    pub room_in_ms: u64,
    /// How long a hold still closes it; 0 without one.
    pub held_ms: u64,
}

/// A limit of one bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(JsonSchema))]
#[non_exhaustive]
pub struct CountedLimit {
    /// The limit.
    #[serde(flatten)]
    pub limit: Limit,
    /// Deliveries in its window, with those on their way.
    pub counted: u32,
}
