//! What is asked of a broker and what it answers, whatever the wire. Plain data; the bounds are the broker's promises.

mod attention;
mod attributes;
mod audit;
mod balance;
mod band;
pub(crate) mod bounds;
mod by_queue;
mod contradictions;
mod dead;
mod error_groups;
mod fault;
mod feature;
pub(crate) mod group;
mod headers;
mod held_keys;
mod jobs;
mod label;
pub(crate) mod merge_patch;
mod message;
mod number;
mod queue;
mod rates;
mod running;
mod schedule;
mod search;
mod serial;
mod setting;
mod settle;
mod throttle;
mod topic;
mod totals;
mod unique;
mod webhook;

use crate::name::ConsumerName;
pub use attention::AttentionItem;
pub use attributes::Attributes;
pub use audit::{AuditEntry, AuditPage, AuditSelection, Audited};
pub use balance::{Balance, Reconcile};
pub use band::{Band, Turn};
pub(crate) use by_queue::{ByQueue, IdHasher};
use bytes::Bytes;
pub use dead::DeadFilter;
pub use dead::{DeadLetter, DeadMessage, DeadMessages, DeadPage, DeadReason, Letters, Moved, Stay};
pub(crate) use error_groups::{error_group, is_in_group, widen};
pub use fault::{Fault, FaultKind, Full};
pub use feature::Feature;
pub(crate) use feature::outdated_cluster;
pub(crate) use headers::base64_len;
pub use headers::{Headers, HeadersIter, NameFilter};
pub(crate) use held_keys::{HELD_KEYS_MAX, HELD_PREFIX};
pub use held_keys::{HeldRows, HoldKeys};
pub(crate) use jobs::kept_job_name;
pub use jobs::{
    FailingJob, FailingWorker, Failures, JobFigures, JobHistory, Jobs, RunningJob, Slowdown, Span,
    Worker, Workers,
};
pub use label::Label;
pub(crate) use label::label;
pub use message::{Cancelled, MessageState, MessageView};
pub use number::thousands;
pub use queue::{
    Consumer, Counts, Declared, Deleted, Delivery, Explained, FullQueue, Ignored,
    OrderingKeyMissing, Overflow, Paused, Purged, QueueSettings, QueueSummary, QueueView,
    Restoring, SettingsError, Waits, WhenDuplicate,
};
pub(crate) use rates::TENANT_MAX;
pub use rates::{RATE_MAX, Rate, RateLimit, RateLimited, Rates, RatesError, Tier};
pub use running::Running;
pub(crate) use running::is_valid_progress;
pub use schedule::ScheduleOutcome;
pub use schedule::{
    Missed, SCHEDULED_MESSAGE_MAX, ScheduleDefinition, SchedulePage, ScheduleRan, ScheduleRun,
    ScheduleView, ScheduledMessage,
};
pub(crate) use schedule::{SCHEDULE_HEADER, SCHEDULES_MAX, ScheduleSelection};
pub use search::{DeadGroup, DeadGroups, Found, FoundMessage, FoundState, RunNow, Search, Trace};
pub use search::{Fit, MessageWaits, job_name};
pub(crate) use search::{JOB_HEADERS, job_header};
pub(crate) use search::{SEARCH_MAX, SEARCH_TEXT_MAX, TRACE_MAX};
use serde::{Deserialize, Serialize};
pub(crate) use serial::{is_default, read_payload, write_payload};
pub use setting::Setting;
pub use settle::{Hold, Settle, Settled, Settlement, Verb};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
pub use throttle::{
    ActiveThrottle, BucketView, CountedLimit, Declaration, HeaderFilter, HoldScope, KeyPart, Limit,
    Missing, QueueThrottle, QueueThrottles, Throttle, ThrottleConflict, ThrottleView,
};
pub(crate) use throttle::{HOLD_MAX, THROTTLES_MAX};
pub use topic::{
    LOG_PAGE_MAX, LogPage, Position, Replayed, SUBSCRIPTIONS_MAX, SubscriptionFigures,
    SubscriptionSettings, TopicFigures, TopicSettings, WhenBehind, WhenDiskLow,
};
pub use totals::QueueTotals;
pub(crate) use unique::TENANT_HEADER;
pub use webhook::{Webhook, WebhookSecret, WebhookSender};
pub(crate) use webhook::{WebhookKey, WebhookSetter};

