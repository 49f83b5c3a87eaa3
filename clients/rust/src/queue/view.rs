//! What the broker says about queues, and the results of calls. As JSON these types look as the broker writes them.

use super::QueueSettings;
use crate::message::{Stored, as_text, number};
use crate::throttle::ActiveThrottle;
use serde::{Deserialize, Deserializer, Serialize};

/// How many messages a queue holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counts {
    /// Waiting for delivery, first or again.
    #[serde(deserialize_with = "known")]
    pub ready: u64,
    /// Leased.
    #[serde(deserialize_with = "known")]
    pub in_flight: u64,
    /// Waiting for their time.
    #[serde(deserialize_with = "known")]
    pub delayed: u64,
    /// Of the ready ones, those that were delivered before.
    #[serde(deserialize_with = "known")]
    pub redelivered: u64,
    /// Given up.
    #[serde(deserialize_with = "known")]
    pub dead: u64,
    /// Of the ready ones, those that a throttle holds. Only a [`QueueView`] counts them.
    #[serde(deserialize_with = "known", skip_serializing_if = "is_zero")]
    pub throttled: u64,
    /// Of the ready ones, those that the queue's script failed on. Only the [`QueueView`] of a throttled queue counts them.
    #[serde(deserialize_with = "known", skip_serializing_if = "is_zero")]
    pub unclassified: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A number that may be null, if the broker does not know it. [`QueueSummary::trouble`] then says why.
fn known<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

/// A queue in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueSummary {
    /// Its name.
    pub name: String,
    /// Changes with its settings.
    pub revision: u64,
    /// Nothing is delivered.
    pub paused: bool,
    /// How many messages it holds; unknown, and 0 here, while there is `trouble`.
    #[serde(default, deserialize_with = "known")]
    pub messages: Counts,
    /// Why the broker cannot read or write the queue, as a sentence; none if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Only of a topic. Its `messages` are 0, because it delivers nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<TopicFigures>,
    /// Only of a subscription.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscription: Option<SubscriptionFigures>,
}

/// What a topic holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TopicFigures {
    /// How many messages it keeps.
    pub messages: u64,
    /// No message from this id on is deleted.
    #[serde(deserialize_with = "number", serialize_with = "as_text")]
    pub first_id: u64,
}

/// What a subscription has beside the counts of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SubscriptionFigures {
    /// Its topic.
    pub topic: String,
    /// Messages that the topic deleted before their first delivery, with [`WhenBehind::Skip`](crate::WhenBehind::Skip).
    pub missed: u64,
    /// When that last happened, Unix milliseconds.
    pub missed_ms: Option<u64>,
}

/// A queue with its settings, counts and state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueView {
    /// What a list has.
    #[serde(flatten)]
    pub summary: QueueSummary,
    /// Its settings.
    pub settings: QueueSettings,
    /// Ready and in flight; what `max_queue_depth` bounds; unknown, and 0 here, while there is trouble.
    #[serde(default, deserialize_with = "known")]
    pub depth: u64,
    /// Payloads and headers of the messages that it holds; unknown, and 0 here, while there is trouble.
    #[serde(default, deserialize_with = "known")]
    pub bytes: u64,
    /// Bytes of its files.
    #[serde(default, deserialize_with = "known")]
    pub bytes_on_disk: u64,
    /// Receives that wait now.
    #[serde(default, deserialize_with = "known")]
    pub waiting: u64,
    /// Confirmed publishes since the broker's start.
    #[serde(default, deserialize_with = "known")]
    pub published: u64,
    /// Deliveries since the broker's start.
    #[serde(default, deserialize_with = "known")]
    pub delivered: u64,
    /// Acknowledged messages since the broker's start.
    #[serde(default, deserialize_with = "known")]
    pub acked: u64,
    /// All that happened to its messages since the broker's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub totals: Option<Totals>,
    /// What became of its messages; none while there is trouble, and from a broker before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<Balance>,
    /// The throttles that apply to it.
    #[serde(default)]
    pub throttles: Vec<ActiveThrottle>,
    /// Whether [`Counts::throttled`] covers all messages. The broker reads a backlog only as far as receivers need.
    #[serde(default)]
    pub throttled_whole: bool,
    /// The subscriptions of a topic, as far as the token covers them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscriptions: Vec<QueueSummary>,
}

/// A queue's confirmed messages, and where they are now. It survives restarts and failovers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Balance {
    /// Messages that were stored in the queue: the sum of all other fields except `gaps`.
    pub confirmed: u64,
    /// Ready, delayed, in flight or dead.
    pub held: u64,
    /// Acknowledged by a consumer.
    pub acknowledged: u64,
    /// Cancelled, or replaced by a newer message with their unique key.
    pub cancelled: u64,
    /// Deleted by a purge.
    pub purged: u64,
    /// Older than their time to live or the broker's retention.
    pub expired: u64,
    /// Deleted by `drop_oldest` or `max_dead`.
    pub dropped: u64,
    /// Gone to another queue.
    pub moved: u64,
    /// Missing until an operator released their files.
    pub released: u64,
    /// Neither held nor known to have left. Unless this is 0, the broker keeps the queue's files.
    pub missing: i64,
    /// Places in the queue's logs that held no message, usually because a repair declared them lost.
    pub gaps: u64,
}

/// What happened to the messages of a queue since the broker's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Totals {
    /// Confirmed publishes.
    pub published: u64,
    /// Deliveries.
    pub delivered: u64,
    /// Acknowledged messages.
    pub acked: u64,
    /// Deliveries that were given back.
    pub nacked: u64,
    /// Leases that ended without a word.
    pub expired: u64,
    /// Messages whose time to live was over.
    pub outlived: u64,
    /// Messages that died.
    pub dead: u64,
    /// Messages that were dropped to make room.
    pub dropped: u64,
    /// Dead messages that were deleted for `max_dead`.
    pub dead_trimmed: u64,
}

/// What a declaration did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Declared {
    /// The queue.
    pub name: String,
    /// `created`, `same` or `changed`.
    pub result: String,
    /// Changes with the settings.
    pub revision: u64,
    /// What it has now.
    pub settings: QueueSettings,
    /// A sentence for each setting that others keep from working as it says.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a purge took.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Purged {
    /// Messages that went.
    pub purged: u64,
    /// Messages in flight, which stay.
    pub in_flight: u64,
}

/// A reason to wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Waits {
    /// For programs.
    pub reason: String,
    /// A sentence.
    pub detail: String,
    /// When it may end, in milliseconds, where that is known.
    pub ends_in_ms: Option<u64>,
}

/// Why publishers and receivers of a queue wait; nothing where they do not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Explained {
    /// Publishers.
    pub publish: Vec<Waits>,
    /// Receivers.
    pub receive: Vec<Waits>,
    /// What keeps dead messages from their dead-letter queue.
    #[serde(default)]
    pub dead_letters: Vec<Waits>,
    /// Problems that hold nothing up.
    #[serde(default)]
    pub also: Vec<Waits>,
    /// The problems among all these, the worst first.
    #[serde(default)]
    pub concerns: Vec<String>,
    /// What a receive would be told now; none if it would get a message.
    pub would: Option<String>,
}

/// Who received from a queue lately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Consumer {
    /// Its name, if it gave one.
    pub name: Option<String>,
    /// How many messages it holds.
    pub in_flight: u64,
    /// Its receives that wait now.
    pub waiting: u64,
    /// How long ago it last asked, in milliseconds.
    pub idle_ms: u64,
    /// How many messages it gets at once, while [`QueueSettings::adaptive_prefetch`] has reduced that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefetch: Option<u64>,
}