/// The most bytes of one payload, unless the broker's settings say otherwise.
pub const PAYLOAD_MAX: usize = 262_144;
/// The same over AMQP, as in RabbitMQ 4.
pub const AMQP_PAYLOAD_MAX: usize = 16 << 20;
/// No setting is lower: clients gather smaller messages into one request, which a single one would spoil.
pub const PAYLOAD_FLOOR: usize = 32 << 10;
/// The largest payload that is ever stored as one record.
pub const PAYLOAD_CEILING: usize = 1_000 << 10;
/// No setting allows a larger payload.
pub const LARGE_PAYLOAD_MAX: usize = 32 << 20;
/// The most bytes of [`ENVELOPE_HEADER`], beside [`HEADERS_MAX`]: a frame as base64, and what dead letters add.
pub const LARGE_ENVELOPE_MAX: usize = 192 << 10;
/// The most bytes of one message's headers: names, values, content type, correlation id and key together.
pub const HEADERS_MAX: usize = 4_096;
/// The header in which AMQP keeps a message's exchange, routing key and properties.
pub const ENVELOPE_HEADER: &str = "plimsoll-amqp";
/// A header of a large message of which the dashboard gets only the start: the length of its payload.
pub const WHOLE_BYTES_HEADER: &str = ":whole-bytes";
/// Beside that header: the prefix of the publisher's token, if it has one.
pub const PREFIX_HEADER: &str = "plimsoll-amqp-prefix";
/// The default of a queue's `max_in_flight`, and its largest value.
pub(crate) const IN_FLIGHT_MAX: u32 = 100_000;
/// The most bytes of [`ENVELOPE_HEADER`] that are stored in a message's own record.
pub(crate) const ENVELOPE_MAX: usize = 16 << 10;
/// The most bytes of the result that an ack carries, as JSON.
pub const RESULT_MAX: usize = 64 << 10;
/// The most bytes of a script.
pub const SCRIPT_MAX: usize = 16 << 10;
/// The most bytes of an idempotency key.
pub const KEY_MAX: usize = 255;
/// How long an idempotency key is remembered from its publish on, in milliseconds, by default and at least.
pub(crate) const KEY_WINDOW_MS: u64 = 5 * 60 * 1_000;
/// The most messages of one publish, by default.
pub const PUBLISH_MAX: usize = 1_000;
/// No setting allows more: other requests wait while a publish is parsed.
pub const PUBLISH_CEILING: usize = 10_000;
/// The most receipts of one ack, nack, reject or extend.
pub const SETTLE_MAX: usize = 1_000;
/// The most messages of one peek, and by default of one receive.
pub const RECEIVE_MAX: usize = 32;
/// No setting allows more: a queue may have read no more messages ahead.
pub const RECEIVE_CEILING: usize = 128;
/// The most bytes of payloads of one receive or peek; one message always fits.
pub(crate) const RECEIVE_BYTES_MAX: usize = 1 << 20;
/// The most messages that one stream may have in flight.
pub(crate) const CREDIT_MAX: usize = 10_000;
/// The longest wait of one receive, by default.
pub const WAIT_MAX: Duration = Duration::from_secs(60);
/// The shortest and the longest lease.
pub(crate) const LEASE_MIN: Duration = Duration::from_millis(100);
/// See [`LEASE_MIN`].
pub(crate) const LEASE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The longest delay of a message.
pub const DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The longest delay of a retry. Earlier versions take no longer one of a publish either.
pub(crate) const RETRY_DELAY_MAX: Duration = Duration::from_secs(15 * 24 * 60 * 60);

/// Why a queue is not served yet.
pub(crate) const RESTORING: &str = "the queue is being restored from a backup";

/// The longest time to live of a message, in milliseconds: 365 days.
pub const TTL_MAX_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

/// A queue's number, for ever; directories are named by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueId(pub u64);

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// New ids begin so much later than the known ones end if others were given out: after a restore, or the loss of the newest messages.
pub(crate) const ID_GAP: u64 = 1 << 32;