/// A dead message in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Dead {
    /// Its number; text in JSON.
    #[serde(deserialize_with = "number", serialize_with = "as_text")]
    pub id: u64,
    /// `rejected`, `attempts`, `damaged`, `expired` or `dropped`.
    pub reason: String,
    /// How often it was delivered.
    pub attempts: u32,
    /// Payload and headers.
    pub bytes: u64,
    /// When it was given up, Unix milliseconds.
    pub died_ms: u64,
    /// What its last consumer said.
    pub error: Option<String>,
}

/// A part of the dead messages of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeadPage {
    /// The oldest first.
    pub dead: Vec<Dead>,
    /// How many there are in all.
    pub total: u64,
    /// Ask for the next part with `after` set to it; none behind the last.
    #[serde(default, deserialize_with = "perhaps_number", serialize_with = "perhaps_as_text")]
    pub next: Option<u64>,
}

/// What a redrive did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Redriven {
    /// How many messages are ready again, here or in the queue that they moved to.
    pub redriven: u64,
    /// How many messages are still dead in this queue.
    pub dead: u64,
    /// The messages that could not move, by reason. They stay where they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stay: Vec<Stay>,
    /// The broker's time for one request was over: the same call moves the rest.
    #[serde(default)]
    pub more: bool,
}

/// Messages that could not move to another queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Stay {
    /// How many.
    pub messages: u64,
    /// Why, as a sentence.
    pub why: String,
}

/// A message and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Found {
    /// The message.
    #[serde(flatten)]
    pub message: Stored,
    /// `ready`, `delayed`, `in_flight` or `dead`.
    pub state: String,
    /// How often it was delivered since it was published or redriven.
    pub attempts: u32,
    /// When it was first delivered, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_delivered_ms: Option<u64>,
    /// When a delayed message becomes ready, or when the lease of one in flight ends, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Which consumer has it in flight, if it gave a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// Why it is dead: see [`Dead::reason`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When it died, Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub died_ms: Option<u64>,
    /// What its last consumer said went wrong.
    pub error: Option<String>,
    /// It is cancelled, and its consumer still has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelling: bool,
    /// What its consumer has last reported in this attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<serde_json::Value>,
}

/// Something that was done to the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AuditEntry {
    /// Its number.
    pub id: u64,
    /// When, Unix milliseconds.
    pub at_ms: u64,
    /// `declare`, `delete`, `pause`, `resume`, `purge`, `redrive`, `replay`, `shrink`, `cancel`, `limits`, `dead_trimmed` or `pressure`.
    pub action: String,
    /// To which queue, if to one.
    pub queue: Option<String>,
    /// A sentence.
    pub detail: String,
    /// The id of the token that did it, if the broker says so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A part of the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Audit {
    /// The entries, in the broker's order.
    pub entries: Vec<AuditEntry>,
    /// Ask for the next part with `after` set to it; none behind the last.
    pub next: Option<u64>,
}

#[derive(Deserialize)]
pub(crate) struct Page {
    pub(crate) queues: Vec<QueueSummary>,
    pub(crate) next: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Consumers {
    pub(super) consumers: Vec<Consumer>,
}

#[derive(Deserialize)]
pub(super) struct Paused {
    pub(super) changed: bool,
}

#[derive(Deserialize)]
pub(super) struct Cancelled {
    pub(super) was: String,
}

#[derive(Deserialize)]
pub(super) struct Deleted {
    pub(super) messages: Counts,
}

#[derive(Deserialize)]
pub(super) struct Messages {
    pub(super) messages: Vec<Stored>,
}

fn perhaps_number<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    let text: Option<String> = Option::deserialize(from)?;
    let parse = |text: String| {
        text.parse().map_err(|_| serde::de::Error::custom(format!("{text:?} is not a number")))
    };
    text.map(parse).transpose()
}

#[allow(clippy::ref_option, reason = "serde's signature")]
fn perhaps_as_text<S: serde::Serializer>(id: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
    match id {
        Some(id) => to.collect_str(id),
        None => to.serialize_none(),
    }
}