/// A message's number in its queue: its identity and its order. Rises for ever, with gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Seq(pub u64);

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Seq {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A message to publish.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewMessage {
    /// At most [`PAYLOAD_MAX`] bytes by default.
    #[serde(serialize_with = "serial::write_payload", deserialize_with = "serial::read_payload")]
    #[serde(skip_serializing_if = "is_default")]
    pub payload: Bytes,
    /// The publisher's own names and values, in its order.
    #[serde(skip_serializing_if = "is_default")]
    pub headers: Headers,
    /// Of the payload; given back as it came.
    #[serde(skip_serializing_if = "is_default")]
    pub content_type: Option<String>,
    /// Given back as it came.
    #[serde(skip_serializing_if = "is_default")]
    pub correlation_id: Option<String>,
    /// Idempotency key: published again with the same within five minutes, a message is not stored twice.
    #[serde(skip_serializing_if = "is_default")]
    pub key: Option<String>,
    /// Its priority: higher bands are delivered first. No part of its size or content.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Band,
    /// Where it died before; the broker's own word, and no part of its size or content.
    #[serde(skip_serializing_if = "is_default")]
    pub dead_letter: Option<Box<DeadLetter>>,
    /// How long it lives from its publish on, or from when its delay is over, in milliseconds, 1 to [`TTL_MAX_MS`]: then it is not
    /// delivered any more. None for ever, or for as long as its queue says. No part of its size or content.
    #[serde(skip_serializing_if = "is_default")]
    pub ttl_ms: Option<u64>,
    /// Whose it is: within a priority, messages of different keys take turns, so that nobody waits for another's backlog. At most
    /// [`KEY_MAX`] bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub fairness_key: Option<String>,
    /// It is not delivered before so many milliseconds have passed since its publish, at most [`DELAY_MAX`]; 0 for no delay. No part
    /// of its size or content.
    #[serde(skip_serializing_if = "is_default")]
    pub delay_ms: u64,
    /// Of which message of which queue it is the copy that a redrive moves. The broker's own word, for a publish only: a message
    /// that is read does not have it.
    #[serde(skip_serializing_if = "is_default")]
    pub moved_from: Option<(QueueId, Seq)>,
    /// What the queue's script computed. A publish ignores what its caller puts here.
    #[serde(skip_serializing_if = "is_default")]
    pub attributes: Attributes,
    /// The tenant that publishes it, 1 to [`TENANT_MAX`] bytes. Tenants take turns, and share a queue's depth. No part of its size or
    /// content.
    #[serde(skip_serializing_if = "is_default")]
    pub tenant: Option<Arc<str>>,
}

impl NewMessage {
    /// Its tenant, also in a queue where tenants take no turns.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.tenant.as_deref().or_else(|| self.attributes.tenant())
    }

    /// Which of its queue's logs it goes to.
    #[must_use]
    pub(crate) const fn band(&self) -> Band {
        self.priority.by(match (self.delay_ms, &self.fairness_key, &self.tenant) {
            (1.., ..) => Turn::Due,
            (0, None, None) => Turn::Arrival,
            (0, ..) => Turn::Key,
        })
    }

    /// Its size by the one rule of 413, `max_bytes` and receipts: payload and headers, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        (self.payload.len() + self.headers_size()) as u64
    }

    /// The bytes that [`HEADERS_MAX`] bounds.
    #[must_use]
    #[inline]
    pub fn headers_size(&self) -> usize {
        let len = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let keys = len(&self.key) + len(&self.fairness_key);
        self.headers.text_len() + len(&self.content_type) + len(&self.correlation_id) + keys
    }

    /// Makes it ready for its record. An envelope stays text for nodes of cluster format 3, and where the hash of an idempotency key
    /// covers it.
    #[inline]
    pub(crate) fn store_envelope(&mut self, may_have_format_3: bool) {
        if self.headers.has_envelope() {
            self.headers.store_envelope(may_have_format_3 || self.key.is_some());
        }
    }
}

/// What became of one message of a publish: its number, or why it was not stored.
pub type PublishAnswer = Result<Published, Fault>;

/// The arguments with which AMQP has declared queues.
pub(crate) trait QueueArguments: std::fmt::Debug + Send + Sync {
    fn has(&self, queue: &crate::name::QueueName, argument: &str) -> bool;
}

/// The deepest queue with unique keys, which take memory.
pub(crate) const UNIQUE_DEPTH_MAX: u64 = 2_000_000;

/// The limits that a publish may pass, because it replaces messages that are deleted next.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Exemptions {
    pub(crate) level_hard: bool,
    pub(crate) queue_length: bool,
    /// It is a running job's, and may use the room for jobs.
    pub(crate) follow_up: bool,
    /// That job's worker serves the queue, or the job is of a subscription of the topic.
    pub(crate) queue_depth: bool,
    /// Also of AMQP and webhooks, which have limits of their own.
    pub(crate) payload_max: bool,
}

/// A stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// Its number.
    pub seq: Seq,
    /// Its size, see [`NewMessage::size`].
    pub bytes: u64,
    /// It was stored before, with the same idempotency key and content; or an unfinished message has its unique key.
    pub duplicate: bool,
}

/// Asks for messages.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receive {
    /// At most so many, by default 1 to [`RECEIVE_MAX`].
    pub max: usize,
    /// How long to wait while there is none, by default at most [`WAIT_MAX`].
    pub wait: Duration,
    /// How long they are leased, from handoff; the queue's lease by default.
    pub lease: Option<Duration>,
    /// Who asks.
    pub consumer: Option<ConsumerName>,
    /// The most that this consumer wants in flight: it gets no more than what is left of that. Needs a name.
    pub concurrency: Option<u32>,
}

/// A message handed to a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivered {
    /// The message.
    pub message: StoredMessage,
    /// Names this delivery in acks; opaque text.
    pub receipt: String,
    /// How often it was delivered, this time included.
    pub attempts: u32,
    /// When it was first delivered, Unix milliseconds.
    pub first_delivered_ms: u64,
    /// How long the lease runs, from now.
    pub lease: Duration,
}

/// A message as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMessage {
    /// Its number.
    pub seq: Seq,
    /// When it was published, by the broker's wall clock, Unix milliseconds.
    pub published_ms: u64,
    /// As it was published.
    pub content: NewMessage,
}

impl StoredMessage {
    /// When it expires, by the broker's wall clock, Unix milliseconds.
    #[must_use]
    pub fn expires_ms(&self) -> Option<u64> {
        let begins = self.published_ms.saturating_add(self.content.delay_ms);
        Some(begins.saturating_add(self.content.ttl_ms?))
    }
}

/// Why a receive gets no messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
// Generated clients have this name.
#[cfg_attr(feature = "schema", schemars(rename = "Why"))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NoMessages {
    /// There are no messages to deliver.
    Empty,
    /// All messages wait for their time.
    Delayed,
    /// Retries and dead messages take the queue's share of the memory, or of a full disk's reserve. New messages wait for those.
    DelayedCap,
    /// The queue is paused.
    Paused,
    /// The queue has as many messages in flight as it allows.
    InFlightCap,
    /// The broker has as many messages in flight as it allows.
    NodeInFlightCap,
    /// This consumer has as many messages in flight as it wants, or as `adaptive_prefetch` allows.
    Concurrency,
    /// Deliveries cannot be written to the disk now.
    Storage,
    /// The ready messages wait for a throttle or a hold.
    Throttled,
    /// The ready messages wait for earlier ones with their ordering key.
    Ordered,
    /// The keys of the ready messages have as many in flight as `max_in_flight_per_key` or `debounce` allows.
    KeyInFlightCap,
}

impl NoMessages {
    /// The name as it goes over the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Delayed => "delayed",
            Self::DelayedCap => "delayed_cap",
            Self::Paused => "paused",
            Self::InFlightCap => "in_flight_cap",
            Self::NodeInFlightCap => "node_in_flight_cap",
            Self::Concurrency => "concurrency",
            Self::Storage => "storage",
            Self::Throttled => "throttled",
            Self::Ordered => "ordered",
            Self::KeyInFlightCap => "key_in_flight_cap",
        }
    }
}

impl Settled {
    /// The name as it goes over the wire.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Already => "already",
            Self::Late => "late",
            Self::Gone => "gone",
            Self::Foreign => "foreign",
        }
    }
}
